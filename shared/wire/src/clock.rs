//! The comparison of clocks between an edge and a central node: a report and its reply, once a second.

use base::WallMs;
use serde::{Deserialize, Serialize};

/// An edge's clocks, as of the message's arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReport {
    /// The wall clock of the edge's machine.
    pub system: WallMs,
    /// The time of the last reply, continued by the edge's monotonic clock.
    pub mesh: Option<WallMs>,
}

/// The mesh's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgreedTime {
    pub now: WallMs,
    /// The time by which data is deleted for its age; never after `now`.
    pub retention: WallMs,
}
