//! Tests of waiting for credit and of standing credit, with calls that hold a dollar and cost a cent. Amounts are in
//! cents.

use base::Amount;

use super::{BUDGET, Call, World};
use crate::wallet::{HoldRejectReason, JournalRecord};

const CALL: Call = Call { hold: 100, cost: 1, time: 3_000, tries: 1 };
const MINUTE: u64 = 60_000;
/// The standing credit after one call.
const STANDING: u64 = 2 * CALL.hold + 16 * CALL.cost;

#[test]
fn a_call_waits_for_a_slow_grant_after_quick_ones() {
    let mut world = World::new(500, &[1]);
    for delay in [1, 1, 1, 200, 1, 2_000] {
        world.edges[0].delay = delay;
        world.call(0, CALL);
        world.run(12_000);
    }
    assert_eq!((world.served, world.refused), (6, 0));
}

#[test]
fn a_call_waits_through_an_election() {
    let mut world = World::new(500, &[100]);
    world.cut(0);
    world.call(0, CALL);
    world.run(5_000);
    world.attach(0);
    world.run(5_000);
    assert_eq!((world.served, world.refused), (1, 0));
}

#[test]
fn calls_are_refused_once_central_is_unreachable_for_eight_seconds_and_then_at_once() {
    let mut world = World::new(500, &[100]);
    world.cut(0);
    world.call(0, CALL);
    let took = world.time_until(|world| world.refused == 1);
    assert!((8_000..=8_250).contains(&took), "{took} ms");
    world.call(0, CALL);
    assert_eq!(world.reasons, [HoldRejectReason::Unavailable; 2]);
    world.attach(0);
    world.call(0, CALL);
    world.run(4_000);
    assert_eq!(world.served, 1);
}

#[test]
fn five_dollars_serve_twenty_calls_at_once_on_one_edge_or_three() {
    for edges in [1, 3] {
        let mut world = World::new(500, &[1, 30, 90][..edges]);
        (0..20).for_each(|number| world.call(number % edges, Call { hold: 98, time: 2_000, ..CALL }));
        world.run(20_000);
        assert_eq!((world.served, world.refused), (20, 0), "{edges} edges");
    }
}

#[test]
fn a_budget_that_is_held_for_too_long_is_busy_and_one_that_is_spent_is_exceeded() {
    let mut world = World::new(150, &[30, 30]);
    world.call(0, Call { cost: 100, time: 30_000, ..CALL });
    world.run(1_000);
    (0..2).for_each(|at| world.call(at, CALL));
    world.run(19_900);
    assert_eq!(world.reasons, []);
    world.run(5_000);
    assert_eq!(world.reasons, [HoldRejectReason::Busy; 2]);
    (0..2).for_each(|at| world.call(at, CALL));
    world.run(5_500);
    let spent = HoldRejectReason::Exceeded { limit: Amount(150), spent: Amount(100), waited: true };
    assert_eq!(world.reasons[2..], [spent; 2]);
}

#[test]
fn a_tenant_that_calls_once_a_minute_needs_central_only_for_its_first_call() {
    let mut world = World::new(10_000, &[100]);
    for minute in 0..5 {
        world.call(0, CALL);
        let began = world.ms;
        world.run(MINUTE);
        assert!(minute == 0 || world.last_admitted - began <= 10, "minute {minute}");
    }
    assert_eq!(world.served, 5);
}

#[test]
fn active_tenants_are_served_through_ten_minutes_without_central() {
    for (limit, each_ms) in [(10_000, MINUTE), (10_000, 5_000), (100_000, 5_000), (100_000, 500)] {
        let mut world = World::new(limit, &[100]);
        for call in 0..11 * MINUTE / each_ms {
            if call == MINUTE / each_ms {
                world.cut(0);
            }
            world.call(0, CALL);
            world.run(each_ms);
        }
        world.run(CALL.time + 10);
        assert_eq!((world.served, world.refused), (11 * MINUTE / each_ms, 0), "{limit}, each {each_ms} ms");
    }
}

#[test]
fn idle_standing_credit_is_bounded_costs_no_work_and_is_not_charged_by_a_crash() {
    let mut world = World::new(4_000, &[100]);
    world.call(0, CALL);
    world.run(6_000);
    assert_eq!(world.ledger.check()[0].outstanding, Amount(3_999 / 20));
    let wallet = &world.edges[0].wallet;
    let events = world.number;
    assert_eq!(wallet.active_accounts(), 0);
    assert!(matches!(wallet.journal_snapshot()[1], JournalRecord::Mark(mark) if mark.ceiling == Amount(1)));
    world.run(MINUTE);
    assert_eq!(world.number, events, "no report and no record");

    world.ms += 24 * 60 * MINUTE;
    world.run(2_000);
    assert_eq!(world.ledger.check()[0].outstanding, Amount::ZERO, "it expires after a day");
}

#[test]
fn standing_credit_is_recalled_for_a_call_elsewhere_even_if_the_first_recall_is_lost() {
    let mut world = World::new(10_000, &[100, 100]);
    world.call(0, CALL);
    world.run(6_000);
    world.cut(0);
    world.call(1, Call { hold: 9_999, cost: 9_999, time: 1, tries: 1 });
    world.run(1_000);
    world.attach(0);
    world.run(1_500);
    assert_eq!((world.charged, world.refused), (10_000, 0));
}

#[test]
fn standing_credit_shrinks_as_other_edges_use_the_budget_up() {
    let mut world = World::new(100_000, &[100, 10]);
    world.call(0, CALL);
    world.run(6_000);
    assert_eq!(world.edges[0].unspent(), STANDING);
    for _call in 0..96 {
        world.call(1, Call { hold: 1_000, cost: 1_000, time: 1, tries: 1 });
        world.run(1_500);
        let remaining = 100_000 - world.charged;
        assert!(world.edges[0].unspent() <= remaining / 10, "of {remaining}");
    }
    assert_eq!(world.edges[0].unspent(), 0);
}

#[test]
fn a_lowered_limit_recalls_standing_credit() {
    let mut world = World::new(10_000, &[100]);
    world.call(0, CALL);
    world.run(6_000);
    world.reconfigure(|budget| budget.limit = Amount::ZERO);
    world.run(1_000);
    assert_eq!(world.ledger.check()[0].outstanding, Amount::ZERO);
}

#[test]
fn standing_credit_moves_to_the_next_window_without_a_call() {
    let mut world = World::new(10_000, &[100]);
    world.reconfigure(|budget| budget.window = wire::catalog::Window::Hour);
    world.ms = 59 * MINUTE + 60 * MINUTE;
    world.call(0, CALL);
    world.run(MINUTE + 2_000);
    let outstanding: Vec<_> = world.ledger.check().iter().map(|row| (row.open, row.outstanding.0)).collect();
    assert_eq!(outstanding, [(false, 0), (true, STANDING)]);
    assert_eq!(world.edges[0].wallet.status(BUDGET).unwrap().free, Amount(STANDING));
}
