//! Division of a pool of credit among lease holders: a pure function of the pool and the claims, in the budget's unit.
//!
//! Waiting calls are served first, smallest shortfall first. The rest goes towards the holders' targets: in full while
//! all targets fit in half of the pool, otherwise half of the pool is divided by water filling, so that grants shrink
//! with the pool. When the pool covers fewer than two waiting calls per edge, only waiting calls are served. If a
//! waiting call cannot be served, unused credit is recalled from all other holders.

use base::Amount;

/// One holder's credit and demand.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CreditClaim {
    /// Credit that is neither spent nor returned.
    pub(super) unspent: Amount,
    /// The holder's target for its unspent credit.
    pub(super) demand: Amount,
    /// Credit that its waiting call lacks.
    pub(super) shortfall: Amount,
    /// The last non-zero `shortfall`, as an estimate of the size of a call.
    pub(super) last_shortfall: Amount,
    /// Whether the request is recent. A stale one gets nothing, since the edge may be gone.
    pub(super) fresh: bool,
}

/// The result for one holder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CreditAward {
    /// Additional credit.
    pub(super) grant: Amount,
    /// A recall: the holder should return unspent credit above this amount.
    pub(super) keep: Option<Amount>,
}

/// Divides `pool` among the claims. `excess` is the amount by which grants exceed a lowered limit.
pub(super) fn share(pool: Amount, excess: Amount, claims: &[CreditClaim]) -> Vec<CreditAward> {
    let mut awards = vec![CreditAward::default(); claims.len()];
    let mut remaining = pool;
    let unmet = serve_waiting(&mut remaining, claims, &mut awards);
    if unmet.is_empty() {
        prefetch(remaining, claims, &mut awards);
    }
    if !unmet.is_empty() || excess > Amount::ZERO {
        recall(remaining, excess, &unmet, claims, &mut awards);
    }
    awards
}

/// Grants the shortfalls of waiting calls, smallest first. Returns the indexes of the unserved claims in that order.
fn serve_waiting(remaining: &mut Amount, claims: &[CreditClaim], awards: &mut [CreditAward]) -> Vec<usize> {
    let mut waiting: Vec<(Amount, usize)> = claims
        .iter()
        .enumerate()
        .filter(|(_at, claim)| claim.fresh && claim.shortfall > Amount::ZERO)
        .map(|(at, claim)| (claim.shortfall, at))
        .collect();
    waiting.sort_unstable();
    let mut unmet = Vec::new();
    for (shortfall, at) in waiting {
        match (remaining.checked_sub(shortfall), awards.get_mut(at)) {
            (Some(rest), Some(award)) => {
                award.grant = shortfall;
                *remaining = rest;
            }
            (Some(_), None) | (None, _) => unmet.push(at),
        }
    }
    unmet
}

fn prefetch(remaining: Amount, claims: &[CreditClaim], awards: &mut [CreditAward]) {
    let max_shortfall =
        claims.iter().filter(|claim| claim.fresh).map(|claim| claim.shortfall.0).max().unwrap_or(0);
    let fresh = claims.iter().filter(|claim| claim.fresh).count() as u64;
    if remaining.0 < max_shortfall.saturating_mul(fresh).saturating_mul(2) {
        return;
    }
    let requests: Vec<Amount> = claims
        .iter()
        .zip(awards.iter())
        .map(|(claim, award)| match claim.fresh {
            true => claim.demand.saturating_sub(claim.unspent).saturating_sub(award.grant),
            false => Amount::ZERO,
        })
        .collect();
    let parts = water_fill(Amount(remaining.0 / 2), &requests);
    for ((award, claim), part) in awards.iter_mut().zip(claims).zip(parts) {
        // Round down to whole calls where their size is known, since a fraction of a call is unusable.
        let fraction = part.0.checked_rem(claim.last_shortfall.0).unwrap_or(0);
        award.grant = award.grant.saturating_add(Amount(part.0 - fraction));
    }
}

/// Water filling: each claim gets its request or the common level, whichever is less. The parts sum to at most `water`.
fn water_fill(water: Amount, requests: &[Amount]) -> Vec<Amount> {
    let mut order: Vec<usize> = (0..requests.len()).collect();
    order.sort_by_key(|at| requests.get(*at).copied());
    let mut parts = vec![Amount::ZERO; requests.len()];
    let mut water = water.0;
    let mut unserved = requests.len() as u64;
    for at in order {
        let (Some(request), Some(part)) = (requests.get(at), parts.get_mut(at)) else { continue };
        *part = Amount(request.0.min(water / unserved.max(1)));
        water -= part.0;
        unserved = unserved.saturating_sub(1);
    }
    parts
}

/// Recalls credit above half of a fair share, or all credit if that covers fewer than two calls. The unserved holder
/// with the smallest shortfall is exempt, unless grants exceed the limit.
fn recall(
    remaining: Amount,
    excess: Amount,
    unmet: &[usize],
    claims: &[CreditClaim],
    awards: &mut [CreditAward],
) {
    let participants =
        claims.iter().filter(|claim| claim.fresh || claim.unspent > Amount::ZERO).count() as u64;
    let unspent: u128 = claims.iter().map(|claim| u128::from(claim.unspent.0)).sum();
    let total = (unspent + u128::from(remaining.0)).saturating_sub(u128::from(excess.0));
    let half_share = total / u128::from(participants.max(1)) / 2;
    let shortfall =
        unmet.iter().filter_map(|at| claims.get(*at)).map(|claim| claim.shortfall.0).max().unwrap_or(0);
    let level = if half_share < u128::from(shortfall) * 2 { 0 } else { half_share };
    let level = Amount(u64::try_from(level).unwrap_or(u64::MAX));
    let spared = if excess > Amount::ZERO { None } else { unmet.first() };
    for (at, (claim, award)) in claims.iter().zip(awards).enumerate() {
        if spared != Some(&at) && claim.unspent > level {
            award.keep = Some(level);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn claim(unspent: u64, demand: u64, shortfall: u64) -> CreditClaim {
        let unspent = Amount(unspent);
        let demand = Amount(demand);
        let shortfall = Amount(shortfall);
        CreditClaim { unspent, demand, shortfall, last_shortfall: shortfall, fresh: true }
    }

    fn grants(awards: &[CreditAward]) -> Vec<u64> {
        awards.iter().map(|award| award.grant.0).collect()
    }

    #[test]
    fn targets_are_met_whole_while_half_of_the_pool_covers_them() {
        let awards = share(Amount(1_000), Amount::ZERO, &[claim(0, 300, 0), claim(50, 150, 0)]);
        assert_eq!(grants(&awards), [300, 100]);
    }

    #[test]
    fn a_short_pool_is_halved_and_the_modest_are_served_first() {
        let awards =
            share(Amount(1_000), Amount::ZERO, &[claim(0, 900, 0), claim(0, 100, 0), claim(0, 900, 0)]);
        assert_eq!(grants(&awards), [200, 100, 200]);
    }

    #[test]
    fn at_the_end_only_waiting_calls_are_granted_and_the_last_unit_is_used() {
        let awards = share(Amount(30), Amount::ZERO, &[claim(0, 90, 10), claim(0, 90, 10), claim(0, 90, 10)]);
        assert_eq!(grants(&awards), [10, 10, 10]);
    }

    #[test]
    fn a_call_that_cannot_be_granted_makes_the_others_give_back() {
        let awards = share(Amount(4), Amount::ZERO, &[claim(6, 90, 10), claim(7, 7, 0), claim(3, 90, 7)]);
        assert_eq!(grants(&awards), [0, 0, 0]);
        let keeps: Vec<_> = awards.iter().map(|award| award.keep).collect();
        assert_eq!(keeps, [Some(Amount::ZERO), Some(Amount::ZERO), None]);
    }

    #[test]
    fn a_lowered_limit_recalls_though_nobody_waits() {
        let awards = share(Amount::ZERO, Amount(50), &[claim(80, 80, 0), claim(10, 10, 0)]);
        assert_eq!(awards[0].keep, Some(Amount(10)));
        assert_eq!(awards[1].keep, None);
    }

    #[test]
    fn a_stale_ask_gets_nothing() {
        let stale = CreditClaim { fresh: false, ..claim(0, 100, 100) };
        assert_eq!(grants(&share(Amount(1_000), Amount::ZERO, &[stale])), [0]);
    }

    proptest! {
        #[test]
        fn no_more_is_granted_than_the_pool_holds(
            pool in 0u64..2_000,
            claims in prop::collection::vec((0u64..500, 0u64..u64::MAX, 0u64..600, any::<bool>()), 0..6),
        ) {
            let claims: Vec<CreditClaim> = claims
                .into_iter()
                .map(|(unspent, want, waiting, fresh)| CreditClaim { fresh, ..claim(unspent, want, waiting) })
                .collect();
            let granted: u128 = share(Amount(pool), Amount::ZERO, &claims).iter().map(|a| u128::from(a.grant.0)).sum();
            prop_assert!(granted <= u128::from(pool));
        }
    }
}
