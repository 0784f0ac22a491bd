//! Removes the series of objects that were deleted from the configuration.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::time::Duration;

use base::{Mono, SharedMap};
use wire::catalog::Catalog;

use super::MetricsExporter;

/// Series outlive their object by this long, so that its last calls end and are scraped.
const RETENTION: Duration = Duration::from_secs(3_600);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The deleted objects that may still have series.
#[derive(Debug, Default)]
pub struct SeriesExpiry {
    catalog: Catalog,
    /// The time of expiry, by a label's name and value.
    deadlines: BTreeMap<&'static str, BTreeMap<String, Mono>>,
    next_sweep: Mono,
}

impl SeriesExpiry {
    /// Notes the deletions since the last call, and removes expired series. Returns whether cached handles may be stale.
    pub fn update(&mut self, catalog: &Catalog, exporter: &MetricsExporter, now: Mono) -> bool {
        let old = std::mem::replace(&mut self.catalog, catalog.clone());
        self.compare("tenant", &old.tenants, &catalog.tenants, now);
        self.compare("provider", &old.providers, &catalog.providers, now);
        self.compare("route", &old.routes, &catalog.routes, now);
        self.compare("issuer", &old.issuers, &catalog.issuers, now);
        self.compare("guardrail", &old.guardrails, &catalog.guardrails, now);
        for label in ["model", "primary", "shadow"] {
            self.compare(label, &old.models, &catalog.models, now);
        }
        if now < self.next_sweep {
            return false;
        }
        self.next_sweep = now + SWEEP_INTERVAL;
        if self.deadlines.values().flat_map(BTreeMap::values).all(|at| *at > now) {
            return false;
        }
        let is_expired = |label: &str, value: &str| {
            self.deadlines.get(label).and_then(|values| values.get(value)).is_some_and(|at| *at <= now)
        };
        for family in &exporter.0.families {
            family.remove_matching(&is_expired);
        }
        for values in self.deadlines.values_mut() {
            values.retain(|_value, at| *at > now);
        }
        true
    }

    fn compare<K: Ord + Borrow<str>, V: PartialEq>(
        &mut self,
        label: &'static str,
        old: &SharedMap<K, V>,
        new: &SharedMap<K, V>,
        now: Mono,
    ) {
        let values = self.deadlines.entry(label).or_default();
        for change in old.diff(new) {
            let name: &str = change.key.borrow();
            if change.new.is_some() {
                values.remove(name);
            } else {
                values.insert(name.to_owned(), now + RETENTION);
            }
        }
    }
}
