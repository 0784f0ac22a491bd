//! The credit and the records of edges that do not return.
//!
//! An expired edge may only be cut off, and still spend. Its credit is therefore *reserved*: not granted again in its
//! window, and not counted as spent. An edge that returns resumes its incarnation.
//!
//! Records are dropped in two steps. First an incarnation's leases become part of their accounts' totals, and the
//! credit stays reserved. The position of its next receipt is retained much longer, so that late receipts count once.

use std::collections::BTreeSet;

use base::{Amount, Incarnation, Name, WallMs};

use super::Ledger;
use super::account::{HolderId, LedgerAccount};
use crate::LogMs;

const DAY_MS: u64 = 24 * 3_600_000;
/// Retention of the leases of incarnations that may not spend. Each report of an account visits all its leases.
const LEASES: Retention = Retention { ms: 7 * DAY_MS, count: 256 };
/// Retention of their receipt positions.
const POSITIONS: Retention = Retention { ms: 90 * DAY_MS, count: 16_384 };
/// Retention of edges that have no open incarnation.
const EDGES: Retention = Retention { ms: 7 * DAY_MS, count: 1_024 };
/// Nothing younger is dropped to meet a count, so that a partition of many edges costs them nothing.
const MIN_RETENTION_MS: u64 = 3_600_000;

/// The maximum age and number of records.
#[derive(Clone, Copy)]
struct Retention {
    ms: u64,
    count: usize,
}

impl Retention {
    /// The records to drop.
    fn excess(self, mut records: Vec<(LogMs, HolderId)>, clock: LogMs) -> Vec<HolderId> {
        records.sort_unstable();
        let surplus = records.len().saturating_sub(self.count);
        let due = records.into_iter().enumerate().take_while(|(place, (since, _holder))| {
            clock.0.saturating_sub(since.0) >= if *place < surplus { MIN_RETENTION_MS } else { self.ms }
        });
        due.map(|(_place, (_since, holder))| holder).collect()
    }
}

impl Ledger {
    /// Reserves an edge's credit until it registers again.
    pub(crate) fn expire(&mut self, edge: &Name) {
        let Some(of) = self.edges.get_mut(edge) else { return };
        of.expired = true;
        if base::mutant!(ExpiredCreditGranted) {
            let holder_id = HolderId::new(edge, of.current());
            for account in self.budgets.values_mut().flat_map(|of| of.accounts.values_mut()) {
                account.write_off(&holder_id, true);
            }
        }
    }

    /// Stops expecting the final reports of incarnations that ran on another disk. `last` is the newest on this one.
    pub(crate) fn abandon_after(&mut self, edge: &Name, last: Option<Incarnation>) {
        if let Some(of) = self.edges.get_mut(edge) {
            of.abandon_after(last);
        }
    }

    /// Stops waiting for an edge's report after a restore.
    pub(crate) fn stop_awaiting(&mut self, edge: &Name) {
        self.recovery.give_up(edge);
    }

    /// The edges that are silent and were so at `at`, or that have yet to report to this era. One that was declared lost is
    /// not among them.
    pub fn edges_silent_at(&self, at: WallMs) -> BTreeSet<Name> {
        let clock = LogMs(self.clock.0.saturating_add(at.as_millis()).saturating_sub(self.now.as_millis()));
        let silent = self.edges.iter().filter(|(_edge, of)| of.is_silent_since(clock));
        silent.map(|(edge, _of)| edge).chain(self.awaited_edges()).cloned().collect()
    }

    /// The number of edges that have a record.
    pub fn known_edges(&self) -> usize {
        self.edges.len()
    }

    /// Drops the leases and records that are past their retention.
    pub(crate) fn drop_inactive_edges(&mut self, clock: LogMs, is_registered: &dyn Fn(&Name) -> bool) {
        let mut inactive: Vec<(LogMs, HolderId)> = Vec::new();
        let mut closed: Vec<(LogMs, HolderId)> = Vec::new();
        for (edge, of) in &mut self.edges {
            let since = of.note_inactivity(clock);
            inactive
                .extend(of.inactive().map(|(since, incarnation)| (since, HolderId::new(edge, incarnation))));
            if of.inactive().next().is_none() && !is_registered(edge) {
                closed.extend(since.map(|since| (since, HolderId::new(edge, of.current()))));
            }
        }
        let leasing = inactive.iter().filter(|(_since, holder_id)| self.may_have_leases(holder_id));
        for holder_id in LEASES.excess(leasing.cloned().collect(), clock) {
            self.drop_leases(&holder_id);
        }
        for holder_id in POSITIONS.excess(inactive, clock) {
            self.drop_leases(&holder_id);
            if let Some(of) = self.edges.get_mut(&holder_id.edge) {
                of.drop_incarnation(holder_id.incarnation);
            }
        }
        closed.retain(|(_since, holder_id)| !self.awaited_edges().contains(&holder_id.edge));
        for HolderId { edge, incarnation } in EDGES.excess(closed, clock) {
            self.edges.remove(&edge);
            self.note_dropped_incarnation(incarnation);
        }
    }

    fn drop_leases(&mut self, holder_id: &HolderId) {
        // It cannot resume without its counters.
        if let Some(of) = self.edges.get_mut(&holder_id.edge) {
            of.mark_lost(Some(holder_id.incarnation));
        }
        for (budget, window) in self.take_leased_accounts(holder_id) {
            if let Some(account) = self.account(budget, window) {
                account.drop_lease(holder_id);
            }
        }
    }
}

impl LedgerAccount {
    /// Replaces a lease by totals, without changing what is spent, reserved or grantable.
    fn drop_lease(&mut self, holder_id: &HolderId) {
        let Some(lease) = self.holders.remove(holder_id) else { return };
        let written_off = if lease.lost { lease.unspent() } else { Amount::ZERO };
        self.totals.crash += u128::from(lease.spent.0 - lease.receipts.0) + u128::from(written_off.0);
        self.totals.unsettled += u128::from(lease.unspent().0 - written_off.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::account::Lease;

    #[test]
    fn dropping_a_lease_changes_neither_what_is_spent_nor_what_can_be_granted() {
        for (lost, spent) in [(false, 30), (true, 100)] {
            let holder = HolderId::new(&"a".parse().unwrap(), Incarnation(1));
            let mut lease = Lease::default();
            lease.granted = Amount(100);
            lease.spent = Amount(30);
            lease.receipts = Amount(10);
            lease.lost = lost;
            let mut account = LedgerAccount::default();
            account.totals.granted = 100;
            account.totals.receipts = 10;
            account.holders.insert(holder.clone(), lease);
            let expected = (Amount(spent), Amount(900));
            assert_eq!((account.spent(), account.pool(1_000)), expected, "lost: {lost}");

            account.drop_lease(&holder);
            assert!(account.holders.is_empty());
            assert_eq!((account.spent(), account.pool(1_000)), expected, "lost: {lost}");
        }
    }
}
