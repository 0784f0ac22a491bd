//! The conditions for a larger share and for promotion. The absence of evidence against a canary is not enough.

use std::fmt;

use wire::catalog::rollout::{CheckSettings, FULL_SHARE, RolloutCheck};
use wire::rollout::CheckCounts;

use crate::Findings;

/// The normal quantile of a one-sided confidence of 99.5 %.
const Z: f64 = 2.576;

/// The evidence that a step needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gate {
    /// The canary's minimum number of calls.
    pub min_calls: u32,
    /// The largest excess of the canary's rate of failed and cut calls, in hundredths of a percentage point.
    pub max_harm: u16,
}

/// The reason why a rollout stays at its step.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum HoldReason {
    TooFewCalls {
        counted: u64,
        needed: u32,
    },
    /// The bound and its limit are fractions of all calls.
    HarmNotBounded {
        bound: f64,
        limit: f64,
    },
    /// A check has some evidence against the canary, but too little to abort.
    Doubt(RolloutCheck),
}

impl Gate {
    /// The reason to hold the step; `None` if the rollout may go on.
    pub fn check(self, findings: &Findings, settings: &CheckSettings) -> Option<HoldReason> {
        let counted = findings.total.canary.credited;
        if counted < self.min_calls.into() {
            return Some(HoldReason::TooFewCalls { counted, needed: self.min_calls });
        }
        let bound = harm_bound(findings);
        let limit = f64::from(self.max_harm) / f64::from(FULL_SHARE);
        if bound > limit {
            return Some(HoldReason::HarmNotBounded { bound, limit });
        }
        findings.doubtful_check(settings).map(HoldReason::Doubt)
    }
}

/// An upper confidence bound of the difference in the rates of failed and cut calls, by Newcombe's method. It uses all
/// calls, because all of them were affected.
fn harm_bound(findings: &Findings) -> f64 {
    let [baseline, canary] = findings.counts(RolloutCheck::Failures);
    let [baseline_cuts, canary_cuts] = findings.counts(RolloutCheck::CutStreams);
    let (canary, _, upper) = wilson(canary, canary_cuts.events);
    let (baseline, lower, _) = wilson(baseline, baseline_cuts.events);
    canary - baseline + (upper - canary).hypot(baseline - lower)
}

/// The rate of failures and `cuts`, with the lower and upper end of its Wilson score interval.
fn wilson(failures: CheckCounts, cuts: u64) -> (f64, f64, f64) {
    if failures.attempts == 0 {
        return (0.0, 0.0, 1.0);
    }
    let calls = failures.attempts as f64;
    let rate = (failures.events.saturating_add(cuts) as f64 / calls).min(1.0);
    let weight = Z * Z / calls;
    let centre = (rate + weight / 2.0) / (1.0 + weight);
    let radius = (weight * rate * (1.0 - rate) + weight * weight / 4.0).sqrt() / (1.0 + weight);
    (rate, centre - radius, centre + radius)
}

impl fmt::Display for HoldReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooFewCalls { counted, needed } => {
                write!(
                    f,
                    "the canary has {counted} of the {needed} calls that a step needs; one user counts for at most {}",
                    crate::monitor::MAX_CREDITED_PER_USER
                )
            }
            Self::HarmNotBounded { bound, limit } => write!(
                f,
                "the canary may fail up to {:.2} percentage points more often than the baseline, and the limit is {:.2}",
                bound * 100.0,
                limit * 100.0
            ),
            Self::Doubt(check) => {
                write!(f, "the check {} has some evidence against the canary", check.as_str())
            }
        }
    }
}
