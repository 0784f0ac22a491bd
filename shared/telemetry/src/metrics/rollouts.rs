//! Metrics of canary rollouts at an edge. A rollout's series are removed when it ends, which bounds their number.

use base::Name;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use wire::catalog::rollout::RolloutCheck;
use wire::rollout::Arm;

use super::register;
use crate::names;

type Labels = Vec<(&'static str, String)>;

/// Metric handles of an edge's rollouts. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct RolloutMetrics {
    calls: Family<Labels, Counter>,
    events: Family<Labels, Counter>,
    shares: Family<Labels, Gauge<f64, std::sync::atomic::AtomicU64>>,
}

/// The counters of one arm, which calls increment without a lookup.
#[derive(Clone, Debug)]
pub struct RolloutArmMetrics {
    calls: Counter,
    events: [Counter; RolloutCheck::ALL.len()],
}

impl RolloutMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::ROLLOUT_CALLS, &self.calls);
        register(registry, names::ROLLOUT_EVENTS, &self.events);
        register(registry, names::ROLLOUT_SHARE, &self.shares);
    }

    /// Creates the series of one arm.
    #[must_use]
    pub fn arm(&self, rollout: &Name, arm: Arm) -> RolloutArmMetrics {
        let calls = self.calls.get_or_create(&labels(rollout, Some(arm), None)).clone();
        let counter = |check| self.events.get_or_create(&labels(rollout, Some(arm), Some(check))).clone();
        RolloutArmMetrics { calls, events: RolloutCheck::ALL.map(counter) }
    }

    /// Sets a rollout's share, given in hundredths of a percent.
    pub fn set_share(&self, rollout: &Name, share: u16) {
        self.shares.get_or_create(&labels(rollout, None, None)).set(f64::from(share) / 100.0);
    }

    /// Removes all series of a rollout.
    pub fn remove(&self, rollout: &Name) {
        self.shares.remove(&labels(rollout, None, None));
        for arm in [Arm::Baseline, Arm::Canary] {
            self.calls.remove(&labels(rollout, Some(arm), None));
            for check in RolloutCheck::ALL {
                self.events.remove(&labels(rollout, Some(arm), Some(check)));
            }
        }
    }
}

impl RolloutArmMetrics {
    /// Counts a call, and the checks that found it bad.
    pub fn record(&self, bad: impl Iterator<Item = RolloutCheck>) {
        self.calls.inc();
        for counter in bad.filter_map(|check| self.events.get(check as usize)) {
            counter.inc();
        }
    }
}

fn labels(rollout: &Name, arm: Option<Arm>, check: Option<RolloutCheck>) -> Labels {
    let all = [
        ("rollout", Some(rollout.as_str())),
        ("arm", arm.map(Arm::as_str)),
        ("check", check.map(RolloutCheck::as_str)),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name, value?.to_owned()))).collect()
}
