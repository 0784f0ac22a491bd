//! Records the secrets that an operator mints and ends, and how edges respond to them.

use base::Mono;

/// One secret of a minted key, or one JWT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedSecret {
    /// The name of the key or the issuer.
    pub key: String,
    /// When its mint or rotation was acknowledged.
    pub issued: Mono,
    /// The earliest time at which an edge may refuse it; `None` while nobody has asked to end it.
    pub valid_until: Option<Mono>,
    /// Present once its end is certain.
    pub end: Option<SecretEnd>,
    /// The responses of edges to it.
    pub probes: Vec<SecretProbe>,
}

/// The acknowledged end of a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SecretEnd {
    /// When the revocation or rotation was acknowledged; `None` for an expiry, which an edge learns with the key.
    pub acknowledged: Option<Mono>,
    /// The latest time at which the secret ends at an edge that knows of the end.
    pub at: Mono,
}

/// One request with a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretProbe {
    /// The edge that was asked.
    pub edge: String,
    /// When the request was sent.
    pub sent: Mono,
    /// When its response arrived.
    pub ended: Mono,
    /// The response's status.
    pub status: u16,
}

/// One linearizable read of the minted keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyListing {
    /// When the read began.
    pub started: Mono,
    /// The names of the keys.
    pub keys: Vec<String>,
}
