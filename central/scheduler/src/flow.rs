//! Models a pool as a transportation problem. Distance, price and congestion are costs in microseconds per call.

use std::time::Duration;

use wire::regions::Site;

use crate::transport::{CostSegments, INFINITE, TransportProblem};
use crate::{ClassDemand, PoolConditions, RoundTrips};

/// Congestion cost curve: (upper bound in percent of a site's capacity, extra microseconds per call). The convex cost
/// spills traffic to neighbours like waterfall routing, but gradually.
pub const CONGESTION: [(i64, i64); 4] = [(70, 0), (82, 30_000), (92, 120_000), (100, 400_000)];

/// Extra microseconds per call beyond capacity.
const OVERLOAD_COST: i64 = 2_000_000;

/// Cap on the cost of distance and price, so that a call with any allowed site is assigned one.
const MAX_COST: i64 = 60_000_000;

/// Builds the pool's problem with congestion costs. `extra` is an additional cost for a demand at a site.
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
        // An idle class still needs weights.
        problem.push(demand.rate.max(1).into(), costs);
    }
    problem
}

/// The lowest mean round-trip time at which a pool serves as much of its demand as it can: a bound for any policy.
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

/// Round-trip time to a site in microseconds; `None` if the site is disallowed or unreachable.
pub(crate) fn distance(demand: &ClassDemand, site: Site, rtts: &RoundTrips) -> Option<i64> {
    rtts.get(&(demand.origin, site)).filter(|_| demand.allowed.contains(site)).copied().map(micros)
}

fn micros(span: Duration) -> i64 {
    i64::try_from(span.as_micros()).unwrap_or(MAX_COST).min(MAX_COST)
}
