//! Metrics of stored responses and provider ids. All labels come from closed lists.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

type Labels = [(&'static str, &'static str); 1];

/// Metric handles of an edge's response store. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct StoreMetrics {
    bytes: Family<Labels, Gauge>,
    records: Family<Labels, Gauge>,
    evictions: Family<Labels, Counter>,
    events: Family<Labels, Counter>,
}

impl StoreMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::STORE_BYTES, &self.bytes);
        register(registry, names::STORE_RECORDS, &self.records);
        register(registry, names::STORE_EVICTIONS, &self.evictions);
        register(registry, names::STORE_EVENTS, &self.events);
    }

    /// Sets the number and the size of the records of one kind.
    pub fn set_size(&self, kind: &'static str, records: usize, bytes: usize) {
        let level = |count| i64::try_from(count).unwrap_or(i64::MAX);
        self.records.get_or_create(&[("kind", kind)]).set(level(records));
        self.bytes.get_or_create(&[("kind", kind)]).set(level(bytes));
    }

    /// Counts a record that was removed without its tenant's request.
    pub fn evicted(&self, reason: &'static str) {
        self.evictions.get_or_create(&[("reason", reason)]).inc();
    }

    /// Counts an event.
    pub fn count(&self, event: &'static str) {
        self.events.get_or_create(&[("event", event)]).inc();
    }
}
