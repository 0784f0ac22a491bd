//! Transfers between two wallets, and idle credit.

use std::time::Duration;

use base::{Amount, BudgetId, Era, Mono};
use wire::catalog::{Budget, Window};
use wire::control::Welcome;
use wire::ledger::{CreditGrants, GrantRow};
use wire::transfers::CreditRequest;

use super::{FIRST, ONE, START, budget, flush, grant, grants, row, wallet};
use crate::wallet::{CreditRegion, HoldDecision, RecoveredJournal, TICK, Wallet};

const OUTAGE: Duration = Duration::from_secs(10);

#[test]
fn a_waiting_call_gets_half_of_a_siblings_credit_once_that_is_durable() {
    let mut giver = wallet();
    grant(&mut giver, ONE, 100);
    let (mut receiver, request) = waiting_for(5);
    let pending = giver.give(&request, OUTAGE);
    assert_eq!(giver.durable_reply(&pending), None);
    flush(&mut giver);
    receiver.receive(&giver.durable_reply(&pending).unwrap());
    flush(&mut receiver);
    assert!(receiver.take_decided()[0].1.is_ok());
    assert_eq!([&giver, &receiver].map(|wallet| wallet.status(ONE).unwrap().free), [Amount(50), Amount(45)]);
}

#[test]
fn a_giver_reports_nothing_else_until_central_has_its_transfer() {
    let mut giver = wallet();
    grant(&mut giver, ONE, 100);
    giver.give(&waiting_for(70).1, OUTAGE);
    assert_eq!(giver.transfer_batches(START), []);
    flush(&mut giver);
    assert_eq!(giver.report(START), None);
    let batches = giver.transfer_batches(START);
    let mut restarted = Wallet::new(RecoveredJournal::read(giver.journal_snapshot()));
    assert_eq!(restarted.transfer_batches(START), batches);
    assert!(!giver.are_transfers_acked(FIRST));
    giver.apply_grants(&CreditGrants { transfers: 1, ..grants(row(ONE, 100)) }, START);
    assert_eq!(giver.report(START).unwrap().rows[0].returned, Amount(70));
}

#[test]
fn calls_are_refused_at_once_for_a_second_after_the_region_had_no_credit() {
    let (mut wallet, request) = waiting_for(5);
    let now = START + OUTAGE;
    wallet.end_request(&request, now);
    assert_eq!(wallet.credit_request(OUTAGE, now), None);
    assert!(matches!(wallet.request_hold(&[(ONE, Amount(5))], now), HoldDecision::Rejected(_)));
    let later = now + Duration::from_secs(1);
    assert!(matches!(wallet.request_hold(&[(ONE, Amount(5))], later), HoldDecision::Wait { .. }));
}

#[test]
fn calls_that_arrive_during_a_transfer_get_another() {
    let mut giver = wallet();
    grant(&mut giver, ONE, 100);
    let (mut receiver, request) = waiting_for(5);
    let pending = giver.give(&request, OUTAGE);
    flush(&mut giver);
    drop(receiver.request_hold(&[(ONE, Amount(65))], START + OUTAGE));
    receiver.receive(&giver.durable_reply(&pending).unwrap());
    receiver.end_request(&request, START + OUTAGE);
    assert_eq!(receiver.credit_request(OUTAGE, START + OUTAGE).unwrap().accounts[0].amount, Amount(20));
}

#[test]
fn no_credit_moves_during_a_recovery_or_between_eras() {
    let mut giver = wallet();
    grant(&mut giver, ONE, 100);
    let request = waiting_for(5).1;
    giver.give(&request, OUTAGE);
    giver.begin_recovery();
    giver.give(&request, OUTAGE);
    giver.welcome(&Welcome { level: wire::LEVEL, era: Era(1), incarnation: FIRST });
    giver.give(&request, OUTAGE);
    assert_eq!(giver.status(ONE).unwrap().free, Amount(50));
    assert!(giver.are_transfers_acked(FIRST));
}

#[test]
fn rolling_credit_does_not_move_to_an_edge_where_it_would_live_longer() {
    let mut giver = wallet();
    giver.update_budgets([&Budget { window: Window::Rolling { seconds: 60 }, ..budget(ONE) }], []);
    grant(&mut giver, ONE, 100);
    let left = [OUTAGE * 10, OUTAGE].map(|outage| {
        giver.give(&waiting_for(5).1, outage);
        giver.status(ONE).unwrap().free
    });
    assert_eq!(left, [Amount(100), Amount(50)]);
}

#[test]
fn two_edges_of_a_region_request_the_idle_credit_of_each_budget() {
    let budgets: Vec<_> = (1..=200).map(|id| budget(BudgetId(id))).collect();
    for edges in [2, 10] {
        let mut requested = Vec::new();
        for own in 0..edges {
            let mut wallet = wallet();
            wallet.update_budgets(&budgets, []);
            wallet.set_region(Some(region(own, edges)));
            let now = run(&mut wallet, START);
            let rows = wallet.report(now).unwrap().rows;
            assert!(rows.len() <= 2 * 400 / edges);
            requested.extend(rows.iter().map(|row| (row.budget, row.demand)));
        }
        requested.sort();
        assert!(requested.into_iter().eq(budgets.iter().flat_map(|budget| [(budget.id, Amount(10)); 2])));
    }
}

#[test]
fn idle_credit_is_requested_five_seconds_after_the_last_change_or_ten_after_the_first() {
    for (changing_ticks, due_tick) in [(1, 20), (13, 32), (60, 40)] {
        for is_edge_added in [false, true] {
            let mut wallet = wallet();
            let mut now = START;
            let requested = (0..60).find(|tick| {
                if *tick < changing_ticks {
                    let regions = if is_edge_added { 1 + tick % 2 } else { 1 };
                    wallet.set_region(Some(CreditRegion { regions, ..region(0, 1) }));
                    let id = BudgetId(100 + u128::try_from(*tick).unwrap());
                    wallet.update_budgets((!is_edge_added).then_some(&budget(id)), []);
                }
                now = now + TICK;
                wallet.tick(now);
                flush(&mut wallet);
                wallet.report(now).is_some_and(|report| report.rows.iter().any(|row| row.demand.0 > 0))
            });
            assert_eq!(requested, Some(due_tick), "changes for {changing_ticks} ticks");
        }
    }
}

#[test]
fn idle_credit_goes_back_near_the_limit_and_when_lost_edges_have_reserved_much() {
    for (spent, reserved, kept) in [(0, 0, 10), (700, 50, 10), (900, 0, 0), (0, 60, 0)] {
        let mut wallet = wallet();
        wallet.set_region(Some(region(0, 1)));
        let now = run(&mut wallet, START);
        let remaining = Amount(990 - spent - reserved);
        wallet.apply_grants(&grants(GrantRow { spent: Amount(spent), remaining, ..row(ONE, 10) }), now);
        run(&mut wallet, now);
        assert_eq!(wallet.status(ONE).unwrap().free, Amount(kept), "{spent} spent, {reserved} reserved");
    }
}

pub(super) fn region(own: usize, edges: usize) -> CreditRegion {
    let name = |number| format!("edge-{number}").parse().unwrap();
    CreditRegion {
        own: name(own),
        siblings: (0..edges).filter(|other| *other != own).map(name).collect(),
        regions: 1,
    }
}

/// A wallet without central or credit, at which one call waits.
fn waiting_for(amount: u64) -> (Wallet, CreditRequest) {
    let mut wallet = wallet();
    wallet.set_region(Some(region(0, 2)));
    wallet.detached();
    wallet.tick(START);
    assert!(matches!(
        wallet.request_hold(&[(ONE, Amount(amount))], START + OUTAGE),
        HoldDecision::Wait { .. }
    ));
    let request = wallet.credit_request(OUTAGE, START + OUTAGE).unwrap();
    (wallet, request)
}

/// Ticks for six seconds.
fn run(wallet: &mut Wallet, mut now: Mono) -> Mono {
    for _tick in 0..24 {
        now = now + TICK;
        wallet.tick(now);
        flush(wallet);
    }
    now
}
