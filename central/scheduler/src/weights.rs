//! Converts flows to weights with an exact sum, and limits how far weights move per round.

use wire::regions::{Site, SiteSet, SiteWeights, TOTAL_WEIGHT};

/// Maximum change of a weight per round, in thousandths, unless a site is being evacuated.
const MAX_STEP: i64 = 100;

/// Weights proportional to `amounts`; empty if all amounts are 0.
pub(crate) fn normalize(amounts: impl Iterator<Item = (Site, i64)> + Clone) -> SiteWeights {
    let total: i64 = amounts.clone().map(|(_, amount)| amount).sum();
    let mut sum = 0;
    let mut given = 0;
    let weights = amounts.filter(|(_, amount)| *amount > 0).filter_map(|(site, amount)| {
        sum += amount;
        let weight = sum * i64::from(TOTAL_WEIGHT) / total - given;
        given += weight;
        Some((site, u16::try_from(weight).ok().filter(|weight| *weight > 0)?))
    });
    weights.collect()
}

pub(crate) fn of(weights: &[(Site, u16)], site: Site) -> i64 {
    weights.iter().find(|(other, _)| *other == site).map_or(0, |(_, weight)| i64::from(*weight))
}

/// Moves one step from `old` towards `new`, or all the way if that takes traffic off an `evacuated` site.
pub(crate) fn step(old: &SiteWeights, new: SiteWeights, evacuated: SiteSet) -> SiteWeights {
    let sites: SiteSet = old.iter().chain(&new).map(|(site, _)| *site).collect();
    let change = |site| of(&new, site) - of(old, site);
    let widest = sites.iter().map(|site| change(site).abs()).max().unwrap_or_default();
    if old.is_empty() || widest <= MAX_STEP || (sites & evacuated).iter().any(|site| change(site) < 0) {
        return new;
    }
    normalize(sites.iter().map(|site| (site, of(old, site) * widest + change(site) * MAX_STEP)))
}
