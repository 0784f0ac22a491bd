//! Keeps the ledger's size, and the work of closing an incarnation, in proportion to what is in use.
//!
//! An index lists the accounts in which each incarnation has a lease. Two cursors go round the ledger in bounded steps.
//! One removes the index's stale entries. The other compacts the accounts of idle users, and drops removed budgets.

use base::{BudgetId, Incarnation, SharedMap, WallMs, WindowId};
use serde::{Deserialize, Serialize};
use wire::catalog::Budget;

use super::account::HolderId;
use super::rows::ScanCursor;
use super::{AccountSlot, BudgetAccounts, Ledger};
use crate::LogMs;
use crate::collect::CollectOrdered as _;

/// Entries that each cursor visits in one step.
const STEP: usize = 2_048;
/// A removed budget stays in the balance check for at least this long.
const REMOVED_RETENTION_MS: u64 = 3_600_000;

type LeaseKey = (HolderId, ScanCursor);

/// The index of leases, and the cursors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Compaction {
    /// Every lease, and some that were removed recently.
    leases: SharedMap<LeaseKey, ()>,
    next_lease: Option<LeaseKey>,
    next_account: ScanCursor,
    /// The highest incarnation of any edge whose record was dropped. New records start above it, so that a name and a
    /// number always identify one incarnation.
    last_dropped: Option<Incarnation>,
}

/// The facts that decide when a removed budget is dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BudgetRemoval {
    /// The log clock when the cursor first found it removed.
    since: Option<LogMs>,
    /// Whether no later budget can get its ID, and with it its spending.
    pub(super) is_final: bool,
}

impl Ledger {
    /// Takes one step of each cursor; the first call builds the index. Returns the budgets that were dropped.
    pub(crate) fn compact(&mut self, clock: LogMs) -> Vec<Budget> {
        let mut compaction = self.compaction.take().unwrap_or_else(|| Box::new(self.indexed()));
        self.prune_index(&mut compaction);
        let (unleased, removed) = self.next_candidates(&mut compaction.next_account);
        self.compaction = Some(compaction);
        for (id, slot) in unleased {
            if let Some(of) = self.budgets.get_mut(&id) {
                of.compact_user(slot, self.now, clock);
            }
        }
        self.drop_budgets(removed, clock)
    }

    /// Adds a lease to the index.
    pub(super) fn index_lease(&mut self, holder_id: &HolderId, account: BudgetId, window: WindowId) {
        if let Some(compaction) = &mut self.compaction {
            compaction.leases.insert((holder_id.clone(), (account.budget(), (account.user(), window))), ());
        }
    }

    pub(super) fn may_have_leases(&self, holder_id: &HolderId) -> bool {
        self.compaction.as_ref().is_none_or(|index| index.accounts_of(holder_id).next().is_some())
    }

    /// Removes a holder from the index, and returns the accounts in which it has a lease.
    pub(super) fn take_leased_accounts(&mut self, holder_id: &HolderId) -> Vec<(BudgetId, WindowId)> {
        let mut found: Vec<ScanCursor> = Vec::new();
        if let Some(compaction) = &mut self.compaction {
            found.extend(compaction.accounts_of(holder_id));
            for at in &found {
                compaction.leases.remove(&(holder_id.clone(), *at));
            }
            found.retain(|at| self.has_lease(holder_id, *at));
        } else {
            let all = self.accounts_after(None, None);
            found.extend(
                all.filter(|(.., account)| account.holders.contains_key(holder_id)).map(|(at, ..)| at),
            );
        }
        found.into_iter().map(|(id, (user, window))| (id.of_user(user), window)).collect()
    }

    pub(super) fn last_dropped_incarnation(&self) -> Option<Incarnation> {
        self.compaction.as_ref()?.last_dropped
    }

    pub(super) fn note_dropped_incarnation(&mut self, incarnation: Incarnation) {
        if let Some(compaction) = &mut self.compaction {
            compaction.last_dropped = compaction.last_dropped.max(Some(incarnation));
        }
    }

    fn indexed(&self) -> Compaction {
        let mut compaction = Compaction::default();
        for (at, _budget, account) in self.accounts_after(None, None) {
            compaction.leases.extend(account.holders.keys().map(|holder_id| ((holder_id.clone(), at), ())));
        }
        compaction
    }

    fn has_lease(&self, holder_id: &HolderId, (id, slot): ScanCursor) -> bool {
        self.budgets.get(&id).is_some_and(|of| of.has_lease(slot, holder_id))
    }

    fn prune_index(&self, compaction: &mut Compaction) {
        let leases = compaction.leases.clone();
        let mut unread =
            compaction.next_lease.as_ref().map_or_else(|| leases.iter(), |key| leases.iter_from(key));
        for (key, ()) in unread.by_ref().take(STEP) {
            if !self.has_lease(&key.0, key.1) {
                compaction.leases.remove(key);
            }
        }
        compaction.next_lease = unread.next().map(|(key, ())| key.clone());
    }

    /// Advances the cursor. Returns the users' accounts without a lease, and the removed budgets, that it passed.
    fn next_candidates(&self, cursor: &mut ScanCursor) -> (Vec<ScanCursor>, Vec<BudgetId>) {
        let (first, mut from) = std::mem::take(cursor);
        let mut left = STEP;
        let mut unleased = Vec::new();
        let mut removed = Vec::new();
        for (id, of) in self.budgets.iter_from(&first) {
            let start = std::mem::take(&mut from);
            for (slot, account) in of.accounts.iter_from(&start) {
                if left == 0 {
                    *cursor = (*id, *slot);
                    return (unleased, removed);
                }
                left -= 1;
                if slot.0 != 0 && account.holders.is_empty() {
                    unleased.push((*id, *slot));
                }
            }
            removed.extend(of.removed.then_some(*id));
            if left == 0 {
                *cursor = (BudgetId(id.0.saturating_add(1)), AccountSlot::default());
                break;
            }
            left -= 1;
        }
        (unleased, removed)
    }

    fn drop_budgets(&mut self, mut removed: Vec<BudgetId>, clock: LogMs) -> Vec<Budget> {
        removed.retain(|id| self.budgets.get_mut(id).is_some_and(|of| of.is_obsolete(self.now, clock)));
        if !removed.is_empty() {
            // The list of decisions shows their budgets' names and units.
            let rows = self.decisions.iter().flat_map(|decided| &decided.rows);
            let named = rows.map(|row| row.budget.budget()).collect_set();
            removed.retain(|id| !named.contains(id));
        }
        removed.iter().filter_map(|id| Some(self.budgets.remove(id)?.budget)).collect()
    }
}

impl Compaction {
    fn accounts_of(&self, holder_id: &HolderId) -> impl Iterator<Item = ScanCursor> {
        let following = self.leases.iter_from(&(holder_id.clone(), ScanCursor::default()));
        following.map_while(move |((of, at), ())| (of == holder_id).then_some(*at))
    }
}

impl BudgetAccounts {
    /// Whether a removed budget has nothing to settle, and no spending that could count again.
    fn is_obsolete(&mut self, now: WallMs, clock: LogMs) -> bool {
        let since = *self.removal.since.get_or_insert(clock);
        let open = self.budget.window_at(now);
        let is_final = self.removal.is_final;
        clock.0.saturating_sub(since.0) >= REMOVED_RETENTION_MS
            && (is_final || !self.versions.is_counted(now))
            && self.accounts.iter().all(|(slot, account)| account.is_settled() && (is_final || slot.1 < open))
    }
}

#[cfg(test)]
mod tests;
