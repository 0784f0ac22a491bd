//! Tests a wallet with very many budgets against the real ledger.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Amount, BudgetId, Era, Incarnation, Mono, Name, WallMs, WindowId};
use central_core::LogMs;
use central_core::ledger::Ledger;
use wire::catalog::{Budget, BudgetScope, Window};
use wire::control::Welcome;
use wire::ledger::{CreditReport, FinalReport};

use super::{FIRST, START, budget, flush};
use crate::wallet::{HoldDecision, HoldRejectReason, MAX_REPORT_ROWS, RecoveredJournal, TICK, Wallet};

const USED: u32 = 10_000;

#[test]
fn ticks_and_reports_visit_only_accounts_in_use_and_reports_are_bounded() {
    let mut edge = Edge::new(100_000);
    assert_eq!((edge.wallet.budgets.len(), edge.wallet.active_accounts()), (0, 0));
    edge.call(1..=USED);
    edge.now = edge.now + Duration::from_secs(2);
    (0..3).for_each(|_tick| edge.tick());
    assert_eq!(edge.leased(), USED as usize);
    assert_eq!((edge.wallet.active_accounts(), edge.largest_report), (0, MAX_REPORT_ROWS));

    edge.wallet.detached();
    edge.wallet.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation: FIRST });
    assert_eq!(edge.wallet.report(edge.now), None, "a new session repeats nothing");
    edge.call(7..=7);
    edge.wallet.update_budgets([&budget(BudgetId(100_001))], [BudgetId(9)]);
    assert_eq!(edge.wallet.active_accounts(), 2);
    let removed = edge.wallet.request_hold(&[(BudgetId(9), Amount(1))], edge.now);
    assert!(
        matches!(removed, HoldDecision::Rejected(refused) if refused.reason == HoldRejectReason::Unavailable)
    );
    assert!(matches!(
        edge.wallet.request_hold(&[(BudgetId(100_001), Amount(1))], edge.now),
        HoldDecision::Wait { .. }
    ));
}

#[test]
fn timers_that_are_due_together_fire_over_32_ticks_unless_they_are_few_or_very_many() {
    for (used, expected) in
        [(50, vec![50]), (200, vec![64, 64, 64, 8]), (3_200, vec![100; 32]), (33_792, vec![1_024; 33])]
    {
        let mut edge = Edge::new(used.into());
        for first in (1..=used).step_by(USED as usize) {
            edge.call(first..=used.min(first + USED - 1));
        }
        edge.now = edge.now + Duration::from_secs(2);
        (0..3).for_each(|_tick| edge.tick());
        let mut left = edge.leased();
        assert_eq!(left, used as usize);

        // The standing credit of all of them has expired.
        edge.now = edge.now + Duration::from_secs(24 * 3_600);
        for (tick, returned) in expected.into_iter().enumerate() {
            edge.tick();
            left -= returned;
            assert_eq!(edge.leased(), left, "tick {tick} with {used} budgets");
        }
        assert_eq!(left, 0);
    }
}

#[test]
fn evicting_end_users_does_not_slow_down_the_timers_of_the_others() {
    let each = Budget { scope: BudgetScope::EachUser("acme".parse().unwrap(), None), ..budget(BudgetId(1)) };
    let mut edge = Edge::new(0);
    edge.ledger.set_budget(&each);
    edge.wallet.update_budgets([&each], []);
    edge.call_under((1..=6_400).map(|user| each.id.of_user(user)));
    edge.now = edge.now + Duration::from_secs(2);
    (0..3).for_each(|_tick| edge.tick());
    assert_eq!(edge.leased(), 6_400);

    edge.now = edge.now + Duration::from_secs(3_600);
    (0..32).for_each(|_tick| edge.tick());
    assert_eq!((edge.leased(), edge.wallet.users()), (0, 200));
}

#[test]
fn an_idle_user_gets_standing_credit_in_the_next_window_after_others_were_evicted() {
    let scope = BudgetScope::EachUser("acme".parse().unwrap(), None);
    let each = Budget { scope, window: Window::Hour, ..budget(BudgetId(1)) };
    let mut edge = Edge::new(0);
    edge.ledger.set_budget(&each);
    edge.wallet.update_budgets([&each], []);
    let advance_to = |edge: &mut Edge, minute: u64| {
        edge.now = START + Duration::from_secs(minute * 60);
        (0..16).for_each(|_tick| edge.tick());
    };
    let [evicted, idle] = [1, 2].map(|user| each.id.of_user(user));
    // The first user's eviction has a higher row number than the second user's rows before it.
    for minute in 1..=10 {
        edge.call_under([evicted].into_iter());
        advance_to(&mut edge, minute);
    }
    advance_to(&mut edge, 60);
    advance_to(&mut edge, 65);
    edge.call_under([idle].into_iter());
    edge.tick();
    advance_to(&mut edge, 66);
    advance_to(&mut edge, 75);
    assert_eq!((edge.leased(), edge.wallet.users()), (1, 1));

    advance_to(&mut edge, 120);
    let leased = edge.ledger.leases().filter(|lease| lease.unspent > Amount::ZERO);
    assert_eq!(leased.map(|lease| lease.window).collect::<Vec<_>>(), [each.window_at(edge.wall())]);
    advance_to(&mut edge, 126);
    assert_eq!((edge.leased(), edge.wallet.users()), (0, 0));
}

#[test]
fn a_large_final_report_goes_ahead_in_pages_and_closes_at_the_same_figures() {
    let mut edge = Edge::new(u64::from(USED));
    edge.call(1..=USED);
    // The remaining rows are end users that central has settled and dropped.
    let each =
        Budget { scope: BudgetScope::EachUser("acme".parse().unwrap(), None), ..budget(BudgetId(0xFFFF)) };
    edge.ledger.set_budget(&each);
    let accounts =
        (1..=USED).map(|id| BudgetId(id.into())).chain((1..=100_000).map(|user| each.id.of_user(user)));
    let rows = accounts.map(|account| (account, WindowId(0), Amount(3))).collect();
    let whole = FinalReport { incarnation: FIRST, rows, receipts: 0 };
    edge.ledger.register(&name(), 2, None, None);
    edge.wallet.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation: Incarnation(2) });
    let mut unpaged = edge.ledger.clone();
    let expected = unpaged.close(&name(), &whole).unwrap();

    assert_eq!(edge.wallet.fit_final(whole.clone()), None);
    let lost = edge.wallet.final_page(edge.now);
    assert!(lost.is_some() && edge.wallet.final_page(edge.now).is_none());
    while let Some(page) = edge.wallet.final_page(edge.now + Duration::from_secs(1)) {
        edge.send(page);
    }
    let rest = edge.wallet.fit_final(whole).unwrap();
    assert_eq!((rest.rows.len(), edge.largest_report), (0, MAX_REPORT_ROWS));
    assert_eq!(expected.crash.len(), USED as usize);
    assert_eq!(edge.ledger.close(&name(), &rest), Some(expected));
    assert_eq!(edge.ledger.check(), unpaged.check());
}

struct Edge {
    wallet: Wallet,
    ledger: Ledger,
    now: Mono,
    largest_report: usize,
}

impl Edge {
    fn new(count: u64) -> Self {
        let budgets = (1..=count).map(|id| budget(BudgetId(id.into())));
        let budgets: BTreeMap<_, _> = budgets.map(|budget| (budget.name.clone(), budget)).collect();
        let mut wallet = Wallet::new(RecoveredJournal::default());
        let mut ledger = Ledger::default();
        budgets.values().for_each(|budget| ledger.set_budget(budget));
        ledger.register(&name(), 1, None, None);
        wallet.install(&budgets);
        wallet.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation: FIRST });
        Self { wallet, ledger, now: START, largest_report: 0 }
    }

    /// Makes one concurrent call under each of these budgets.
    fn call(&mut self, budgets: std::ops::RangeInclusive<u32>) {
        self.call_under(budgets.map(|id| BudgetId(id.into())));
    }

    fn call_under(&mut self, accounts: impl Iterator<Item = BudgetId>) {
        let count = accounts.map(|id| self.wallet.request_hold(&[(id, Amount(2))], self.now)).count();
        self.exchange();
        let decided = self.wallet.take_decided();
        assert_eq!(decided.len(), count);
        for (_id, held) in decided {
            let held = held.unwrap();
            let cost = [(held.parts[0].budget, Amount(1))];
            drop(self.wallet.settle(held, &cost));
        }
    }

    /// The number of accounts in which the edge has credit.
    fn leased(&self) -> usize {
        self.ledger.leases().filter(|lease| lease.unspent > Amount::ZERO).count()
    }

    fn tick(&mut self) {
        self.now = self.now + TICK;
        self.wallet.tick(self.now);
        self.exchange();
    }

    fn wall(&self) -> WallMs {
        let since_1970 = Duration::from_secs(24 * 3_600) + self.now.since(START);
        WallMs::from_millis(since_1970.as_millis().try_into().unwrap())
    }

    fn exchange(&mut self) {
        self.wallet.set_wall(self.now, self.wall());
        flush(&mut self.wallet);
        while let Some(report) = self.wallet.report(self.now) {
            self.send(report);
            flush(&mut self.wallet);
        }
    }

    fn send(&mut self, report: CreditReport) {
        self.largest_report = self.largest_report.max(report.rows.len());
        for (_edge, grants) in self.ledger.report((self.wall(), LogMs(0)), &[(name(), report)]) {
            self.wallet.apply_grants(&grants, self.now);
        }
    }
}

fn name() -> Name {
    "edge".parse().unwrap()
}
