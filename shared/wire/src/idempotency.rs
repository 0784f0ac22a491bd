//! Idempotency keys between nodes: an edge claims a key at central and reports how the call ended; another edge asks it for
//! the answer. Keys and requests travel as hashes, and answers never pass through central.

use std::fmt;
use std::time::Duration;

use base::{KeyHash, Name, RequestId, TenantName};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ledger::Outcome;

/// How long a key stays taken after it was claimed; Stripe's API keeps its keys as long.
pub const KEY_LIFETIME: Duration = Duration::from_secs(24 * 3_600);

/// Most conclusions in one [`ClaimRequest::Conclude`].
pub const MAX_CONCLUSIONS: usize = 1_024;

/// The first 128 bits of a SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShortDigest(pub [u8; 16]);

impl fmt::Display for ShortDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

/// An idempotency key of a tenant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// The hash of the header's value.
    pub hash: ShortDigest,
    /// Whose it is.
    pub tenant: TenantName,
}

/// A request's claim to a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyClaim {
    /// The key.
    pub key: IdempotencyKey,
    /// The hash of the request's path and body.
    pub fingerprint: ShortDigest,
    /// The request.
    pub request: RequestId,
}

/// What an edge asks of central; asking again changes nothing. The answer is an `Option<Verdict>`: `None` when the node does
/// not know it to be committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimRequest {
    /// May this request be dispatched?
    Claim(KeyClaim),
    /// These requests are over; at most [`MAX_CONCLUSIONS`].
    Conclude(Vec<(KeyClaim, ClaimConclusion)>),
}

/// What becomes of a key when its request is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimConclusion {
    /// Nothing was charged: the key is free again.
    Release,
    /// The call was charged and ended so: the key stays taken.
    Keep(Outcome),
}

/// What central committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimResponse {
    /// The key is this request's.
    Granted,
    /// Another request came first.
    Taken(ClaimHolder),
    /// The tenant, or the mesh, has as many keys as it may.
    Full,
    /// The conclusions are recorded; to a claim: its request was released already.
    Concluded,
}

/// The request that has a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimHolder {
    /// Which.
    pub request: RequestId,
    /// The hash of its path and body.
    pub fingerprint: ShortDigest,
    /// The edge that took it.
    pub edge: Name,
    /// How it ended; `None`: it is in progress.
    pub outcome: Option<Outcome>,
}

/// An edge asks another for an answer that it gave, and gets an `Option<StoredAnswer>` whose body follows in data frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayRequest {
    /// The request that was answered.
    pub request: RequestId,
    /// The API key of the repeat; only that of the first request gets the answer.
    pub api_key: KeyHash,
}

/// A whole answer as its first caller was sent it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayedResponse {
    /// The HTTP status.
    pub status: u16,
    /// The headers that describe the body.
    pub headers: Vec<(String, Vec<u8>)>,
    /// The body; of a stream, all its events.
    #[serde(skip)]
    pub body: Bytes,
}

impl fmt::Debug for ReplayedResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StoredAnswer({}, {} bytes)", self.status, self.body.len())
    }
}

/// What an edge does with a tenant's calls that have an idempotency key while central cannot be asked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdempotencyFallback {
    /// It refuses them.
    #[default]
    Refuse,
    /// It serves them, and recognises only repeats of the calls that it took itself.
    Local,
}

impl IdempotencyFallback {
    /// As configuration files spell it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Refuse => "refuse",
            Self::Local => "local",
        }
    }
}
