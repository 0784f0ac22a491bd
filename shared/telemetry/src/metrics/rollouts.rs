//! Metrics of canary rollouts at an edge. A rollout's series are removed when it ends, which bounds their number.

use base::Name;
use wire::catalog::rollout::RolloutCheck;
use wire::rollout::Arm;

use super::{Counter, FloatGauge, metrics};

metrics! {
    /// Metric handles of an edge's rollouts. Cheap to clone.
    pub struct RolloutMetrics {
        calls: Counter[rollout, arm] = "portolan_rollout_calls",
            "Calls that reached a model of a rollout, by rollout and arm";
        events: Counter[rollout, arm, check] = "portolan_rollout_events",
            "Calls that a rollout's check found bad, by rollout, arm and check";
        shares: FloatGauge[rollout] = "portolan_rollout_share_percent",
            "Share of users that this edge sends to a canary, in percent, by rollout; 0 once the edge \
             has stopped the canary";
    }
}

/// The counters of one arm, which calls increment without a lookup.
#[derive(Clone, Debug)]
pub struct RolloutArmMetrics {
    calls: Counter,
    events: [Counter; RolloutCheck::ALL.len()],
}

impl RolloutMetrics {
    /// Creates the series of one arm.
    pub fn arm(&self, rollout: &Name, arm: Arm) -> RolloutArmMetrics {
        let calls = self.calls.with([rollout.as_str(), arm.as_str()]);
        let counter =
            |check: RolloutCheck| self.events.with([rollout.as_str(), arm.as_str(), check.as_str()]);
        RolloutArmMetrics { calls, events: RolloutCheck::ALL.map(counter) }
    }

    /// Sets a rollout's share, given in hundredths of a percent.
    pub fn set_share(&self, rollout: &Name, share: u16) {
        self.shares.with([rollout.as_str()]).set(f64::from(share) / 100.0);
    }

    /// Removes all series of a rollout.
    pub fn remove(&self, rollout: &Name) {
        self.shares.remove([rollout.as_str()]);
        for arm in [Arm::Baseline, Arm::Canary] {
            self.calls.remove([rollout.as_str(), arm.as_str()]);
            for check in RolloutCheck::ALL {
                self.events.remove([rollout.as_str(), arm.as_str(), check.as_str()]);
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
