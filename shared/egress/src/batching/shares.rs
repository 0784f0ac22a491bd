//! Splits the usage of a batch among its calls in whole units, by the largest remainder method.

use std::cmp::Reverse;

use base::{Tokens, Usage};

/// A call's claim on the usage of its batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    /// The call's size: its counted or estimated tokens, or its rows.
    pub(super) weight: u64,
    /// The most input tokens that the call can have; `None` if unbounded.
    pub(super) held_input: Option<Tokens>,
}

/// The shares sum to `total`, unless its input exceeds what all holds cover: a call never pays for more than it can have
/// used. Each share of the time is at least 1 ms, because 0 stands for a call that was not batched.
pub(super) fn split_usage(total: &Usage, claims: &[Claim]) -> Vec<Usage> {
    let weights: Vec<u64> = claims.iter().map(|claim| claim.weight.max(1)).collect();
    let holds: Vec<u64> =
        claims.iter().map(|claim| claim.held_input.map_or(u64::MAX, |held| held.0)).collect();
    let unbounded = vec![u64::MAX; claims.len()];
    let input = apportion(total.input.0, &weights, &holds);
    let cached = apportion(total.cached_input.0, &weights, &input);
    let output = apportion(total.output.0, &weights, &unbounded);
    let busy_ms = apportion(total.busy_ms.into(), &weights, &unbounded);
    let share = |(((input, cached), output), busy_ms): (((u64, u64), u64), u64)| Usage {
        cached_input: Tokens(cached),
        busy_ms: u32::try_from(busy_ms).unwrap_or(u32::MAX).max(1),
        service_tier: total.service_tier,
        ..Usage::of_text(Tokens(input), Tokens(output))
    };
    let mut shares: Vec<Usage> = input.into_iter().zip(cached).zip(output).zip(busy_ms).map(share).collect();
    if let Some(total) = total.reported_cost {
        for (share, cost) in shares.iter_mut().zip(apportion(total.0, &weights, &unbounded)) {
            share.reported_cost = Some(base::NanoUsd(cost));
        }
    }
    shares
}

/// Splits `total` in proportion to positive `weights`. The excess of a share over its cap goes to the others.
fn apportion(total: u64, weights: &[u64], caps: &[u64]) -> Vec<u64> {
    let mut shares = vec![0; weights.len()];
    let mut open: Vec<(&mut u64, u128, u64)> = shares
        .iter_mut()
        .zip(weights)
        .zip(caps)
        .map(|((share, weight), cap)| (share, (*weight).into(), *cap))
        .collect();
    let mut remaining = u128::from(total);
    let mut all_weight = weights.iter().copied().map(u128::from).sum::<u128>();
    while let Some(at) =
        open.iter().position(|(_share, weight, cap)| remaining * weight / all_weight >= u128::from(*cap))
    {
        let (share, weight, cap) = open.remove(at);
        (*share, remaining, all_weight) = (cap, remaining - u128::from(cap), all_weight - weight);
    }
    // Each open share is now below its cap, and so has room for one more unit.
    open.sort_by_key(|(_share, weight, _cap)| Reverse(remaining * weight % all_weight));
    let mut left =
        remaining - open.iter().map(|(_share, weight, _cap)| remaining * weight / all_weight).sum::<u128>();
    for (share, weight, cap) in open {
        let extra = left.min(1);
        left -= extra;
        *share = u64::try_from(remaining * weight / all_weight + extra).unwrap_or(cap);
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_follow_the_weights_and_a_capped_one_passes_its_excess_on() {
        assert_eq!(apportion(10, &[1, 1, 1], &[u64::MAX; 3]), [4, 3, 3]);
        assert_eq!(apportion(100, &[1, 6, 3], &[u64::MAX; 3]), [10, 60, 30]);
        assert_eq!(apportion(100, &[1, 6, 3], &[u64::MAX, 20, 50]), [30, 20, 50]);
        assert_eq!(apportion(u64::MAX, &[u64::MAX; 2], &[u64::MAX; 2]), [1 << 63, (1 << 63) - 1]);
    }

    #[test]
    fn shares_sum_to_the_total_or_to_the_caps_and_none_exceeds_its_cap() {
        for case in 0..4_096_u64 {
            let digit = |at: u64| (case >> (2 * at)) & 3;
            let weights = [0, 1, 2].map(|at| 1 + 3 * digit(at));
            let caps = [3, 4, 5].map(|at| 2 * digit(at));
            for total in [0, 1, 5, 7, 11, 19] {
                let shares = apportion(total, &weights, &caps);
                assert_eq!(shares.iter().sum::<u64>(), total.min(caps.iter().sum()), "{weights:?} {caps:?}");
                assert!(shares.iter().zip(caps).all(|(share, cap)| *share <= cap), "{weights:?} {caps:?}");
            }
        }
    }
}
