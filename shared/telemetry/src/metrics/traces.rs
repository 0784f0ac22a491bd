//! Metrics of the export of traces.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

/// Metric handles of a node's span exporter. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct TraceMetrics {
    /// Spans that the collector accepted.
    pub exported: Counter,
    /// Spans that found the queue full, or that the collector did not accept.
    pub dropped: Counter,
    /// Requests that were not traced because of load.
    pub skipped: Counter,
}

impl TraceMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::SPANS_EXPORTED, &self.exported);
        register(registry, names::SPANS_DROPPED, &self.dropped);
        register(registry, names::TRACES_SKIPPED, &self.skipped);
    }
}
