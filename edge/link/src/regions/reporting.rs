//! Decides which load signals each other edge gets in a round, so that idle traffic does not grow with the mesh.
//!
//! The signals of busy pools and replicas, and those that have just changed, go to every edge in every round. Beyond that,
//! a fixed number of edges get a report in each round, in turn. Its acknowledgement shows that the edge is alive, and at most
//! once a second it repeats the idle signals, which the receiver keeps in between.

use std::collections::BTreeMap;
use std::time::Duration;

use base::Name;
use wire::regions::{LearnedLimit, LimitSource, LoadSignal, PoolId, PoolLoadReport};

const ROUND: Duration = Duration::from_millis(250);
const EDGES_PER_ROUND: usize = 8;
/// Every edge has its turn within this many rounds, however many there are.
const MAX_ROUNDS: u64 = 16;
/// A change is sent in this many rounds, since datagrams can be lost. Idle signals are repeated no more often than that.
const REPEAT_ROUNDS: u64 = 4;

/// The subject of a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Pool(PoolId),
    Replica(u64),
    Limit { replica: u64, is_from_refusals: bool },
    Edge,
}

/// The signals that one edge gets in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReportScope {
    All,
    /// The active ones, in a report that is sent even if it is empty.
    Probe,
    /// The active ones, if there are any.
    Active,
}

/// The signals that this edge has reported, and their recipients.
#[derive(Debug, Default)]
pub(super) struct ReportSchedule {
    round: u64,
    /// Each idle signal of this round and of the last, with the round in which it took that value.
    idle: BTreeMap<Subject, (LoadSignal, u64)>,
    idle_before: BTreeMap<Subject, (LoadSignal, u64)>,
    /// The edges that have had all signals in the last [`REPEAT_ROUNDS`], with that round.
    informed: BTreeMap<Name, u64>,
}

impl ReportSchedule {
    pub(super) fn next_round(&mut self) {
        self.round += 1;
        self.idle_before = std::mem::take(&mut self.idle);
        self.informed.retain(|_edge, round| self.round < *round + REPEAT_ROUNDS);
    }

    /// Those of this round's `signals` that are busy or have just changed.
    pub(super) fn active(&mut self, signals: &[LoadSignal]) -> Vec<LoadSignal> {
        let is_active = |signal: &LoadSignal| {
            let Some((subject, value)) = idle_value(*signal) else { return true };
            let unchanged = self.idle_before.get(&subject).filter(|(before, _since)| *before == value);
            let since = unchanged.map_or(self.round, |(_before, since)| *since);
            self.idle.insert(subject, (value, since));
            self.round < since + REPEAT_ROUNDS
        };
        signals.iter().copied().filter(is_active).collect()
    }

    /// The report for `edge`, which has this `position` among so many other `edges`. One that `is_watched` has every turn.
    pub(super) fn scope(
        &mut self,
        edge: &Name,
        position: usize,
        edges: usize,
        is_watched: bool,
    ) -> ReportScope {
        if !is_watched && !(self.round + position as u64).is_multiple_of(rounds_per_turn(edges)) {
            return ReportScope::Active;
        }
        if self.informed.contains_key(edge) {
            return ReportScope::Probe;
        }
        self.informed.insert(edge.clone(), self.round);
        ReportScope::All
    }
}

/// How long a signal stays valid at an edge with so many other `edges`: until three repetitions have been missed.
pub(super) fn validity(edges: usize) -> Duration {
    let rounds = REPEAT_ROUNDS.next_multiple_of(rounds_per_turn(edges));
    ROUND.saturating_mul(u32::try_from(3 * rounds + 2).unwrap_or(u32::MAX))
}

/// Whether a pool's report stays true until the pool gets a call.
pub(super) fn is_idle(load: &PoolLoadReport) -> bool {
    load.calls == 0 && load.waits_ms.iter().all(|wait| *wait == 0)
}

fn rounds_per_turn(edges: usize) -> u64 {
    (edges.div_ceil(EDGES_PER_ROUND) as u64).clamp(1, MAX_ROUNDS)
}

/// An idle signal without its sequence number, or a limit without its remaining time.
fn idle_value(signal: LoadSignal) -> Option<(Subject, LoadSignal)> {
    match signal {
        LoadSignal::Load(pool, load) => is_idle(&load)
            .then_some((Subject::Pool(pool), LoadSignal::Load(pool, PoolLoadReport { sequence: 0, ..load }))),
        LoadSignal::InFlight { replica, calls, .. } => {
            (calls == 0).then_some((Subject::Replica(replica), signal))
        }
        LoadSignal::Impairments(_) => Some((Subject::Edge, signal)),
        LoadSignal::Limit((replica, limit)) => Some((
            Subject::Limit { replica, is_from_refusals: limit.source == LimitSource::Refusals },
            LoadSignal::Limit((replica, LearnedLimit { ttl_ms: 0, ..limit })),
        )),
        LoadSignal::Speed(_) | LoadSignal::Timing(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sixty_idle_edges_get_fewer_than_twice_the_reports_of_six_and_none_expires() {
        let reports = [5, 20, 59].map(|edges| {
            let names: Vec<Name> =
                (0..edges).map(|number| format!("edge-{number}").parse().unwrap()).collect();
            let mut schedule = ReportSchedule::default();
            let mut informed = vec![0; edges];
            let mut reports = 0;
            for round in 1..=240 {
                schedule.next_round();
                for (position, name) in names.iter().enumerate() {
                    assert!(ROUND * (round - informed[position]) * 3 < validity(edges));
                    let scope = schedule.scope(name, position, edges, false);
                    reports += usize::from(scope != ReportScope::Active);
                    if scope == ReportScope::All {
                        informed[position] = round;
                    }
                }
            }
            reports
        });
        assert_eq!(reports, [1_200, 1_600, 1_770]);
    }

    #[test]
    fn a_pool_is_reported_while_it_is_busy_and_for_a_second_after_a_change() {
        let mut schedule = ReportSchedule::default();
        let mut active_rounds = |replicas, calls| {
            let is_active = |&sequence: &u64| {
                schedule.next_round();
                let load = PoolLoadReport { sequence, age_ms: 0, replicas, calls, waits_ms: [0; 4] };
                !schedule.active(&[LoadSignal::Load(PoolId(1), load)]).is_empty()
            };
            (0..10).filter(is_active).count()
        };
        let counts =
            [(2, 0), (2, 0), (2, 1), (2, 0), (0, 0)].map(|(replicas, calls)| active_rounds(replicas, calls));
        assert_eq!(counts, [4, 0, 10, 4, 4]);
    }

    #[test]
    fn a_limit_is_reported_for_a_second_after_a_change() {
        let mut schedule = ReportSchedule::default();
        let mut active_rounds = |calls| {
            let is_active = |&round: &u32| {
                schedule.next_round();
                let limit = LearnedLimit { calls, ttl_ms: 60_000 - round, source: LimitSource::Refusals };
                !schedule.active(&[LoadSignal::Limit((1, limit))]).is_empty()
            };
            (0..10).filter(is_active).count()
        };
        assert_eq!([6, 6, 7].map(&mut active_rounds), [4, 0, 4]);
    }
}
