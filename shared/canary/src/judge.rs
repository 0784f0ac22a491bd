//! The sequential test, which may be evaluated after every report.
//!
//! If both models are alike, each event falls to the canary with a probability equal to its share. The evidence is the
//! likelihood ratio of "2, 4 or 10 times as many events" to that. By Ville's inequality, the ratio of a healthy canary ever
//! reaches `t` with a probability of at most `1 / t`.

use std::collections::BTreeMap;

use wire::catalog::rollout::{CheckSettings, FULL_SHARE, RolloutCheck};
use wire::rollout::{ArmCounts, CheckCounts, PeriodCounts};

/// The factors by which a bad canary's rate of events is assumed to exceed the baseline's.
const FACTORS: [f64; 3] = [2.0, 4.0, 10.0];

/// The result of comparing the arms in one period.
#[derive(Clone, Debug, PartialEq)]
pub struct Findings {
    /// The sums over all edges.
    pub total: PeriodCounts,
    /// Natural logarithms of the likelihood ratios, in the order of [`RolloutCheck::ALL`].
    log_ratios: [f64; RolloutCheck::ALL.len()],
}

impl Findings {
    /// Compares the arms within each region. `reports` has the counts of each edge process, with its region.
    pub fn of<'a, R: Ord>(share: u16, reports: impl Iterator<Item = (R, &'a PeriodCounts)> + Clone) -> Self {
        let mut regions = BTreeMap::<R, PeriodCounts>::new();
        let mut total = PeriodCounts::default();
        for (region, counts) in reports.clone() {
            add(regions.entry(region).or_default(), counts);
            add(&mut total, counts);
        }
        let share = f64::from(share) / f64::from(FULL_SHARE);
        let log_ratios = RolloutCheck::ALL.map(|check| {
            // A user whose events were seen at several edges must count once.
            let users = |counts: &PeriodCounts| of_check(&counts.canary, check).event_users.count_ones();
            let seen: u32 = reports.clone().map(|(_, counts)| users(counts)).sum();
            let weight = if seen == 0 { 1.0 } else { f64::from(users(&total)) / f64::from(seen) };
            let at =
                |factor| regions.values().map(|counts| log_ratio(counts, check, share, factor)).sum::<f64>();
            log_mean(FACTORS.map(|factor| at(factor) * weight))
        });
        Self { total, log_ratios }
    }

    /// The likelihood ratio at which a check aborts the rollout. Failures get the largest part of the error probability.
    pub const fn limit(check: RolloutCheck) -> f64 {
        if matches!(check, RolloutCheck::Failures) { 400.0 } else { 3_000.0 }
    }

    /// The likelihood ratio of a check, at most 10¹².
    pub fn evidence(&self, check: RolloutCheck) -> f64 {
        self.log_ratios.get(check as usize).map_or(1.0, |log| log.exp().min(1e12))
    }

    /// The counts of a check in the baseline's arm and in the canary's.
    pub fn counts(&self, check: RolloutCheck) -> [CheckCounts; 2] {
        [&self.total.baseline, &self.total.canary].map(|arm| of_check(arm, check))
    }

    /// The first check that finds the canary worse.
    pub fn failed_check(&self, settings: &CheckSettings) -> Option<RolloutCheck> {
        enabled(settings).find(|check| self.evidence(*check) >= Self::limit(*check))
    }

    /// The first check that has half the evidence, on a logarithmic scale, that it needs to abort.
    pub(crate) fn doubtful_check(&self, settings: &CheckSettings) -> Option<RolloutCheck> {
        enabled(settings).find(|check| self.evidence(*check) >= Self::limit(*check).sqrt())
    }
}

fn enabled(settings: &CheckSettings) -> impl Iterator<Item = RolloutCheck> {
    RolloutCheck::ALL.into_iter().filter(|check| !settings.ignored.contains(check))
}

fn of_check(arm: &ArmCounts, check: RolloutCheck) -> CheckCounts {
    arm.checks.get(check as usize).copied().unwrap_or_default()
}

/// The log-likelihood ratio of one region.
fn log_ratio(counts: &PeriodCounts, check: RolloutCheck, share: f64, factor: f64) -> f64 {
    let baseline = of_check(&counts.baseline, check);
    let canary = of_check(&counts.canary, check);
    if baseline.capped_attempts == 0 || canary.capped_attempts == 0 {
        return 0.0;
    }
    // Failures fall by the share of attempts. Other events may depend on the user alone, and then fall by the share of
    // users; the larger of the two favours the canary.
    let of_attempts =
        canary.capped_attempts as f64 / (canary.capped_attempts as f64 + baseline.capped_attempts as f64);
    let expected = if check == RolloutCheck::Failures { of_attempts } else { of_attempts.max(share) };
    let events = canary.capped_events as f64 + baseline.capped_events as f64;
    canary.capped_events as f64 * factor.ln() - events * ((factor - 1.0) * expected).ln_1p()
}

/// The logarithm of the mean of the exponentials, without overflow.
fn log_mean(logs: [f64; FACTORS.len()]) -> f64 {
    let largest = logs.into_iter().fold(f64::MIN, f64::max);
    largest + (logs.iter().map(|log| (log - largest).exp()).sum::<f64>() / logs.len() as f64).ln()
}

fn add(sum: &mut PeriodCounts, more: &PeriodCounts) {
    for (sum, more) in [(&mut sum.baseline, &more.baseline), (&mut sum.canary, &more.canary)] {
        sum.users = sum.users.saturating_add(more.users);
        sum.credited = sum.credited.saturating_add(more.credited);
        for (sum, more) in sum.checks.iter_mut().zip(&more.checks) {
            *sum = CheckCounts {
                attempts: sum.attempts.saturating_add(more.attempts),
                events: sum.events.saturating_add(more.events),
                capped_attempts: sum.capped_attempts.saturating_add(more.capped_attempts),
                capped_events: sum.capped_events.saturating_add(more.capped_events),
                event_users: sum.event_users | more.event_users,
            };
        }
    }
}
