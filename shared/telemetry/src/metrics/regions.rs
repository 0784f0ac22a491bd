//! Metrics of routing across regions. There are at most 64 sites, and only configured models.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

type By<const N: usize, M> = Family<[(&'static str, String); N], M>;

/// An edge's region steering metrics. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SteeringMetrics {
    attempts: By<2, Counter>,
    models: By<2, Gauge>,
    moves: By<1, Counter>,
    fallbacks: By<1, Counter>,
}

impl SteeringMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::SITE_ATTEMPTS, &self.attempts);
        register(registry, names::SITE_MODELS, &self.models);
        register(registry, names::MOVES, &self.moves);
        register(registry, names::FALLBACKS, &self.fallbacks);
    }

    /// The counter of attempts at `site` for `reason`.
    #[must_use]
    pub fn attempts(&self, site: String, reason: &'static str) -> Counter {
        self.attempts.get_or_create(&[("site", site), ("reason", reason.to_owned())]).clone()
    }

    /// Replaces the model counts, given one site and status for each model at each site.
    pub fn set_site_models(&self, models: impl IntoIterator<Item = (String, &'static str)>) {
        self.models.clear();
        for (site, status) in models {
            self.models.get_or_create(&[("site", site), ("status", status.to_owned())]).inc();
        }
    }

    /// Counts a call that was hedged, re-sent or rerouted.
    pub fn record_move(&self, why: &'static str) {
        self.moves.get_or_create(&[("why", why.to_owned())]).inc();
    }

    /// Counts a call that a fallback served after all its targets failed.
    pub fn record_fallback(&self, to: &'static str) {
        self.fallbacks.get_or_create(&[("to", to.to_owned())]).inc();
    }
}

/// Central's region plan metrics. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct PlanMetrics {
    down: By<1, Gauge>,
    headroom: By<2, Gauge>,
}

impl PlanMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::REGION_DOWN, &self.down);
        register(registry, names::HEADROOM, &self.headroom);
    }

    /// Replaces each site's down state, and each model's headroom now and after the loss of a site.
    pub fn set_plan(
        &self,
        sites: impl Iterator<Item = (String, bool)>,
        models: impl Iterator<Item = (String, [i64; 2])>,
    ) {
        self.down.clear();
        for (site, is_down) in sites {
            self.down.get_or_create(&[("site", site)]).set(is_down.into());
        }
        self.headroom.clear();
        for (model, spare) in models {
            for (case, spare) in ["now", "after_loss"].into_iter().zip(spare) {
                self.headroom
                    .get_or_create(&[("model", model.clone()), ("case", case.to_owned())])
                    .set(spare);
            }
        }
    }
}
