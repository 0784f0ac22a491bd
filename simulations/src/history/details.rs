//! Records additional details of calls, and the use of providers' API keys.

use base::Mono;

/// Optional parameters of a call, and their results.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallDetails {
    /// The tenant that made it, if that is of a population.
    pub tenant: Option<String>,
    /// Its `max_tokens`.
    pub max_tokens: Option<u64>,
    /// The size of its request body.
    pub body_bytes: u64,
    /// Whether its caller hung up after reading the finish reason.
    pub left_at_finish: bool,
    /// Whether it set a timeout of its own.
    pub has_timeout: bool,
    /// Whether it offered tools.
    pub tools: bool,
    /// What the edge told of its budgets.
    pub told: Vec<String>,
    /// Of each request that a model server got for it, whether tools were offered.
    pub reached: Vec<bool>,
    /// Its idempotency key.
    pub idempotency_key: Option<u64>,
    /// Of a call with such a key: the call whose answer its caller read, whole or in part.
    pub answer_of: Option<u64>,
    /// The tokens of a stream that was read to its end.
    pub tokens_read: u64,
    /// The events of that stream that mark a continuation.
    pub marks_read: u64,
}

/// A request to a provider that has several API keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyedRequest {
    /// The provider.
    pub server: String,
    /// The machine that asked; `None`: an unknown one.
    pub by: Option<String>,
    /// The key's credential.
    pub credential: String,
    /// When; one that is refused is answered at once.
    pub asked: Mono,
    /// Whether the key was let pass, and else why not.
    pub pass: KeyDecision,
}

/// Whether a provider accepted a key, or why it did not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyDecision {
    /// It serves.
    Served,
    /// The key is revoked: 401.
    Revoked,
    /// 429, to come again after so many seconds.
    Wait(u64),
}
