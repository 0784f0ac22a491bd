//! Metrics of routing across regions. There are at most 64 sites, and only configured models.

use super::{Counter, Gauge, metrics};

metrics! {
    /// An edge's region steering metrics. Cheap to clone.
    pub struct SteeringMetrics {
        attempts: Counter[site, reason] = "portolan_site_attempts",
            "Attempts for models with several sites, by site and reason for the choice (nearest, plan, \
             challenger, affinity, exploration)";
        models: Gauge[site, status] = "portolan_site_models",
            "Models at a site, by their status there as seen by this edge (up, suspect, down, probing, \
             ramping, latched)";
        moves: Counter[why] = "portolan_moves",
            "Calls re-sent elsewhere before their first byte, by reason (evacuated, hedged, overdue), \
             hedged requests that responded first (won), and attempts routed around a broken link \
             (detoured)";
        fallbacks: Counter[to] = "portolan_fallbacks",
            "Calls served by a fallback after every target of their route failed, by fallback (cached, \
             last-resort)";
    }
}

impl SteeringMetrics {
    /// The counter of attempts at `site` for `reason`.
    pub fn attempts(&self, site: String, reason: &'static str) -> Counter {
        self.attempts.with_static([site, reason.to_owned()])
    }

    /// Replaces the model counts, given one site and status for each model at each site.
    pub fn set_site_models(&self, models: impl IntoIterator<Item = (String, &'static str)>) {
        self.models.clear();
        for (site, status) in models {
            self.models.with([&site, status]).inc();
        }
    }

    /// Counts a call that was hedged, re-sent or rerouted.
    pub fn record_move(&self, why: &'static str) {
        self.moves.with_static([why]).inc();
    }

    /// Counts a call that a fallback served after all its targets failed.
    pub fn record_fallback(&self, to: &'static str) {
        self.fallbacks.with_static([to]).inc();
    }
}

metrics! {
    /// Central's region plan metrics. Cheap to clone.
    pub struct PlanMetrics {
        down: Gauge[site] = "portolan_region_down",
            "1 while central considers a site down, 0 otherwise, by site";
        headroom: Gauge[model, case] = "portolan_headroom_tokens_per_second",
            "Spare capacity of a model, by model and case (now, or after the loss of any one site); \
             negative for a deficit";
    }
}

impl PlanMetrics {
    /// Replaces each site's down state, and each model's headroom now and after the loss of a site.
    pub fn set_plan(
        &self,
        sites: impl Iterator<Item = (String, bool)>,
        models: impl Iterator<Item = (String, [i64; 2])>,
    ) {
        self.down.clear();
        for (site, is_down) in sites {
            self.down.with([&site]).set(is_down.into());
        }
        self.headroom.clear();
        for (model, spare) in models {
            for (case, spare) in ["now", "after_loss"].into_iter().zip(spare) {
                self.headroom.with([model.as_str(), case]).set(spare);
            }
        }
    }
}
