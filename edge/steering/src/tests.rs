mod conversations;

use std::time::Duration;

use base::{Mono, NanoUsd, Priority, Rates, Tokens, WallMs};
use fastrand::Rng;
use proptest::prelude::*;
use upstream::{BreakerOutcome, ModelSpeed};
use wire::regions::{
    ClassId, ClassWeights, OrderKind, PoolLoadReport, Site, SiteSet, TrafficOrder, TrafficTable,
};

use super::*;

const GOOD: BreakerOutcome = BreakerOutcome::Responded(Duration::from_millis(100));

/// REQ PLC-2
#[test]
fn calls_stay_near_until_a_report_shows_a_queue_and_an_overtaken_report_is_ignored() {
    let mut edge = Edge::new();
    assert!(edge.percent(0) >= 98);
    edge.router.apply_load_report(
        site(0),
        PoolLoadReport { sequence: 2, replicas: 4, waits_ms: [900; 4], ..PoolLoadReport::default() },
        edge.now,
        0,
    );
    edge.router.apply_load_report(
        site(0),
        PoolLoadReport { sequence: 1, replicas: 4, ..PoolLoadReport::default() },
        edge.now,
        0,
    );
    assert_eq!(edge.percent(0), 0);
}

#[test]
fn a_call_that_would_queue_finds_the_one_free_region_of_three_others() {
    let mut edge = Edge::new();
    for index in 0..3 {
        let load =
            PoolLoadReport { sequence: 2, replicas: 4, waits_ms: [900; 4], ..PoolLoadReport::default() };
        edge.router.apply_load_report(site(index), load, edge.now, 0);
    }
    assert!(edge.percent(3) >= 98);
}

#[test]
fn calls_leave_a_region_before_its_last_slot_is_taken() {
    let stays_with = |calls| {
        let mut edge = Edge::new();
        edge.router.apply_load_report(
            site(0),
            PoolLoadReport { sequence: 2, replicas: 4, calls, ..PoolLoadReport::default() },
            edge.now,
            0,
        );
        edge.percent(0)
    };
    assert!(stays_with(190) >= 98 && stays_with(240) == 0);
}

#[test]
fn a_decision_allocates_nothing() {
    let mut edge = Edge::new();
    edge.fail(0, BreakerOutcome::Unreachable);
    assert_eq!(allocation_counter::measure(|| assert_eq!(edge.percent(0), 0)).count_total, 0);
}

/// REQ RTE-6
#[test]
fn a_tenant_weighs_price_against_time() {
    let mut edge = Edge::new();
    let provider =
        SiteProfile { rates: Some(Rates { call: NanoUsd(100_000), ..Rates::default() }), ..profile(0) };
    edge.router.configure(&[(site(0), provider), (site(1), profile(1))].into());
    assert!(edge.percent(0) >= 98);
    edge.call.preferences.money = NanoUsd(0);
    assert_eq!(edge.percent(0), 0);
}

/// REQ PLC-6
#[test]
fn a_lost_site_is_evacuated_once_replaced_by_its_backup_and_returns_by_a_ramp() {
    let mut edge = Edge::new();
    edge.fail(0, BreakerOutcome::Unreachable);
    assert_eq!(
        [(); 2].map(|()| edge.router.tick(&edge.schedule, None, edge.now, 0).evacuate),
        [SiteSet(1), SiteSet::NONE]
    );
    assert!(edge.percent(3) >= 98);
    edge.pass(10);
    assert!((7..13).contains(&edge.percent(0)));
    edge.pass(30);
    assert!((48..60).contains(&edge.percent(0)));
    edge.pass(30);
    assert_eq!(edge.router.status(site(0)), Some(SiteStatus::Up));
}

#[test]
fn a_flapping_site_is_held_for_ten_minutes_except_for_calls_that_have_no_other() {
    let mut edge = Edge::new();
    for _ in 0..3 {
        edge.fail(0, BreakerOutcome::Unreachable);
        edge.pass(30);
    }
    edge.pass(560);
    assert_eq!(edge.percent(0), 0);
    edge.call.allowed = SiteSet(1);
    assert_eq!(edge.percent(0), 100);
    edge.pass(20);
    assert_eq!(edge.router.status(site(0)), Some(SiteStatus::Ramping));
}

#[test]
fn in_a_panic_reachable_sites_serve_batch_yields_and_nobody_is_accused() {
    let mut edge = Edge::new();
    edge.fail(0, BreakerOutcome::Failed);
    edge.fail(1, BreakerOutcome::Unreachable);
    edge.fail(2, BreakerOutcome::Unreachable);
    assert!(edge.percent(0) >= 98 && edge.percent(1) == 0);
    assert!(edge.router.suspects_itself() && edge.router.report(edge.now).down.is_empty());
    edge.call.priority = Priority::Batch;
    assert_eq!(edge.decide(), Err(NoSiteError::Shed));
}

#[test]
fn a_refusal_names_its_reason() {
    let mut edge = Edge::new();
    edge.fail(0, BreakerOutcome::Unreachable);
    let refusal = |call| edge.router.decide(&call, &edge.schedule, edge.now, 0).unwrap_err();
    assert_eq!(refusal(SteeringRequest { allowed: SiteSet(1), ..edge.call }), NoSiteError::Down);
    assert_eq!(refusal(SteeringRequest { allowed: SiteSet(1 << 9), ..edge.call }), NoSiteError::NotAllowed);
    assert_eq!(refusal(SteeringRequest { input: Tokens(u64::MAX), ..edge.call }), NoSiteError::TooLong);
    assert_eq!(refusal(SteeringRequest { tried: SiteSet::ALL, ..edge.call }), NoSiteError::Exhausted);
}

#[test]
fn a_drain_ends_without_central_even_if_it_claims_not_to() {
    let mut edge = Edge::new();
    let order = TrafficOrder {
        kind: OrderKind::Drain,
        from: WallMs::default(),
        until: WallMs::from_millis(u64::MAX),
    };
    edge.publish(|table| table.orders = [(site(0), order)].into());
    edge.pass(15);
    assert!((45..55).contains(&edge.percent(0)));
    edge.pass(60);
    assert_eq!(edge.percent(0), 0);
    edge.now = edge.now + TrafficOrder::MAX_DURATION;
    assert!(edge.percent(0) > 90);
}

#[test]
fn a_plan_is_held_then_fades_and_is_never_replaced_by_an_older() {
    let Edge { mut schedule, now, .. } = Edge::new();
    let later = [14, 120, 360, 9_000].map(|seconds| now + Duration::from_secs(seconds));
    assert_eq!(
        later.map(|at| schedule.freshness(at)),
        [PlanFreshness::Fresh, PlanFreshness::Held, PlanFreshness::Fading(0.5), PlanFreshness::Fading(1.0)]
    );
    assert!(!schedule.install(TrafficTable::default(), Duration::ZERO, later[3]));
    schedule.confirm(schedule.table().stamp, later[3]);
    assert_eq!(schedule.freshness(later[3]), PlanFreshness::Fresh);
}

#[test]
fn one_call_in_fifty_is_hedged() {
    let Edge { mut router, schedule, call, now, .. } = Edge::new();
    let hedges = (0..1_000).filter_map(|random| {
        router.arrive(call.class, call.input, call.output);
        router.hedge(&call, &schedule, now, random)
    });
    assert_eq!(hedges.count(), 20);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// REQ SEC-2
    #[test]
    fn nothing_that_happens_relaxes_residency(steps in steps(), allowed in 0..32u64, tried in 0..4u64) {
        let mut edge = Edge::new();
        for step in steps {
            edge.inject_fault(step);
            let call = SteeringRequest { allowed: SiteSet(allowed), tried: SiteSet(tried), ..edge.call };
            let random = edge.rng.u128(..);
            (0..50).for_each(|_| edge.router.arrive(call.class, call.input, call.output));
            let hedge = edge.router.hedge(&call, &edge.schedule, edge.now, random);
            let nearest = edge.router.decide_nearest_first((0..4).map(site), &call, &edge.schedule, edge.now, random);
            for decision in edge.router.decide(&call, &edge.schedule, edge.now, random).into_iter().chain(hedge).chain(nearest) {
                prop_assert!((call.allowed - call.tried).contains(decision.site));
                prop_assert_ne!(edge.router.status(decision.site), Some(SiteStatus::Latched));
            }
        }
    }

    #[test]
    fn every_site_that_answers_again_comes_back(steps in steps()) {
        let mut edge = Edge::new();
        steps.into_iter().for_each(|step| edge.inject_fault(step));
        (0..4).for_each(|index| edge.router.set_latched(site(index), false, edge.now));
        edge.pass(1_800);
        prop_assert!((0..4).all(|index| edge.router.status(site(index)) == Some(SiteStatus::Up)));
    }
}

fn steps() -> impl Strategy<Value = Vec<(u8, usize, u32)>> {
    prop::collection::vec((0..9u8, 0..5usize, prop_oneof![0..3u32, 0..30_000u32, Just(u32::MAX)]), 0..60)
}

/// Four sites: the edge's own and three identical others. The plan uses its own, with the last as backup.
struct Edge {
    router: PoolRouter,
    schedule: PlanState,
    call: SteeringRequest,
    now: Mono,
    rng: Rng,
}

impl Edge {
    fn new() -> Self {
        let now = Mono::ZERO;
        let call = SteeringRequest::new(ClassId(0), SiteSet::ALL, Tokens(1_000), Tokens(200));
        let mut edge = Self {
            router: PoolRouter::new(RouterOptions::default(), now),
            schedule: PlanState::default(),
            call,
            now,
            rng: Rng::with_seed(1),
        };
        edge.router.configure(&(0..4).map(|index| (site(index), profile(index))).collect());
        let row = ClassWeights {
            weights: vec![(site(0), 1_000)],
            backups: [(site(0), vec![(site(3), 1_000)])].into(),
        };
        edge.publish(|table| table.rows = [(ClassId(0), row)].into());
        edge
    }

    fn publish(&mut self, change: impl FnOnce(&mut TrafficTable)) {
        let mut table = self.schedule.table().clone();
        table.stamp.revision.0 += 1;
        change(&mut table);
        assert!(self.schedule.install(table, Duration::ZERO, self.now));
    }

    fn decide(&mut self) -> Result<SiteDecision, NoSiteError> {
        self.router.decide(&self.call, &self.schedule, self.now, self.rng.u128(..))
    }

    fn percent(&mut self, index: usize) -> usize {
        (0..2_000).filter(|_| self.decide().unwrap().site == site(index)).count().div_ceil(20)
    }

    fn fail(&mut self, index: usize, outcome: BreakerOutcome) {
        (0..3).for_each(|_| self.router.record_probe(site(index), outcome, self.now, self.now, 0));
    }

    /// Advances time, with every probe succeeding.
    fn pass(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.now = self.now + Duration::from_secs(1);
            for site in self.router.tick(&self.schedule, None, self.now, 0).probe.iter() {
                self.router.record_probe(site, GOOD, self.now, self.now, 0);
            }
        }
    }

    /// Injects failures, lost probes, and nonsensical reports, plans and calls.
    fn inject_fault(&mut self, (kind, index, n): (u8, usize, u32)) {
        let site = site(index);
        let span = Duration::from_millis(n.into());
        let huge = u64::from(n).pow(2);
        match kind {
            0 => self.fail(index, BreakerOutcome::Unreachable),
            1 => self.fail(index, BreakerOutcome::Failed),
            2 => {
                let load = PoolLoadReport {
                    sequence: huge,
                    age_ms: n * self.rng.u32(..2),
                    replicas: n >> self.rng.u8(..32),
                    calls: n,
                    waits_ms: [n; 4],
                };
                self.router.apply_load_report(site, load, self.now, huge);
            }
            3 => self.publish(|table| {
                table.down = SiteSet(huge);
                table.rows.insert(
                    ClassId(0),
                    ClassWeights {
                        weights: vec![(site, n.try_into().unwrap_or(u16::MAX))],
                        ..ClassWeights::default()
                    },
                );
                table.orders.insert(
                    site,
                    TrafficOrder {
                        kind: OrderKind::Drain,
                        from: WallMs::default(),
                        until: WallMs::from_millis(huge),
                    },
                );
            }),
            4 => self.router.set_latched(site, n % 2 == 0, self.now),
            5 => self.router.pace(site, span, self.now),
            6 => self.pass(n % 20),
            7 => self.now = self.now + span,
            _ => {
                self.call = SteeringRequest {
                    input: Tokens(huge),
                    output: Tokens(huge),
                    cached: conversations::held_at(Some(site), 1, Tokens(huge)),
                    ..self.call
                };
                if let Ok(decision) = self.decide() {
                    let mut attempt = self.router.begin(decision, self.now);
                    self.router.record(&mut attempt, BreakerOutcome::Responded(span), self.now, 0);
                    self.router.end(attempt, self.now);
                }
            }
        }
        self.router.tick(&self.schedule, None, self.now, huge);
    }
}

fn profile(index: usize) -> SiteProfile {
    let speed = ModelSpeed {
        prefill_us: 35_000,
        token_ns: 55_000,
        square_ps: 5_500,
        decode_us: 30_000,
        slots: 64,
        call_ms: 10_000,
    };
    let rtt = Duration::from_millis(if index == 0 { 2 } else { 80 });
    SiteProfile { rtt, replicas: 4, speed, context: Tokens(u64::MAX - 1), rates: None, egress: NanoUsd(0) }
}

fn site(index: usize) -> Site {
    Site::new(index).unwrap()
}
