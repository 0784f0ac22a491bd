//! Client-facing errors for idempotency keys.

use std::time::Duration;

use base::Code;
use edge_front::rejection::{DEFAULT_RETRY_AFTER, Rejection};
use wire::ledger::Outcome;

use crate::idempotency::IdempotencyError;

/// Keys expire continuously, so a slot may be free soon.
const KEYS_FULL_RETRY_AFTER: Duration = Duration::from_secs(60);

impl From<IdempotencyError> for Rejection {
    fn from(error: IdempotencyError) -> Self {
        match error {
            IdempotencyError::InProgress(first) => Self::new(
                Code::IdempotencyInProgress,
                format!("Request {first} with this Idempotency-Key is in progress. Retry shortly."),
            ).retry_after(DEFAULT_RETRY_AFTER),
            IdempotencyError::Mismatch(first) => Self::new(
                Code::IdempotencyMismatch,
                format!("Request {first} used this Idempotency-Key with another path or body. Use a new key for a new request."),
            ),
            IdempotencyError::Used(first, outcome) => Self::new(
                Code::IdempotencyKeyUsed,
                format!("Request {first} used this Idempotency-Key and {}. Use a new key to send the request again.", describe_outcome(outcome)),
            ),
            IdempotencyError::Archived(first) if first.is_mismatch => Self::new(
                Code::IdempotencyMismatch,
                "An earlier request used this Idempotency-Key with another path or body. Use a new key for a new request.",
            ),
            IdempotencyError::Archived(first) => Self::new(
                Code::IdempotencyKeyUsed,
                format!("An earlier request used this Idempotency-Key and {}. Use a new key to send the request again.", describe_outcome(first.outcome)),
            ),
            IdempotencyError::Full => Self::new(
                Code::IdempotencyKeysFull,
                "Your tenant, or the mesh, has reached its limit of idempotency keys; each expires after 24 hours. Retry later, or without an Idempotency-Key.",
            ).retry_after(KEYS_FULL_RETRY_AFTER),
            IdempotencyError::NoMemory(_) => Self::new(
                Code::Overloaded,
                "This node has no memory left to replay the response for this Idempotency-Key. Retry shortly with the same key.",
            ).retry_after(DEFAULT_RETRY_AFTER),
            IdempotencyError::Unavailable => Self::new(
                Code::IdempotencyUnavailable,
                "This node could not reach central to check the Idempotency-Key. The request was not executed; retry shortly.",
            ).retry_after(DEFAULT_RETRY_AFTER),
        }
    }
}

const fn describe_outcome(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Complete => {
            "was completed, but its response cannot be replayed: responses are cached briefly, and only for the API key that made the request"
        }
        Outcome::CallerGone => "was charged; its client disconnected before the response ended",
        Outcome::Cut | Outcome::Failed => "was charged; its response was cut off",
        Outcome::Lost => "may have been charged; how it ended is not known",
    }
}
