//! Benchmarks site selection with 12 regions and 200 classes. Each class is a separate pool and calls arrive in random
//! order, which is the worst case for CPU caches. Every call has a session, and one region is down.

#![expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "a benchmark reads the clock and prints results"
)]
#![expect(clippy::indexing_slicing, reason = "random indices are always in bounds")]

use std::hint::black_box;
use std::time::{Duration, Instant};

use base::{Mono, NanoUsd, Tokens};
use criterion::Criterion;
use fastrand::Rng;
use steering::{PlanState, PoolRouter, RouterOptions, SiteProfile, SteeringRequest};
use upstream::{BreakerOutcome, ModelSpeed};
use wire::regions::{ClassId, ClassWeights, PoolLoadReport, Site, SiteSet, TrafficTable};

const SITES: SiteSet = SiteSet(0xFFF);
const CLASSES: u16 = 200;
const NOW: Mono = Mono::from_nanos(1_000_000_000);

fn main() {
    let schedule = schedule();
    let mut rng = Rng::with_seed(1);
    let routers: Vec<_> = (0..CLASSES).map(|_| router(&schedule, &mut rng)).collect();
    let mut decide = || {
        let call = call(&mut rng);
        black_box(routers[usize::from(call.class.0)].decide(&call, &schedule, black_box(NOW), rng.u128(..)))
            .is_ok()
    };
    Criterion::default().configure_from_args().bench_function("decide", |bencher| bencher.iter(&mut decide));
    let timed = |_| {
        let began = Instant::now();
        assert!(decide());
        began.elapsed()
    };
    let mut times: Vec<_> = (0..200_000).map(timed).collect();
    times.sort_unstable();
    println!("one by one, with the clock's own cost: p50 {:?}, p99 {:?}", times[100_000], times[198_000]);
}

fn call(rng: &mut Rng) -> SteeringRequest {
    SteeringRequest::new(ClassId(rng.u16(..CLASSES)), SITES, Tokens(rng.u64(..4_000)), Tokens(200))
}

fn schedule() -> PlanState {
    let weights = |sites: SiteSet| sites.iter().map(|site| (site, 83)).collect();
    let row = ClassWeights {
        weights: weights(SITES),
        backups: SITES.iter().map(|lost| (lost, weights(SITES - SiteSet::only(lost)))).collect(),
    };
    let mut table = TrafficTable {
        rows: (0..CLASSES).map(|class| (ClassId(class), row.clone())).collect(),
        down: SiteSet(8),
        ..TrafficTable::default()
    };
    table.stamp.revision.0 = 1;
    let mut schedule = PlanState::default();
    schedule.install(table, Duration::ZERO, NOW);
    schedule
}

fn router(schedule: &PlanState, rng: &mut Rng) -> PoolRouter {
    let speed = ModelSpeed {
        prefill_us: 35_000,
        token_ns: 55_000,
        square_ps: 5_500,
        decode_us: 30_000,
        slots: 64,
        call_ms: 10_000,
    };
    let rtt = |site: Site| Duration::from_millis(2 + 20 * site.index() as u64);
    let profile = |site| SiteProfile {
        rtt: rtt(site),
        replicas: 4,
        speed,
        context: Tokens(100_000),
        rates: None,
        egress: NanoUsd(80_000),
    };
    let mut router = PoolRouter::new(RouterOptions::default(), NOW);
    router.configure(&SITES.iter().map(|site| (site, profile(site))).collect());
    for site in SITES.iter() {
        router.apply_load_report(
            site,
            PoolLoadReport {
                replicas: 4,
                calls: rng.u32(..256),
                waits_ms: [rng.u32(..300); 4],
                ..PoolLoadReport::default()
            },
            NOW,
            0,
        );
    }
    router.tick(schedule, None, NOW, 0);
    for _ in 0..256 {
        let call = call(rng);
        if let Ok(decision) = router.decide(&call, schedule, NOW, rng.u128(..)) {
            let mut attempt = router.begin(decision, NOW);
            router.record(&mut attempt, BreakerOutcome::Responded(decision.first_byte), NOW, 0);
            router.end(attempt, NOW);
        }
    }
    router
}
