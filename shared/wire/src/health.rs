//! Health reports that an edge sends periodically, on one stream, to an edge that serves DNS.

use std::time::Duration;

use base::Since;
use serde::{Deserialize, Serialize};

use crate::dns::Announcement;

/// The time between two reports.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(250);

/// An edge's readiness and load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    /// Whether the edge accepts new clients.
    pub ready: bool,
    /// Utilization of the node limit that is closest to exhaustion, in thousandths.
    pub load_per_mille: u16,
    /// `None` until the edge has tried to open its ports.
    #[serde(default, with = "Since::<4>")]
    pub announcement: Option<Announcement>,
}

impl HealthReport {
    /// A report without an announcement.
    pub const fn new(ready: bool, load_per_mille: u16) -> Self {
        Self { ready, load_per_mille, announcement: None }
    }
}
