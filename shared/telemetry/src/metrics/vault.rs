//! Metrics of the credentials that central refreshes from Vault.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

/// The outcome of the leader's polls.
#[derive(Clone, Debug, Default)]
pub struct VaultMetrics {
    /// Credentials whose last poll failed.
    pub failing: Gauge,
    /// New versions that this node sealed.
    pub rotations: Counter,
}
