//! Central's traffic plan at an edge: the current version, and how far it is trusted as it ages. A stale plan never
//! stops traffic.
//!
//! Central's time is estimated as the table's timestamp plus the local time elapsed since, so orders expire on time
//! regardless of the edge's wall clock.

use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Stamp};
use wire::regions::{Site, TrafficTable};

/// Three of central's planning rounds.
const FRESH: Duration = Duration::from_secs(15);

/// Demand changes little within this time.
const HELD: Duration = Duration::from_secs(120);

/// Time after that over which the plan's weights give way to proximity.
const FADING: Duration = Duration::from_secs(480);

/// The newest plan table and when central last confirmed it. Cheap to clone and swap; the default is empty.
#[derive(Clone, Debug, Default)]
pub struct PlanState {
    table: Arc<TrafficTable>,
    received: Mono,
    age_at_receipt: Duration,
    confirmed: Option<Mono>,
}

/// How far a plan is trusted.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum PlanFreshness {
    /// Confirmed by central within 15 s.
    Fresh,
    /// Confirmed within 120 s; still followed in full.
    Held,
    /// Older: this share of calls, from 0 to 1, is routed by proximity instead.
    Fading(f64),
}

impl PlanState {
    /// Installs a table if it is newer, and returns whether it did. `age` is its current age, as when it is read from
    /// disk.
    pub fn install(&mut self, table: TrafficTable, age: Duration, now: Mono) -> bool {
        let is_newer = table.stamp > self.table.stamp;
        if is_newer {
            *self = Self { table: Arc::new(table), received: now, age_at_receipt: age, confirmed: None };
        }
        is_newer
    }

    /// Records that central replanned and kept the table with `stamp`.
    pub fn confirm(&mut self, stamp: Stamp, now: Mono) {
        if stamp == self.table.stamp {
            self.confirmed = Some(now);
        }
    }

    /// The current table, which deltas build on and which is saved to disk.
    pub fn table(&self) -> &TrafficTable {
        &self.table
    }

    /// How far the plan is trusted now.
    pub fn freshness(&self, now: Mono) -> PlanFreshness {
        match self.confirmed.map_or_else(|| self.age(now), |at| now.since(at)) {
            age if age < FRESH => PlanFreshness::Fresh,
            age if age <= HELD => PlanFreshness::Held,
            age => PlanFreshness::Fading((age - HELD).div_duration_f64(FADING).min(1.0)),
        }
    }

    /// The share of its traffic that operator orders leave to a site, from 0 to 1.
    pub fn share(&self, site: Site, now: Mono) -> f64 {
        self.table.orders.get(&site).map_or(1.0, |order| order.share(self.table.at.plus(self.age(now))))
    }

    /// Whether a drain or shift order for the site is in effect.
    pub fn has_active_order(&self, site: Site, now: Mono) -> bool {
        self.table.orders.get(&site).is_some_and(|order| self.table.at.plus(self.age(now)) < order.end())
    }

    /// The time since the table was computed.
    pub fn age(&self, now: Mono) -> Duration {
        now.since(self.received).saturating_add(self.age_at_receipt)
    }
}
