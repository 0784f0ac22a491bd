//! Health reports that an edge sends periodically, on one stream, to an edge that serves DNS.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The time between two reports.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(250);

/// An edge's readiness and load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    /// Whether the edge accepts new clients.
    pub ready: bool,
    /// Utilization of the node limit that is closest to exhaustion, in thousandths.
    pub load_per_mille: u16,
}
