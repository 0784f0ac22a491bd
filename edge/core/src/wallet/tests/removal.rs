//! Tests of the state that the wallet keeps of a removed budget.

use std::time::Duration;

use base::{Amount, Mono};
use wire::ledger::{GrantRow, WindowState};

use super::{FIRST, ONE, START, budget, flush, grant, grants, held, row, wallet};
use crate::wallet::{JournalRecord, Wallet};

#[test]
fn a_removed_budget_is_forgotten_once_central_has_dropped_it() {
    let mut wallet = removed();
    wallet.tick(hour(3));
    assert_eq!(wallet.report(hour(3)).unwrap().rows[0].demand, Amount::ZERO);
    wallet.apply_grants(&grants(dropped()), hour(3));
    wallet.tick(hour(4));
    assert!(wallet.budgets.is_empty());
    assert_eq!(wallet.journal_snapshot(), [JournalRecord::Began(FIRST)]);

    wallet.apply_grants(&grants(row(ONE, 100)), hour(4));
    assert_eq!(wallet.status(ONE).unwrap().free, Amount::ZERO, "a late grant revives no credit");
}

#[test]
fn a_removed_budget_that_central_retains_returns_with_its_counters() {
    let mut wallet = removed();
    confirm_settled(&mut wallet, hour(3));
    wallet.update_budgets([&budget(ONE)], []);
    wallet.apply_grants(&grants(row(ONE, 150)), hour(3));
    assert_eq!(wallet.status(ONE).unwrap().free, Amount(50));
}

#[test]
fn a_dropped_budget_stays_while_a_call_holds_its_credit() {
    let mut wallet = wallet();
    grant(&mut wallet, ONE, 100);
    let hold = held(&mut wallet, &[(ONE, Amount(30))]);
    wallet.update_budgets([], [ONE]);
    wallet.apply_grants(&grants(dropped()), START);
    wallet.tick(hour(1));
    wallet.tick(hour(2));
    assert!(!wallet.has_no_holds());
    assert_eq!(wallet.settle(hold, &[(ONE, Amount(30))]).charges[0].amount, Amount(30));
}

/// A wallet whose removed budget has spent 30 and returned 70.
fn removed() -> Wallet {
    let mut wallet = wallet();
    grant(&mut wallet, ONE, 100);
    let hold = held(&mut wallet, &[(ONE, Amount(30))]);
    drop(wallet.settle(hold, &[(ONE, Amount(30))]));
    wallet.update_budgets([], [ONE]);
    wallet.tick(START);
    flush(&mut wallet);
    confirm_settled(&mut wallet, hour(1));
    wallet
}

fn confirm_settled(wallet: &mut Wallet, now: Mono) {
    wallet.tick(now);
    let acked_sequence = wallet.report(now).unwrap().rows[0].sequence;
    wallet.apply_grants(
        &grants(GrantRow { acked_sequence, state: WindowState::Settled, ..row(ONE, 100) }),
        now,
    );
    wallet.tick(now);
    assert_eq!((wallet.budgets.len(), wallet.active_accounts()), (1, 0));
}

fn dropped() -> GrantRow {
    GrantRow { acked_sequence: u64::MAX, state: WindowState::Settled, ..row(ONE, 0) }
}

fn hour(number: u64) -> Mono {
    START + Duration::from_secs(number * 3_600)
}
