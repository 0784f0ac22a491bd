//! Decides when a leader steps down. Its heartbeats prevent an election wherever they arrive, even if it has lost its
//! quorum, its quorum responds too slowly to confirm reads, or its disk hangs.
//!
//! Time is counted in heartbeats, so a pause of this process does not count. This module is pure; [`super::heartbeat`]
//! drives it.

use std::time::Duration;

use base::Mono;

use super::timing::LEASE;

/// A quorum is timely if it has acknowledged a message that was sent this recently: the longest round trip, and the wait
/// for the next heartbeat.
const TIMELY: Duration = Duration::from_millis(700);
/// Consecutive heartbeats without a timely quorum, three seconds, after which a leader steps down.
const MAX_LATE_HEARTBEATS: u32 = 20;
/// A slow quorum is tolerated for this long after a step-down. If all members are slow, no other would lead better.
const STEP_DOWN_COOLDOWN: Duration = Duration::from_secs(60);

/// Tracks whether a member is fit to lead.
#[derive(Debug, Default)]
pub(super) struct LeaderFitness {
    term: u64,
    late_heartbeats: u32,
    /// The term and time of the last step-down.
    stepped_down: Option<(u64, Mono)>,
}

/// A leader's state at one heartbeat.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaderSample {
    pub(super) term: u64,
    /// The age of the newest message that a quorum has acknowledged.
    pub(super) quorum_age: Duration,
    pub(super) is_disk_stalled: bool,
    /// Whether another voter has written the whole log, or more of it than the leader.
    pub(super) has_successor: bool,
}

impl LeaderFitness {
    /// Returns the reason to step down now, if there is one. There is at most one in a term.
    pub(super) fn on_heartbeat(&mut self, sample: LeaderSample, now: Mono) -> Option<&'static str> {
        let is_timely = sample.quorum_age <= TIMELY;
        let is_new_term = std::mem::replace(&mut self.term, sample.term) != sample.term;
        self.late_heartbeats =
            if is_timely || is_new_term { 0 } else { self.late_heartbeats.saturating_add(1) };
        if self.stepped_down.is_some_and(|(term, _at)| term == sample.term) {
            return None;
        }
        let is_late = self.late_heartbeats >= MAX_LATE_HEARTBEATS;
        let may_retry = self.stepped_down.is_none_or(|(_term, at)| now.since(at) >= STEP_DOWN_COOLDOWN);
        // A follower whose own disk hangs still responds to heartbeats.
        let why = if sample.is_disk_stalled && is_timely && sample.has_successor {
            "the leader's disk hangs"
        } else if is_late && sample.quorum_age > LEASE * 2 {
            "no quorum responds"
        } else if is_late && may_retry {
            "the quorum responds too slowly"
        } else {
            return None;
        };
        self.stepped_down = Some((sample.term, now));
        Some(why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_quorum_ends_one_term_a_minute_and_a_lost_quorum_every_term() {
        let mut fitness = LeaderFitness::default();
        assert_eq!(step_downs(&mut fitness, sample(1, 900), 0), [MAX_LATE_HEARTBEATS]);
        assert!(step_downs(&mut fitness, sample(2, 900), 59).is_empty());
        assert_eq!(step_downs(&mut fitness, sample(2, 900), 60), [0]);
        assert_eq!(step_downs(&mut fitness, sample(3, 4_000), 61), [MAX_LATE_HEARTBEATS]);
    }

    #[test]
    fn a_quorum_that_is_timely_between_pauses_keeps_its_leader() {
        let mut fitness = LeaderFitness::default();
        for heartbeat in 0..100 {
            let age_ms = if heartbeat % MAX_LATE_HEARTBEATS == 0 { 600 } else { 4_000 };
            assert_eq!(fitness.on_heartbeat(sample(1, age_ms), Mono::ZERO), None);
        }
    }

    #[test]
    fn a_leader_whose_disk_hangs_steps_down_at_once_if_followers_respond() {
        let stalled = |age_ms| LeaderSample { is_disk_stalled: true, ..sample(1, age_ms) };
        let mut fitness = LeaderFitness::default();
        assert_eq!(fitness.on_heartbeat(stalled(2_000), Mono::ZERO), None);
        assert!(
            step_downs(&mut fitness, LeaderSample { has_successor: false, ..stalled(150) }, 0).is_empty()
        );
        assert_eq!(step_downs(&mut fitness, stalled(150), 0), [0]);
    }

    fn sample(term: u64, age_ms: u64) -> LeaderSample {
        LeaderSample {
            term,
            quorum_age: Duration::from_millis(age_ms),
            is_disk_stalled: false,
            has_successor: true,
        }
    }

    /// Those of a hundred heartbeats at which the leader steps down.
    fn step_downs(fitness: &mut LeaderFitness, sample: LeaderSample, second: u64) -> Vec<u32> {
        let now = Mono::ZERO + Duration::from_secs(second);
        (0..100).filter(|_heartbeat| fitness.on_heartbeat(sample, now).is_some()).collect()
    }
}
