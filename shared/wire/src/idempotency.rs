//! Idempotency messages between nodes. An edge claims a key at central and later reports how the call ended; another
//! edge can fetch the response from the first. Keys and requests are sent as hashes, and responses never pass through
//! central.

use std::fmt;
use std::time::Duration;

use base::{KeyHash, Name, Only, RequestId, TenantName};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ledger::Outcome;

/// The time for which a key stays claimed; the same as in Stripe's API.
pub const KEY_LIFETIME: Duration = Duration::from_secs(24 * 3_600);

/// Maximum number of conclusions in one [`ClaimRequest::Conclude`].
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
    pub tenant: TenantName,
}

/// A request's claim to a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyClaim {
    pub key: IdempotencyKey,
    /// The hash of the request's path and body.
    pub fingerprint: ShortDigest,
    pub request: RequestId,
}

/// An edge's request to central, safe to repeat. The response is an `Option<ClaimResponse>`, which is `None` if the
/// node cannot confirm the commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimRequest {
    /// Claims a key before the request is dispatched.
    Claim(KeyClaim),
    /// Reports requests that have ended; at most [`MAX_CONCLUSIONS`].
    Conclude(Vec<(KeyClaim, ClaimConclusion)>),
}

/// The fate of a key after its request ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimConclusion {
    /// Nothing was charged: the key is free again.
    Release,
    /// The call was charged and had this outcome, so the key stays claimed.
    Keep(Outcome),
}

/// Central's committed response to a [`ClaimRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimResponse {
    /// The key belongs to this request.
    Granted,
    /// Another request claimed the key first.
    Taken(ClaimHolder),
    /// The tenant or the mesh has reached its limit of keys.
    Full,
    /// The conclusions are recorded. In response to a claim: its request has already released the key.
    Concluded,
    /// Another request used the key, and central no longer knows which.
    Archived(#[serde(with = "Only::<3>")] ArchivedClaim),
}

/// The compact record of an old claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedClaim {
    /// Whether its request is known to have had another path or body.
    pub is_mismatch: bool,
    pub outcome: Outcome,
}

/// The request that holds a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimHolder {
    pub request: RequestId,
    /// The hash of the request's path and body.
    pub fingerprint: ShortDigest,
    /// The edge that accepted the request.
    pub edge: Name,
    /// `None` while the request is in progress.
    pub outcome: Option<Outcome>,
}

/// An edge's request for a response that another edge stored. The reply is an `Option<ReplayedResponse>`, followed by
/// the body in data frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayRequest {
    /// The original request.
    pub request: RequestId,
    /// The API key of the retry. It must match that of the original request.
    pub api_key: KeyHash,
}

/// A complete response, as sent to the original client.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayedResponse {
    /// The HTTP status.
    pub status: u16,
    /// The headers that describe the body.
    pub headers: Vec<(String, Vec<u8>)>,
    /// The body; for a stream, all its events.
    #[serde(skip)]
    pub body: Bytes,
}

impl fmt::Debug for ReplayedResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ReplayedResponse({}, {} bytes)", self.status, self.body.len())
    }
}

/// An edge's handling of a tenant's calls with an idempotency key while central is unavailable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdempotencyFallback {
    /// Reject the calls.
    #[default]
    Refuse,
    /// Serve the calls, detecting only retries of calls that this edge accepted.
    Local,
}

impl IdempotencyFallback {
    /// The name in configuration files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Refuse => "refuse",
            Self::Local => "local",
        }
    }
}
