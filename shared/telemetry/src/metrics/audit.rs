//! Metrics of a central node's audit log.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

/// Metric handles of the audit log. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct AuditMetrics {
    /// Records in the log, including expired ones.
    pub records: Gauge,
    /// Size of this node's files.
    pub stored_bytes: Gauge,
    /// Records that this node lacks.
    pub missing: Gauge,
    /// Records that this node, as the leader, expired because of the size limit.
    pub trimmed: Counter,
}

impl AuditMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::AUDIT_RECORDS, &self.records);
        register(registry, names::AUDIT_STORED_BYTES, &self.stored_bytes);
        register(registry, names::AUDIT_MISSING, &self.missing);
        register(registry, names::AUDIT_TRIMMED, &self.trimmed);
    }
}
