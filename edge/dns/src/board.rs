//! Where word of edges and regions is left, and from where answers take how each edge stands without a lock.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use base::{Name, RegionName};
use runtime::{Host, Lock};
use telemetry::metrics::GeoMetrics;
use wire::health::Vitals;
use zone::config::Config;
use zone::{Health, Standing, State};

/// Between two judgements: what was heard, and silence, show in answers within this.
const LOOK: Duration = Duration::from_millis(100);

/// How the edges of a zone are.
#[derive(Debug)]
pub struct Board {
    host: Host,
    edges: Vec<(Name, RegionName)>,
    health: Lock<Health>,
    pub(crate) standings: ArcSwap<Vec<Standing>>,
}

impl Board {
    pub(crate) fn new(host: &Host, config: &Config, home: RegionName) -> Self {
        let edges =
            config.edges().map(|(_, region, edge)| (edge.name.clone(), region.name.clone())).collect();
        let mut health = Health::new(config, home, host.now());
        let standings = ArcSwap::from_pointee(health.judge(host.now()));
        Self { host: host.clone(), edges, health: Lock::new(health), standings }
    }

    /// The edges that it wants to hear of, each with the region that the zone has it in.
    #[must_use]
    pub fn edges(&self) -> &[(Name, RegionName)] {
        &self.edges
    }

    /// One of [`Self::edges`], by its number, said how it is.
    pub fn heard(&self, edge: usize, vitals: Vitals) {
        self.health.lock().heard(edge, vitals, self.host.now());
    }

    /// For verdicts on whole regions, lost or drained: these, and no others, are out whatever their edges say.
    pub fn rule_out(&self, regions: BTreeSet<RegionName>) {
        self.health.lock().rule_out(regions);
    }

    pub(crate) async fn keep(self: Arc<Self>, metrics: GeoMetrics) {
        let mut told = vec![None; self.edges.len()];
        loop {
            let standings = self.health.lock().judge(self.host.now());
            for (((edge, _), standing), told) in self.edges.iter().zip(&standings).zip(&mut told) {
                let Standing { state, shed_per_mille, .. } = *standing;
                if told.replace((state, shed_per_mille)) != Some((state, shed_per_mille)) {
                    tracing::info!(%edge, ?state, shed_per_mille, "an edge's standing in DNS answers changed");
                    metrics.stands(edge.as_str(), state == State::Up, shed_per_mille);
                }
            }
            self.standings.store(Arc::new(standings));
            self.host.sleep(LOOK).await;
        }
    }
}
