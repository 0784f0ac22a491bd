//! Collects health reports of edges and regions, and publishes each edge's status for lock-free reads by queries.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use base::{Name, RegionName};
use runtime::{Host, Lock};
use telemetry::metrics::GeoMetrics;
use wire::health::HealthReport;
use zone::config::DnsConfig;
use zone::{EdgeDnsState, EdgeDnsStatus, EdgeHealthTracker};

/// Interval between evaluations. Reports and missed heartbeats affect answers within this time.
const EVALUATE_INTERVAL: Duration = Duration::from_millis(100);

/// The health of the edges in a DNS zone.
#[derive(Debug)]
pub struct HealthBoard {
    host: Host,
    edges: Vec<(Name, RegionName)>,
    health: Lock<EdgeHealthTracker>,
    pub(crate) statuses: ArcSwap<Vec<EdgeDnsStatus>>,
}

impl HealthBoard {
    pub(crate) fn new(host: &Host, config: &DnsConfig, home: RegionName) -> Self {
        let edges =
            config.edges().map(|(_, region, edge)| (edge.name.clone(), region.name.clone())).collect();
        let mut health = EdgeHealthTracker::new(config, home, host.now());
        let statuses = ArcSwap::from_pointee(health.evaluate(host.now()));
        Self { host: host.clone(), edges, health: Lock::new(health), statuses }
    }

    /// The edges whose health is needed, each with its region in the zone.
    #[must_use]
    pub fn edges(&self) -> &[(Name, RegionName)] {
        &self.edges
    }

    /// Records a health report from the edge with this index in [`Self::edges`].
    pub fn record_health(&self, edge: usize, report: HealthReport) {
        self.health.lock().record_health(edge, report, self.host.now());
    }

    /// Sets the regions that are lost or drained. They are excluded whatever their edges report.
    pub fn set_excluded_regions(&self, regions: BTreeSet<RegionName>) {
        self.health.lock().set_excluded_regions(regions);
    }

    pub(crate) async fn run(self: Arc<Self>, metrics: GeoMetrics) {
        let mut logged = vec![None; self.edges.len()];
        loop {
            let statuses = self.health.lock().evaluate(self.host.now());
            for (((edge, _), status), logged) in self.edges.iter().zip(&statuses).zip(&mut logged) {
                let EdgeDnsStatus { state, shed_per_mille, .. } = *status;
                if logged.replace((state, shed_per_mille)) != Some((state, shed_per_mille)) {
                    tracing::info!(%edge, ?state, shed_per_mille, "DNS status of an edge changed");
                    metrics.set_edge_state(edge.as_str(), state == EdgeDnsState::Up, shed_per_mille);
                }
            }
            self.statuses.store(Arc::new(statuses));
            self.host.sleep(EVALUATE_INTERVAL).await;
        }
    }
}
