//! Loom models of the wallet and its fast path: calls on other threads take credit while the wallet publishes, returns
//! or closes it. Each model returns whether the invariant held, and each of two injected faults must break a model.
//! Loom explores the allowance atomics and the wallet's lock; it treats a lookup in the fast path's table as one step.

mod atomic;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::{Amount, BudgetId, Era, Incarnation, WindowId};
use loom::sync::Mutex;
use loom::thread::{self, JoinHandle};
use wire::control::Welcome;
use wire::ledger::GrantRow;

use super::{FIRST, ONE, START, TWO, flush, grant, grants, held, row, wallet};
use crate::wallet::{FastPathResult, HoldDecision, JournalRecord, Wallet, WalletHold};
pub(in crate::wallet) use atomic::AtomicU64;
use atomic::{MODEL, Variant};

/// Each budget has credit for one such hold, and not for two.
const HOLD: Amount = Amount(6);
const CREDIT: u64 = 10;

#[test]
fn of_two_calls_exactly_one_gets_the_last_credit() {
    assert_eq!(violations(Variant::Sound, two_takes), 0);
}

#[test]
fn loom_finds_a_take_that_is_not_atomic() {
    assert!(violations(Variant::TornTake, two_takes) > 0);
}

#[test]
fn recalled_credit_is_returned_or_held_and_never_both() {
    assert_eq!(violations(Variant::Sound, recall), 0);
}

#[test]
fn loom_finds_a_drain_that_is_not_atomic() {
    assert!(violations(Variant::TornDrain, recall) > 0);
}

#[test]
fn a_hold_that_is_undone_leaves_nothing_held_and_costs_no_other_call_its_credit() {
    assert_eq!(violations(Variant::Sound, undo), 0);
}

#[test]
fn a_ceiling_is_never_lowered_below_a_hold() {
    assert_eq!(violations(Variant::Sound, lower_ceiling), 0);
}

#[test]
fn a_raised_ceiling_is_handed_over_once_and_only_when_durable() {
    assert_eq!(violations(Variant::Sound, raise_ceiling), 0);
}

#[test]
fn a_hold_belongs_to_the_window_that_paid_for_it() {
    assert_eq!(violations(Variant::Sound, change_window), 0);
}

#[test]
fn a_hold_has_one_incarnation_whose_last_word_waits_for_it() {
    assert_eq!(violations(Variant::Sound, change_incarnation), 0);
}

fn two_takes() -> bool {
    let wallet = funded();
    let calls = [take(&wallet, &[(ONE, HOLD)]), take(&wallet, &[(ONE, HOLD)])];
    calls.into_iter().filter_map(hold_of).count() == 1 && held_under(&wallet, ONE) == HOLD
}

fn recall() -> bool {
    let mut wallet = funded();
    let call = take(&wallet, &[(ONE, HOLD)]);
    wallet.apply_grants(&grants(GrantRow { keep: Some(Amount::ZERO), ..row(ONE, CREDIT) }), START);
    let taken = amount(hold_of(call));
    marked(&flush(&mut wallet), WindowId(0)) == Some((taken, CREDIT - taken))
}

fn undo() -> bool {
    let wallet = funded();
    let fast = wallet.fast_path();
    let wallet = Arc::new(Mutex::new(wallet));
    let calls = [vec![(ONE, HOLD), (TWO, Amount(5_000))], vec![(ONE, HOLD)]].map(|amounts| {
        let fast = Arc::clone(&fast);
        let wallet = Arc::clone(&wallet);
        thread::spawn(move || match fast.take(&amounts, START) {
            FastPathResult::All(held) | FastPathResult::Low(held) => HoldDecision::Granted(held),
            FastPathResult::Short(partial) => wallet.lock().unwrap().finish_request(partial, &amounts, START),
        })
    });
    let [too_dear, other] = calls.map(|call| call.join().unwrap());
    let mut wallet = wallet.lock().unwrap();
    let served =
        matches!(other, HoldDecision::Granted(_)) || matches!(wallet.take_decided()[..], [(_, Ok(_))]);
    let held = [ONE, TWO].map(|budget| held_under(&wallet, budget));
    matches!(too_dear, HoldDecision::Rejected(_)) && served && held == [HOLD, Amount::ZERO]
}

fn lower_ceiling() -> bool {
    let mut wallet = funded();
    let call = take(&wallet, &[(ONE, HOLD)]);
    wallet.prepare_shutdown();
    marked(&flush(&mut wallet), WindowId(0)) == Some((amount(hold_of(call)), 0))
}

fn raise_ceiling() -> bool {
    let mut wallet = funded();
    let _first = held(&mut wallet, &[(ONE, HOLD)]);
    let early = take(&wallet, &[(ONE, HOLD)]);
    wallet.apply_grants(&grants(row(ONE, 2 * CREDIT)), START);
    let early = hold_of(early);
    let call = take(&wallet, &[(ONE, Amount(3))]);
    flush(&mut wallet);
    let taken = amount(hold_of(call));
    let left = wallet.budgets[&ONE].open().unwrap().1.allowance.left();
    early.is_none() && taken == 3 && HOLD.0 + taken + left.0 == 2 * CREDIT
}

fn change_window() -> bool {
    let mut wallet = funded();
    let call = take(&wallet, &[(ONE, HOLD)]);
    wallet.apply_grants(&grants(GrantRow { window: WindowId(1), ..row(ONE, CREDIT) }), START);
    let records = flush(&mut wallet);
    let window = hold_of(call).map(|held| held.parts[0].window);
    let [old, new] = [0, 1].map(|number| if window == Some(WindowId(number)) { HOLD.0 } else { 0 });
    marked(&records, WindowId(0)) == Some((old, CREDIT - old)) && held_under(&wallet, ONE).0 == new
}

fn change_incarnation() -> bool {
    let mut wallet = funded();
    let call = take(&wallet, &[(ONE, HOLD), (TWO, HOLD)]);
    let mut next = grants(row(TWO, CREDIT));
    next.incarnation = Incarnation(2);
    wallet.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation: next.incarnation });
    wallet.apply_grants(&next, START);
    flush(&mut wallet);
    let waited = wallet.final_reports().is_empty();
    match call.join().unwrap() {
        FastPathResult::All(held) | FastPathResult::Low(held) => {
            waited && wallet.settle(held, &[]).incarnation == Some(FIRST) && wallet.has_no_holds()
        }
        FastPathResult::Short(partial) => {
            drop(wallet.finish_request(partial, &[], START));
            wallet.has_no_holds()
        }
    }
}

/// The number of executions in which a model violates the invariant.
fn violations(variant: Variant, holds: fn() -> bool) -> usize {
    let counts = Arc::new([0, 0].map(AtomicUsize::new));
    let counting = Arc::clone(&counts);
    MODEL.set(Some(variant));
    loom::model(move || {
        counting[usize::from(holds())].fetch_add(1, Ordering::Relaxed);
    });
    MODEL.set(None);
    let [broken, kept] = counts.each_ref().map(|count| count.load(Ordering::Relaxed));
    assert!(kept > 0 && broken + kept > 1, "the outcome is not a race: {kept} held, {broken} did not");
    broken
}

fn funded() -> Wallet {
    let mut wallet = wallet();
    grant(&mut wallet, ONE, CREDIT);
    grant(&mut wallet, TWO, CREDIT);
    wallet
}

fn take(wallet: &Wallet, amounts: &'static [(BudgetId, Amount)]) -> JoinHandle<FastPathResult> {
    let fast = wallet.fast_path();
    let call = thread::spawn(move || fast.take(amounts, START));
    // Loom sees no race in the table, so it would never move earlier a call that began after its account's entry was
    // removed.
    thread::yield_now();
    call
}

fn hold_of(call: JoinHandle<FastPathResult>) -> Option<WalletHold> {
    match call.join().unwrap() {
        FastPathResult::All(held) | FastPathResult::Low(held) => Some(held),
        FastPathResult::Short(_partial) => None,
    }
}

fn amount(held: Option<WalletHold>) -> u64 {
    held.map_or(0, |held| held.parts[0].amount.0)
}

fn held_under(wallet: &Wallet, budget: BudgetId) -> Amount {
    wallet.status(budget).unwrap().held
}

/// The ceiling and the returned amount in the last record of a window of the first budget.
fn marked(records: &[JournalRecord], window: WindowId) -> Option<(u64, u64)> {
    records.iter().rev().find_map(|record| {
        let JournalRecord::Mark(mark) = record else { return None };
        ((mark.budget, mark.window) == (ONE, window)).then_some((mark.ceiling.0, mark.returned.0))
    })
}
