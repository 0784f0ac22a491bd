//! Rejections for failed authentication.

use base::Code;

use crate::identity::AuthError;
use crate::rejection::{DEFAULT_RETRY_AFTER, Rejection};

impl From<AuthError> for Rejection {
    fn from(error: AuthError) -> Self {
        match error {
            AuthError::Missing => Self::new(
                Code::MissingKey,
                "No API key was sent. Send the header `Authorization: Bearer YOUR_KEY`.",
            ),
            AuthError::Malformed => Self::new(
                Code::InvalidKey,
                "The Authorization header is malformed. Send the header `Authorization: Bearer YOUR_KEY`.",
            ),
            AuthError::Conflicting => Self::new(
                Code::InvalidKey,
                "Several API keys were sent, and they differ. Send one, in `Authorization`, `x-api-key` or `x-goog-api-key`.",
            ),
            AuthError::NoSuchKey => Self::new(
                Code::InvalidKey,
                "The API key is not valid. It may be mistyped, or may have been replaced or deleted. Ask your operator for a new one.",
            ),
            AuthError::Revoked => {
                Self::new(Code::InvalidKey, "The API key was revoked. Ask your operator for a new one.")
            }
            AuthError::Paused => {
                Self::new(Code::InvalidKey, "The API key is paused. Ask your operator to resume it.")
            }
            AuthError::Expired => {
                Self::new(Code::InvalidKey, "The API key has expired. Ask your operator for a new one.")
            }
            AuthError::Lapsed => Self::new(
                Code::InvalidKey,
                "The personal key has lapsed. To renew it, sign in to the console, or run `portolan auth login`.",
            ),
            AuthError::Replaced => Self::new(
                Code::InvalidKey,
                "The API key was rotated, and this secret has ended. Use the new secret.",
            ),
            AuthError::InvalidToken(reason) => Self::new(
                Code::InvalidKey,
                "The token is not valid. Get a new one, and if that fails too, ask your operator.",
            )
            .with_token_error(reason),
            AuthError::TooManyTokens => {
                Self::new(Code::Overloaded, "This node has too many new tokens to verify. Retry shortly.")
                    .retry_after(DEFAULT_RETRY_AFTER)
            }
            AuthError::NoConfiguration => {
                Self::new(Code::ConfigStale, "This node has no configuration yet. Retry shortly.")
                    .retry_after(DEFAULT_RETRY_AFTER)
            }
            AuthError::ResidencyDenied => Self::new(
                Code::ResidencyDenied,
                "Your tenant's data residency does not allow this region to serve the request, or not from your location. Use the address that your operator gave you for your regions.",
            ),
            AuthError::Certificate(refusal) => Self::new(Code::InvalidKey, refusal.message()),
            AuthError::AddressDenied(Some(address)) => Self::new(
                Code::Forbidden,
                format!(
                    "Requests from {address} are not allowed. Ask your operator to add it to `allowed_ips`."
                ),
            ),
            AuthError::AddressDenied(None) => Self::new(
                Code::Forbidden,
                "Only some addresses are allowed, and the proxy did not state yours. Ask your operator.",
            ),
            AuthError::Stale => Self::new(
                Code::ConfigStale,
                "This node could not refresh its configuration for longer than your tenant allows.",
            )
            .retry_after(DEFAULT_RETRY_AFTER),
        }
    }
}
