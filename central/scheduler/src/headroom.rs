//! Computes whether a pool can serve its demand now, and after the loss of any one site (N−1).
//!
//! A deficit is computed as a maximum flow, so it is exact even where residency groups overlap.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wire::regions::{Site, SiteSet};

use crate::PoolConditions;
use crate::transport::TransportProblem;

/// A pool's spare capacity in its tightest residency group, in work tokens per second. A negative value is unserved
/// demand.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Headroom {
    /// With all available sites.
    pub now: i64,
    /// After the worst loss of a single site.
    pub after_loss: i64,
    /// The site whose loss is worst.
    pub worst: Option<Site>,
}

impl Headroom {
    pub(crate) fn of(pool: &PoolConditions) -> Self {
        let sites: SiteSet = pool.supplies.keys().copied().collect();
        let mut groups = BTreeMap::from([(sites, 0)]);
        for demand in pool.demands.iter().filter(|demand| demand.rate > 0) {
            *groups.entry(demand.allowed & sites).or_default() += i64::from(demand.rate);
        }
        let now = spare(pool, &groups, sites);
        let worst = sites
            .iter()
            .filter(|_| !pool.ignores_loss)
            .map(|site| (spare(pool, &groups, sites - SiteSet::only(site)), site))
            .min();
        Self { now, after_loss: worst.map_or(now, |(spare, _)| spare), worst: worst.map(|(_, site)| site) }
    }
}

fn spare(pool: &PoolConditions, groups: &BTreeMap<SiteSet, i64>, left: SiteSet) -> i64 {
    let capacity = |site| pool.supplies.get(&site).map_or(0, |supply| i64::from(supply.capacity));
    let mut problem = TransportProblem::new(left.iter().map(|site| vec![(capacity(site), 0)]), 1);
    for (group, rate) in groups {
        problem.push(*rate, left.iter().map(|site| group.contains(site).then_some(0)));
    }
    let unserved = problem.solve(&mut { u64::MAX }).unserved();
    if unserved > 0 {
        return -unserved;
    }
    let spare = |group: &SiteSet| {
        let confined = groups.iter().filter(|(other, _)| ((**other & left) - *group).is_empty());
        (*group & left).iter().map(capacity).sum::<i64>() - confined.map(|(_, rate)| rate).sum::<i64>()
    };
    groups.keys().map(spare).min().unwrap_or_default()
}
