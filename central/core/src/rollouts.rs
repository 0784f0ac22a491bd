//! Canary rollouts in the replicated state: their settings, phases and counts.
//!
//! The part that edges need is on the baseline model in the catalog, so a change of share is an epoch and a report is
//! not. The leader judges the counts and proposes each step; applying a command involves no floating point.

pub mod catalog;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Epoch, Era, ModelName, Name, RegionName, TenantName, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::rollout::{CanaryRollout, CheckSettings, FULL_SHARE};
use wire::rollout::{CanaryFault, PeriodCounts, RolloutReport};

/// Maximum rollouts that are running or promoted.
pub const MAX_LIVE: usize = 32;
/// Maximum ended rollouts that are remembered.
pub const MAX_ENDED: usize = 32;
/// Maximum edge processes whose counts are kept for one period.
pub const MAX_REPORTERS: usize = 512;

const MAX_STEPS: usize = 10;
const MAX_TENANTS: usize = 1_000;
const MAX_DWELL_S: u32 = 7 * 86_400;
/// The range of the tolerances, in percent of the baseline.
const TOLERANCES: std::ops::RangeInclusive<u32> = 100..=100_000;

/// All rollouts that central remembers, by name.
pub type RolloutRecords = BTreeMap<Name, Arc<RolloutRecord>>;

/// The settings of a rollout, which never change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutSpec {
    pub name: Name,
    pub seed: u64,
    pub baseline: ModelName,
    pub canary: ModelName,
    pub scope: Option<ModelName>,
    pub tenants: Vec<TenantName>,
    /// The shares, ascending, in hundredths of a percent.
    pub steps: Vec<u16>,
    /// The minimum time at each step.
    pub dwell_s: u32,
    /// The canary's minimum number of calls at each step.
    pub min_calls: u32,
    /// The tolerated excess of failed and cut calls, in hundredths of a percentage point.
    pub max_harm: u16,
    /// Whether the rollout waits for an operator after its last step.
    pub is_manual: bool,
    pub checks: CheckSettings,
}

/// The stage of a rollout's life.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum RolloutPhase {
    /// Judged, and advanced through its steps.
    Running,
    /// Judged, at a share that an operator set.
    Paused,
    /// The canary serves everyone, while the files still name the baseline.
    Promoted,
    /// The files no longer use the baseline of a promoted rollout.
    Finished,
    /// The baseline serves everyone again.
    Aborted,
}

impl RolloutPhase {
    /// Whether the arms are compared.
    pub const fn is_judged(self) -> bool {
        matches!(self, Self::Running | Self::Paused)
    }

    /// Whether the rollout affects routing.
    pub const fn is_live(self) -> bool {
        !matches!(self, Self::Finished | Self::Aborted)
    }

    /// The name in the admin API.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// The state of one rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutRecord {
    pub spec: RolloutSpec,
    pub phase: RolloutPhase,
    pub share: u16,
    pub period: u32,
    pub started: WallMs,
    /// The start of the period, or the time of the promotion or the end.
    pub since: WallMs,
    /// The epoch of the start or, once promoted, of the promotion. A rollback to an earlier one aborts the rollout.
    pub decided: Epoch,
    /// The era of the start. A later one may have lost an abort.
    pub era: Era,
    /// The author and the reason of the last change.
    pub by: String,
    pub note: String,
    /// The last period's counts, by edge and boot ID.
    pub counts: BTreeMap<(Name, u64), (RegionName, Arc<PeriodCounts>)>,
    /// The first edge that stopped the canary by itself.
    pub fault: Option<(Name, CanaryFault)>,
}

/// A change of a rollout. Repeating one has no further effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutCommand {
    Start {
        spec: RolloutSpec,
        by: String,
    },
    Change(RolloutChange),
    /// The counts of one edge process.
    Report {
        edge: Name,
        boot: u64,
        reports: Vec<RolloutReport>,
    },
}

/// A decision of the leader or an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutChange {
    pub name: Name,
    pub seed: u64,
    /// The period and phase that the decision was made in; it is refused in any other. `None` applies in all.
    pub base: Option<(u32, RolloutPhase)>,
    /// The new phase and share. The phase is never [`RolloutPhase::Finished`].
    pub phase: RolloutPhase,
    pub share: u16,
    pub by: String,
    pub note: String,
}

impl RolloutChange {
    /// Whether the rollout is already as this change would leave it.
    pub(crate) fn is_made_in(&self, record: &RolloutRecord) -> bool {
        record.phase == self.phase && (record.share == self.share || !self.phase.is_judged())
    }
}

impl RolloutSpec {
    /// The first setting that is out of range, with the fix.
    pub fn setting_error(&self) -> Option<String> {
        let Self { steps, tenants, checks, .. } = self;
        let rules = [
            (
                (1..=MAX_STEPS).contains(&steps.len()) && steps.is_sorted_by(|one, next| one < next),
                format!("steps: give 1 to {MAX_STEPS} shares in ascending order, such as 5,25,50"),
            ),
            (
                steps.iter().all(|share| *share < FULL_SHARE),
                "steps: a share must be below 100, so that there is a baseline to compare with; promotion follows the last step".to_owned(),
            ),
            (
                steps.first() != Some(&0) || !tenants.is_empty(),
                "steps: nobody gets the canary at a share of 0; list a tenant or raise the share".to_owned(),
            ),
            (tenants.len() <= MAX_TENANTS, format!("tenants: list at most {MAX_TENANTS}")),
            ((1..=MAX_DWELL_S).contains(&self.dwell_s), "dwell: must be between 1 second and 7 days".to_owned()),
            (self.min_calls > 0, "min_calls: must be at least 1".to_owned()),
            ((1..=FULL_SHARE).contains(&self.max_harm), "max_harm: must be between 0.01 and 100".to_owned()),
            (TOLERANCES.contains(&checks.max_latency_percent), "max_latency: must be between 1 and 1000".to_owned()),
            (TOLERANCES.contains(&checks.max_cost_percent), "max_cost: must be between 1 and 1000".to_owned()),
        ];
        rules.into_iter().find(|(holds, _)| !holds).map(|(_, error)| error)
    }
}

impl RolloutRecord {
    /// The form in the catalog.
    pub fn published(&self) -> CanaryRollout {
        let RolloutSpec { name, seed, canary, scope, tenants, checks, .. } = self.spec.clone();
        let is_promoted = self.phase == RolloutPhase::Promoted;
        let share = if is_promoted { FULL_SHARE } else { self.share };
        CanaryRollout { name, seed, canary, scope, tenants, share, period: self.period, is_promoted, checks }
    }

    /// The share of the next step; `None` after the last.
    pub fn next_share(&self) -> Option<u16> {
        self.spec.steps.iter().copied().find(|share| *share > self.share)
    }

    /// A change to `phase` that keeps the share, and is valid only in the present period and phase.
    pub fn change_to(&self, phase: RolloutPhase, by: &str, note: String) -> RolloutChange {
        let name = self.spec.name.clone();
        let seed = self.spec.seed;
        let base = Some((self.period, self.phase));
        RolloutChange { name, seed, base, phase, share: self.share, by: by.to_owned(), note }
    }

    /// Stores an edge process's report, unless it is outdated.
    pub(crate) fn add_report(&mut self, reporter: (Name, u64), region: &RegionName, report: &RolloutReport) {
        if report.seed != self.spec.seed || !self.phase.is_judged() {
            return;
        }
        if let Some(fault) = report.fault {
            self.fault.get_or_insert_with(|| (reporter.0.clone(), fault));
        }
        let attempts = |counts: &PeriodCounts| {
            let checks = counts.baseline.checks.iter().chain(&counts.canary.checks);
            checks.fold(0_u64, |sum, check| sum.saturating_add(check.attempts))
        };
        let is_news = match self.counts.get(&reporter) {
            Some((_region, known)) => attempts(known) < attempts(&report.counts),
            None => self.counts.len() < MAX_REPORTERS,
        };
        if is_news && report.period == self.period {
            self.counts.insert(reporter, (region.clone(), Arc::new(report.counts)));
        }
    }
}

/// Formats a share, given in hundredths of a percent, such as `2.5 %`.
pub fn percent(share: u16) -> String {
    let digits = format!("{}.{:02}", share / 100, share % 100);
    format!("{} %", digits.trim_end_matches('0').trim_end_matches('.'))
}
