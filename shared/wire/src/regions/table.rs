//! The plan as the edges of one region get it: weights, backup weights, verdicts and orders; whole or as a difference.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Stamp, WallMs};
use serde::{Deserialize, Serialize};

use super::{ClassId, Site, SiteSet};

/// What the weights of a class add up to, unless it has none.
pub const TOTAL_WEIGHT: u16 = 1_000;

/// How long a drain takes to move all new calls.
const DRAIN_DURATION: Duration = Duration::from_secs(30);

/// How long a site takes to get all its calls back after an order: its caches are cold.
const RAMP_UP_DURATION: Duration = Duration::from_secs(60);

/// Shares of a class's calls in thousandths, by rising site. Sites without a share are left out.
pub type SiteWeights = Vec<(Site, u16)>;

/// Where the calls of one class go.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassWeights {
    /// While all is well.
    pub weights: SiteWeights,
    /// When one site is lost, for the sites whose loss changes something.
    pub backups: BTreeMap<Site, SiteWeights>,
}

/// The plan for the edges of one region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficTable {
    /// Of the log entry that holds it.
    pub stamp: Stamp,
    /// Central's time when it was made.
    pub at: WallMs,
    /// By class.
    pub rows: BTreeMap<ClassId, ClassWeights>,
    /// Regions that central found to be down.
    pub down: SiteSet,
    /// What operators ordered.
    pub orders: BTreeMap<Site, TrafficOrder>,
}

/// What makes one table of another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableDelta {
    from: Stamp,
    /// The new table without the rows that stayed as they were.
    changed: TrafficTable,
    removed: Vec<ClassId>,
}

impl TrafficTable {
    /// What makes this table of `older`.
    #[must_use]
    pub fn delta_from(&self, older: &Self) -> TableDelta {
        let mut changed = self.clone();
        changed.rows.retain(|class, row| older.rows.get(class) != Some(row));
        let removed = older.rows.keys().filter(|class| !self.rows.contains_key(class)).copied().collect();
        TableDelta { from: older.stamp, changed, removed }
    }

    /// The table after `delta`; `None` when that builds on another, and the whole table is needed.
    #[must_use]
    pub fn apply_delta(&self, delta: TableDelta) -> Option<Self> {
        (delta.from == self.stamp).then(|| {
            let mut rows = self.rows.clone();
            for class in &delta.removed {
                rows.remove(class);
            }
            rows.extend(delta.changed.rows);
            Self { rows, ..delta.changed }
        })
    }
}

/// How calls leave a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderKind {
    /// Evenly over 30 s.
    Drain,
    /// At once.
    Shift,
}

/// An operator's order to keep calls from a site. It always ends, also at an edge that hears no more of central.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficOrder {
    /// How calls leave.
    pub kind: OrderKind,
    /// When it was given.
    pub from: WallMs,
    /// When it ends, unless [`TrafficOrder::MAX_DURATION`] is over before.
    pub until: WallMs,
}

impl TrafficOrder {
    /// The longest an order holds; the limit of AWS's zonal shifts.
    pub const MAX_DURATION: Duration = Duration::from_secs(72 * 3_600);

    /// The share of its calls that the site may get `at` central's time, 0 to 1.
    #[must_use]
    pub fn share(&self, at: WallMs) -> f64 {
        let left = match self.kind {
            OrderKind::Drain => 1.0 - at.min(self.end()).since(self.from).div_duration_f64(DRAIN_DURATION),
            OrderKind::Shift => 0.0,
        };
        let back = if at < self.end() {
            0.0
        } else {
            at.since(self.end()).div_duration_f64(RAMP_UP_DURATION).max(0.1)
        };
        left.max(back).min(1.0)
    }

    /// Whether it has ended and all calls are back.
    #[must_use]
    pub fn is_over(&self, at: WallMs) -> bool {
        at >= self.end().plus(RAMP_UP_DURATION)
    }

    /// When calls begin to return.
    #[must_use]
    pub fn end(&self) -> WallMs {
        self.until.min(self.from.plus(Self::MAX_DURATION))
    }
}
