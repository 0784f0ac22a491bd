//! The ledger's part of [`crate::recovery`]: fences the incarnations of earlier eras and adopts the edges' counters.
//!
//! Lost entries may have granted credit that the ledger does not know of, so a strict budget grants nothing while any
//! edge is awaited. An edge's report raises each of its leases to the edge's own counters. The receipts that were lost
//! count through those counters, and the remaining ones are applied by position as usual, so none counts twice.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use base::{Amount, BudgetId, Era, Incarnation, Name, Revision, Stamp, WindowId};
use serde::{Deserialize, Serialize};
use wire::catalog::{Budget, BudgetMode, Window};
use wire::recovery::LeaseRecord;

use super::Ledger;
use super::account::{HolderId, LedgerAccount};
use crate::corrections::{AccountChanges, add_change};

/// Number of eras whose start is retained.
const MAX_ERAS: usize = 256;

/// The eras so far, and the progress of the current one's recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LedgerRecovery {
    /// The first log position of each era after era 0, oldest first.
    starts: VecDeque<Stamp>,
    /// The last era that began with a restore.
    restored: Era,
    /// Edges that may hold credit of an earlier era and have not reported it.
    awaited: BTreeSet<Name>,
    /// Edges that have reported in this era.
    reported: BTreeSet<Name>,
    /// Edges that an operator declared lost while they were awaited.
    given_up: BTreeSet<Name>,
    /// Corrections for spending that is known only as part of an account's total. They shrink when the edge that spent it
    /// reports.
    unattributed: BTreeMap<(BudgetId, WindowId), Amount>,
}

impl LedgerRecovery {
    /// Whether a budget of this mode must not grant credit.
    pub(super) fn blocks(&self, mode: &BudgetMode) -> bool {
        *mode == BudgetMode::Strict && !self.awaited.is_empty()
    }

    /// Stops waiting for an edge that an operator declared lost. It still reports if it returns.
    pub(super) fn give_up(&mut self, edge: &Name) {
        self.given_up.extend(self.awaited.take(edge));
    }
}

impl Ledger {
    /// The edges that must report, or be declared lost, before strict budgets grant credit again.
    pub const fn awaited_edges(&self) -> &BTreeSet<Name> {
        &self.recovery.awaited
    }

    /// The era in which a log entry was applied.
    pub fn era_of(&self, revision: Revision) -> Era {
        let start = self.recovery.starts.iter().rev().find(|start| start.revision <= revision);
        start.map_or(Era(0), |start| start.era)
    }

    /// The first log position of each era after the first, oldest first.
    pub fn era_starts(&self) -> impl Iterator<Item = Stamp> {
        self.recovery.starts.iter().copied()
    }

    pub(crate) fn restored(&self) -> Era {
        self.recovery.restored
    }

    pub(crate) fn set_restored(&mut self, era: Era) {
        self.recovery.restored = era;
    }

    pub(crate) fn has_reported(&self, edge: &Name) -> bool {
        self.recovery.reported.contains(edge)
    }

    pub(crate) fn set_reported(&mut self, edge: &Name) {
        self.recovery.awaited.remove(edge);
        self.recovery.reported.insert(edge.clone());
    }

    /// Whether a known edge has an incarnation, or has had receipts acknowledged, that the ledger lacks.
    pub(crate) fn is_behind(
        &self,
        edge: &Name,
        last: Option<Incarnation>,
        receipts: &[(Incarnation, u64)],
    ) -> bool {
        self.edges.get(edge).is_some_and(|of| of.is_behind(last, receipts))
    }

    /// Fences every incarnation, and awaits the `present` edges in addition to those still awaited.
    pub(crate) fn begin_era(&mut self, start: Stamp, present: Vec<Name>) {
        self.era = start.era;
        for of in self.edges.values_mut() {
            of.mark_lost(None);
        }
        for account in self.budgets.values_mut().flat_map(|of| of.accounts.values_mut()) {
            account.forget_unreported_givers();
        }
        let recovery = &mut self.recovery;
        recovery.starts.push_back(start);
        if recovery.starts.len() > MAX_ERAS {
            recovery.starts.pop_front();
        }
        recovery.awaited.extend(present);
        recovery.reported.clear();
        recovery.given_up.clear();
    }

    /// Gives up on every known edge but these. The others still report if they return.
    pub(crate) fn await_only(&mut self, edges: &BTreeSet<Name>) {
        self.recovery.awaited.retain(|edge| edges.contains(edge));
        self.recovery.given_up.extend(self.edges.keys().filter(|edge| !edges.contains(*edge)).cloned());
    }

    /// Awaits the edges that `edge` knows, unless grants have resumed: its list may be older than the state.
    pub(crate) fn await_peers(&mut self, edge: &Name, peers: &[Name]) {
        if self.recovery.awaited.is_empty() {
            return;
        }
        for peer in peers.iter().filter(|peer| *peer != edge) {
            if !self.recovery.reported.contains(peer) && !self.recovery.given_up.contains(peer) {
                // An operator can declare only a known edge lost.
                self.edges.entry(peer.clone()).or_default();
                self.recovery.awaited.insert(peer.clone());
            }
        }
    }

    /// Opens the incarnations that an edge still has. The credit of the others stays reserved, or is written off below
    /// level 3.
    pub(crate) fn adopt_incarnations(
        &mut self,
        edge: &Name,
        last: Option<Incarnation>,
        open: &[(Incarnation, u64)],
        level: u16,
    ) {
        let others = self.edges.entry(edge.clone()).or_default().adopt(last, open, level);
        if self.compaction.is_some() {
            return;
        }
        for forgotten in others {
            let holder_id = HolderId::new(edge, forgotten);
            for account in self.budgets.values_mut().flat_map(|of| of.accounts.values_mut()) {
                account.write_off(&holder_id, false);
            }
        }
    }

    /// Raises an edge's leases to its own counters, and each account to the total that the edge was last told. Returns the
    /// changes of spending for which no receipts will arrive, summed over each budget's end users.
    pub(crate) fn adopt_leases(&mut self, edge: &Name, leases: &[LeaseRecord]) -> AccountChanges {
        let mut changes = AccountChanges::new();
        for lease in leases {
            self.refresh_inherited(lease.budget);
            self.index_lease(&HolderId::new(edge, lease.incarnation), lease.budget, lease.window);
            let key = (lease.budget, lease.window);
            let slot = (lease.budget.user(), lease.window);
            let is_open = self.edges.get(edge).is_some_and(|of| of.is_open(lease.incarnation));
            let unattributed = self.recovery.unattributed.get(&key).copied().unwrap_or_default();
            let Some(of) = self.accounts_of(lease.budget).filter(|of| is_open && of.has_capacity(slot))
            else {
                continue;
            };
            let is_rolling = matches!(of.budget.window, Window::Rolling { .. });
            let account = of.accounts.get_or_insert_default(&slot);
            if account.is_sealed() {
                continue;
            }
            let before = account.booked();
            let added = account.adopt(&HolderId::new(edge, lease.incarnation), lease);
            let rest = if is_rolling {
                account.cover_past_spending();
                unattributed
            } else {
                account.attribute(unattributed, added, lease.mesh_spent)
            };
            add_change(&mut changes, (lease.budget.budget(), lease.window), account.booked() - before);
            match rest {
                Amount::ZERO => self.recovery.unattributed.remove(&key),
                rest => self.recovery.unattributed.insert(key, rest),
            };
        }
        changes
    }

    /// Adds the usage that `later`, a ledger that continued this one, has beyond it. Operators' later decisions are left
    /// out, so that they can be repeated. Returns the changes as [`Self::adopt_leases`] does.
    pub(crate) fn adopt_totals(&mut self, later: &Self) -> AccountChanges {
        let mut changes = AccountChanges::new();
        for (id, theirs) in later.budgets.iter() {
            let Budget { name, scope, unit, window, .. } = &theirs.budget;
            let is_same =
                |own: &Budget| (&own.name, &own.scope, &own.unit, &own.window) == (name, scope, unit, window);
            if !self.budget(*id).is_some_and(is_same) || matches!(window, Window::Rolling { .. }) {
                continue;
            }
            let idle = theirs
                .idle_users()
                .flat_map(|(window, idle)| idle.users.keys().map(move |user| (*user, window)));
            for slot in theirs.accounts.keys().copied().chain(idle) {
                let key = (id.of_user(slot.0), slot.1);
                let added = theirs.read(slot).and_then(|account| self.adopt_account(key, &account, later));
                add_change(&mut changes, (*id, slot.1), added.unwrap_or_default().0.into());
            }
        }
        changes
    }

    /// Adds what `theirs`, the account in `later`, has beyond this ledger's, and returns that amount.
    fn adopt_account(
        &mut self,
        key: (BudgetId, WindowId),
        theirs: &LedgerAccount,
        later: &Self,
    ) -> Option<Amount> {
        let slot = (key.0.user(), key.1);
        let unattributed = self.recovery.unattributed.get(&key).copied().unwrap_or_default();
        let their_unattributed = later.recovery.unattributed.get(&key).copied().unwrap_or_default();
        let own = self.budgets.get(&key.0.budget())?.read(slot).unwrap_or_default();
        let missing = theirs.usage().saturating_add(their_unattributed);
        let missing = missing.saturating_sub(own.usage().saturating_add(unattributed));
        if missing == Amount::ZERO || own.is_sealed() {
            return None;
        }
        // Edges will report this part again. The rest is of closed incarnations, and counts as lost receipts do.
        let reportable = theirs.growth_of_leases(&own).saturating_add(their_unattributed);
        let reportable = reportable.saturating_sub(unattributed).min(missing);
        let of = self.accounts_of(key.0).filter(|of| of.has_capacity(slot))?;
        let totals = &mut of.accounts.get_or_insert_default(&slot).totals;
        totals.corrected += i128::from(reportable.0);
        totals.granted += u128::from(missing.0 - reportable.0);
        totals.receipts += u128::from(missing.0 - reportable.0);
        self.refresh_inherited(key.0);
        if reportable > Amount::ZERO {
            self.recovery.unattributed.insert(key, unattributed.saturating_add(reportable));
        }
        Some(missing)
    }
}

impl LedgerAccount {
    /// The sum of receipts and corrections.
    const fn booked(&self) -> i128 {
        self.totals.corrected.saturating_add_unsigned(self.totals.receipts)
    }

    /// The amount by which this account's leases have spent more than the same leases in `earlier`.
    fn growth_of_leases(&self, earlier: &Self) -> Amount {
        self.holders.iter().fold(Amount::ZERO, |sum, (holder_id, lease)| {
            let before = earlier.holders.get(holder_id).map_or(Amount::ZERO, |known| known.spent);
            sum.saturating_add(lease.spent.saturating_sub(before))
        })
    }

    /// Raises a lease to a record's counters. Returns the amount by which the account's spending grew.
    fn adopt(&mut self, holder_id: &HolderId, record: &LeaseRecord) -> Amount {
        let before = self.spent();
        let lease = self.holders.get_or_insert_default(holder_id);
        let granted = lease.granted.max(lease.returned.saturating_add(record.leased));
        let outstanding = granted.saturating_sub(lease.returned);
        let spent = lease.spent.max(record.spent.min(outstanding));
        let receipts = lease.receipts.max(record.receipted.min(spent));
        self.totals.granted += u128::from(granted.0 - lease.granted.0);
        self.totals.receipts += u128::from(receipts.0 - lease.receipts.0);
        (lease.granted, lease.spent, lease.receipts, lease.evicted) = (granted, spent, receipts, false);
        self.spent().saturating_sub(before)
    }

    /// Takes `added` spending out of the `unattributed` correction, then corrects the account up to `total`. Returns the
    /// new size of that correction.
    fn attribute(&mut self, unattributed: Amount, added: Amount, total: Amount) -> Amount {
        let explained = unattributed.min(added);
        self.totals.corrected -= i128::from(explained.0);
        let missing = total.saturating_sub(self.spent());
        self.totals.corrected += i128::from(missing.0);
        unattributed.saturating_sub(explained).saturating_add(missing)
    }
}
