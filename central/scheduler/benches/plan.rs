//! Measures planning time at 36,000 variables: 12 origins × 250 classes × 12 sites, at 80 % load.
//!
//! Fifty models with five classes each are the usual shape; one model with all classes is the hardest. A first plan
//! solves all twelve backups, a later one two.

use std::time::Duration;

use base::WallMs;
use criterion::Criterion;
use fastrand::Rng;
use scheduler::{ClassDemand, MeshConditions, Planner, PlannerEvent, RoutingPlan, SiteOrders, SiteSupply};
use wire::regions::{ClassId, PoolId, SiteSet};

const SITES: SiteSet = SiteSet(0xFFF);
const CLASSES: u16 = 250;

fn main() {
    let mut criterion = Criterion::default().sample_size(10).configure_from_args();
    for pools in [50, 1] {
        let conditions = conditions(pools);
        let plan = |last: &RoutingPlan, ms| {
            let round =
                Planner::default().plan(last, &conditions, &SiteOrders::default(), WallMs::from_millis(ms));
            assert!(round.as_ref().is_some_and(|round| !round.events.contains(&PlannerEvent::Greedy)));
            round.map(|round| round.plan).unwrap_or_default()
        };
        let first = plan(&RoutingPlan::default(), 0);
        criterion.bench_function(&format!("{pools} pools, first"), |bencher| {
            bencher.iter(|| plan(&RoutingPlan::default(), 0));
        });
        criterion.bench_function(&format!("{pools} pools, later"), |bencher| {
            bencher.iter(|| plan(&first, 30_000));
        });
    }
}

fn conditions(pools: u16) -> MeshConditions {
    let mut conditions = MeshConditions::default();
    let mut rng = Rng::with_seed(1);
    for origin in SITES.iter() {
        for site in SITES.iter() {
            conditions.rtts.insert(
                (origin, site),
                Duration::from_millis(if origin == site { 2 } else { rng.u64(20..300) }),
            );
        }
        let mean = 440 + 65 * u32::try_from(origin.index()).unwrap_or_default();
        for class in 0..CLASSES {
            let pool = conditions.pools.entry(PoolId(class % pools)).or_default();
            pool.supplies.insert(
                origin,
                SiteSupply { capacity: u32::from(CLASSES / pools) * 1_000, ..SiteSupply::default() },
            );
            pool.demands.push(ClassDemand {
                origin,
                class: ClassId(class),
                allowed: SITES,
                rate: rng.u32(..2 * mean),
            });
        }
    }
    conditions
}
