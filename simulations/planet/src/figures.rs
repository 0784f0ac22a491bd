//! Metrics of one run. A failed or rejected call counts as infinitely slow: it misses every objective and is in every
//! latency tail.

use std::collections::BTreeMap;
use std::ops::Range;

use base::Mono;
use scheduler::{PlannerEvent, RoutingPlan};
use wire::regions::TOTAL_WEIGHT;

use crate::setup::{RunSetup, instant};
use crate::workload::WorkloadRequest;

#[derive(Debug, Default, PartialEq)]
pub(crate) struct PlanetMetrics {
    /// When each call was made, and milliseconds to its first byte.
    calls: Vec<(Mono, f64)>,
    fault_at: f64,
    minutes: f64,
    pub(crate) objective: f64,
    /// Calls answered by another region than their own.
    pub(crate) remote: u32,
    pub(crate) retries: u32,
    pub(crate) hedges: u32,
    /// Streams that broke after their first byte.
    pub(crate) cut: u32,
    /// Attempts sent where residency forbids.
    pub(crate) strayed: u32,
    /// Tokens that servers read, and of those, found cached.
    pub(crate) input: u64,
    pub(crate) cached: u64,
    /// When each edge first took the struck region for down, and when central first condemned any.
    pub(crate) detected: BTreeMap<usize, Mono>,
    pub(crate) verdict: Option<Mono>,
    pub(crate) deficits: u32,
    /// Percent of an edge's weights that plans move in a minute.
    pub(crate) churn: f64,
}

impl PlanetMetrics {
    pub(crate) fn new(setup: &RunSetup, requests: &[WorkloadRequest<'_>]) -> Self {
        Self {
            calls: requests.iter().map(|request| (request.at, f64::INFINITY)).collect(),
            fault_at: setup.fault_at.into(),
            minutes: f64::from(setup.seconds) / 60.0,
            objective: setup.workload.objective().into(),
            ..Self::default()
        }
    }

    pub(crate) fn answered(&mut self, request: usize, is_remote: bool, now: Mono) {
        let (at, took) = &mut self.calls[request];
        *took = now.since(*at).as_secs_f64() * 1e3;
        self.remote += u32::from(is_remote);
    }

    pub(crate) fn planned(
        &mut self,
        old: &RoutingPlan,
        new: &RoutingPlan,
        events: &[PlannerEvent],
        now: Mono,
    ) {
        self.verdict = self.verdict.or_else(|| (!new.down.is_empty()).then_some(now));
        self.deficits +=
            events.iter().filter(|event| matches!(event, PlannerEvent::Deficit(..))).count() as u32;
        for (origin, rows) in &new.rows {
            for (class, row) in rows {
                let Some(before) = old.rows.get(origin).and_then(|rows| rows.get(class)) else { continue };
                let had = |site| {
                    before.weights.iter().find(|(other, _)| *other == site).map_or(0, |(_, weight)| *weight)
                };
                let moved: u16 =
                    row.weights.iter().map(|(site, weight)| weight.saturating_sub(had(*site))).sum();
                self.churn += 100.0 * f64::from(moved)
                    / f64::from(TOTAL_WEIGHT)
                    / (rows.len() * new.rows.len()) as f64
                    / self.minutes;
            }
        }
    }

    /// In milliseconds.
    pub(crate) fn percentile(&self, percent: f64) -> f64 {
        let mut times: Vec<_> = self.calls.iter().map(|(_, took)| *took).collect();
        let rank = (times.len() as f64 * percent / 100.0) as usize;
        if rank < times.len() { *times.select_nth_unstable_by(rank, f64::total_cmp).1 } else { f64::NAN }
    }

    /// In milliseconds, of the calls that were answered.
    pub(crate) fn mean(&self) -> f64 {
        let answered = || self.calls.iter().map(|(_, took)| *took).filter(|took| took.is_finite());
        answered().sum::<f64>() / answered().count() as f64
    }

    /// Percent over the objective, of the calls made so many seconds after the fault began.
    pub(crate) fn over(&self, seconds: Range<f64>) -> f64 {
        let index = |second| self.calls.partition_point(|(at, _)| *at < instant(self.fault_at + second));
        let calls = &self.calls[index(seconds.start)..index(seconds.end)];
        100.0 * calls.iter().filter(|(_, took)| *took > self.objective).count() as f64 / calls.len() as f64
    }

    /// Calls that never had a first byte.
    pub(crate) fn failed(&self) -> u32 {
        self.calls.iter().filter(|(_, took)| took.is_infinite()).count() as u32
    }

    /// Of all calls.
    pub(crate) fn percent(&self, count: u32) -> f64 {
        100.0 * f64::from(count) / self.calls.len() as f64
    }

    /// Seconds after the fault began.
    pub(crate) fn delay(&self, at: Option<&Mono>) -> f64 {
        at.map_or(f64::NAN, |at| at.since(Mono::ZERO).as_secs_f64() - self.fault_at)
    }
}
