//! Applies the [transfers](wire::transfers) that edges made among themselves.
//!
//! The giver's side is a return that adds to the account's credit in transit, and the receiver's side is a grant that
//! takes from it. Neither frees credit, whichever comes first and whether or not the other ever comes.

use base::{Amount, Name};
use serde::{Deserialize, Serialize};
use wire::ledger::CreditGrants;
use wire::transfers::{Transfer, TransferBatch, TransferSide};

use super::account::{HolderId, LedgerAccount, saturating_amount};
use super::{Ledger, LedgerRow};
use crate::LogMs;

/// The transfers of an account of which only one side is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CreditInTransit {
    /// Given minus received.
    amount: i128,
    pub(super) changed: LogMs,
}

impl Ledger {
    /// Applies the new transfers of a batch, and returns the acknowledgement. A batch of another era gets none.
    pub fn transfers(&mut self, clock: LogMs, edge: &Name, batch: &TransferBatch) -> Option<CreditGrants> {
        let TransferBatch { era, incarnation, first, ref transfers } = *batch;
        if era != self.era {
            return None;
        }
        let end = first.saturating_add(transfers.len() as u64);
        let known = self.edges.get_mut(edge).map_or(end, |of| of.advance_transfers(incarnation, end));
        let holder_id = HolderId::new(edge, incarnation);
        for (_position, transfer) in (first..end).zip(transfers).filter(|(position, _)| *position >= known) {
            self.apply_transfer(&holder_id, transfer, clock);
        }
        Some(CreditGrants { era, incarnation, rows: Vec::new(), transfers: end })
    }

    fn apply_transfer(&mut self, holder_id: &HolderId, transfer: &Transfer, clock: LogMs) {
        let Transfer { budget, window, amount, side } = *transfer;
        let Some(account) = self.account(budget, window).filter(|account| !account.is_sealed()) else {
            return;
        };
        if side == TransferSide::Gave {
            account.record_given(holder_id, amount, clock);
        } else {
            if let TransferSide::ReceivedAnew { sequence } = side {
                account.restart_lease(holder_id, sequence);
            }
            account.holders.get_or_insert_default(holder_id).evicted = false;
            account.grant(holder_id, amount);
            account.add_in_transit(-i128::from(amount.0), clock);
            self.index_lease(holder_id, budget, window);
        }
        self.refresh_inherited(budget);
    }
}

impl LedgerAccount {
    /// Credit that was given, and that no edge has reported as received. It may have been spent.
    pub(super) fn unreceived(&self) -> u128 {
        self.in_transit.as_ref().map_or(0, |transit| transit.amount.max(0).unsigned_abs())
    }

    /// Stops expecting the givers of received credit, whose leases may no longer include it. The next gift would otherwise
    /// count as received already, and so be freed.
    pub(super) fn forget_unreported_givers(&mut self) {
        self.in_transit.take_if(|transit| transit.amount < 0);
    }

    /// Corrects a balanced row, so that it counts each transferred amount once.
    pub(super) fn show_transit(&self, row: &mut LedgerRow) {
        let Some(transit) = self.in_transit.as_deref() else { return };
        row.granted += self.unreceived();
        row.orphaned = row.orphaned.saturating_add(saturating_amount(self.unreceived()));
        // The giver's lease still includes this.
        let mut twice = saturating_amount(transit.amount.min(0).unsigned_abs());
        for part in [&mut row.orphaned, &mut row.written_off, &mut row.outstanding] {
            let taken = twice.min(*part);
            *part = part.saturating_sub(taken);
            twice = twice.saturating_sub(taken);
            row.granted -= u128::from(taken.0);
        }
    }

    /// A lease that was dropped is reserved whole, with what it gave.
    fn record_given(&mut self, holder_id: &HolderId, amount: Amount, clock: LogMs) {
        let Some(lease) = self.holders.get(holder_id) else { return };
        let returned = lease.returned.saturating_add(amount.min(lease.unspent()));
        self.merge(holder_id, Amount::ZERO, returned);
        self.add_in_transit(amount.0.into(), clock);
    }

    /// Sets a lease's counters to zero, like those of an edge that has evicted the account. Spending whose receipts are
    /// still on their way becomes reserved, since they will be charged to the new credit.
    fn restart_lease(&mut self, holder_id: &HolderId, sequence: u64) {
        let lease = self.holders.get_or_insert_default(holder_id);
        self.totals.unsettled += u128::from(lease.spent.0 - lease.receipts.0);
        lease.granted = lease.unspent();
        lease.spent = Amount::ZERO;
        lease.returned = Amount::ZERO;
        lease.receipts = Amount::ZERO;
        lease.sequence = lease.sequence.max(sequence);
    }

    fn add_in_transit(&mut self, more: i128, changed: LogMs) {
        let amount = self.in_transit.as_ref().map_or(0, |transit| transit.amount) + more;
        self.in_transit = (amount != 0).then(|| Box::new(CreditInTransit { amount, changed }));
    }
}

#[cfg(test)]
mod tests {
    use base::{Era, Incarnation, WindowId};
    use wire::catalog::Window;

    use super::*;
    use crate::ledger::tests::{BUDGET, NOON, balanced, batch, ledger_with, name, report, row, when};

    #[test]
    fn a_transfer_frees_nothing_and_counts_once_in_either_order() {
        let gave = ("a", TransferSide::Gave);
        let received = ("b", TransferSide::Received);
        for (sides, reserved) in [([gave, received], 40), ([received, gave], 0)] {
            let mut ledger = with_lease(Window::Total);
            tell(&mut ledger, sides[0]);
            let between = balanced(&ledger);
            assert_eq!((between.granted - between.returned, between.orphaned), (100, Amount(reserved)));
            assert!(between.left <= Amount(900));
            for side in [sides[1], sides[0], sides[1]] {
                tell(&mut ledger, side);
            }
            ledger.receipts(&name("b"), &batch(0, &[(40, 0)]));
            let after = balanced(&ledger);
            let parts = [after.left, after.receipts, after.outstanding, after.orphaned, after.overrun];
            assert_eq!(parts, [900, 40, 60, 0, 0].map(Amount));
        }
    }

    #[test]
    fn a_rolling_budget_replaces_a_lost_transfer_after_the_lifetime_of_its_credit() {
        let mut ledger = with_lease(Window::Rolling { seconds: 60 });
        tell(&mut ledger, ("a", TransferSide::Gave));
        let left = [600_000, 1_200_000].map(|ms| {
            ledger.report(when(NOON + ms), &[(name("a"), report(Incarnation(1), row(0, 100, 0)))]);
            balanced(&ledger).left
        });
        assert_eq!(left, [Amount(160), Amount(200)]);
    }

    #[test]
    fn the_refund_of_a_lost_giver_does_not_free_a_later_transfer() {
        let mut ledger = with_lease(Window::Total);
        tell(&mut ledger, ("b", TransferSide::Received));
        let account = ledger.account(BUDGET, WindowId(0)).unwrap();
        account.write_off(&HolderId::new(&name("a"), Incarnation(1)), true);
        account.record_given(&HolderId::new(&name("b"), Incarnation(1)), Amount(40), LogMs(0));
        assert_eq!(balanced(&ledger).left, Amount(960));
    }

    #[test]
    fn credit_received_after_an_eviction_restarts_the_counters_and_reserves_unreceipted_spending() {
        let mut ledger = with_lease(Window::Total);
        for (edge, before) in [("a", row(0, 0, 0)), ("b", row(0, 0, 10)), ("b", row(4, 6, 0))] {
            ledger.report(when(NOON), &[(name(edge), report(Incarnation(1), before))]);
        }
        tell(&mut ledger, ("a", TransferSide::Gave));
        tell(&mut ledger, ("b", TransferSide::ReceivedAnew { sequence: 5 }));
        let grants = ledger.report(when(NOON), &[(name("b"), report(Incarnation(1), row(0, 0, 0)))]);
        let lease = &grants[0].1.rows[0];
        assert_eq!([lease.granted, lease.acked_spent, lease.acked_returned], [40, 0, 0].map(Amount));
        assert_eq!(lease.acked_sequence, 5);
        let after = balanced(&ledger);
        assert_eq!([after.left, after.outstanding, after.orphaned], [896, 100, 4].map(Amount));
    }

    /// A limit of 1,000, of which the edge `a` has leased 100.
    fn with_lease(window: Window) -> Ledger {
        let mut ledger = ledger_with(1_000, window);
        ledger.report(when(NOON), &[(name("a"), report(Incarnation(1), row(0, 0, 100)))]);
        ledger
    }

    fn tell(ledger: &mut Ledger, (edge, side): (&str, TransferSide)) {
        let transfers = vec![Transfer { budget: BUDGET, window: WindowId(0), amount: Amount(40), side }];
        let batch = TransferBatch { era: Era(0), incarnation: Incarnation(1), first: 0, transfers };
        assert_eq!(ledger.transfers(LogMs(0), &name(edge), &batch).unwrap().transfers, 1);
    }
}
