//! Where word of edges and regions is left, and from where answers take how each edge stands without a lock.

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

/// Between two judgements: what was heard, and silence, show in answers within this.
const EVALUATE_INTERVAL: Duration = Duration::from_millis(100);

/// How the edges of a zone are.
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

    /// The edges that it wants to hear of, each with the region that the zone has it in.
    #[must_use]
    pub fn edges(&self) -> &[(Name, RegionName)] {
        &self.edges
    }

    /// One of [`Self::edges`], by its number, said how it is.
    pub fn record_health(&self, edge: usize, report: HealthReport) {
        self.health.lock().record_health(edge, report, self.host.now());
    }

    /// For verdicts on whole regions, lost or drained: these, and no others, are out whatever their edges say.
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
                    tracing::info!(%edge, ?state, shed_per_mille, "an edge's standing in DNS answers changed");
                    metrics.set_edge_state(edge.as_str(), state == EdgeDnsState::Up, shed_per_mille);
                }
            }
            self.statuses.store(Arc::new(statuses));
            self.host.sleep(EVALUATE_INTERVAL).await;
        }
    }
}
