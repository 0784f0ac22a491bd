//! What a caller is told whose idempotency key lets its call neither be made nor replayed.

use std::time::Duration;

use base::Code;
use wire::ledger::Outcome;

use crate::pipeline::errors::DEFAULT_RETRY_AFTER;
use crate::pipeline::idempotency::IdempotencyError;
use crate::rejection::Rejection;

/// Keys expire one by one, all day.
const KEYS_FULL_RETRY_AFTER: Duration = Duration::from_secs(60);

impl From<IdempotencyError> for Rejection {
    fn from(error: IdempotencyError) -> Self {
        match error {
            IdempotencyError::InProgress(first) => Self::new(
                Code::IdempotencyInProgress,
                format!("Request {first} with this Idempotency-Key is in progress. Send the call again in a moment."),
            )
            .retry_after(DEFAULT_RETRY_AFTER),
            IdempotencyError::Mismatch(first) => Self::new(
                Code::IdempotencyMismatch,
                format!("Request {first} used this Idempotency-Key with another path or body. Use a new key for a new call."),
            ),
            IdempotencyError::Used(first, outcome) => Self::new(
                Code::IdempotencyKeyUsed,
                format!("Request {first} used this Idempotency-Key and {}. Use a new key to make the call again.", describe_outcome(outcome)),
            ),
            IdempotencyError::Full => Self::new(
                Code::IdempotencyKeysFull,
                "Your tenant, or the mesh, has as many idempotency keys as it may; each expires after 24 hours. Send the call later, or without an Idempotency-Key.",
            )
            .retry_after(KEYS_FULL_RETRY_AFTER),
            IdempotencyError::Unavailable => Self::new(
                Code::IdempotencyUnavailable,
                "This node could not ask central whether the Idempotency-Key was used. The call was not made; send it again in a moment.",
            )
            .retry_after(DEFAULT_RETRY_AFTER),
        }
    }
}

const fn describe_outcome(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Complete => {
            "was completed, but its answer cannot be replayed: it is kept for a short time, and only for the API key that asked"
        }
        Outcome::CallerGone => "was charged; its caller left before the answer ended",
        Outcome::Cut | Outcome::Failed => "was charged; its answer broke off",
        Outcome::Lost => "may have been charged; how it ended is not known",
    }
}
