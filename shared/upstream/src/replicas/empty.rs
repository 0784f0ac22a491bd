//! Ejects a replica that gives far more empty answers than its peers.
//!
//! One empty answer is legal, and a prompt can cause it. So at most half of the replicas are out, and one tenant's empty
//! answers do not count while another tenant gets output. The history outlasts an ejection: a replica that returns with
//! an empty answer is ejected again at once.

use std::time::Duration;

use base::{Mono, TenantName};

use super::ReplicaBalancer;
use crate::TripReason;

/// Consecutive empty answers that suffice before any peer has answered. Such a replica is fast, and attracts calls.
const MIN_CONSECUTIVE: u32 = 5;
/// Otherwise, this many of the last 32 answers must be empty, and the peers must have given twice as many answers.
const MIN_EMPTY: u32 = 8;
/// The factor by which its share of empty answers must exceed the peers'.
const PEER_FACTOR: u32 = 4;
/// How long a tenant's answer with output speaks for a replica.
const OUTPUT_TTL: Duration = Duration::from_secs(3);

/// The last 32 answers of a replica.
#[derive(Clone, Debug, Default)]
pub(super) struct AnswerHistory {
    /// A set bit for each empty answer; the lowest is the newest.
    empty: u32,
    count: u32,
    /// The last two tenants whose latest answer had output.
    served: Vec<(TenantName, Mono)>,
}

impl AnswerHistory {
    fn add(&mut self, tenant: &TenantName, is_empty: bool, now: Mono) {
        self.empty = (self.empty << 1) | u32::from(is_empty);
        self.count = (self.count + 1).min(u32::BITS);
        self.served.retain(|(other, at)| other != tenant && now.since(*at) < OUTPUT_TTL);
        if !is_empty {
            self.served.truncate(1);
            self.served.insert(0, (tenant.clone(), now));
        }
    }

    fn is_outlier(&self, empty_at_peers: u32, count_at_peers: u32) -> bool {
        let exceeds_peers = |empty, count| empty * count_at_peers >= PEER_FACTOR * empty_at_peers * count;
        let empty = self.empty.count_ones();
        let is_frequent =
            empty >= MIN_EMPTY && count_at_peers >= 2 * MIN_EMPTY && exceeds_peers(empty, self.count);
        // A streak must be unlikely at the peers' rate.
        let is_streak = self.empty.trailing_ones() >= MIN_CONSECUTIVE && exceeds_peers(1, 2);
        self.served.is_empty() && (is_frequent || is_streak)
    }
}

impl ReplicaBalancer {
    /// Records whether a client's complete answer was empty. `random` is any random number.
    pub fn record_answer(
        &mut self,
        replica: usize,
        tenant: &TenantName,
        is_empty: bool,
        now: Mono,
        random: u64,
    ) {
        let Some(member) = self.members.get_mut(replica) else { return };
        member.answers.add(tenant, is_empty, now);
        if !is_empty || !member.is_in_service() {
            return;
        }
        let mut serving = 0;
        let mut ejected = 0;
        let mut empty = 0;
        let mut count = 0;
        for (_index, peer) in self.members.iter().enumerate().filter(|(index, _peer)| *index != replica) {
            ejected += u32::from(peer.breaker.tripped() == Some(TripReason::Empty));
            // Peers that fail in the same way would hide this one.
            if peer.is_in_service() && peer.answers.empty & 0b11 != 0b11 {
                (empty, count) = (empty + peer.answers.empty.count_ones(), count + peer.answers.count);
                serving += 1;
            }
        }
        if let Some(member) = self.members.get_mut(replica)
            && serving > ejected
            && member.answers.is_outlier(empty, count)
        {
            member.breaker.open(TripReason::Empty, now, random);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A lower-case letter is an answer with output to that tenant, and a capital an empty one.
    fn history(answers: &str) -> AnswerHistory {
        let mut history = AnswerHistory::default();
        for one in answers.chars() {
            history.add(&one.to_lowercase().to_string().parse().unwrap(), one.is_uppercase(), Mono::ZERO);
        }
        history
    }

    #[test]
    fn only_far_more_empty_answers_than_at_the_peers_count() {
        assert!(!history("aAAAA").is_outlier(0, 64));
        assert!(history("AAAAA").is_outlier(0, 0));
        assert!(!history("aaaaaAAAAA").is_outlier(20, 64));
        assert!(history(&"aA".repeat(8)).is_outlier(1, 64));
        assert!(!history(&"aA".repeat(8)).is_outlier(20, 64));
    }

    #[test]
    fn one_tenant_ejects_no_replica_that_gives_output_to_another() {
        assert!(!history("baaAAAAAAAAA").is_outlier(0, 64));
        assert!(history("baaAAAAB").is_outlier(0, 64));
    }
}
