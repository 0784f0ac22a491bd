//! The report's view of a simulated or real run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use netem::EmulatorStats;
use serde::{Deserialize, Serialize};

use crate::evidence::Evidence;
use crate::invariants::Violation;
use crate::marks::Mark;
use crate::{play, real};

/// One run's contribution to a report.
#[derive(Debug)]
pub struct ReportedRun<'a> {
    /// Its seed.
    pub seed: u64,
    /// What must not be.
    pub violations: &'a [Violation],
    /// What happened that must happen sometimes.
    pub marks: &'a BTreeSet<Mark>,
    /// All that is known of it.
    pub evidence: &'a Evidence,
    /// How long it took, as its own clock has it.
    pub took: Duration,
    /// Processor time, where it is known.
    pub cpu: Duration,
    /// Whether it was played twice, and was the same.
    pub twice: bool,
    /// What only a run with real processes has.
    pub real: Option<RealRunDetails>,
}

/// Details that only runs with real processes have.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RealRunDetails {
    /// Runs that say nothing, since packets were too late.
    pub void: u64,
    /// What of the schedules was not done, and why.
    pub skipped: BTreeSet<String>,
    /// What the link emulator did, by seed.
    pub links: BTreeMap<u64, LinkStats>,
}

/// Statistics of the link emulator. Lateness is in microseconds beyond the configured link delay.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkStats {
    /// Packets delivered.
    pub packets: u64,
    /// Packets dropped for want of room.
    pub dropped: u64,
    /// Half were at most so late.
    pub late_p50_us: u64,
    /// 99 in a hundred.
    pub late_p99_us: u64,
    /// 999 in a thousand.
    pub late_p999_us: u64,
    /// Whether it ran at real-time priority.
    pub real_time: bool,
}

impl RealRunDetails {
    pub(super) fn add(&mut self, more: &Self) {
        self.void += more.void;
        self.skipped.extend(more.skipped.iter().cloned());
        self.links.extend(&more.links);
    }
}

impl From<&EmulatorStats> for LinkStats {
    fn from(lateness: &EmulatorStats) -> Self {
        let us = |per_mille| u64::try_from(lateness.within(per_mille).as_micros()).unwrap_or(u64::MAX);
        Self {
            packets: lateness.delivered(),
            dropped: lateness.dropped(),
            late_p50_us: us(500),
            late_p99_us: us(990),
            late_p999_us: us(999),
            real_time: lateness.is_urgent(),
        }
    }
}

impl<'a> From<&'a play::RunOutcome> for ReportedRun<'a> {
    fn from(outcome: &'a play::RunOutcome) -> Self {
        Self {
            seed: outcome.schedule.seed,
            violations: &outcome.violations,
            marks: &outcome.marks,
            evidence: &outcome.evidence,
            took: outcome.simulated,
            cpu: outcome.cpu,
            twice: outcome.twice,
            real: None,
        }
    }
}

impl<'a> From<&'a real::RealOutcome> for ReportedRun<'a> {
    fn from(outcome: &'a real::RealOutcome) -> Self {
        let processes = RealRunDetails {
            void: u64::from(outcome.lateness.is_void()),
            skipped: outcome.skipped.iter().cloned().collect(),
            links: BTreeMap::from([(outcome.seed, LinkStats::from(&outcome.lateness))]),
        };
        Self {
            seed: outcome.seed,
            violations: &outcome.violations,
            marks: &outcome.marks,
            evidence: &outcome.evidence,
            took: outcome.took,
            cpu: Duration::ZERO,
            twice: false,
            real: Some(processes),
        }
    }
}
