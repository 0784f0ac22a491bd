use base::{Amount, BudgetId, Era, Incarnation, Name, NanoUsd, RequestId, Unit, WallMs, WindowId};
use proptest::prelude::*;
use wire::calendar::BudgetTimeZone;
use wire::catalog::{Budget, BudgetMode, BudgetScope, Window};
use wire::ledger::{
    Charge, CreditReport, CreditReportRow, FinalReport, GrantRow, Outcome, Receipt, ReceiptBatch,
    ReceiptKind, Usage, WindowState,
};

use super::{BalanceScan, LeaseScan, Ledger, LedgerRow, RegisterOutcome};
use crate::LogMs;

pub(super) const BUDGET: BudgetId = BudgetId(1);
const FIRST: Incarnation = Incarnation(1);
pub(super) const NOON: u64 = 1_798_718_400_000;

#[test]
fn credit_is_granted_once_however_often_the_ask_is_repeated() {
    let mut ledger = ledger_with(1_000, Window::Total);
    let first = ask(&mut ledger, "a", NOON, row(0, 0, 100));
    let again = ask(&mut ledger, "a", NOON, row(0, 0, 100));
    assert_eq!((first.granted, again.granted), (Amount(100), Amount(100)));
    assert_eq!(ask(&mut ledger, "a", NOON, row(60, 0, 100)).granted, Amount(160));
}

#[test]
fn a_shortfall_is_not_granted_again_when_another_edge_reports() {
    let mut ledger = ledger_with(1_000, Window::Total);
    let waiting = CreditReportRow { shortfall: Amount(20), ..row(0, 0, 20) };
    assert_eq!(ask(&mut ledger, "a", NOON, waiting).granted, Amount(20));
    assert_eq!(ask(&mut ledger, "b", NOON, row(0, 0, 10)).granted, Amount(10));
    assert_eq!(ask(&mut ledger, "a", NOON, row(0, 0, 20)).granted, Amount(20));
}

#[test]
fn a_row_that_arrives_after_a_later_one_wants_nothing() {
    let mut ledger = ledger_with(1_000, Window::Total);
    ask(&mut ledger, "a", NOON, row(0, 0, 10));
    let quiet = ask(&mut ledger, "a", NOON, CreditReportRow { sequence: 2, ..row(0, 10, 0) });
    assert_eq!((quiet.granted, quiet.acked_sequence), (Amount(10), 2));
    let late =
        ask(&mut ledger, "a", NOON, CreditReportRow { sequence: 1, shortfall: Amount(30), ..row(0, 0, 30) });
    assert_eq!((late.granted, late.acked_sequence), (Amount(10), 2));
}

#[test]
fn grants_never_exceed_the_limit_and_returned_credit_is_granted_again() {
    let mut ledger = ledger_with(100, Window::Total);
    ask(&mut ledger, "a", NOON, CreditReportRow { shortfall: Amount(90), ..row(0, 0, 90) });
    let short = ask(&mut ledger, "b", NOON, CreditReportRow { shortfall: Amount(40), ..row(0, 0, 40) });
    assert_eq!((short.granted, short.exhausted), (Amount::ZERO, false));
    // Credit returned by the first edge goes to the waiting edge at once, without another request.
    let grants = ledger.report(when(NOON + 10), &[(name("a"), report(FIRST, row(10, 80, 0)))]);
    let to_b = grants.iter().find(|(edge, _grants)| *edge == name("b")).unwrap();
    assert_eq!(to_b.1.rows[0].granted, Amount(40));
    balanced(&ledger);
}

#[test]
fn an_exhausted_budget_says_so() {
    let mut ledger = ledger_with(100, Window::Total);
    ask(&mut ledger, "a", NOON, CreditReportRow { shortfall: Amount(100), ..row(0, 0, 100) });
    ask(&mut ledger, "a", NOON, row(100, 0, 0));
    let answer = ask(&mut ledger, "b", NOON, CreditReportRow { shortfall: Amount(1), ..row(0, 0, 1) });
    assert!(answer.exhausted);
    assert_eq!((answer.spent, answer.limit), (Amount(100), Amount(100)));
}

#[test]
fn a_receipt_is_applied_once_by_its_position() {
    let mut ledger = ledger_with(100, Window::Total);
    ask(&mut ledger, "a", NOON, row(0, 0, 50));
    let batch = batch(0, &[(10, 0), (20, 0)]);
    let taken = ledger.receipts(&name("a"), &batch);
    assert_eq!((taken.next, taken.new_receipts.len()), (2, 2));
    let again = ledger.receipts(&name("a"), &batch);
    assert_eq!((again.next, again.new_receipts.len()), (2, 0));
    let gap = ReceiptBatch { first: 5, ..batch };
    assert_eq!(ledger.receipts(&name("a"), &gap).next, 2);
    assert_eq!(balanced(&ledger).receipts, Amount(30));
}

#[test]
fn a_crashed_incarnation_is_charged_to_its_ceiling_and_gives_the_rest_back() {
    let mut ledger = ledger_with(100, Window::Total);
    ask(&mut ledger, "a", NOON, CreditReportRow { shortfall: Amount(80), ..row(0, 0, 80) });
    let welcome = ledger.register(&name("a"), 7, None, Some(FIRST));
    assert_eq!(welcome, RegisterOutcome::Welcome { incarnation: Incarnation(2), superseded: Some(1) });
    assert_eq!(balanced(&ledger).orphaned, Amount(80));

    let final_report =
        FinalReport { incarnation: FIRST, rows: vec![(BUDGET, WindowId(0), Amount(50))], receipts: 2 };
    assert_eq!(ledger.close(&name("a"), &final_report), None, "its receipts come first");
    let receipts = batch(0, &[(10, 0), (20, 0)]);
    let closed = ledger.receipts(&name("a"), &receipts).closed.unwrap();
    assert_eq!(closed.crash[0].amount, Amount(20));
    let row = balanced(&ledger);
    assert_eq!((row.receipts, row.crash, row.left), (Amount(30), Amount(20), Amount(50)));

    // Late messages of the closed incarnation change nothing.
    assert!(ledger.close(&name("a"), &final_report).unwrap().crash.is_empty());
    assert_eq!(ledger.receipts(&name("a"), &batch(2, &[(9, 0)])).new_receipts.len(), 0);
    ledger.report(when(NOON), &[(name("a"), report(FIRST, row_of(0, 80, 0)))]);
    assert_eq!(balanced(&ledger), row);
}

#[test]
fn a_process_that_resumes_keeps_its_incarnation_and_the_older_one_stays_out() {
    let mut ledger = ledger_with(100, Window::Total);
    ask(&mut ledger, "a", NOON, row(0, 0, 10));
    let resumed = ledger.register(&name("a"), 2, Some(FIRST), Some(FIRST));
    assert_eq!(resumed, RegisterOutcome::Welcome { incarnation: FIRST, superseded: Some(1) });
    assert_eq!(ledger.register(&name("a"), 1, Some(FIRST), Some(FIRST)), RegisterOutcome::Superseded);
    let same = ledger.register(&name("a"), 2, None, None);
    assert_eq!(same, RegisterOutcome::Welcome { incarnation: FIRST, superseded: None });
}

#[test]
fn a_window_that_ended_takes_settlements_but_grants_nothing_even_if_the_clock_steps_back() {
    let mut ledger = ledger_with(100, Window::Day);
    let today = Window::Day.at(at(NOON), &BudgetTimeZone::default());
    let tomorrow = WindowId(today.0 + 86_400_000);
    let first = ask(&mut ledger, "a", NOON, row(0, 0, 40));
    assert_eq!(first.window, today);
    ask(&mut ledger, "a", tomorrow.0, CreditReportRow { window: tomorrow, ..row(0, 0, 10) });

    let late = CreditReportRow { window: today, ..row(5, 0, 90) };
    let grants = ledger.report(when(NOON), &[(name("a"), report(FIRST, late))]);
    let rows = &grants[0].1.rows;
    assert_eq!((rows[0].window, rows[0].granted, rows[0].state), (today, Amount(40), WindowState::Closed));
    assert_eq!((rows[1].window, rows[1].granted, rows[1].state), (tomorrow, Amount(55), WindowState::Open));

    let settled = CreditReportRow { window: today, ..row(5, 35, 0) };
    let grants = ledger.report(when(NOON), &[(name("a"), report(FIRST, settled))]);
    assert_eq!(grants[0].1.rows[0].state, WindowState::Settled);
    assert!(ledger.check().iter().all(|row| row.balanced));
}

#[test]
fn an_old_window_is_sealed_and_a_late_receipt_still_finds_its_place() {
    let mut ledger = ledger_with(100, Window::Hour);
    let hour = Window::Hour.at(at(NOON), &BudgetTimeZone::default());
    ask(&mut ledger, "a", NOON, row(0, 0, 40));
    ask(&mut ledger, "a", NOON + 26 * 3_600_000, row(0, 0, 0));
    let sealed = ledger.check().into_iter().find(|row| row.window == hour).unwrap();
    assert_eq!((sealed.orphaned, sealed.balanced), (Amount(40), true));
    let mut late = batch(0, &[(30, 0)]);
    late.receipts[0].charges[0].window = hour;
    ledger.receipts(&name("a"), &late);
    let row = ledger.check().into_iter().find(|row| row.window == hour).unwrap();
    assert_eq!((row.orphaned, row.receipts, row.balanced), (Amount(10), Amount(30), true));
}

#[test]
fn the_windows_of_the_last_day_and_eight_sealed_ones_are_retained_even_if_no_edge_has_a_lease() {
    let mut ledger = ledger_with(100, Window::Hour);
    let start = |hour: u32| NOON + u64::from(hour) * 3_600_000;
    for hour in 0..40 {
        let incarnation = Incarnation(hour + 1);
        ledger.register(&name("a"), 1, None, None);
        ledger.report(when(start(hour)), &[(name("a"), report(incarnation, row(0, 0, 10)))]);
        ledger.close(&name("a"), &FinalReport { incarnation, rows: Vec::new(), receipts: 0 }).unwrap();
    }
    let retained: Vec<_> = ledger.check().iter().map(|row| row.window.0).collect();
    assert_eq!(retained, (7..40).map(start).collect::<Vec<_>>());
}

#[test]
fn an_overrun_and_a_lowered_limit_come_before_any_new_grant() {
    let mut ledger = ledger_with(100, Window::Total);
    ask(&mut ledger, "a", NOON, row(0, 0, 20));
    ledger.receipts(&name("a"), &batch(0, &[(20, 15)]));
    assert_eq!(balanced(&ledger).left, Amount(65));
    ledger.set_budget(&budget(10, Window::Total));
    let answer = ask(&mut ledger, "a", NOON, CreditReportRow { shortfall: Amount(1), ..row(20, 0, 1) });
    assert_eq!(answer.granted, Amount(20));
}

#[test]
fn a_removed_budget_remembers_what_was_spent() {
    let mut ledger = ledger_with(100, Window::Total);
    ask(&mut ledger, "a", NOON, row(0, 0, 20));
    ledger.remove_budget(BUDGET);
    assert_eq!(ask(&mut ledger, "a", NOON, row(20, 0, 50)).granted, Amount(20));
    ledger.set_budget(&budget(100, Window::Total));
    assert_eq!(ask(&mut ledger, "b", NOON, row(0, 0, 0)).spent, Amount(20));
}

#[test]
fn each_user_has_the_whole_limit_and_what_they_spent_is_remembered_without_a_holder() {
    let mut ledger = ledger_with(10, Window::Total);
    ledger.set_budget(&Budget {
        scope: BudgetScope::EachUser("acme".parse().unwrap(), None),
        ..budget(10, Window::Total)
    });
    assert_eq!(of_user(&mut ledger, 0, row(0, 0, 10)), None, "nobody is not somebody");
    for user in 1..=100 {
        let asked = CreditReportRow { sequence: 3 * user, shortfall: Amount(10), ..row(0, 0, 10) };
        assert_eq!(of_user(&mut ledger, user, asked).unwrap().granted, Amount(10));
        of_user(&mut ledger, user, CreditReportRow { sequence: 3 * user + 1, ..row(4, 6, 0) });
        let mut batch = batch(user - 1, &[(4, 0)]);
        batch.receipts[0].charges[0].budget = BUDGET.of_user(user);
        assert_eq!(ledger.receipts(&name("a"), &batch).new_receipts.len(), 1);
        assert_eq!(
            of_user(
                &mut ledger,
                user,
                CreditReportRow { sequence: 3 * user + 2, evicted: true, ..row(0, 0, 0) }
            ),
            None
        );
    }
    assert_eq!(ledger.leases().count(), 0);
    let sum = balanced(&ledger);
    assert_eq!(
        (sum.accounts, sum.limit, sum.receipts, sum.left),
        (100, Amount(1_000), Amount(400), Amount(600))
    );

    let late = CreditReportRow { sequence: 21, shortfall: Amount(9), ..row(0, 0, 9) };
    assert_eq!(of_user(&mut ledger, 7, late), None, "said before it was forgotten");
    let again = CreditReportRow { sequence: 303, shortfall: Amount(9), ..row(0, 0, 9) };
    let answer = of_user(&mut ledger, 7, again).unwrap();
    assert_eq!((answer.granted, answer.spent, answer.remaining), (Amount::ZERO, Amount(4), Amount(6)));
    let fits = CreditReportRow { sequence: 304, shortfall: Amount(6), ..row(0, 0, 6) };
    let answer = of_user(&mut ledger, 7, fits).unwrap();
    assert_eq!(
        (answer.granted, answer.acked_spent, answer.remaining),
        (Amount(6), Amount::ZERO, Amount::ZERO)
    );

    // A duplicate row from before the user's eviction arrives late, after the counters were reset.
    let late = CreditReportRow { sequence: 22, ..row(2, 4, 0) };
    let answer = of_user(&mut ledger, 7, late).unwrap();
    assert_eq!(
        (answer.acked_spent, answer.acked_returned, answer.remaining),
        (Amount::ZERO, Amount::ZERO, Amount::ZERO)
    );
    let spent = CreditReportRow { sequence: 305, ..row(3, 3, 0) };
    let answer = of_user(&mut ledger, 7, spent).unwrap();
    assert_eq!(
        (answer.acked_spent, answer.acked_returned, answer.remaining),
        (Amount(3), Amount(3), Amount(3))
    );
}

#[test]
fn a_user_with_a_limit_of_their_own_is_granted_exactly_that() {
    let mut ledger = ledger_with(10, Window::Total);
    ledger.set_budget(&Budget {
        scope: BudgetScope::EachUser("acme".parse().unwrap(), None),
        user_limits: [(base::UserHash(2), Amount(25)), (base::UserHash(3), Amount(4))].into(),
        ..budget(10, Window::Total)
    });
    for (user, limit) in [(1, 10), (2, 25), (3, 4)] {
        let asked = CreditReportRow { shortfall: Amount(limit), ..row(0, 0, 100) };
        let grant = of_user(&mut ledger, user, asked).unwrap();
        assert_eq!((grant.granted, grant.limit, grant.exhausted), (Amount(limit), Amount(limit), true));
    }
    assert_eq!(ledger.check()[0].limit, Amount(39));
}

#[test]
fn the_reserved_credit_of_one_user_among_many_is_found_until_the_window_ends() {
    let mut ledger = ledger_with(100, Window::Hour);
    ledger.set_budget(&Budget {
        scope: BudgetScope::EachUser("acme".parse().unwrap(), None),
        ..budget(100, Window::Hour)
    });
    for user in 1..=50 {
        let amount = if user == 50 { 80 } else { 1 };
        of_user(&mut ledger, user, CreditReportRow { shortfall: Amount(amount), ..row(0, 0, amount) })
            .unwrap();
    }
    assert!(!ledger.has_reserved_account(BUDGET, at(NOON), 100));
    ledger.register(&name("a"), 7, None, Some(FIRST));
    assert!(ledger.has_reserved_account(BUDGET, at(NOON), 100));
    assert!(!ledger.has_reserved_account(BUDGET, at(NOON), 10));
    assert!(!ledger.has_reserved_account(BUDGET, at(NOON + 3_600_000), 100));
}

#[test]
fn a_leased_user_takes_little_memory_and_a_write_after_a_clone_copies_few_users() {
    let mut ledger = ledger_with(100, Window::Total);
    ledger.set_budget(&Budget {
        scope: BudgetScope::EachUser("acme".parse().unwrap(), None),
        ..budget(100, Window::Total)
    });
    let leasing = allocation_counter::measure(|| {
        for user in 1..=2_000 {
            of_user(&mut ledger, user, row(0, 0, 10)).unwrap();
        }
    });
    let crashed = super::IncarnationId { edge: name("b"), incarnation: FIRST };
    let mut receipt = batch(0, &[(1, 0)]).receipts[0].clone();
    for user in 1..=2_000 {
        receipt.charges[0].budget = BUDGET.of_user(user);
        ledger.record_crash(at(NOON), &crashed, &receipt);
    }
    let mut snapshot = Ledger::default();
    let writing = allocation_counter::measure(|| {
        snapshot = ledger.clone();
        ledger.report(when(NOON + super::SWEEP_INTERVAL_MS), &[]);
        of_user(&mut ledger, 1_000, row(5, 0, 10)).unwrap();
    });
    assert_eq!((balanced(&snapshot).spent, balanced(&ledger).spent), (Amount(0), Amount(5)));
    let per_user = leasing.bytes_current / 2_000;
    let copied = writing.bytes_current;
    assert!(per_user < 600 && copied < 16_000, "{per_user} bytes for each user, and {copied} copied");
}

#[test]
fn a_window_is_used_once_it_has_spending_or_a_correction_or_much_reserved_credit() {
    let mut ledger = ledger_with(100, Window::Total);
    ask(&mut ledger, "a", NOON, row(0, 0, 10));
    let idle = balanced(&ledger);
    assert!(!idle.is_used());
    assert!(LedgerRow { spent: Amount(1), ..idle.clone() }.is_used());
    assert!(LedgerRow { corrected: -1, ..idle.clone() }.is_used());
    assert!(!LedgerRow { orphaned: Amount(5), ..idle.clone() }.is_used());
    assert!(LedgerRow { orphaned: Amount(6), ..idle }.is_used());
}

#[test]
fn a_user_of_a_window_that_ended_is_forgotten_once_all_is_settled() {
    let mut ledger = ledger_with(10, Window::Hour);
    ledger.set_budget(&Budget {
        scope: BudgetScope::EachUser("acme".parse().unwrap(), None),
        ..budget(10, Window::Hour)
    });
    let hour = Window::Hour.at(at(NOON), &BudgetTimeZone::default());
    for user in [1, 2] {
        let asked = CreditReportRow { shortfall: Amount(10), ..row(0, 0, 10) };
        assert_eq!(of_user(&mut ledger, user, asked).unwrap().window, hour);
    }
    let rows = [1, 2].map(|user| CreditReportRow {
        budget: BUDGET.of_user(user),
        window: hour,
        ..row(0, 10 / user, 0)
    });
    let report = CreditReport { era: Era(0), incarnation: FIRST, rows: rows.into() };
    ledger.report(when(NOON + 3_600_000), &[(name("a"), report)]);
    let kept: Vec<_> = ledger.leases().map(|lease| (lease.user, lease.unspent)).collect();
    assert_eq!(kept, [(2, Amount(5))]);
}

#[test]
fn a_user_who_settled_before_the_window_ended_is_forgotten_after_it() {
    let mut ledger = ledger_with(10, Window::Hour);
    let of_users = BudgetScope::EachUser("acme".parse().unwrap(), None);
    ledger.set_budget(&Budget { scope: of_users, ..budget(10, Window::Hour) });
    let hour = Window::Hour.at(at(NOON), &BudgetTimeZone::default());
    let asked = CreditReportRow { sequence: 1, shortfall: Amount(10), ..row(0, 0, 10) };
    of_user(&mut ledger, 1, asked).unwrap();
    of_user(&mut ledger, 1, CreditReportRow { sequence: 2, window: hour, ..row(0, 10, 0) });
    let accounts = |ledger: &Ledger| ledger.check().iter().map(|row| row.accounts).sum::<u64>();
    assert_eq!(accounts(&ledger), 1);
    ledger.report(when(NOON + 3_600_000), &[]);
    assert_eq!(accounts(&ledger), 0);
}

#[test]
fn accounts_looked_at_a_few_at_a_time_are_those_looked_at_at_once() {
    let mut ledger = ledger_with(10, Window::Total);
    let of_users = BudgetScope::EachUser("acme".parse().unwrap(), None);
    ledger.set_budget(&Budget { scope: of_users, ..budget(10, Window::Total) });
    let other = BudgetId(BUDGET.0 + 1);
    ledger.set_budget(&Budget { id: other, ..budget(10, Window::Total) });
    for user in 1..=7 {
        of_user(&mut ledger, user, CreditReportRow { sequence: 1, shortfall: Amount(user), ..row(0, 0, 10) })
            .unwrap();
    }
    let asked = CreditReportRow { budget: other, sequence: 1, shortfall: Amount(2), ..row(0, 0, 2) };
    ledger.report(when(NOON), &[(name("a"), report(FIRST, asked))]);
    let all = ledger.check();
    let leases: Vec<_> = ledger.leases().collect();
    assert_eq!((all.len(), all.iter().map(|row| row.accounts).sum::<u64>(), leases.len()), (2, 8, 8));
    for most in 1..=9 {
        let mut check = BalanceScan::default();
        let mut listing = LeaseScan::default();
        while !ledger.scan_balances(&mut check, most) {}
        while !ledger.scan_leases(&mut listing, most) {}
        assert_eq!((check.rows(), listing.rows), (all.clone(), leases.clone()), "{most}");
    }
    let of_three: Vec<_> = ledger.leases_of(BUDGET.of_user(3)).collect();
    assert_eq!(of_three, leases.iter().filter(|lease| lease.user == 3).cloned().collect::<Vec<_>>());
    assert_eq!(ledger.current_row(BUDGET.of_user(3)).map(|row| row.outstanding), Some(of_three[0].unspent));
}

fn of_user(ledger: &mut Ledger, user: u64, row: CreditReportRow) -> Option<GrantRow> {
    let row = CreditReportRow { budget: BUDGET.of_user(user), ..row };
    let grants = ledger.report(when(NOON), &[(name("a"), report(FIRST, row))]);
    grants.into_iter().flat_map(|(_edge, grants)| grants.rows).next()
}

pub(super) fn ledger_with(limit: u64, window: Window) -> Ledger {
    let mut ledger = Ledger::default();
    ledger.set_budget(&budget(limit, window));
    for edge in ["a", "b"] {
        ledger.register(&name(edge), 1, None, None);
    }
    ledger
}

pub(super) fn budget(limit: u64, window: Window) -> Budget {
    Budget {
        id: BUDGET,
        name: name("daily"),
        scope: BudgetScope::Key(name("key")),
        unit: Unit::Requests,
        window,
        zone: BudgetTimeZone::default(),
        limit: Amount(limit),
        mode: BudgetMode::Strict,
        thresholds: Vec::new(),
        horizon_ms: 60_000,
        credit: Default::default(),
        user_limits: Default::default(),
    }
}

pub(super) fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn at(ms: u64) -> WallMs {
    WallMs::from_millis(ms)
}

pub(super) fn row(spent: u64, returned: u64, want: u64) -> CreditReportRow {
    row_of(spent, returned, want)
}

fn row_of(spent: u64, returned: u64, want: u64) -> CreditReportRow {
    CreditReportRow {
        budget: BUDGET,
        window: WindowId(0),
        spent: Amount(spent),
        returned: Amount(returned),
        demand: Amount(want),
        shortfall: Amount::ZERO,
        sequence: 0,
        evicted: false,
    }
}

/// A wall time, with the log clock in step.
pub(super) fn when(ms: u64) -> (WallMs, LogMs) {
    (at(ms), LogMs(ms - NOON))
}

pub(super) fn report(incarnation: Incarnation, row: CreditReportRow) -> CreditReport {
    CreditReport { era: Era(0), incarnation, rows: vec![row] }
}

fn ask(ledger: &mut Ledger, edge: &str, now: u64, row: CreditReportRow) -> GrantRow {
    let grants = ledger.report(when(now), &[(name(edge), report(FIRST, row))]);
    let (_edge, grants) = grants.into_iter().find(|(to, _grants)| *to == name(edge)).unwrap();
    grants.rows.into_iter().next().unwrap()
}

pub(super) fn batch(first: u64, charges: &[(u64, u64)]) -> ReceiptBatch {
    let receipt = |(amount, overrun): &(u64, u64)| Receipt {
        request: RequestId(1),
        kind: ReceiptKind::Call,
        at: at(NOON),
        tenant: "acme".parse().unwrap(),
        app: name("app"),
        key: name("key"),
        scenario: None,
        user: None,
        model: None,
        operation: None,
        region: "eu".parse().unwrap(),
        served_by: None,
        provider: None,
        provider_key: None,
        attempts: 1,
        usage: Usage::default(),
        estimated: false,
        tenant_generation: 0,
        requested_model: None,
        routing: Default::default(),
        price_from: None,
        cost: NanoUsd(0),
        outcome: Outcome::Complete,
        code: None,
        charges: vec![Charge {
            budget: BUDGET,
            window: WindowId(0),
            amount: Amount(*amount),
            overrun: Amount(*overrun),
        }],
    };
    ReceiptBatch { incarnation: FIRST, first, receipts: charges.iter().map(receipt).collect() }
}

/// The single row of a `total` budget, which must balance.
pub(super) fn balanced(ledger: &Ledger) -> LedgerRow {
    let rows = ledger.check();
    assert!(rows.iter().all(|row| row.balanced), "{rows:?}");
    let (used, _rest) = ledger.used_budgets(BudgetId::default(), usize::MAX);
    assert!(rows.iter().all(|row| !row.is_used() || used.contains(&row.budget)), "{rows:?}");
    rows.into_iter().next().unwrap()
}

proptest! {
    /// Two edges request credit, spend it at arbitrary times, and report late or never. Measured in true time, no span
    /// of the budget's length may exceed its limit.
    #[test]
    fn no_span_of_a_rolling_budget_spends_more_than_its_limit(
        steps in prop::collection::vec((0u64..4_000, 0usize..2, 0u64..60, any::<bool>(), any::<bool>()), 1..120),
    ) {
        const LIMIT: u64 = 100;
        const SPAN_MS: u64 = 10_000;
        let mut ledger = ledger_with(LIMIT, Window::Rolling { seconds: 10 });
        ledger.register(&name("b"), 1, None, None);
        let mut now = NOON;
        let mut edges = [(0u64, 0u64); 2];
        let mut spent: Vec<(u64, u64)> = Vec::new();
        for (pause, which, wish, spends, tells) in steps {
            now += pause;
            let edge = ["a", "b"][which];
            let (granted, used) = &mut edges[which];
            if spends {
                let amount = wish.min(*granted - *used);
                *used += amount;
                spent.push((now, amount));
            }
            if tells {
                let asked = CreditReportRow { shortfall: Amount(wish), ..row(*used, 0, wish) };
                let grants = ledger.report(when(now), &[(name(edge), report(FIRST, asked))]);
                for (to, grants) in &grants {
                    let of = usize::from(*to == name("b"));
                    edges[of].0 = edges[of].0.max(grants.rows[0].granted.0);
                }
            }
        }
        for (from, _) in &spent {
            let within = spent.iter().filter(|(at, _)| at >= from && at - from <= SPAN_MS);
            let sum: u64 = within.map(|(_, amount)| amount).sum();
            prop_assert!(sum <= LIMIT, "{sum}");
        }
        prop_assert!(ledger.check().iter().all(|row| row.balanced));
    }
}

#[test]
fn rolling_credit_of_a_lost_edge_is_granted_again_only_after_its_lifetime_except_in_a_providers_rate() {
    let money = budget(100, Window::Rolling { seconds: 60 });
    let rate = Budget { scope: BudgetScope::Provider(name("vendor")), unit: Unit::Tokens, ..money.clone() };
    for (budget, expected) in [(money, [80, 100]), (rate, [100, 100])] {
        let mut ledger = Ledger::default();
        ledger.compact(LogMs(0));
        ledger.set_budget(&budget);
        for edge in ["a", "b"] {
            ledger.register(&name(edge), 1, None, None);
        }
        let wish = CreditReportRow { shortfall: Amount(20), ..row(0, 0, 1_000) };
        assert_eq!(ask(&mut ledger, "a", NOON, wish).granted, Amount(20));
        ledger.expire(&name("a"));
        ledger.drop_inactive_edges(LogMs(0), &|_edge| true);
        let granted: Vec<u64> =
            (1..=17).map(|minute| ask(&mut ledger, "b", NOON + minute * 60_000, wish).granted.0).collect();
        assert_eq!(granted[15..], expected, "{granted:?}");
    }
}
