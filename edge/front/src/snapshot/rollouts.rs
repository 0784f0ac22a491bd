//! This edge's counts of each live rollout. They outlast snapshots, and end with the rollout.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::Mono;
use canary::{ArmMonitor, Assignment, Findings, Observation};
use runtime::Lock;
use telemetry::metrics::{RolloutArmMetrics, RolloutMetrics};
use wire::catalog::Catalog;
use wire::catalog::rollout::CanaryRollout;
use wire::rollout::{Arm, CanaryFault, PeriodCounts, RolloutReport};

/// Interval between reports: after a local abort, while the counts change, and otherwise. Central acknowledges none,
/// so the last one is repeated.
const FAULT_INTERVAL: Duration = Duration::from_millis(250);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

/// The trackers of a configuration's rollouts, by seed.
#[derive(Debug, Default)]
pub struct RolloutTrackers(BTreeMap<u64, Arc<RolloutTracker>>);

/// One rollout at this edge.
#[derive(Debug)]
pub struct RolloutTracker {
    /// Whether this edge has aborted the rollout ahead of central. Routing reads it without the lock.
    is_stopped: AtomicBool,
    state: Lock<TrackerState>,
}

#[derive(Debug)]
struct TrackerState {
    rollout: Arc<CanaryRollout>,
    monitor: ArmMonitor,
    fault: Option<CanaryFault>,
    reported_at: Mono,
    has_news: bool,
    /// Created by the first call: the metric families, and the counters of the baseline and of the canary.
    series: Option<(RolloutMetrics, [RolloutArmMetrics; 2])>,
}

impl RolloutTrackers {
    /// The trackers for `catalog`, which keep the counts of the rollouts that go on.
    pub(super) fn successor(&self, catalog: &Catalog) -> Self {
        let tracker = |rollout: &Arc<CanaryRollout>| {
            let known = self.0.get(&rollout.seed).inspect(|known| known.update(rollout));
            (rollout.seed, known.map_or_else(|| Arc::new(RolloutTracker::new(rollout)), Arc::clone))
        };
        Self(catalog.models.values().flat_map(|model| &model.policy.rollouts).map(tracker).collect())
    }

    pub fn of(&self, rollout: &CanaryRollout) -> Option<&Arc<RolloutTracker>> {
        self.0.get(&rollout.seed)
    }

    /// The reports that are due, which are then taken as sent.
    pub fn take_reports(&self, now: Mono) -> Vec<RolloutReport> {
        self.0.values().filter_map(|tracker| tracker.state.lock().take_report(now)).collect()
    }
}

impl RolloutTracker {
    fn new(rollout: &Arc<CanaryRollout>) -> Self {
        let state = TrackerState {
            rollout: Arc::clone(rollout),
            monitor: ArmMonitor::default(),
            fault: None,
            reported_at: Mono::ZERO,
            has_news: false,
            series: None,
        };
        Self { is_stopped: AtomicBool::new(false), state: Lock::new(state) }
    }

    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    fn update(&self, rollout: &Arc<CanaryRollout>) {
        let mut state = self.state.lock();
        if rollout.is_promoted {
            // Central takes no more reports, and all edges must route alike.
            (state.monitor, state.fault) = (ArmMonitor::default(), None);
            self.is_stopped.store(false, Ordering::Relaxed);
        } else if rollout.period != state.rollout.period {
            state.monitor.begin_period();
        }
        state.rollout = Arc::clone(rollout);
        state.publish_share();
    }

    /// Counts a call that was assigned under `rollout`. An edge that `is_cut_off` from central judges its own counts.
    pub fn record(
        &self,
        (rollout, assignment): (&CanaryRollout, Assignment),
        observation: &Observation,
        metrics: &RolloutMetrics,
        is_cut_off: bool,
    ) {
        let mut state = self.state.lock();
        if state.series.is_none() {
            let arms = [Arm::Baseline, Arm::Canary].map(|arm| metrics.arm(&rollout.name, arm));
            state.series = Some((metrics.clone(), arms));
            state.publish_share();
        }
        // The user may be in the other arm by now.
        if rollout.period != state.rollout.period {
            return;
        }
        let bad = state.monitor.record(assignment, observation, &rollout.checks);
        if let Some((_families, [baseline, canary])) = &state.series {
            let counters = if assignment.arm == Arm::Canary { canary } else { baseline };
            counters.record(bad);
        }
        state.has_news = true;
        if state.fault.is_none()
            && let Some(fault) = state.find_fault(is_cut_off && assignment.arm == Arm::Canary)
        {
            state.fault = Some(fault);
            self.is_stopped.store(true, Ordering::Relaxed);
            state.publish_share();
            tracing::warn!(rollout = %rollout.name, ?fault, "this edge sends no more calls to a canary");
        }
    }
}

impl TrackerState {
    fn find_fault(&self, runs_test: bool) -> Option<CanaryFault> {
        let CanaryRollout { checks, share, is_promoted, .. } = &*self.rollout;
        if *is_promoted || checks.is_observe_only {
            return None;
        }
        if self.monitor.is_canary_unavailable() {
            return Some(CanaryFault::Unavailable);
        }
        let findings =
            runs_test.then(|| Findings::of(*share, std::iter::once(((), self.monitor.counts()))))?;
        findings.failed_check(checks).map(CanaryFault::Worse)
    }

    fn publish_share(&self) {
        if let Some((families, _arms)) = &self.series {
            families.set_share(&self.rollout.name, if self.fault.is_some() { 0 } else { self.rollout.share });
        }
    }

    fn take_report(&mut self, now: Mono) -> Option<RolloutReport> {
        let CanaryRollout { name, seed, period, is_promoted, .. } = &*self.rollout;
        let counts = self.monitor.counts();
        let interval = match (self.fault, self.has_news) {
            (Some(_), _) => FAULT_INTERVAL,
            (None, _) if *is_promoted || *counts == PeriodCounts::default() => return None,
            (None, true) => REPORT_INTERVAL,
            (None, false) => REPEAT_INTERVAL,
        };
        if now < self.reported_at + interval {
            return None;
        }
        let report = RolloutReport {
            rollout: name.clone(),
            seed: *seed,
            period: *period,
            counts: *counts,
            fault: self.fault,
        };
        (self.reported_at, self.has_news) = (now, false);
        Some(report)
    }
}

impl Drop for TrackerState {
    fn drop(&mut self) {
        if let Some((families, _arms)) = &self.series {
            families.remove(&self.rollout.name);
        }
    }
}
