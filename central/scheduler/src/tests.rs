use std::time::Duration;

use base::{Mono, Revision, Stamp, WallMs};
use proptest::collection::vec;
use proptest::prelude::*;
use wire::codec::{decode, encode};
use wire::regions::{ClassId, EdgeReport, OrderKind, PoolId, PoolLoadReport, Site, SiteSet, TOTAL_WEIGHT};

use super::*;

const POOL: PoolId = PoolId(0);
const CLASS: ClassId = ClassId(0);

/// REQ PLC-2
#[test]
fn demand_spills_to_the_nearest_when_congestion_costs_more_than_the_way() {
    let plan = next(&RoutingPlan::default(), 1_000, 0).unwrap().plan;
    let row = &plan.rows[&site(0)][&CLASS];
    assert_eq!(row.weights, [(site(0), 820), (site(1), 180)]);
    assert_eq!(row.backups[&site(0)], [(site(1), 820), (site(2), 180)]);
}

#[test]
fn calls_flee_overload_at_once_and_return_in_steps() {
    let mut plan = RoutingPlan::default();
    let own = [500, 1_640, 500, 500].map(|rate| {
        plan = next(&plan, rate, 0).unwrap().plan;
        plan.rows[&site(0)][&CLASS].weights[0].1
    });
    assert_eq!(own, [1_000, 500, 600, 700]);
}

#[test]
fn a_plan_that_gains_nothing_is_published_every_half_minute() {
    let plan = next(&RoutingPlan::default(), 500, 0).unwrap().plan;
    assert!(next(&plan, 510, 29).is_none() && next(&plan, 510, 30).is_some());
}

#[test]
fn a_deficit_after_one_loss_is_told_once_with_its_size() {
    let mut plan = RoutingPlan::default();
    let events = [(3_300, 0), (2_900, 60), (3_300, 120), (2_900, 420)].map(|(rate, second)| {
        let round = next(&plan, rate, second).unwrap();
        plan = round.plan;
        round.events
    });
    let deficit = PlannerEvent::Deficit(POOL, Headroom { now: 700, after_loss: -300, worst: Some(site(0)) });
    assert_eq!(events, [vec![deficit], vec![], vec![], vec![PlannerEvent::Covered(POOL)]]);
}

/// REQ PLC-6
#[test]
fn a_verdict_takes_silence_and_witnesses_in_two_regions_and_is_lifted_after_ten_seconds() {
    let layout = layout();
    let mut monitor = MeshMonitor::new(SiteSet::NONE, Mono::ZERO);
    let mut second = 0;
    let mut is_down_after = |seconds, reports: bool, accusers| {
        let verdicts = (0..seconds).map(|_| {
            second += 1;
            let now = Mono::ZERO + Duration::from_secs(second);
            if reports {
                monitor.record_load(&layout, (POOL, site(0)), PoolLoadReport::default(), now);
            }
            for edge in 1..4 {
                let report = EdgeReport { down: SiteSet((edge <= accusers).into()), ..EdgeReport::default() };
                monitor.record_edge_report(
                    &layout,
                    (&edge.to_string().parse().unwrap(), site(edge)),
                    POOL,
                    report,
                    now,
                );
            }
            monitor.detect_down_sites(&layout, now)
        });
        verdicts.collect::<Vec<_>>().ends_with(&[SiteSet(1)])
    };
    assert!(!is_down_after(5, true, 3) && !is_down_after(5, false, 1));
    assert!(is_down_after(1, false, 2) && is_down_after(10, true, 0));
    assert!(!is_down_after(1, true, 0));
}

#[test]
fn a_node_that_missed_a_regions_return_does_not_condemn_it_again() {
    let layout = layout();
    let now = Mono::ZERO + Duration::from_secs(60);
    let mut monitor = MeshMonitor::new(SiteSet(1), Mono::ZERO);
    monitor.record_load(&layout, (POOL, site(0)), PoolLoadReport::default(), now);
    assert_eq!(
        monitor.detect_down_sites(&layout, now),
        SiteSet(1),
        "by itself it waits for ten seconds of reports"
    );
    monitor.adopt(SiteSet::NONE);
    assert_eq!(monitor.detect_down_sites(&layout, now), SiteSet::NONE);
}

#[test]
fn one_liar_changes_no_capacity_and_invents_no_class() {
    let layout = layout();
    let now = Mono::ZERO;
    let mut monitor = MeshMonitor::new(SiteSet::NONE, now);
    monitor.record_load(
        &layout,
        (POOL, site(0)),
        PoolLoadReport { replicas: u32::MAX, ..PoolLoadReport::default() },
        now,
    );
    for (edge, slowdown) in [("liar", u32::MAX), ("honest", 1_000)] {
        let work = [(CLASS, u64::MAX), (ClassId(9), 1)].into();
        let slowdown = [(site(0), slowdown), (site(1), 5_000)].into();
        monitor.record_edge_report(
            &layout,
            (&edge.parse().unwrap(), site(1)),
            POOL,
            EdgeReport { work, slowdown, ..EdgeReport::default() },
            now,
        );
    }
    let pool = &monitor.conditions(&layout, now).pools[&POOL];
    assert_eq!(
        (pool.demands.len(), pool.supplies[&site(0)].capacity, pool.supplies[&site(1)].capacity),
        (1, 1_000, 200)
    );
}

#[test]
fn orders_expire_and_a_renewed_drain_sends_nothing_back() {
    let mut orders = SiteOrders::default();
    assert_eq!(orders.issue(site(0), OrderKind::Shift, Some(Duration::MAX), at(0)), Err(OrderTooLongError));
    orders.issue(site(0), OrderKind::Drain, None, at(0)).unwrap();
    orders.issue(site(0), OrderKind::Drain, None, at(100)).unwrap();
    assert!(orders.share(site(0), at(101)) <= 0.0);
    assert_eq!([3_759, 3_760].map(|second| orders.in_force(at(second)).len()), [1, 0]);
    orders.lift(site(0), at(200));
    assert!(orders.in_force(at(260)).is_empty());
}

/// REQ PLC-5
#[test]
fn the_morning_peak_is_foreseen_on_weekdays_and_less_so_on_sundays() {
    let mut forecast = DemandForecast::default();
    let mut at_half_past_eight = Vec::new();
    for step in 0..8 * 7 * 144 {
        let is_busy = step / 144 % 7 < 5 && (54..102).contains(&(step % 144));
        forecast.observe(if is_busy { 1_000 } else { 100 }, at(step * 600));
        if step % 144 == 51 {
            at_half_past_eight.push(forecast.peak(at(step * 600), placement::HORIZON));
        }
    }
    let [.., thursday, _, _, sunday] = at_half_past_eight[..] else { panic!() };
    assert!(thursday > 900 && sunday < 400, "{thursday} {sunday}");
}

#[test]
fn a_site_beyond_the_last_is_not_decoded() {
    assert_eq!([63u8, 64].map(|index| decode::<Site>(&encode(&index).unwrap()).ok()), [Site::new(63), None]);
}

proptest! {
    /// REQ SEC-2. Checks the table that edges follow, as assembled from deltas, whether or not a new plan was
    /// published.
    #[test]
    fn every_plan_is_feasible(
        rounds in vec((vec((0..16u64, amounts()), 0..8), vec(amounts(), 4), prop_oneof![Just(0), 0..16u64]), 1..6),
        effort in prop_oneof![0..100u64, Just(u64::MAX)],
    ) {
        let mut plan = RoutingPlan::default();
        let mut table = plan.table(site(0), Stamp::default());
        for (round, (demands, capacities, down)) in (1..).zip(rounds) {
            let conditions = MeshConditions { down: SiteSet(down), ..conditions(&demands, &capacities) };
            plan = Planner { effort }.plan(&plan, &conditions, &SiteOrders::default(), at(round)).map_or(plan, |round| round.plan);
            let serving: SiteSet = (0..4).filter(|index| capacities[*index] > 0).map(site).collect();
            for demand in &conditions.pools[&POOL].demands {
                let row = &plan.rows[&demand.origin][&demand.class];
                let open = demand.allowed & (serving - conditions.down);
                let total: u16 = row.weights.iter().map(|(_, weight)| weight).sum();
                prop_assert_eq!(total, if open.is_empty() { 0 } else { TOTAL_WEIGHT });
                prop_assert!(row.backups.values().flatten().chain(&row.weights).all(|(site, _)| open.contains(*site)));
                prop_assert!(row.weights.iter().all(|(lost, _)| weights::of(&row.backups[lost], *lost) == 0));
            }
            let newer = plan.table(site(0), Stamp { revision: Revision(round), ..Stamp::default() });
            prop_assert_eq!(newer.apply_delta(newer.delta_from(&table)), None);
            table = table.apply_delta(decode(&encode(&newer.delta_from(&table)).unwrap()).unwrap()).unwrap();
            prop_assert_eq!(&table, &newer);
        }
    }
}

fn amounts() -> impl Strategy<Value = u32> {
    prop_oneof![1 => Just(0), 6 => 0..2_000u32, 1 => Just(u32::MAX)]
}

fn next(last: &RoutingPlan, rate: u32, second: u64) -> Option<PlanningRound> {
    Planner::default().plan(last, &conditions(&[(15, rate)], &[1_000; 4]), &SiteOrders::default(), at(second))
}

fn conditions(demands: &[(u64, u32)], capacities: &[u32]) -> MeshConditions {
    let demand = |(index, (allowed, rate)): (u16, &(u64, u32))| ClassDemand {
        origin: site((index % 4).into()),
        class: ClassId(index / 4),
        allowed: SiteSet(*allowed),
        rate: *rate,
    };
    let supplies = SiteSet::ALL
        .iter()
        .zip(capacities.iter().map(|capacity| SiteSupply { capacity: *capacity, ..SiteSupply::default() }));
    let pool = PoolConditions {
        demands: (0..).zip(demands).map(demand).collect(),
        supplies: supplies.collect(),
        ignores_loss: false,
    };
    MeshConditions { pools: [(POOL, pool)].into(), rtts: rtts(), down: SiteSet::NONE }
}

fn layout() -> MeshLayout {
    let offer = SiteCapacity {
        replicas: 2,
        peak: 500,
        first_byte: Duration::from_millis(100),
        surcharge: Duration::ZERO,
    };
    MeshLayout {
        pools: [POOL].into(),
        classes: [(CLASS, (POOL, SiteSet::ALL))].into(),
        capacities: (0..4).map(|index| ((POOL, site(index)), offer)).collect(),
        rtts: rtts(),
    }
}

/// Four sites in a line.
pub(crate) fn rtts() -> RoundTrips {
    let rtt =
        |from: usize, to| ((site(from), site(to)), Duration::from_millis(2 + 70 * from.abs_diff(to) as u64));
    (0..16).map(|pair| rtt(pair / 4, pair % 4)).collect()
}

pub(crate) fn site(index: usize) -> Site {
    Site::new(index).unwrap()
}

fn at(second: u64) -> WallMs {
    WallMs::from_millis(second * 1_000)
}
