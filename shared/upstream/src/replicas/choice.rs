//! Chooses a replica for a call.
//!
//! The cost of a replica is the call's expected time to first token there, plus the delay that its uncached input causes
//! later calls. Replicas of nearly the lowest cost count as equal, and rendezvous hashing decides among them.

use std::time::Duration;

use base::{Mono, Tokens};
use wire::catalog::BalancePolicy;

use super::weights::WeightSummary;
use super::{ReplicaBalancer, ReplicaState, ReplicaTicket};
use crate::{AffinityRank, PrefixMatches};

/// At this memory utilization, a server admits a new call at the expense of others.
const MEMORY_FULL_PERCENT: u8 = 95;

/// Conditions that precede cost. Fields are compared in order, and the lowest wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ReplicaTier {
    /// With standby replicas: whether all slots of the replica are taken.
    is_full: bool,
    is_standby: bool,
    /// The replica is in slow start and this call is outside its share.
    slow_start_skip: bool,
    memory: u8,
}

impl ReplicaBalancer {
    /// Assigns a call to the best `usable` replica. Returns `None` if all are ejected. `random` is any random number.
    pub fn acquire(
        &mut self,
        input: Tokens,
        matches: &PrefixMatches,
        usable: impl Fn(usize) -> bool,
        now: Mono,
        random: u64,
    ) -> Option<ReplicaTicket> {
        let members = self.members.iter().enumerate();
        let mut candidates =
            members.filter(|(index, member)| member.is_in_service(now) && usable(*index)).peekable();
        let first = candidates.next()?;
        let index = if candidates.peek().is_none() {
            first.0
        } else {
            let none = PrefixMatches::default();
            let followed = if self.balance == BalancePolicy::Affinity { matches } else { &none };
            self.choose([first].into_iter().chain(candidates), input, followed, now, random)?
        };
        let member = self.members.get_mut(index)?;
        if matches!(self.balance, BalancePolicy::RoundRobin(_)) {
            self.turn = member.weight.take_turn(self.turn);
        }
        member.estimate.observe_start(now);
        self.assign(index, input, matches, now)
    }

    fn choose<'a>(
        &self,
        candidates: impl Iterator<Item = (usize, &'a ReplicaState)>,
        input: Tokens,
        matches: &PrefixMatches,
        now: Mono,
        random: u64,
    ) -> Option<usize> {
        let weights = WeightSummary::of(&self.members);
        let has_cost = matches!(self.balance, BalancePolicy::Affinity | BalancePolicy::Headroom);
        let score = |(index, member): (usize, &'a ReplicaState)| {
            let is_new = !matches.holds(member.id);
            let memory = member.reported_load(now).memory_percent.filter(|_| is_new).unwrap_or(0);
            let tier = ReplicaTier {
                is_full: weights.has_standby
                    && self.configured.is_some_and(|speed| member.calls(now) >= speed.slots),
                is_standby: member.is_standby,
                slow_start_skip: is_new && (random % 1_000) as f64 >= member.breaker.traffic_share(now) * 1e3,
                memory: memory
                    / if self.balance == BalancePolicy::Headroom { 10 } else { MEMORY_FULL_PERCENT },
            };
            let cost =
                if has_cost { self.cost(member, input, matches, weights, now) } else { Duration::ZERO };
            ((tier, cost), index, member)
        };
        let scored: Vec<_> = candidates.map(score).collect();
        let (tier, lowest) = scored.iter().map(|(score, ..)| *score).min()?;
        let limit = (tier, lowest.mul_f64(1.0 + crate::k(1)) + Duration::from_secs_f64(crate::k(2)));
        let order = |index, member: &ReplicaState| {
            let (weight, unranked) = (member.weight, AffinityRank::default());
            match self.balance {
                BalancePolicy::RoundRobin(_) => (unranked, 0, weight.turn(self.turn)),
                BalancePolicy::Weighted(_) => (unranked, 0, weight.draw(index, random)),
                BalancePolicy::Affinity if matches.has_preference() => {
                    (matches.rank(member.id, weight.get(), random), 0, 0)
                }
                BalancePolicy::Affinity | BalancePolicy::LeastOutstanding | BalancePolicy::Headroom => {
                    (unranked, weight.load(member.calls(now)), weights.tiebreak(index, weight, random))
                }
            }
        };
        let equal = scored.into_iter().filter(|(score, ..)| *score <= limit);
        equal.min_by_key(|(_, index, member)| order(*index, member)).map(|(_, index, _)| index)
    }

    fn cost(
        &self,
        member: &ReplicaState,
        input: Tokens,
        matches: &PrefixMatches,
        weights: WeightSummary,
        now: Mono,
    ) -> Duration {
        let (speed, common) = (self.speed_of(member, now), self.common_speed());
        let cached = member
            .estimate
            .retained(matches.cached(member.id, input), matches.age(member.id).unwrap_or_default());
        // Caching a popular prefix at one more replica pays for itself.
        let cached = cached.max(matches.popular(input));
        let repeated = common
            .prefill(matches.longest(input), cached)
            .saturating_sub(common.prefill(Tokens(0), Tokens(0)));
        let call = Duration::from_millis(speed.call_ms.into()).max(Duration::from_millis(500));
        let load = self.wait(member, now) + call.mul_f64(crate::k(3) * f64::from(member.calls(now)));
        let leaves_session = matches.has_session() && !matches.holds(member.id);
        weights.scale(load, member.weight)
            + speed.prefill(input, cached).mul_f64(crate::k(4))
            + repeated.mul_f64(crate::k(5))
            + call.mul_f64(crate::k(6))
            + if leaves_session { self.stickiness } else { Duration::ZERO }
    }
}
