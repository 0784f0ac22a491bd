use base::Amount;
use proptest::prelude::*;
use wire::catalog::{BudgetScope, Window};
use wire::ledger::{CreditReportRow, FinalReport, WindowState};

use super::super::RegisterOutcome;
use super::super::tests::{BUDGET, NOON, balanced, budget, ledger_with, name, report, row, when};
use super::*;

const HOUR: u64 = 3_600_000;

proptest! {
    #[test]
    fn compaction_changes_no_grant_and_no_balance(steps in prop::collection::vec((1u64..5, 1u64..60, 0u8..8), 1..40)) {
        let mut plain = per_user(Window::Total);
        let mut compacted = per_user(Window::Total);
        let mut id = BUDGET;
        for (user, amount, choice) in steps {
            if choice == 0 {
                let next = Budget { id: BudgetId(id.0 + 1), ..plain.budget(id).unwrap().clone() };
                for ledger in [&mut plain, &mut compacted] {
                    ledger.remove_budget(id);
                    ledger.set_budget(&next);
                    ledger.inherit(when(NOON), id, &next);
                }
                id = next.id;
            }
            let account = id.of_user(user);
            prop_assert_eq!(spend(&mut plain, account, amount), spend(&mut compacted, account, amount));
            if choice > 2 {
                compacted.compact(LogMs(0));
            }
            prop_assert_eq!(plain.check(), compacted.check());
            let users = |ledger: &Ledger| ledger.user_utilizations(id, AccountSlot::default(), 9, ledger.now());
            prop_assert_eq!(users(&plain), users(&compacted));
        }
    }
}

#[test]
fn an_idle_user_takes_a_few_bytes_and_keeps_its_spending() {
    let mut ledger = per_user(Window::Total);
    ledger.compact(LogMs(0));
    for user in 1..=3_000 {
        spend(&mut ledger, BUDGET.of_user(user), 60);
    }
    ledger.compact(LogMs(0));
    ledger.compact(LogMs(0));
    let bytes = wire::codec::encode(&ledger).unwrap();
    assert!(bytes.len() < 3_000 * 6, "{} bytes", bytes.len());
    ledger = wire::codec::decode(&bytes).unwrap();
    assert_eq!((ledger.accounts_after(None, None).count(), balanced(&ledger).accounts), (1, 3_000));
    assert_eq!([41, 40].map(|amount| spend(&mut ledger, BUDGET.of_user(7), amount)), [0, 40]);
}

#[test]
fn the_credit_that_a_lost_edge_reserved_for_an_idle_user_counts_once_after_the_user_returns() {
    let mut ledger = per_user(Window::Total);
    let user = BUDGET.of_user(1);
    let request = CreditReportRow { budget: user, shortfall: Amount(60), ..row(0, 0, 60) };
    ledger.report(when(NOON), &[(name("b"), report(Incarnation(1), request))]);
    ledger.expire(&name("b"));
    for clock in [0, 7 * 24 * HOUR] {
        ledger.drop_inactive_edges(LogMs(clock), &|_edge| true);
    }
    ledger.compact(LogMs(7 * 24 * HOUR));
    assert!(ledger.accounts_after(None, None).all(|((_budget, (user, _window)), ..)| user == 0));

    assert_eq!([41, 40].map(|amount| spend(&mut ledger, user, amount)), [0, 40]);
    let sum = balanced(&ledger);
    assert_eq!((sum.granted, sum.orphaned, sum.spent), (100, Amount(60), Amount(40)));
}

#[test]
fn a_user_of_a_rolling_budget_is_dropped_only_once_its_bucket_is_full() {
    let mut ledger = per_user(Window::Rolling { seconds: 80 });
    spend(&mut ledger, BUDGET.of_user(1), 20);
    let accounts = [1_000, 160_000].map(|clock| {
        ledger.compact(LogMs(clock));
        balanced(&ledger).accounts
    });
    assert_eq!(accounts, [1, 0]);
}

#[test]
fn a_removed_budget_is_dropped_only_if_its_spending_cannot_count_again() {
    let mut ledger = ledger_with(100, Window::Total);
    spend(&mut ledger, BUDGET, 20);
    ledger.remove_budget(BUDGET);
    assert_eq!([0, HOUR].map(|clock| ledger.compact(LogMs(clock)).len()), [0, 0]);
    ledger.discard_budget(BUDGET);
    assert_eq!((ledger.compact(LogMs(HOUR)).len(), ledger.budget(BUDGET)), (1, None));
    let grants = ledger.report(when(NOON), &[(name("b"), report(Incarnation(1), row(0, 0, 5)))]);
    assert_eq!(grants[0].1.rows[0].state, WindowState::Settled, "a late row is answered");
}

fn per_user(window: Window) -> Ledger {
    let mut ledger = ledger_with(100, window);
    ledger.set_budget(&Budget {
        scope: BudgetScope::EachUser("acme".parse().unwrap(), None),
        ..budget(100, window)
    });
    ledger
}

/// An incarnation asks for `amount`, spends what it gets, and closes.
fn spend(ledger: &mut Ledger, budget: BudgetId, amount: u64) -> u64 {
    let RegisterOutcome::Welcome { incarnation, .. } = ledger.register(&name("a"), 1, None, None) else {
        panic!("the process is the newest")
    };
    let request = CreditReportRow { budget, shortfall: Amount(amount), ..row(0, 0, amount) };
    let granted =
        ledger.report(when(NOON), &[(name("a"), report(incarnation, request))])[0].1.rows[0].granted;
    ledger.close(
        &name("a"),
        &FinalReport { incarnation, rows: vec![(budget, WindowId(0), granted)], receipts: 0 },
    );
    granted.0
}
