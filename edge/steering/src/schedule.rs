//! Central's plan at an edge: which one counts, and how far it is trusted as it ages. It never stops serving.
//!
//! Central's time is the table's plus what passed here since, so that orders end on time whatever the edge's wall clock says.

use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Stamp};
use wire::regions::{Site, TrafficTable};

/// Three of central's rounds.
const FRESH: Duration = Duration::from_secs(15);

/// Demand moves little in this time.
const HELD: Duration = Duration::from_secs(120);

/// How long weights take after that to give way to proximity.
const FADING: Duration = Duration::from_secs(480);

/// The newest table, and when it was last known to be. Cheap to clone and swap; the default has no table.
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
    /// Central stood by it within 15 s.
    Fresh,
    /// Within 120 s; it is followed all the same.
    Held,
    /// Older: this share of calls, 0 to 1, goes by proximity instead.
    Fading(f64),
}

impl PlanState {
    /// Takes a table if it is newer, and says so. `age` is how old it is already, as when read from disk.
    pub fn install(&mut self, table: TrafficTable, age: Duration, now: Mono) -> bool {
        let is_newer = table.stamp > self.table.stamp;
        if is_newer {
            *self = Self { table: Arc::new(table), received: now, age_at_receipt: age, confirmed: None };
        }
        is_newer
    }

    /// Central planned again and kept the table of `stamp`.
    pub fn confirm(&mut self, stamp: Stamp, now: Mono) {
        if stamp == self.table.stamp {
            self.confirmed = Some(now);
        }
    }

    /// The table: what a delta builds on, and what is kept on disk.
    #[must_use]
    pub fn table(&self) -> &TrafficTable {
        &self.table
    }

    /// How far it is trusted.
    #[must_use]
    pub fn freshness(&self, now: Mono) -> PlanFreshness {
        match self.confirmed.map_or_else(|| self.age(now), |at| now.since(at)) {
            age if age < FRESH => PlanFreshness::Fresh,
            age if age <= HELD => PlanFreshness::Held,
            age => PlanFreshness::Fading((age - HELD).div_duration_f64(FADING).min(1.0)),
        }
    }

    /// The share of its calls that operators leave a site, 0 to 1.
    #[must_use]
    pub fn share(&self, site: Site, now: Mono) -> f64 {
        self.table.orders.get(&site).map_or(1.0, |order| order.share(self.table.at.plus(self.age(now))))
    }

    /// Whether an order keeps calls from a site, or has begun to.
    #[must_use]
    pub fn has_active_order(&self, site: Site, now: Mono) -> bool {
        self.table.orders.get(&site).is_some_and(|order| self.table.at.plus(self.age(now)) < order.end())
    }

    /// How long ago the table was made.
    #[must_use]
    pub fn age(&self, now: Mono) -> Duration {
        now.since(self.received).saturating_add(self.age_at_receipt)
    }
}
