//! Standing credit is renewed without a call after a restart or an outage. Amounts are cents.

use base::{Amount, Era};
use central_core::ledger::RegisterOutcome;
use wire::control::Welcome;

use super::{Call, World, edge_name};
use crate::wallet::{JournalRecord, RecoveredJournal, Wallet};

const CALL: Call = Call { hold: 100, cost: 1, time: 3_000, tries: 1 };

#[test]
fn an_edge_regains_standing_credit_after_a_crash_and_after_a_clean_stop() {
    for clean in [false, true] {
        let mut world = idle_after_one_call();
        let before = world.edges[0].unspent();
        if clean {
            world.edges[0].wallet.retire();
            world.run(100);
            world.close_former();
        }
        world.restart();
        world.begin_incarnation(2);
        assert_eq!(world.edges[0].unspent(), before, "clean: {clean}");
        assert_eq!(world.edges[0].wallet.active_accounts(), 0);
        let marks = world.edges[0].wallet.journal_snapshot();
        assert!(matches!(marks[1], JournalRecord::Mark(mark) if mark.ceiling == Amount::ZERO), "{marks:?}");

        world.cut(0);
        world.call(0, CALL);
        world.run(10_000);
        assert_eq!((world.served, world.refused), (2, 0), "clean: {clean}");
    }
}

#[test]
fn repeated_restarts_neither_lose_nor_grow_standing_credit() {
    let mut world = idle_after_one_call();
    let before = world.edges[0].unspent();
    for _restart in 0..3 {
        world.restart();
        world.begin_incarnation(2);
        assert_eq!(world.edges[0].unspent(), before);
    }
}

#[test]
fn an_edge_that_restarted_during_an_outage_regains_standing_credit_when_central_returns() {
    let mut world = idle_after_one_call();
    world.restart();
    assert!(world.edges[0].wallet.adopt());
    world.call(0, CALL);
    world.run(10_000);
    world.begin_incarnation(2);
    assert_eq!(world.served, 2);
    assert!(world.edges[0].unspent() >= 2 * CALL.hold, "{}", world.edges[0].unspent());
}

#[test]
fn standing_credit_that_an_outage_used_up_is_refilled_when_central_returns() {
    let mut world = idle_after_one_call();
    world.cut(0);
    while world.edges[0].unspent() >= 100 {
        world.call(0, Call { cost: 100, time: 1, ..CALL });
        world.run(100);
    }
    world.run(5_000);
    world.attach(0);
    world.run(3_000);
    assert!(world.edges[0].unspent() >= 15 * CALL.hold, "{}", world.edges[0].unspent());
    assert_eq!(world.edges[0].wallet.active_accounts(), 0);
}

#[test]
fn a_restart_takes_no_credit_from_a_budget_that_ran_low_or_whose_credit_expired() {
    let mut low = idle_after_one_call();
    low.restart();
    low.call(1, Call { hold: 96_000, cost: 96_000, time: 1, tries: 1 });
    low.run(5_000);

    let mut expired = idle_after_one_call();
    expired.ms += 24 * 3_600_000;
    expired.run(2_000);
    expired.restart();

    for mut world in [low, expired] {
        world.begin_incarnation(2);
        assert_eq!(world.ledger.check()[0].outstanding, Amount::ZERO);
        assert_eq!(world.edges[0].wallet.active_accounts(), 0);
    }
}

#[test]
fn renewed_credit_is_in_the_totals_only_from_the_next_call() {
    let mut world = idle_after_one_call();
    world.restart();
    world.begin_incarnation(2);
    assert!(world.edges[0].unspent() > 0);
    assert_eq!(world.edges[0].wallet.totals().count(), 0);
    world.call(0, Call { cost: 0, ..CALL });
    world.run(6_000);
    assert_eq!(world.edges[0].wallet.totals().count(), 1);
}

fn idle_after_one_call() -> World {
    let mut world = World::new(100_000, &[100, 10]);
    world.call(0, CALL);
    world.run(6_000);
    assert_eq!(world.edges[0].unspent(), 2 * CALL.hold + 16 * CALL.cost);
    world
}

impl World {
    /// Replaces the first edge's wallet with one recovered from its journal, without a session.
    fn restart(&mut self) {
        let edge = &mut self.edges[0];
        edge.wallet = Wallet::new(RecoveredJournal::read(edge.journal.clone()));
        edge.wallet.update_budgets([&self.budget], []);
        edge.cut = true;
    }

    /// Central gives the first edge a new incarnation and closes the earlier ones.
    fn begin_incarnation(&mut self, level: u16) {
        let last = self.edges[0].wallet.last();
        let RegisterOutcome::Welcome { incarnation, .. } =
            self.ledger.register(&edge_name(0), self.ms, None, last)
        else {
            panic!("the edge was superseded");
        };
        self.edges[0].cut = false;
        self.edges[0].wallet.welcome(&Welcome { level, era: Era(0), incarnation });
        self.run(100);
        self.close_former();
        self.run(3_000);
    }

    fn close_former(&mut self) {
        for report in self.edges[0].wallet.final_reports() {
            self.ledger.close(&edge_name(0), &report).unwrap();
            self.edges[0].wallet.closed(report.incarnation);
        }
        self.run(100);
    }
}
