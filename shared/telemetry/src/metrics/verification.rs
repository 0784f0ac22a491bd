//! Metrics of central's checks of upstreams: model verification, and providers' status feeds.

use base::{ModelName, Name, WallMs};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

type Labels<const N: usize> = [(&'static str, String); N];

/// Metric handles of verifications and status feeds. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct VerificationMetrics {
    runs: Family<Labels<1>, Counter>,
    passed: Family<Labels<1>, Gauge>,
    verified_at: Family<Labels<1>, Gauge>,
    blocked: Family<Labels<1>, Gauge>,
    polls: Family<Labels<2>, Counter>,
    outages: Family<Labels<1>, Gauge>,
}

impl VerificationMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::VERIFICATIONS, &self.runs);
        register(registry, names::VERIFICATION_PASSED, &self.passed);
        register(registry, names::VERIFICATION_TIME, &self.verified_at);
        register(registry, names::VERIFICATION_BLOCKED, &self.blocked);
        register(registry, names::STATUS_FEED_POLLS, &self.polls);
        register(registry, names::STATUS_FEED_OUTAGE, &self.outages);
    }

    /// Counts a verification that this node ran.
    pub fn record_run(&self, result: &str) {
        self.runs.get_or_create(&[("result", result.to_owned())]).inc();
    }

    /// Removes the gauges of all models.
    pub fn clear_models(&self) {
        [&self.passed, &self.verified_at, &self.blocked].into_iter().for_each(Family::clear);
    }

    /// Sets a model's latest result.
    pub fn set_result(&self, model: &ModelName, passed: bool, at: WallMs) {
        let labels = [("model", model.to_string())];
        self.passed.get_or_create(&labels).set(passed.into());
        self.verified_at
            .get_or_create(&labels)
            .set(i64::try_from(at.as_millis() / 1_000).unwrap_or(i64::MAX));
    }

    /// Sets whether a required model has yet to pass.
    pub fn set_blocked(&self, model: &ModelName, is_blocked: bool) {
        self.blocked.get_or_create(&[("model", model.to_string())]).set(is_blocked.into());
    }

    /// Counts a poll of a status feed.
    pub fn record_poll(&self, provider: &Name, result: &str) {
        self.polls.get_or_create(&[("provider", provider.to_string()), ("result", result.to_owned())]).inc();
    }

    /// Replaces the gauges of the providers that have a feed.
    pub fn set_outages<'a>(&self, providers: impl Iterator<Item = (&'a Name, bool)>) {
        self.outages.clear();
        for (provider, has_outage) in providers {
            self.outages.get_or_create(&[("provider", provider.to_string())]).set(has_outage.into());
        }
    }
}
