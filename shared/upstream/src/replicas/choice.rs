//! Chooses a replica for a call.
//!
//! The cost of a replica is the call's expected time to first token there, plus the delay that its uncached input causes
//! later calls. Replicas of nearly the lowest cost count as equal, and rendezvous hashing decides among them.
//! The factors were chosen with the simulation in `tests/it/region.rs`.

use std::time::Duration;

use base::{Mono, Tokens};
use wire::catalog::BalancePolicy;

use super::weights::WeightSummary;
use super::{ReplicaBalancer, ReplicaState, ReplicaTicket};
use crate::{AffinityId, AffinityRank, ModelSpeed, PrefixMatches};

/// At this memory utilization, a server admits a new call at the expense of others.
const MEMORY_FULL_PERCENT: u8 = 95;
/// The limit on a replica's intake relative to an even share, as far as it counts.
const MAX_CROWDING: f64 = 2.0;
/// The cost of cache space at a replica with an even intake, as a multiple of the input's prefill time.
const CROWDING_FACTOR: f64 = 0.5;
/// The time constant of the intake's decay.
const INTAKE_SPAN_S: f64 = 30.0;
/// Added to the even share, so that a few prompts crowd no replica.
const INTAKE_SLACK_TOKENS: f64 = 5_000.0;
/// When every replica has a queue, repeated work delays this many more calls.
const SATURATED_REPEAT_FACTOR: f64 = 6.0;
/// The cost of the first call in flight. That of one more is half as high at [`BATCH_CALLS`] calls, and falls further.
const RUNNING_CALL: Duration = Duration::from_millis(30);
const BATCH_CALLS: f64 = 8.0;
/// Costs that differ by less count as equal.
const EQUAL_COST: Duration = Duration::from_millis(25);

/// The uncached input that all edges have recently sent to a replica, in tokens. It displaces older prefixes, and predicts
/// the later turns that the replica will get.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CacheIntake {
    tokens: f64,
    at: Mono,
}

impl CacheIntake {
    pub(super) fn add(&mut self, tokens: f64, now: Mono) {
        *self = Self { tokens: self.get(now) + tokens, at: now };
    }

    fn get(self, now: Mono) -> f64 {
        self.tokens * (-now.since(self.at).as_secs_f64() / INTAKE_SPAN_S).exp()
    }
}

/// What the cost of one call at any replica depends on.
#[derive(Clone, Copy)]
struct CostInputs<'a> {
    input: Tokens,
    matches: &'a PrefixMatches,
    weights: WeightSummary,
    common: ModelSpeed,
    /// A prefix that one more replica should cache. It counts as cached everywhere.
    spreading: Tokens,
    /// The intake per unit of weight that counts as even.
    even_intake: f64,
    /// The further cost of reading input that another replica has cached, as a multiple of its time.
    repeat_factor: f64,
    /// The replica to which edges that do not know a conversation send it.
    presumed_holder: Option<AffinityId>,
}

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
            members.filter(|(index, member)| member.is_in_service() && usable(*index)).peekable();
        let first = candidates.next()?;
        let index = if candidates.peek().is_none() {
            first.0
        } else {
            let none = PrefixMatches::default();
            let followed = if self.balance == BalancePolicy::Affinity { matches } else { &none };
            self.choose([first].into_iter().chain(candidates), input, followed, now, random)?
        };
        let member = self.members.get_mut(index)?;
        if matches!(self.balance, BalancePolicy::RoundRobin(())) {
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
        let inputs @ CostInputs { weights, .. } = self.cost_inputs(input, matches, now);
        let has_cost = matches!(self.balance, BalancePolicy::Affinity | BalancePolicy::Headroom);
        let score = |(index, member): (usize, &'a ReplicaState)| {
            let is_new = !matches.holds(member.id);
            let memory = member.reported_load(now).memory_percent.filter(|_| is_new).unwrap_or(0);
            let tier = ReplicaTier {
                is_full: weights.has_standby
                    && (member.is_full(now)
                        || self.configured.is_some_and(|speed| member.calls(now) >= speed.slots)),
                is_standby: member.is_standby,
                slow_start_skip: is_new && (random % 1_000) as f64 >= member.breaker.traffic_share(now) * 1e3,
                memory: memory
                    / if self.balance == BalancePolicy::Headroom { 10 } else { MEMORY_FULL_PERCENT },
            };
            let cost = if has_cost { self.cost(member, &inputs, now) } else { Duration::ZERO };
            ((tier, cost), index, member)
        };
        let mut scored: Vec<_> = candidates.map(score).collect();
        let (tier, lowest) = scored.iter().map(|(score, ..)| *score).min()?;
        // The learned fixed latency is noisy, so a quarter of it is no difference either.
        let margin = EQUAL_COST + inputs.common.prefill(Tokens(0), Tokens(0)) / 4;
        let is_exact = self.configured.is_some() && !matches.has_preference();
        let limit = (tier, if is_exact { lowest } else { lowest + margin });
        scored.retain(|(score, ..)| *score <= limit);
        let count = scored.len();
        let order = |position, index, member: &ReplicaState| {
            let weight = member.weight;
            let unranked = AffinityRank::default();
            match self.balance {
                BalancePolicy::RoundRobin(()) => (unranked, 0, weight.turn(self.turn)),
                BalancePolicy::Weighted(()) => (unranked, 0, weight.draw(index, random)),
                BalancePolicy::Affinity if matches.has_preference() => {
                    (matches.rank(member.id, weight.get(), random), 0, 0)
                }
                BalancePolicy::Affinity | BalancePolicy::LeastOutstanding | BalancePolicy::Headroom => (
                    unranked,
                    weight.load(member.calls(now)),
                    weights.tiebreak(position, count, weight, random),
                ),
            }
        };
        let equal = scored.into_iter().enumerate();
        equal
            .min_by_key(|(position, (_, index, member))| order(*position, *index, member))
            .map(|(_, (_, index, _))| index)
    }

    fn cost_inputs<'a>(&self, input: Tokens, matches: &'a PrefixMatches, now: Mono) -> CostInputs<'a> {
        let regular = || self.members.iter().filter(|member| member.is_in_service() && !member.is_standby);
        let intake: f64 = regular().map(|member| member.intake.get(now) + INTAKE_SLACK_TOKENS).sum();
        let weight: f64 = regular().map(|member| f64::from(member.weight.get())).sum();
        let busy = regular().filter(|member| !self.wait(member, now).is_zero()).count();
        let busy_share = busy as f64 / regular().count().max(1) as f64;
        let first = || regular().min_by_key(|member| matches.rank(member.id, member.weight.get(), 0));
        CostInputs {
            input,
            matches,
            weights: WeightSummary::of(&self.members),
            common: self.common_speed(),
            spreading: matches.spreading(input, regular().count()),
            repeat_factor: 1.0 + SATURATED_REPEAT_FACTOR * busy_share.powi(4),
            even_intake: intake.max(INTAKE_SLACK_TOKENS) / weight.max(1.0),
            presumed_holder: matches.began_elsewhere().then(first).flatten().map(|member| member.id),
        }
    }

    fn cost(&self, member: &ReplicaState, inputs: &CostInputs<'_>, now: Mono) -> Duration {
        let CostInputs { input, matches, weights, common, .. } = *inputs;
        let speed = self.speed_of(member, now);
        let age = matches.age(member.id).unwrap_or_default();
        let presumed = Tokens(if inputs.presumed_holder == Some(member.id) { input.0 / 2 } else { 0 });
        let cached = member
            .estimate
            .retained(matches.cached(member.id, input), age)
            .max(inputs.spreading)
            .max(presumed);
        let reading =
            |tokens| common.prefill(tokens, cached).saturating_sub(common.prefill(Tokens(0), Tokens(0)));
        let crowding =
            (member.intake.get(now) / f64::from(member.weight.get()) / inputs.even_intake).min(MAX_CROWDING);
        let calls =
            f64::from(member.calls(now)) * weights.scale(Duration::from_secs(1), member.weight).as_secs_f64();
        // A conversation moves only for a gain that noise in the measurements cannot explain.
        let noise = Duration::from_secs_f64(2.0 * self.estimate.error);
        let moving = if matches.has_session() { noise.max(self.stickiness) } else { noise };
        weights.scale(self.wait(member, now), member.weight)
            + RUNNING_CALL.mul_f64(BATCH_CALLS * (calls / BATCH_CALLS).ln_1p())
            + speed.prefill(input, cached)
            + reading(matches.longest(input)).mul_f64(inputs.repeat_factor)
            + reading(matches.cacheable(input)).mul_f64(CROWDING_FACTOR * crowding.powi(2))
            + if matches.has_holder() && !matches.holds(member.id) { moving } else { Duration::ZERO }
    }
}
