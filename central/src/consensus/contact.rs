//! Detects a leader whose quorum responds too slowly. If round trips exceed the heartbeat interval, the leader stays in
//! office but is useless: its heartbeats reach the followers and prevent an election, while their responses come too
//! late to confirm a read. While it writes, openraft's own probe (`quorum_loss_probe_interval`) sees no problem, and
//! writes confirm some reads. Two signals detect this state: measured round-trip times, and quorum checks that get no
//! timely response.
//!
//! This module is pure; [`super::leader`] drives it.

use std::time::Duration;

use base::Mono;

/// Minimum time between two step-downs of one member. If all members are far apart, no other would lead better.
const STEP_DOWN_COOLDOWN: Duration = Duration::from_secs(60);

/// Consecutive checks that must find the quorum too far, so that one traffic burst does not count.
const MAX_SLOW_CHECKS: u32 = 3;

/// Tracks whether a leader's quorum responds in time.
#[derive(Debug, Default)]
pub(super) struct QuorumContact {
    /// The term and time of the oldest quorum check since the last timely response.
    pending_since: Option<(u64, Mono)>,
    /// Consecutive checks that found the quorum too far.
    slow_checks: u32,
    /// The earliest time of the next step-down.
    not_before: Mono,
}

/// The round-trip time to a quorum, given those to the other voters; `None` if too few are known.
pub(super) fn quorum_rtt(mut others: Vec<Option<Duration>>) -> Option<Duration> {
    let needed = others.len().div_ceil(2);
    others.sort_unstable_by_key(|round_trip| round_trip.unwrap_or(Duration::MAX));
    match needed.checked_sub(1) {
        Some(last) => others.get(last).copied().flatten(),
        None => Some(Duration::ZERO),
    }
}

impl QuorumContact {
    /// Records the start of a quorum check in `term`. Returns whether to step down, because no check of this term got a
    /// timely response for `timeout`.
    pub(super) fn on_request(&mut self, term: u64, now: Mono, timeout: Duration) -> bool {
        let since =
            self.pending_since.filter(|(old, _since)| *old == term).map_or(now, |(_term, since)| since);
        let steps_down = now.since(since) > timeout && self.try_step_down(now);
        self.pending_since = (!steps_down).then_some((term, since));
        steps_down
    }

    /// Records whether the quorum's round-trip time is too long. Returns whether to step down, because it was several
    /// times in a row.
    pub(super) fn on_rtt_check(&mut self, too_far: bool, now: Mono) -> bool {
        self.slow_checks = if too_far { self.slow_checks.saturating_add(1) } else { 0 };
        self.slow_checks >= MAX_SLOW_CHECKS && self.try_step_down(now)
    }

    fn try_step_down(&mut self, now: Mono) -> bool {
        let may = now >= self.not_before;
        if may {
            self.not_before = now + STEP_DOWN_COOLDOWN;
            self.slow_checks = 0;
        }
        may
    }

    /// Records a timely response from a quorum.
    pub(super) fn on_response(&mut self) {
        self.pending_since = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn at(ms: u32) -> Mono {
        Mono::ZERO + MS * ms
    }

    #[test]
    fn it_gives_up_after_its_patience_and_not_again_for_a_while() {
        let mut contact = QuorumContact::default();
        let times = [0, 50, 100, 101, 102, 300, 60_100, 60_101];
        let steps_down = times.map(|ms| contact.on_request(1, at(ms), MS * 100));
        assert_eq!(steps_down, [false, false, false, true, false, false, false, true]);
    }

    #[test]
    fn a_majority_that_is_too_far_three_times_in_a_row_is_told_once() {
        let mut contact = QuorumContact::default();
        let looks = [true, true, false, true, true, true, true, true, true];
        let steps_down = looks.map(|slow_checks| contact.on_rtt_check(slow_checks, at(1_000)));
        assert_eq!(steps_down, [false, false, false, false, false, true, false, false, false]);
    }

    #[test]
    fn a_majority_answers_with_the_last_of_its_nearest() {
        let ms = |ms: &[u32]| ms.iter().map(|ms| (*ms > 0).then_some(MS * *ms)).collect();
        let cases: [(&[u32], Option<u32>); 6] = [
            (&[], Some(0)),
            (&[30], Some(30)),
            (&[0], None),
            (&[90, 30], Some(30)),
            (&[0, 0], None),
            (&[0, 70, 200, 30], Some(70)),
        ];
        for (others, expected) in cases {
            assert_eq!(quorum_rtt(ms(others)), expected.map(|ms| MS * ms), "{others:?}");
        }
    }

    #[test]
    fn an_answer_or_another_term_begins_anew_and_time_without_questions_counts_for_nothing() {
        let mut contact = QuorumContact::default();
        assert!(!contact.on_request(1, at(0), MS * 100));
        contact.on_response();
        assert!(!contact.on_request(1, at(500), MS * 100));
        assert!(!contact.on_request(2, at(900), MS * 100), "another term");
        assert!(contact.on_request(2, at(1_001), MS * 100));
    }
}
