//! A pool as a transportation problem: what distance, price and congestion cost, in microseconds a call.

use std::time::Duration;

use wire::regions::Site;

use crate::transport::{CostSegments, INFINITE, TransportProblem};
use crate::{ClassDemand, PoolConditions, RoundTrips};

/// Up to which percentage of a site's capacity a call costs how many microseconds more. A convex price spills calls
/// to neighbours as a waterfall does, without its cliff.
pub const CONGESTION: [(i64, i64); 4] = [(70, 0), (82, 30_000), (92, 120_000), (100, 400_000)];

/// Beyond capacity.
const OVERLOAD_COST: i64 = 2_000_000;

/// The most that distance and price count, so that a call with any site at all is given one.
const MAX_COST: i64 = 60_000_000;

/// The pool under congestion prices; `extra` is added for a demand at a site.
pub(crate) fn build_problem(
    pool: &PoolConditions,
    rtts: &RoundTrips,
    extra: impl Fn(&ClassDemand, Site) -> i64,
) -> TransportProblem {
    let sinks = pool
        .supplies
        .values()
        .map(|supply| [segments(supply.capacity.into()), vec![(INFINITE, OVERLOAD_COST)]].concat());
    let mut problem = TransportProblem::new(sinks, 2 * MAX_COST);
    for demand in &pool.demands {
        let costs = pool.supplies.iter().map(|(site, supply)| {
            Some(
                (distance(demand, *site, rtts)? + micros(supply.surcharge)).min(MAX_COST)
                    + extra(demand, *site),
            )
        });
        // A class that is idle needs weights all the same.
        problem.push(demand.rate.max(1).into(), costs);
    }
    problem
}

/// The least mean round trip at which a pool's capacity serves as much of its demand as it can: a bound for any policy.
#[must_use]
pub fn least_mean_rtt(pool: &PoolConditions, rtts: &RoundTrips) -> Duration {
    let mut problem = TransportProblem::new(
        pool.supplies.values().map(|supply| vec![(supply.capacity.into(), 0)]),
        MAX_COST,
    );
    for demand in &pool.demands {
        problem.push(demand.rate.into(), pool.supplies.keys().map(|site| distance(demand, *site, rtts)));
    }
    let solution = problem.solve(&mut { u64::MAX });
    let served = solution.loads.iter().sum::<i64>() - solution.unserved();
    let cost = problem.cost(&solution) - solution.unserved() as f64 * MAX_COST as f64;
    Duration::try_from_secs_f64(cost / served as f64 / 1e6).unwrap_or_default()
}

pub(crate) fn segments(capacity: i64) -> CostSegments {
    CONGESTION.iter().map(|(percent, cost)| (capacity * percent / 100, *cost)).collect()
}

/// The round trip to a site; `None` where the demand may not or cannot go.
pub(crate) fn distance(demand: &ClassDemand, site: Site, rtts: &RoundTrips) -> Option<i64> {
    rtts.get(&(demand.origin, site)).filter(|_| demand.allowed.contains(site)).copied().map(micros)
}

fn micros(span: Duration) -> i64 {
    i64::try_from(span.as_micros()).unwrap_or(MAX_COST).min(MAX_COST)
}
