//! Orders alternatives for one call: the models of a group, or the targets of a route.
//!
//! Priority comes first, and the strategy orders alternatives of equal priority. A latency that is unknown or has
//! expired counts as good, so a model that was slow is measured again. The strategies that balance load move no conversation.

use std::cmp::Reverse;
use std::time::Duration;

use base::NanoUsd;
use wire::catalog::policy::Strategy;

/// This edge's knowledge of one model, for one call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ModelFigures {
    /// The call's expected cost; `None` is unknown and counts as the highest.
    pub cost: Option<NanoUsd>,
    /// The recent latency; `None` if there is no recent measurement.
    pub latency: Option<Duration>,
    /// Calls in progress from this edge.
    pub outstanding: u32,
    /// Whether recent attempts failed. A model that fails at once would otherwise look idle and unmeasured.
    pub is_failing: bool,
    /// Whether the model last served the call's conversation, and so has its prompt cached.
    pub is_warm: bool,
}

/// A model or a target to be ordered.
#[derive(Clone, Copy, Debug, Default)]
pub struct Alternative {
    pub priority: i32,
    pub weight: u64,
    /// A hash of the call's conversation and the alternative's name, which replaces a random number on all edges.
    pub draw: Option<u64>,
    pub figures: ModelFigures,
}

/// A strategy with its inputs for one call.
#[derive(Clone, Copy, Debug)]
pub struct Ordering {
    pub strategy: Strategy,
    pub latency_budget: Option<Duration>,
    /// The number of earlier calls, for round robin.
    pub turn: u64,
    pub random: u64,
}

/// Whether the strategy needs the latencies, failures or outstanding calls of models.
pub const fn needs_measurements(strategy: Strategy) -> bool {
    matches!(strategy, Strategy::Cheapest | Strategy::Fastest | Strategy::LeastOutstanding)
}

impl Ordering {
    /// Sorts `items` into the order in which to try them. `ordered` and `score` only apply priorities.
    pub fn sort<T>(&self, items: &mut Vec<T>, describe: impl Fn(&T) -> Alternative) {
        let mut described: Vec<_> = items.drain(..).map(|item| (describe(&item), item)).collect();
        described.sort_by_key(|(alternative, _)| Reverse(alternative.priority));
        let mut random = self.random;
        let mut ranks = Vec::with_capacity(described.len());
        for tier in described.chunk_by(|(one, _), (other, _)| one.priority == other.priority) {
            for (position, (alternative, _)) in (0..).zip(tier) {
                random = mix(random);
                ranks.push(self.rank(
                    alternative,
                    (position, tier.len() as u64),
                    alternative.draw.unwrap_or(random),
                ));
            }
        }
        let mut ranked: Vec<_> = ranks.into_iter().zip(described).collect();
        ranked.sort_by_key(|(rank, (alternative, _))| (Reverse(alternative.priority), *rank));
        items.extend(ranked.into_iter().map(|(_rank, (_alternative, item))| item));
    }

    /// The sort key of the alternative at `position` among `count` of equal priority; lower is tried earlier.
    fn rank(
        &self,
        alternative: &Alternative,
        (position, count): (u64, u64),
        random: u64,
    ) -> (bool, bool, bool, u64, u64) {
        let ModelFigures { cost, latency, outstanding, is_failing, is_warm } = alternative.figures;
        let micros = |latency: Duration| u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let (is_deferred, value, tie) = match self.strategy {
            Strategy::Ordered | Strategy::Score => (false, 0, 0),
            Strategy::RoundRobin => (false, (position + count - self.turn % count) % count, 0),
            Strategy::Weighted => (false, weighted_key(alternative.weight, random), 0),
            Strategy::LeastOutstanding => (false, outstanding.into(), random),
            Strategy::Fastest => match latency {
                Some(latency) => (false, micros(latency), random),
                // One call is enough to measure a model.
                None => (outstanding > 0, outstanding.into(), random),
            },
            Strategy::Cheapest => match latency.zip(self.latency_budget) {
                Some((latency, budget)) if latency > budget => (true, micros(latency), 0),
                Some(_) | None => (false, cost.map_or(u64::MAX, |cost| cost.0), 0),
            },
        };
        let stays = is_warm
            && matches!(self.strategy, Strategy::Weighted | Strategy::LeastOutstanding | Strategy::Fastest);
        (is_failing && needs_measurements(self.strategy), !stays, is_deferred, value, tie)
    }
}

/// An exponential variate of rate `weight`. Sorting by these samples by weight, without replacement. The bits of
/// positive floats sort as their values do.
fn weighted_key(weight: u64, random: u64) -> u64 {
    let uniform = ((random >> 12) as f64 + 0.5) / (1_u64 << 52) as f64;
    (-uniform.ln() / weight as f64).to_bits()
}

/// Derives the next random number (`splitmix64`), so that one number orders all alternatives.
pub(crate) const fn mix(random: u64) -> u64 {
    let a = random.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let b = (a ^ (a >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let c = (b ^ (b >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    c ^ (c >> 31)
}

#[cfg(test)]
mod tests {
    use base::Mono;

    use super::*;
    use crate::score::{ModelStats, WaitOutcome};

    fn order(strategy: Strategy, call: u64, alternatives: &[Alternative]) -> Vec<usize> {
        let latency_budget = Some(Duration::from_millis(500));
        let mut positions = (0..alternatives.len()).collect();
        Ordering { strategy, latency_budget, turn: call, random: call }
            .sort(&mut positions, |at| alternatives[*at]);
        positions
    }

    fn model(cost: Option<u64>, latency_ms: Option<u64>, outstanding: u32) -> Alternative {
        let cost = cost.map(NanoUsd);
        let latency = latency_ms.map(Duration::from_millis);
        Alternative {
            draw: None,
            priority: 0,
            weight: 1,
            figures: ModelFigures { cost, latency, outstanding, ..ModelFigures::default() },
        }
    }

    #[test]
    fn round_robin_takes_turns_within_the_highest_priority() {
        let models = [0, 1, 1, 1].map(|priority| Alternative { priority, ..Alternative::default() });
        let orders = [0, 1, 2, 3].map(|call| order(Strategy::RoundRobin, call, &models));
        assert_eq!(orders, [[1, 2, 3, 0], [2, 3, 1, 0], [3, 1, 2, 0], [1, 2, 3, 0]]);
    }

    #[test]
    fn weights_give_the_shares_of_first_attempts() {
        let models = [1, 3, 6].map(|weight| Alternative { weight, ..Alternative::default() });
        let mut firsts = [0_u32; 3];
        (0..10_000).for_each(|call| firsts[order(Strategy::Weighted, call, &models)[0]] += 1);
        assert!(
            firsts.iter().zip([1_000, 3_000, 6_000]).all(|(got, share)| got.abs_diff(share) < 150),
            "{firsts:?}"
        );
    }

    #[test]
    fn the_cheapest_within_the_budget_is_first_and_slow_models_follow_by_latency() {
        let models = [
            model(Some(1), Some(900), 0),
            model(Some(2), Some(501), 0),
            model(None, Some(10), 0),
            model(Some(9), Some(500), 0),
            model(Some(5), None, 0),
        ];
        assert_eq!(order(Strategy::Cheapest, 0, &models), [4, 3, 2, 1, 0]);
    }

    #[test]
    fn an_unmeasured_model_gets_one_call_and_a_failing_one_is_last() {
        let mut models =
            [model(None, Some(80), 0), model(None, Some(20), 7), model(None, None, 0), model(None, None, 1)];
        assert_eq!(order(Strategy::Fastest, 0, &models), [2, 1, 0, 3]);
        models[2].figures.is_failing = true;
        assert_eq!(order(Strategy::Fastest, 0, &models), [1, 0, 3, 2]);
        assert_eq!(order(Strategy::LeastOutstanding, 0, &models), [0, 3, 1, 2]);
    }

    #[test]
    fn a_model_that_was_slow_once_is_measured_again_and_wins() {
        for strategy in [Strategy::Fastest, Strategy::Cheapest] {
            let mut stats = [ModelStats::default(); 2];
            let mut served = Vec::new();
            for second in 0..100 {
                let now = Mono::ZERO + Duration::from_secs(second);
                let models = [0, 1].map(|at| {
                    let latency = stats[at].expected_latency(true, now);
                    let figures =
                        ModelFigures { cost: Some(NanoUsd(at as u64)), latency, ..ModelFigures::default() };
                    Alternative { figures, ..Alternative::default() }
                });
                let first = order(strategy, second, &models)[0];
                let ms = [if served.contains(&0) { 50 } else { 900 }, 300][first];
                stats[first].begin(true, now);
                stats[first].end(true, WaitOutcome::Responded(None), now, now + Duration::from_millis(ms));
                served.push(first);
            }
            assert_eq!(served[2..30], [1; 28], "{strategy:?}");
            assert!(served[33..].iter().filter(|model| **model == 1).count() <= 2, "{served:?}");
        }
    }
}
