//! The traffic plan for the edges of one region: weights, backup weights, down regions and orders, in full or as a
//! delta.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Stamp, WallMs};
use serde::{Deserialize, Serialize};

use super::{ClassId, Site, SiteSet};

/// The sum of a class's weights, unless it has none.
pub const TOTAL_WEIGHT: u16 = 1_000;

/// The time in which a drain moves all new calls away.
const DRAIN_DURATION: Duration = Duration::from_secs(30);

/// The time in which a site gets all its calls back after an order. Its caches are cold at first.
const RAMP_UP_DURATION: Duration = Duration::from_secs(60);

/// Shares of a class's calls in thousandths, sorted by site. Sites without a share are omitted.
pub type SiteWeights = Vec<(Site, u16)>;

/// The traffic weights of one class.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassWeights {
    /// Weights while all sites are healthy.
    pub weights: SiteWeights,
    /// Weights after the loss of one site, for each site whose loss changes them.
    pub backups: BTreeMap<Site, SiteWeights>,
}

/// The plan for the edges of one region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficTable {
    /// Position of the log entry that holds the plan.
    pub stamp: Stamp,
    /// Central's time when the plan was made.
    pub at: WallMs,
    pub rows: BTreeMap<ClassId, ClassWeights>,
    /// Regions that central found to be down.
    pub down: SiteSet,
    /// Operators' drains and shifts.
    pub orders: BTreeMap<Site, TrafficOrder>,
}

/// The difference between two tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableDelta {
    from: Stamp,
    /// The new table without its unchanged rows.
    changed: TrafficTable,
    removed: Vec<ClassId>,
}

impl TrafficTable {
    /// The delta that turns `older` into this table.
    pub fn delta_from(&self, older: &Self) -> TableDelta {
        let mut changed = self.clone();
        changed.rows.retain(|class, row| older.rows.get(class) != Some(row));
        let removed = older.rows.keys().filter(|class| !self.rows.contains_key(class)).copied().collect();
        TableDelta { from: older.stamp, changed, removed }
    }

    /// The table after `delta`; `None` if the delta has another base, so that the full table is needed.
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

/// The speed at which an order moves calls away from a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderKind {
    /// Evenly over 30 s.
    Drain,
    /// At once.
    Shift,
}

/// An operator's order to move traffic away from a site. It always expires, even at an edge that has lost central.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficOrder {
    pub kind: OrderKind,
    /// Start time.
    pub from: WallMs,
    /// End time, capped at [`TrafficOrder::MAX_DURATION`] after `from`.
    pub until: WallMs,
}

impl TrafficOrder {
    /// The maximum duration of an order; the same as for AWS zonal shifts.
    pub const MAX_DURATION: Duration = Duration::from_secs(72 * 3_600);

    /// The share of its calls that the site may get at central's time `at`, from 0 to 1.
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

    /// Whether the order has ended and all calls are back.
    pub fn is_over(&self, at: WallMs) -> bool {
        at >= self.end().plus(RAMP_UP_DURATION)
    }

    /// The time at which calls begin to return.
    pub fn end(&self) -> WallMs {
        self.until.min(self.from.plus(Self::MAX_DURATION))
    }
}
