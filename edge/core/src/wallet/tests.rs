//! Tests of the wallet, and the helpers that they share.

mod efficiency;
mod expiry;
mod invariants;
pub(super) mod loom;
mod removal;
mod replies;
mod scale;
mod transfers;

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Amount, BudgetId, Era, Incarnation, Mono, Unit, WindowId};
use wire::calendar::BudgetTimeZone;
use wire::catalog::{Budget, BudgetMode, BudgetScope, Window};
use wire::control::Welcome;
use wire::ledger::{CreditGrants, GrantRow, WindowState};

use super::{
    HoldDecision, HoldRejectReason, JournalRecord, RecallStats, RecoveredJournal, Wallet, WalletHold,
};

pub(super) const ONE: BudgetId = BudgetId(1);
pub(super) const TWO: BudgetId = BudgetId(2);
pub(super) const FIRST: Incarnation = Incarnation(1);
pub(super) const START: Mono = Mono::from_nanos(1_000);

#[test]
fn a_call_takes_from_all_its_budgets_or_from_none() {
    let mut wallet = wallet();
    grant(&mut wallet, ONE, 100);
    grant(&mut wallet, TWO, 10);
    let amounts = [(ONE, Amount(20)), (TWO, Amount(20))];
    assert!(matches!(wallet.request_hold(&amounts, START), HoldDecision::Wait { .. }));
    let held = held(&mut wallet, &[(ONE, Amount(100))]);
    drop(wallet.settle(held, &[]));
    wallet.apply_grants(&grants(row(TWO, 20)), START);
    flush(&mut wallet);
    assert!(wallet.take_decided()[0].1.is_ok());
}

#[test]
fn a_hold_settles_at_its_cost_and_the_rest_is_available_again() {
    let mut wallet = wallet();
    grant(&mut wallet, ONE, 100);
    let first = held(&mut wallet, &[(ONE, Amount(100))]);
    let parts: Vec<_> = Wallet::parts(&first).iter().map(|part| (part.budget, part.amount)).collect();
    assert_eq!(parts, [(ONE, Amount(100))]);
    let settled = wallet.settle(first, &[(ONE, Amount(30))]);
    assert_eq!(settled.charges[0].amount, Amount(30));
    let second = held(&mut wallet, &[(ONE, Amount(70))]);
    let beyond = wallet.settle(second, &[(ONE, Amount(75))]);
    assert_eq!((beyond.charges[0].amount, beyond.charges[0].overrun), (Amount(70), Amount(5)));
}

#[test]
fn debt_takes_the_place_of_credit_before_central_knows_of_it() {
    let mut wallet = wallet();
    grant(&mut wallet, ONE, 500);
    let first = held(&mut wallet, &[(ONE, Amount(10))]);
    drop(wallet.settle(first, &[(ONE, Amount(950))]));
    wallet.apply_grants(&grants(row(ONE, 500)), START);
    assert!(matches!(wallet.request_hold(&[(ONE, Amount(51))], START), HoldDecision::Rejected(_)));
    let _open = held(&mut wallet, &[(ONE, Amount(30))]);
    assert!(matches!(wallet.request_hold(&[(ONE, Amount(30))], START), HoldDecision::Wait { .. }));
}

#[test]
fn a_budget_named_twice_is_held_for_the_sum_and_nothing_needs_no_hold() {
    let mut wallet = wallet();
    grant(&mut wallet, ONE, 100);
    let twice = wallet.request_hold(&[(ONE, Amount(60)), (ONE, Amount(60))], START);
    assert!(matches!(twice, HoldDecision::Wait { .. }));
    let free = held(&mut wallet, &[(TWO, Amount::ZERO)]);
    assert!(Wallet::parts(&free).is_empty());
}

#[test]
fn a_call_waits_for_credit_and_is_refused_at_once_when_none_can_come() {
    let mut wallet = wallet();
    assert!(matches!(wallet.request_hold(&[(ONE, Amount(5))], START), HoldDecision::Wait { .. }));
    let report = wallet.report(START).unwrap();
    assert_eq!((report.rows[0].window, report.rows[0].shortfall), (WindowId(0), Amount(5)));

    let nothing = GrantRow { spent: Amount(1_000), remaining: Amount::ZERO, exhausted: true, ..row(ONE, 0) };
    wallet.apply_grants(&grants(nothing), START);
    let refused = wallet.take_decided().remove(0).1.unwrap_err();
    assert_eq!(
        refused.reason,
        HoldRejectReason::Exceeded { limit: Amount(1_000), spent: Amount(1_000), waited: true }
    );
    let HoldDecision::Rejected(at_once) = wallet.request_hold(&[(ONE, Amount(5))], START) else {
        panic!("it is refused")
    };
    assert_eq!(
        at_once.reason,
        HoldRejectReason::Exceeded { limit: Amount(1_000), spent: Amount(1_000), waited: false }
    );
    // The rejection lasts only while central's reply is fresh, because the window may have rolled over.
    let later = START + Duration::from_secs(2);
    assert!(matches!(wallet.request_hold(&[(ONE, Amount(5))], later), HoldDecision::Wait { .. }));
}

#[test]
fn credit_on_its_way_back_to_central_is_no_reason_to_refuse_at_once() {
    let mut wallet = wallet();
    grant(&mut wallet, ONE, 1_000);
    let recall = GrantRow { keep: Some(Amount::ZERO), ..row(ONE, 1_000) };
    wallet.apply_grants(&grants(recall), START);
    flush(&mut wallet);
    assert!(matches!(wallet.request_hold(&[(ONE, Amount(5))], START), HoldDecision::Wait { .. }));
    let recalls = wallet.take_recalls();
    assert_eq!(recalls, BTreeMap::from([(ONE, RecallStats { times: 1, credit: Amount(1_000) })]));
    wallet.apply_grants(&grants(recall), START);
    assert_eq!(wallet.take_recalls(), BTreeMap::new(), "it was asked before, and what it gave is counted");
}

#[test]
fn without_an_answer_from_central_a_budget_is_unavailable_not_exceeded() {
    let mut wallet = wallet();
    let HoldDecision::Wait { id, .. } = wallet.request_hold(&[(ONE, Amount(5))], START) else {
        panic!("it waits")
    };
    assert_eq!(wallet.cancel_wait(id).unwrap().reason, HoldRejectReason::Unavailable);
    // Nor is the budget exceeded if central reported enough credit and then stopped replying.
    wallet
        .apply_grants(&grants(GrantRow { spent: Amount(600), remaining: Amount(400), ..row(ONE, 0) }), START);
    let HoldDecision::Wait { id, .. } = wallet.request_hold(&[(ONE, Amount(5))], START) else {
        panic!("it waits")
    };
    assert_eq!(wallet.cancel_wait(id).unwrap().reason, HoldRejectReason::Unavailable);
}

#[test]
fn a_ceiling_counts_only_once_it_is_durable() {
    let mut wallet = wallet();
    assert!(matches!(wallet.request_hold(&[(ONE, Amount(5))], START), HoldDecision::Wait { .. }));
    wallet.apply_grants(&grants(row(ONE, 100)), START);
    assert!(wallet.take_decided().is_empty());
    flush(&mut wallet);
    assert!(wallet.take_decided()[0].1.is_ok());
}

#[test]
fn idle_credit_goes_back_but_is_told_only_once_durable() {
    let mut wallet = wallet();
    grant(&mut wallet, ONE, 100);
    drop(wallet.report(START));
    let idle = START + Duration::from_secs(3);
    wallet.tick(idle);
    assert_eq!(wallet.report(idle).map_or(Amount::ZERO, |report| report.rows[0].returned), Amount::ZERO);
    flush(&mut wallet);
    assert!(wallet.is_urgent());
    assert_eq!(wallet.report(idle).unwrap().rows[0].returned, Amount(100));
}

#[test]
fn an_ask_that_nobody_answered_is_told_again_though_nobody_wants_credit_any_more() {
    let mut wallet = without_standing();
    let HoldDecision::Wait { id, .. } = wallet.request_hold(&[(ONE, Amount(5))], START) else {
        panic!("it waits")
    };
    assert_eq!(wallet.report(START).unwrap().rows[0].shortfall, Amount(5));
    // Central grants, but the reply is lost with the session. The call gives up and no other arrives.
    assert!(wallet.cancel_wait(id).is_some());
    wallet.detached();
    wallet.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation: FIRST });
    let idle = START + Duration::from_secs(10);
    wallet.tick(idle);
    let told = wallet.report(idle).unwrap();
    assert_eq!((told.rows[0].budget, told.rows[0].shortfall), (ONE, Amount::ZERO));
    assert_eq!(wallet.report(idle), None, "once a second is enough");
    let later = idle + Duration::from_secs(1);
    assert!(wallet.report(later).is_some());

    wallet.apply_grants(&grants(row(ONE, 5)), later);
    wallet.tick(later);
    flush(&mut wallet);
    assert_eq!(wallet.report(later).unwrap().rows[0].returned, Amount(5));
}

#[test]
fn an_ask_is_told_until_central_heard_it_though_it_answered_an_earlier_one() {
    let mut wallet = without_standing();
    grant(&mut wallet, ONE, 10);
    let first = wallet.report(START).unwrap().rows[0];
    let HoldDecision::Wait { id, .. } = wallet.request_hold(&[(ONE, Amount(50))], START) else {
        panic!("it waits")
    };
    let asked = wallet.report(START).unwrap().rows[0];
    assert!(asked.sequence > first.sequence && asked.shortfall == Amount(40));
    // Central grants, but the reply is lost. The reply to the first row is late, and the call gives up.
    wallet.apply_grants(&grants(GrantRow { acked_sequence: first.sequence, ..row(ONE, 10) }), START);
    assert!(wallet.cancel_wait(id).is_some());
    let mut now = START + Duration::from_secs(3);
    wallet.tick(now);
    flush(&mut wallet);
    let last = wallet.report(now).unwrap().rows[0];
    assert!(last.sequence > asked.sequence && last.shortfall == Amount::ZERO);
    for _second in 0..3 {
        now = now + Duration::from_secs(1);
        assert_eq!(wallet.report(now).map(|report| report.rows), Some(vec![last]), "nobody answered");
    }
    wallet.apply_grants(
        &grants(GrantRow { acked_sequence: last.sequence, acked_returned: Amount(10), ..row(ONE, 50) }),
        now,
    );
    wallet.tick(now);
    flush(&mut wallet);
    assert_eq!(wallet.report(now).unwrap().rows[0].returned, Amount(50), "what was stranded goes back");
}

#[test]
fn nothing_is_told_before_the_journal_knows_that_the_incarnation_began() {
    let mut wallet = Wallet::new(RecoveredJournal::default());
    wallet.install(&budgets());
    wallet.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation: FIRST });
    assert!(matches!(wallet.request_hold(&[(ONE, Amount(5))], START), HoldDecision::Wait { .. }));
    assert_eq!(wallet.report(START), None);
    flush(&mut wallet);
    assert!(wallet.is_urgent());
    assert_eq!(wallet.report(START).unwrap().rows[0].shortfall, Amount(5));
}

#[test]
fn a_soft_budget_pays_without_credit_and_counts_it_beside() {
    let mut wallet = wallet();
    wallet.install(&soft(Amount(10)));
    let unheard = held(&mut wallet, &[(ONE, Amount(7))]);
    let told = wallet.settle(unheard, &[(ONE, Amount(5))]).charges;
    assert_eq!((told[0].amount, told[0].overrun, told[0].window), (Amount::ZERO, Amount(5), WindowId::OPEN));
    assert!(wallet.is_urgent(), "it asks for credit all the same");

    // Central reports that nothing is left, yet calls continue: thresholds decide whether they may.
    let nothing = GrantRow { spent: Amount(1_000), remaining: Amount::ZERO, exhausted: true, ..row(ONE, 0) };
    wallet.apply_grants(&grants(nothing), START);
    assert_eq!(wallet.fast.used(ONE), Some((1_000, Amount(1_000), Amount(1_000))));
    let beyond = held(&mut wallet, &[(ONE, Amount(700))]);
    let told = wallet.settle(beyond, &[(ONE, Amount(700))]).charges;
    assert_eq!((told[0].amount, told[0].overrun, told[0].window), (Amount::ZERO, Amount(700), WindowId(0)));
}

#[test]
fn without_central_a_soft_budget_keeps_serving_and_its_thresholds_advance() {
    for reported in [None, Some(Amount(300))] {
        let mut wallet = wallet();
        wallet.install(&soft(Amount::ZERO));
        if let Some(spent) = reported {
            let hold = held(&mut wallet, &[(ONE, Amount(5))]);
            drop(wallet.settle(hold, &[(ONE, Amount(5))]));
            wallet.apply_grants(&grants(GrantRow { spent, ..row(ONE, 0) }), START);
        }
        wallet.detached();
        wallet.tick(START);
        for _call in 0..12 {
            let decision = wallet.request_hold(&[(ONE, Amount(900))], START + super::UNREACHABLE_AFTER);
            let HoldDecision::Granted(hold) = decision else { panic!("{decision:?}") };
            assert_eq!(wallet.settle(hold, &[(ONE, Amount(100))]).charges[0].overrun, Amount(100));
        }
        let spent = reported.unwrap_or_default().0 + 1_200;
        assert_eq!(wallet.used(ONE), Some((spent, Amount(1_000), Amount(spent))));
    }
}

#[test]
fn while_central_is_silent_a_soft_budget_is_overdrawn_only_so_far() {
    let mut wallet = wallet();
    wallet.install(&soft(Amount(10)));
    wallet.detached();
    wallet.tick(START);
    drop(held(&mut wallet, &[(ONE, Amount(6))]));
    let HoldDecision::Wait { id, .. } = wallet.request_hold(&[(ONE, Amount(6))], START) else {
        panic!("central may be back soon")
    };
    let later = START + super::UNREACHABLE_AFTER;
    assert_eq!(wallet.review(id, Duration::ZERO, later), None);
    assert_eq!(wallet.take_decided()[0].1.as_ref().unwrap_err().reason, HoldRejectReason::Unavailable);
    let HoldDecision::Rejected(refused) = wallet.request_hold(&[(ONE, Amount(6))], later) else {
        panic!("it is refused")
    };
    assert_eq!(refused.reason, HoldRejectReason::Unavailable);
    drop(held(&mut wallet, &[(ONE, Amount(4))]));
    assert!(matches!(wallet.request_hold(&[(ONE, Amount(1))], later), HoldDecision::Rejected(_)));
    wallet.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation: FIRST });
    drop(held(&mut wallet, &[(ONE, Amount(50))]));
    // A strict budget on the same call is enforced as usual.
    assert!(matches!(
        wallet.request_hold(&[(ONE, Amount(1)), (TWO, Amount(1))], START),
        HoldDecision::Wait { .. }
    ));
}

/// A wallet with a per-user budget and no standing credit.
fn each() -> Wallet {
    let mut budgets = budgets();
    for budget in budgets.values_mut().filter(|budget| budget.id == ONE) {
        budget.scope = BudgetScope::EachUser("acme".parse().unwrap(), None);
        budget.credit.standing_ms = Some(0);
    }
    let mut wallet = wallet();
    wallet.install(&budgets);
    flush(&mut wallet);
    wallet
}

#[test]
fn a_user_is_forgotten_once_nothing_would_be_lost_and_begins_again_where_central_says() {
    let mut wallet = each();
    let ann = ONE.of_user(7);
    grant(&mut wallet, ann, 10);
    let paid = held(&mut wallet, &[(ann, Amount(4))]);
    drop(wallet.settle(paid, &[(ann, Amount(4))]));
    let mut now = START + Duration::from_secs(3);
    wallet.tick(now);
    flush(&mut wallet);
    let last = wallet.report(now).unwrap().rows[0];
    assert_eq!((last.budget, last.spent, last.returned), (ann, Amount(4), Amount(6)));
    wallet.tick(now);
    assert_eq!(wallet.users(), 1, "central has not heard");
    let late = grants(row(ann, 10));
    let heard = GrantRow {
        acked_sequence: last.sequence,
        acked_spent: Amount(4),
        acked_returned: Amount(6),
        ..row(ann, 10)
    };
    wallet.apply_grants(&grants(heard), now);
    wallet.tick(now);
    assert_eq!(wallet.users(), 0);
    let farewell = wallet.report(now).unwrap().rows[0];
    assert!(farewell.evicted && farewell.sequence > last.sequence);

    now = now + Duration::from_secs(1);
    assert!(matches!(wallet.request_hold(&[(ann, Amount(5))], now), HoldDecision::Wait { .. }));
    let first = wallet.report(now).unwrap().rows[0];
    assert!(first.sequence > farewell.sequence && first.spent == Amount::ZERO);
    wallet.apply_grants(&late, now);
    flush(&mut wallet);
    assert!(wallet.take_decided().is_empty(), "what central said of rows before counts no more");
    wallet.apply_grants(
        &grants(GrantRow { acked_sequence: first.sequence, granted: Amount(15), ..heard }),
        now,
    );
    flush(&mut wallet);
    assert!(wallet.take_decided()[0].1.is_ok());
    assert!(
        !matches!(wallet.request_hold(&[(ann, Amount(1))], now), HoldDecision::Granted(_)),
        "five of fifteen were left"
    );
}

#[test]
fn what_the_journal_proves_of_a_user_is_spent_while_central_is_away() {
    let mut wallet = each();
    let ann = ONE.of_user(7);
    let mut journal = vec![JournalRecord::Began(FIRST)];
    drop(wallet.request_hold(&[(ann, Amount(1))], START));
    wallet.apply_grants(&grants(row(ann, 100)), START);
    journal.extend(flush(&mut wallet));

    let mut again = Wallet::new(RecoveredJournal::read(journal));
    let mut budgets = budgets();
    for budget in budgets.values_mut().filter(|budget| budget.id == ONE) {
        budget.scope = BudgetScope::EachUser("acme".parse().unwrap(), None);
    }
    again.install(&budgets);
    assert!(again.adopt());
    flush(&mut again);
    assert!(
        matches!(again.request_hold(&[(ann, Amount(50))], START), HoldDecision::Wait { .. }),
        "for its ceiling only"
    );
    flush(&mut again);
    assert!(again.take_decided()[0].1.is_ok());
    assert!(!matches!(again.request_hold(&[(ONE.of_user(8), Amount(1))], START), HoldDecision::Granted(_)));
}

#[test]
fn a_crash_costs_a_user_with_one_call_at_a_time_two_holds_at_most() {
    let mut wallet = each();
    let ann = ONE.of_user(7);
    drop(wallet.request_hold(&[(ann, Amount(10))], START));
    wallet.apply_grants(&grants(row(ann, 900)), START);
    let mut journal = vec![JournalRecord::Began(FIRST)];
    journal.extend(flush(&mut wallet));
    let mut calls: Vec<WalletHold> =
        wallet.take_decided().into_iter().map(|(_id, answer)| answer.unwrap()).collect();
    let mut spent = 0;
    for charge in [4, 10, 0, 10, 10, 1, 10, 10] {
        journal.extend(flush(&mut wallet));
        let after = Wallet::new(RecoveredJournal::read(journal.iter().copied()));
        let charged = after.former.values().flat_map(|life| life.accounts.values()).next().unwrap().spent().0;
        assert!((spent + 10..=spent + 20).contains(&charged), "{charged} of a call of 10 after {spent}");
        drop(wallet.settle(calls.pop().unwrap(), &[(ann, Amount(charge))]));
        spent += charge;
        journal.extend(flush(&mut wallet));
        // The next call needs no disk.
        calls.push(held(&mut wallet, &[(ann, Amount(10))]));
    }
}

#[test]
fn users_beyond_a_bound_are_refused_and_idle_ones_take_no_memory() {
    let mut wallet = each();
    for user in 1..=100_000 {
        let HoldDecision::Wait { id, .. } = wallet.request_hold(&[(ONE.of_user(user), Amount(1))], START)
        else {
            panic!("it waits")
        };
        assert!(wallet.cancel_wait(id).is_some());
    }
    let more = wallet.request_hold(&[(ONE.of_user(200_000), Amount(1))], START);
    assert!(matches!(
        more,
        HoldDecision::Rejected(super::HoldRejection { reason: HoldRejectReason::Unavailable, .. })
    ));
    assert_eq!(wallet.users(), 100_000);
    let other =
        Budget { scope: BudgetScope::EachUser("other".parse().unwrap(), None), ..budget(BudgetId(3)) };
    wallet.update_budgets([&other], []);
    let HoldDecision::Wait { id, .. } = wallet.request_hold(&[(other.id.of_user(1), Amount(1))], START)
    else {
        panic!("another tenant's users have room")
    };
    assert!(wallet.cancel_wait(id).is_some());
    wallet.tick(START + Duration::from_secs(3));
    assert_eq!(wallet.users(), 0);
}

fn soft(overdraft: Amount) -> BTreeMap<base::Name, Budget> {
    let mut budgets = budgets();
    for budget in budgets.values_mut().filter(|budget| budget.id == ONE) {
        budget.mode = BudgetMode::Soft { overdraft };
    }
    budgets
}

#[test]
fn a_window_that_closed_settles_and_gives_back_while_the_next_one_pays() {
    let mut wallet = wallet();
    grant(&mut wallet, ONE, 100);
    let old = held(&mut wallet, &[(ONE, Amount(40))]);
    wallet.apply_grants(&grants(GrantRow { state: WindowState::Closed, ..row(ONE, 100) }), START);
    wallet.apply_grants(&grants(GrantRow { window: WindowId(7), ..row(ONE, 50) }), START);
    flush(&mut wallet);
    assert_eq!(wallet.report(START).unwrap().rows[1].returned, Amount(60));
    let new = held(&mut wallet, &[(ONE, Amount(50))]);
    assert_eq!(wallet.settle(old, &[(ONE, Amount(40))]).charges[0].window, WindowId(0));
    assert_eq!(wallet.settle(new, &[(ONE, Amount(50))]).charges[0].window, WindowId(7));
}

#[test]
fn after_a_crash_everything_below_the_ceiling_counts_as_spent() {
    let mut wallet = wallet();
    let mut journal = vec![JournalRecord::Began(FIRST)];
    drop(wallet.request_hold(&[(ONE, Amount(1))], START));
    wallet.apply_grants(&grants(row(ONE, 100)), START);
    journal.extend(flush(&mut wallet));
    let ceiling = journal.iter().rev().find_map(|record| match record {
        JournalRecord::Mark(mark) => Some(mark.ceiling),
        JournalRecord::Began(_)
        | JournalRecord::Over(_)
        | JournalRecord::Closed(_)
        | JournalRecord::Transfer(_)
        | JournalRecord::TransfersAcked(_) => None,
    });

    let mut again = Wallet::new(RecoveredJournal::read(journal.iter().copied()));
    again.install(&budgets());
    assert!(again.adopt());
    assert_eq!(
        again.to_resume(),
        None,
        "the charge for what may have been spent falls due when central is back"
    );
    flush(&mut again);
    let rest = Amount(100 - ceiling.unwrap().0);
    assert!(
        matches!(again.request_hold(&[(ONE, rest)], START), HoldDecision::Wait { .. }),
        "for its ceiling only"
    );
    flush(&mut again);
    assert!(again.take_decided()[0].1.is_ok());
    assert!(!matches!(again.request_hold(&[(ONE, Amount(1))], START), HoldDecision::Granted(_)));

    // If central had assigned a new incarnation, the old one's final report would state its ceiling.
    let mut registered = Wallet::new(RecoveredJournal::read(journal));
    registered.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation: Incarnation(2) });
    assert!(registered.final_reports().is_empty(), "the new incarnation is not durable yet");
    flush(&mut registered);
    assert_eq!(registered.final_reports()[0].rows, [(ONE, WindowId(0), ceiling.unwrap())]);
}

#[test]
fn a_process_that_ends_in_good_order_is_charged_only_what_it_spent() {
    let mut wallet = wallet();
    let mut journal = vec![JournalRecord::Began(FIRST)];
    grant(&mut wallet, ONE, 100);
    let held = held(&mut wallet, &[(ONE, Amount(10))]);
    drop(wallet.settle(held, &[(ONE, Amount(3))]));
    flush(&mut wallet);
    wallet.prepare_shutdown();
    journal.extend(flush(&mut wallet));
    assert!(!matches!(wallet.request_hold(&[(ONE, Amount(1))], START), HoldDecision::Granted(_)));

    let mut again = Wallet::new(RecoveredJournal::read(journal));
    again.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation: Incarnation(2) });
    flush(&mut again);
    assert_eq!(again.final_reports()[0].rows, [(ONE, WindowId(0), Amount(3))]);
}

#[test]
fn the_fast_path_stays_open_while_a_call_waits_and_leaves_it_its_credit() {
    let mut wallet = wallet();
    grant(&mut wallet, ONE, 100);
    assert!(matches!(
        wallet.request_hold(&[(ONE, Amount(60)), (TWO, Amount(1))], START),
        HoldDecision::Wait { .. }
    ));
    assert!(matches!(wallet.fast.take(&[(ONE, Amount(41))], START), super::FastPathResult::Short(_)));
    assert!(matches!(wallet.fast.take(&[(ONE, Amount(40))], START), super::FastPathResult::Low(_)));
    wallet.apply_grants(&grants(row(TWO, 1)), START);
    flush(&mut wallet);
    assert!(wallet.take_decided()[0].1.is_ok());
}

#[test]
fn calls_that_queue_behind_one_budget_leave_the_credit_of_a_shared_one_to_others() {
    let mut wallet = wallet();
    grant(&mut wallet, ONE, 10);
    grant(&mut wallet, TWO, 100);
    let amounts = [(ONE, Amount(10)), (TWO, Amount(10))];
    let first = held(&mut wallet, &amounts);
    let HoldDecision::Wait { id, until } = wallet.request_hold(&amounts, START) else { panic!("it waits") };
    let asked = wallet.report(START).unwrap().rows[0];
    wallet.apply_grants(
        &grants(GrantRow { acked_sequence: asked.sequence, remaining: Amount::ZERO, ..row(ONE, 10) }),
        START,
    );
    assert!(wallet.review(id, Duration::from_secs(20), until).is_some());

    wallet.apply_grants(&grants(GrantRow { keep: Some(Amount::ZERO), ..row(TWO, 100) }), until);
    assert_eq!(wallet.take_recalls()[&TWO].credit, Amount(90), "all that no call holds");
    flush(&mut wallet);
    wallet.apply_grants(&grants(row(TWO, 100)), until);
    drop(wallet.settle(first, &[]));
    flush(&mut wallet);
    assert!(wallet.take_decided()[0].1.is_ok());
}

pub(super) fn wallet() -> Wallet {
    let mut wallet = Wallet::new(RecoveredJournal::default());
    wallet.install(&budgets());
    wallet.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation: FIRST });
    flush(&mut wallet);
    wallet
}

fn without_standing() -> Wallet {
    let mut wallet = wallet();
    let mut one = budget(ONE);
    one.credit.standing_ms = Some(0);
    wallet.update_budgets([&one], []);
    wallet
}

fn budgets() -> BTreeMap<base::Name, Budget> {
    [ONE, TWO].map(|id| (budget(id).name, budget(id))).into()
}

pub(super) fn budget(id: BudgetId) -> Budget {
    Budget {
        id,
        name: format!("budget-{id}").parse().unwrap(),
        scope: BudgetScope::Key("key".parse().unwrap()),
        unit: Unit::Requests,
        window: Window::Total,
        zone: BudgetTimeZone::default(),
        limit: Amount(1_000),
        mode: BudgetMode::Strict,
        thresholds: Vec::new(),
        horizon_ms: 60_000,
        credit: Default::default(),
        user_limits: Default::default(),
    }
}

pub(super) fn row(budget: BudgetId, granted: u64) -> GrantRow {
    GrantRow {
        budget,
        window: WindowId(0),
        granted: Amount(granted),
        acked_sequence: 0,
        acked_spent: Amount::ZERO,
        acked_returned: Amount::ZERO,
        state: WindowState::Open,
        keep: None,
        limit: Amount(1_000),
        spent: Amount::ZERO,
        remaining: Amount(1_000 - granted),
        exhausted: false,
    }
}

pub(super) fn grants(row: GrantRow) -> CreditGrants {
    CreditGrants { era: Era(0), incarnation: FIRST, rows: vec![row], transfers: 0 }
}

/// Grants credit for a call that then does not use it.
pub(super) fn grant(wallet: &mut Wallet, budget: BudgetId, granted: u64) {
    drop(wallet.request_hold(&[(budget, Amount(granted))], START));
    wallet.apply_grants(&grants(row(budget, granted)), START);
    flush(wallet);
    for (_id, answer) in wallet.take_decided() {
        drop(answer.map(|held| wallet.settle(held, &[])));
    }
    flush(wallet);
}

pub(super) fn flush(wallet: &mut Wallet) -> Vec<JournalRecord> {
    let mut written = Vec::new();
    loop {
        let records = wallet.take_records();
        if records.is_empty() {
            return written;
        }
        for record in &records {
            wallet.written(record);
        }
        written.extend(records);
    }
}

pub(super) fn held(wallet: &mut Wallet, amounts: &[(BudgetId, Amount)]) -> WalletHold {
    match wallet.request_hold(amounts, START) {
        HoldDecision::Granted(held) => held,
        other => panic!("{other:?}"),
    }
}
