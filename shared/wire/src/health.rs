//! What an edge says of itself to one that is a name server, again and again on one stream.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Between two words.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(250);

/// How an edge is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    /// Whether it wants new callers.
    pub ready: bool,
    /// Thousandths in use of whichever of its bounds is nearest.
    pub load_per_mille: u16,
}
