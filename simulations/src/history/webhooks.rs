//! The requests that the receiver of central's webhook got.

use base::Mono;
use serde_json::Value;

/// One delivery of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedEvent {
    /// When it arrived.
    pub at: Mono,
    /// The header `webhook-id`.
    pub id: String,
    /// The request's body; null if it was not JSON.
    pub body: Value,
    /// Whether its signature was valid.
    pub is_signed: bool,
    /// Whether the receiver responded with success.
    pub is_accepted: bool,
}

impl ReceivedEvent {
    /// The event's position in central's queue, with which its id ends.
    pub fn number(&self) -> Option<u64> {
        self.id.rsplit('_').next()?.parse().ok()
    }
}
