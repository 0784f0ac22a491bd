//! Decides when a member starts an election: once no leader has been heard for a lease, and staggered by member so that
//! votes do not split.
//!
//! openraft's own timer waits a second timeout after the lease and orders the members at random. Here they are ordered
//! by id, one turn apart. openraft still decides whether an election may succeed: candidate and voters refuse while a
//! leader's lease lasts, so an early attempt is harmless. This module is pure; [`super::elect`] drives it.

use std::time::Duration;

use base::Mono;

use super::timing::{ELECTION_STAGGER, ELECTION_TIMEOUT, LEASE, LEASE_MARGIN, SILENCE_THRESHOLD};

/// Cap on the backoff between attempts, as a multiple of the first delay.
const MAX_BACKOFF_FACTOR: u32 = 4;

/// The event that this member awaits before it starts an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WaitingFor {
    /// The expiry of the leader's lease.
    Leader,
    /// The end of an election, its own or one that it supports.
    Election,
}

/// A member's election timer.
#[derive(Debug)]
pub(super) struct Candidacy {
    /// When a leader was last heard; initially the member's start time.
    last_leader_contact: Mono,
    waiting_for: WaitingFor,
    /// The earliest time to start an election, before staggering.
    due: Mono,
    /// Whether `due` is delayed by one turn for each member ahead of this one.
    staggered: bool,
    /// The term before the last attempt, and how long that attempt waited for its outcome.
    last_attempt: Option<(u64, Duration)>,
}

impl Candidacy {
    /// A new member has granted no lease, so it waits only one turn for a leader's message.
    pub(super) fn new(now: Mono) -> Self {
        Self {
            last_leader_contact: now,
            waiting_for: WaitingFor::Leader,
            due: now + ELECTION_STAGGER,
            staggered: true,
            last_attempt: None,
        }
    }

    /// Members that restart renew their last leader's lease, and refuse every candidate until it ends.
    pub(super) fn after_restart(now: Mono) -> Self {
        Self { due: now + LEASE + LEASE_MARGIN, ..Self::new(now) }
    }

    /// When to start an election, with `before` members ahead of this one. A sole voter does not wait.
    pub(super) fn due(&self, before: u32, alone: bool) -> Mono {
        match self.waiting_for {
            WaitingFor::Leader if alone => Mono::ZERO,
            WaitingFor::Leader | WaitingFor::Election if self.staggered => {
                self.due + ELECTION_STAGGER * before
            }
            WaitingFor::Leader | WaitingFor::Election => self.due,
        }
    }

    /// Whether the leader has been silent for longer than expected.
    pub(super) fn is_leader_silent(&self, now: Mono) -> bool {
        now.since(self.last_leader_contact) > SILENCE_THRESHOLD
    }

    /// Records a message from the leader.
    pub(super) fn on_leader_message(&mut self, now: Mono) {
        self.last_leader_contact = now;
        self.waiting_for = WaitingFor::Leader;
        self.due = now + LEASE + LEASE_MARGIN;
        self.staggered = true;
        self.last_attempt = None;
    }

    /// Records a pre-vote or vote granted to another member, and gives that member time to use it.
    pub(super) fn on_vote_granted(&mut self, now: Mono) {
        self.waiting_for = WaitingFor::Election;
        self.due = self.due.max(now + ELECTION_STAGGER);
        self.staggered = true;
    }

    /// Records that a candidate was rejected because its log is behind this member's, as it would be again. Returns
    /// whether this member should start an election at once instead.
    pub(super) fn on_stale_candidate(&mut self, now: Mono) -> bool {
        let starts_now =
            self.waiting_for == WaitingFor::Leader && now.since(self.last_leader_contact) > LEASE;
        if starts_now {
            self.due = now;
            self.staggered = false;
        }
        starts_now
    }

    /// Records the start of an election in `term`. If the last attempt advanced the term without electing a leader,
    /// this one gets twice the time, because persisting votes may be slow.
    pub(super) fn on_election_started(&mut self, now: Mono, term: u64) {
        let pause = match self.last_attempt {
            Some((before, waited)) if before < term => {
                (waited * 2).min(ELECTION_TIMEOUT * MAX_BACKOFF_FACTOR)
            }
            Some(_) | None => ELECTION_TIMEOUT,
        };
        self.last_attempt = Some((term, pause));
        self.waiting_for = WaitingFor::Election;
        self.due = now + pause;
        self.staggered = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timing::HEARTBEAT_INTERVAL;

    const MS: Duration = Duration::from_millis(1);

    fn at(ms: u64) -> Mono {
        Mono::ZERO + MS * u32::try_from(ms).unwrap()
    }

    #[test]
    fn a_member_stands_once_the_lease_of_the_last_message_is_over_and_others_had_their_turn() {
        let mut member = Candidacy::new(at(0));
        member.on_leader_message(at(100));
        let first = at(100) + LEASE + LEASE_MARGIN;
        assert_eq!(member.due(0, false), first);
        assert_eq!(member.due(2, false), first + ELECTION_STAGGER * 2);
    }

    #[test]
    fn a_restarted_member_waits_for_the_lease_unless_it_is_the_only_voter() {
        let member = Candidacy::after_restart(at(100));
        assert_eq!(member.due(0, false), at(100) + LEASE + LEASE_MARGIN);
        assert_eq!(member.due(0, true), Mono::ZERO);
    }

    #[test]
    fn a_vote_given_holds_a_member_back_and_never_forward() {
        let mut member = Candidacy::new(at(0));
        member.on_leader_message(at(0));
        let due = member.due(0, false);
        member.on_vote_granted(at(0));
        assert_eq!(member.due(0, false), due);
        member.on_vote_granted(due);
        assert_eq!(member.due(0, false), due + ELECTION_STAGGER);
    }

    #[test]
    fn who_knows_more_stands_in_the_place_of_the_one_it_refused_but_not_against_a_leader() {
        let mut member = Candidacy::new(at(0));
        assert!(!member.on_stale_candidate(at(0) + LEASE));
        let late = at(1) + LEASE;
        assert!(member.on_stale_candidate(late));
        assert_eq!(member.due(3, false), late);
        member.on_election_started(late, 1);
        assert!(!member.on_stale_candidate(late), "its try goes on");
    }

    #[test]
    fn tries_that_cost_terms_are_made_more_rarely_and_those_that_cost_none_are_not() {
        let mut member = Candidacy::new(at(0));
        let mut pauses = |terms: [u64; 5]| {
            member.on_leader_message(at(0));
            terms.map(|term| {
                member.on_election_started(at(0), term);
                member.due(0, false).since(at(0)).as_millis() / ELECTION_TIMEOUT.as_millis()
            })
        };
        assert_eq!(pauses([1, 2, 3, 4, 5]), [1, 2, 4, 4, 4]);
        assert_eq!(pauses([1, 1, 1, 1, 1]), [1; 5]);
    }

    #[test]
    fn the_only_voter_stands_at_once_and_again_when_that_took_too_long() {
        let mut member = Candidacy::new(at(5));
        assert_eq!(member.due(0, true), Mono::ZERO);
        member.on_election_started(at(5), 1);
        assert_eq!(member.due(0, true), at(5) + ELECTION_TIMEOUT);
    }

    #[test]
    fn a_leader_is_silent_before_its_lease_is_over() {
        let member = Candidacy::new(at(0));
        assert!(!member.is_leader_silent(at(0) + HEARTBEAT_INTERVAL));
        assert!(member.is_leader_silent(at(0) + LEASE));
    }
}
