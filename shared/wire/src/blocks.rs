//! The messages around a request body that crosses a distant link in blocks, whose format the package `delta` defines.
//!
//! After the call's head come the body's length, its blocks and a message end. The receiver answers with a [`BlocksAck`]
//! before any other frame, unless it rejects the call. The blocks that it lists follow once more, and a second message end.

use std::time::Duration;

use base::{Name, TenantName};
use serde::{Deserialize, Serialize};

/// Between nodes with a shorter round trip, encoding would take longer than it saves.
pub const DISTANT_RTT: Duration = Duration::from_millis(5);

/// Fewer bytes than this are sent as they are.
pub const MIN_ENCODED_BYTES: usize = 4 * 1024;

/// The receiver's answer to the blocks of a body.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlocksAck {
    /// The offsets of the blocks that it could not rebuild, in order.
    pub resend: Vec<usize>,
    /// The receiver has every chunk of the tenant that was used within this time. `None` if it does not keep this body.
    pub horizon: Option<Duration>,
}

/// Tells the other edges of a region which chunks a distant node has just acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkNote {
    pub receiver: Name,
    pub tenant: TenantName,
    /// See [`BlocksAck::horizon`].
    pub horizon: Duration,
    pub ids: Vec<u64>,
}
