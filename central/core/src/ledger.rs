//! The budget ledger: central's side of the lease protocol. It grants credit to edges, takes returns, applies receipts
//! and charges crashes.
//!
//! Edges admit calls against credit that they lease in advance, so the ledger must never lease more than a budget's
//! limit. It is part of the replicated state and depends only on log entries. Amounts are in each budget's unit.
//!
//! # Protocol
//!
//! **Register** ([`Ledger::register`]). An edge process gets an incarnation. Credit is leased to an incarnation, per
//! account and window. Only an edge's current incarnation gets grants.
//!
//! **Report** ([`Ledger::report`]). The edge sends its `spent` and `returned` counters and its demand. The ledger
//! merges the counters and divides the unleased pool among the edges (see `share`).
//!
//! **Grant.** The response carries the `granted` counter, and is sent only after the entry commits, so a change of
//! leader cannot lease the same credit twice. When the pool is short it also carries a recall (`keep`), which asks the
//! edge to return unused credit.
//!
//! **Receipts** ([`Ledger::receipts`]). The edge ships the receipts from its spool in order. Each is applied exactly
//! once, by its position. A cost above the call's hold is an overrun, which reduces the pool before any new grant.
//!
//! **Transfers** ([`Ledger::transfers`]). Edges report the credit that they gave each other while central was away.
//!
//! **Close** ([`Ledger::close`]). After an incarnation ends, the edge sends a final report with an upper bound of its
//! spending. Once all its receipts are applied, the difference is charged as a crash charge and the rest of its credit
//! returns to the pool.
//!
//! # Invariants
//!
//! With ΣG the sum of all grants and ΣR the sum of all returns, these hold per account and window after every entry:
//!
//! ```text
//! ΣG − ΣR + overrun + corrections ≤ limit when anything is granted    (a lowered limit stops grants until it fits)
//! ΣG − ΣR = Σ receipts + crash charges + held or available at edges + written off   (exactly; `Ledger::check` shows it)
//! ```
//!
//! # Failures
//!
//! Credit counts as used from the moment its grant is applied until the incarnation that holds it returns it. Leases
//! never time out, so clock skew cannot cause overspending: an unreachable edge keeps its credit until the window ends.
//! That credit is reserved, not spent (see `expiry`). Counters are cumulative and merged by maximum, so lost,
//! duplicated and reordered messages are harmless. The ledger reads no clock. An entry's wall time selects windows, and
//! the ledger's time goes back only by [`Ledger::rewind`].

mod account;
mod compaction;
mod crashes;
mod decisions;
mod edges;
mod expiry;
mod idle;
mod leases;
mod recovery;
mod report;
mod rewind;
mod rolling;
mod rows;
mod share;
mod transfers;
mod used;
mod utilization;
mod versions;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base::{BudgetId, Era, Incarnation, Name, SharedMap, WallMs, WindowId};
use serde::{Deserialize, Serialize};
use wire::catalog::{Budget, BudgetScope};
use wire::ledger::{Charge, FinalReport, Receipt, ReceiptBatch};

use crate::LogMs;
use crate::collect::CollectOrdered as _;
use crate::usage_store::{SpoolRange, StagedBatch};
use account::{HolderId, LedgerAccount};
pub use crashes::{CrashRecord, IncarnationId};
pub use decisions::{Decision, DecisionEntry, DecisionError, DecisionKind, DecisionRecord};
use edges::EdgeIncarnations;
pub use leases::{LeaseRow, LeaseScan};
pub use rows::{BalanceScan, LedgerRow};
pub use utilization::Utilization;

/// Time after a window's end during which it still accepts settlements. Then it is sealed, and unsettled credit counts
/// as spent.
const SEAL_AFTER_MS: u64 = 24 * 3_600_000;
/// Sealed windows retained per budget for [`Ledger::check`].
const MAX_SEALED_WINDOWS: usize = 8;
const SWEEP_INTERVAL_MS: u64 = 3_600_000;
/// Maximum number of accounts of a per-user budget, without those of idle users. Further users get no credit.
const MAX_USER_ACCOUNTS: usize = 1_000_000;

/// The accounts of all budgets and the incarnations of all edges.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    era: Era,
    /// The latest wall time of any entry since the last rewind.
    now: WallMs,
    /// The log clock. Never decreases.
    clock: LogMs,
    /// Hours since 1970 at the last sweep of old windows.
    swept_hour: u64,
    budgets: SharedMap<BudgetId, BudgetAccounts>,
    edges: BTreeMap<Name, EdgeIncarnations>,
    /// Operators' decisions, oldest first.
    decisions: VecDeque<Arc<DecisionRecord>>,
    /// Crashes that were charged, oldest first.
    #[serde(with = "base::Since::<2>")]
    crashes: VecDeque<CrashRecord>,
    #[serde(with = "base::Since::<2>")]
    recovery: recovery::LedgerRecovery,
    /// Present from level 3 on.
    #[serde(default, with = "base::Since::<3>")]
    compaction: Option<Box<compaction::Compaction>>,
}

/// A budget with its accounts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct BudgetAccounts {
    budget: Budget,
    /// Whether the budget was removed from the configuration. It then grants nothing, but still settles its leases and
    /// retains its spending.
    removed: bool,
    /// Shared, because every snapshot and change of configuration clones the state, and a budget may have a million users.
    accounts: SharedMap<AccountSlot, Box<LedgerAccount>>,
    #[serde(with = "base::Since::<3>")]
    versions: versions::BudgetVersions,
    #[serde(with = "base::Since::<3>")]
    removal: compaction::BudgetRemoval,
}

/// The key of an account within a budget: the end user's hash (0 unless the budget is per user) and the window.
type AccountSlot = (u64, WindowId);

/// The result of registering an edge process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterOutcome {
    /// The process may spend under this incarnation.
    Welcome {
        incarnation: Incarnation,
        /// Boot ID of the edge's previous process, which must stop now.
        superseded: Option<u64>,
    },
    /// A newer process has already registered as this edge, so this one must stop.
    Superseded,
}

/// The result of applying a batch of receipts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedReceipts<'a> {
    /// Spool position of the next receipt expected from that incarnation.
    pub next: u64,
    /// The receipts of the batch that had not been applied before.
    pub new_receipts: &'a [Receipt],
    /// Set if the batch completed an incarnation whose final report had already arrived.
    pub closed: Option<ClosedIncarnation>,
}

/// An incarnation that is closed permanently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClosedIncarnation {
    pub incarnation: Incarnation,
    /// Charges for the amounts it may have spent beyond its receipts. Empty for a repeated final report.
    pub crash: Vec<Charge>,
}

impl Ledger {
    /// Adds or updates a budget. The unit and the kind of window of a budget ID never change.
    pub fn set_budget(&mut self, budget: &Budget) {
        if let Some(budget_accounts) = self.budgets.get_mut(&budget.id) {
            budget_accounts.budget.clone_from(budget);
            budget_accounts.removed = false;
            budget_accounts.removal = Default::default();
        } else {
            self.budgets.insert(
                budget.id,
                BudgetAccounts {
                    budget: budget.clone(),
                    removed: false,
                    accounts: SharedMap::new(),
                    versions: Default::default(),
                    removal: Default::default(),
                },
            );
        }
    }

    /// Stops granting from a budget. Existing leases are still settled, and its spending is retained.
    pub fn remove_budget(&mut self, id: BudgetId) {
        if let Some(budget_accounts) = self.budgets.get_mut(&id) {
            budget_accounts.removed = true;
        }
    }

    /// Assigns an incarnation to an edge process. `boot` is the process's random boot ID, `resume` the incarnation that
    /// it already uses, and `last` the highest one in its journal. A superseded process cannot register again.
    pub fn register(
        &mut self,
        edge: &Name,
        boot: u64,
        resume: Option<Incarnation>,
        last: Option<Incarnation>,
    ) -> RegisterOutcome {
        let last =
            if self.edges.contains_key(edge) { last } else { last.max(self.last_dropped_incarnation()) };
        self.edges.entry(edge.clone()).or_default().register(boot, resume, last)
    }

    /// Applies the new receipts of a batch. A batch that follows a gap is ignored.
    pub fn receipts<'a>(&mut self, edge: &Name, batch: &'a ReceiptBatch) -> AppliedReceipts<'a> {
        let Some(of) = self.edges.get_mut(edge) else {
            return AppliedReceipts { next: 0, new_receipts: &[], closed: None };
        };
        let (next, known) = of.advance(batch.incarnation, batch.first, batch.receipts.len());
        let new_receipts = batch.receipts.get(known..).unwrap_or(&[]);
        for charge in new_receipts.iter().flat_map(|receipt| &receipt.charges) {
            self.charge(edge, batch.incarnation, charge);
        }
        AppliedReceipts { next, new_receipts, closed: self.close_if_complete(edge, batch.incarnation) }
    }

    /// The position of an incarnation's next receipt; `None` unless the incarnation is open.
    pub fn next_receipt(&self, edge: &Name, incarnation: Incarnation) -> Option<u64> {
        self.edges.get(edge)?.next_receipt(incarnation)
    }

    /// Records an incarnation's final report, and closes the incarnation once all its receipts are applied. Idempotent.
    pub fn close(&mut self, edge: &Name, report: &FinalReport) -> Option<ClosedIncarnation> {
        let of = self.edges.get_mut(edge)?;
        if of.is_closed(report.incarnation) {
            return Some(ClosedIncarnation { incarnation: report.incarnation, crash: Vec::new() });
        }
        of.set_final_report(report);
        self.close_if_complete(edge, report.incarnation)
    }

    /// The scope of an account's budget, even if the budget was removed.
    pub(crate) fn scope(&self, account: BudgetId) -> Option<&BudgetScope> {
        self.budgets.get(&account.budget()).map(|budget_accounts| &budget_accounts.budget.scope)
    }

    /// The log clock at the last entry that carried reports.
    pub const fn clock(&self) -> LogMs {
        self.clock
    }

    /// The ledger's time: the latest time of any entry.
    pub const fn now(&self) -> WallMs {
        self.now
    }

    fn charge(&mut self, edge: &Name, incarnation: Incarnation, charge: &Charge) {
        let now = self.now;
        let window = match charge.window {
            WindowId::OPEN => {
                let Some(budget_accounts) = self.accounts_of(charge.budget) else { return };
                let open = budget_accounts.budget.window_at(now);
                if !budget_accounts.has_capacity((charge.budget.user(), open)) {
                    return;
                }
                budget_accounts.accounts.get_or_insert_default(&(charge.budget.user(), open));
                self.record_rate_history(charge.budget);
                open
            }
            known => known,
        };
        if let Some(account) = self.account(charge.budget, window) {
            account.charge(&HolderId::new(edge, incarnation), charge.amount, charge.overrun);
        }
        if let Some(budget_accounts) = self.accounts_of(charge.budget) {
            budget_accounts.evict_if_settled(now, (charge.budget.user(), window));
        }
        self.refresh_inherited(charge.budget);
    }

    /// The budget of an account, if both are per-user or both are not. Restores the account of an idle user.
    fn accounts_of(&mut self, account: BudgetId) -> Option<&mut BudgetAccounts> {
        let is_per_user = account.user() != 0;
        let of =
            self.budgets.get_mut(&account.budget()).filter(|of| of.budget.is_per_user() == is_per_user)?;
        of.restore_user(account.user());
        Some(of)
    }

    fn account(&mut self, budget: BudgetId, window: WindowId) -> Option<&mut LedgerAccount> {
        self.accounts_of(budget)?.accounts.get_mut(&(budget.user(), window)).map(Box::as_mut)
    }

    /// Closes an incarnation if its final report has arrived and all its receipts are applied.
    fn close_if_complete(&mut self, edge: &Name, incarnation: Incarnation) -> Option<ClosedIncarnation> {
        let report = self.edges.get_mut(edge)?.take_finished(incarnation)?;
        let spent =
            report.rows.iter().map(|(budget, window, spent)| ((*budget, *window), *spent)).collect_map();
        let holder_id = HolderId::new(edge, incarnation);
        let mut crash = Vec::new();
        for (budget, window) in self.take_leased_accounts(&holder_id) {
            let Some(account) = self.account(budget, window) else { continue };
            let reported = spent.get(&(budget, window)).copied().unwrap_or_default();
            let (amount, overrun) = account.close(&holder_id, reported);
            if amount > base::Amount::ZERO || overrun > base::Amount::ZERO {
                crash.push(Charge { budget, window, amount, overrun });
            }
        }
        for (budget, _window) in spent.keys() {
            self.refresh_inherited(*budget);
        }
        Some(ClosedIncarnation { incarnation, crash })
    }

    /// Advances the ledger's time, never backwards. Once an hour, seals and evicts old windows.
    fn advance(&mut self, at: WallMs, clock: LogMs) {
        self.now = self.now.max(at);
        self.clock = self.clock.max(clock);
        if base::mutant!(WindowReopened) {
            self.now = at;
        }
        let hour = self.now.as_millis() / SWEEP_INTERVAL_MS;
        if hour != self.swept_hour {
            self.swept_hour = hour;
            for budget_accounts in self.budgets.values_mut() {
                budget_accounts.sweep(self.now);
            }
        }
    }

    /// Applies a batch of which the log has only the totals, and which starts at [`Self::next_receipt`]. Returns its
    /// incarnation if that is now closed.
    pub(crate) fn staged_receipts(&mut self, batch: &StagedBatch) -> Option<ClosedIncarnation> {
        let SpoolRange { edge, incarnation, first, count, .. } = &batch.range;
        self.edges.get_mut(edge)?.advance(*incarnation, *first, usize::try_from(*count).ok()?);
        for charge in &batch.charges {
            self.charge(edge, *incarnation, charge);
        }
        self.close_if_complete(edge, *incarnation)
    }
}

impl BudgetAccounts {
    /// The window that grants come from; `None` once the budget is removed.
    fn open_window(&self, now: WallMs) -> Option<WindowId> {
        (!self.removed).then(|| self.budget.window_at(now))
    }

    /// Whether the account exists or may be created.
    fn has_capacity(&self, slot: AccountSlot) -> bool {
        slot.0 == 0 || self.accounts.len() < MAX_USER_ACCOUNTS || self.accounts.contains_key(&slot)
    }

    /// Evicts a user's account of an ended window once it is fully settled.
    fn evict_if_settled(&mut self, now: WallMs, (user, window): AccountSlot) {
        let over = user != 0 && self.open_window(now) != Some(window) && !self.versions.is_counted(now);
        if over && self.accounts.get(&(user, window)).is_some_and(|account| account.is_settled()) {
            self.accounts.remove(&(user, window));
        }
    }

    fn sweep(&mut self, now: WallMs) {
        let budget = &self.budget;
        let over = |window: WindowId| {
            budget
                .window_end(window)
                .is_some_and(|end| now.as_millis() >= end.as_millis().saturating_add(SEAL_AFTER_MS))
        };
        // A write copies an account that a snapshot shares, so only those that change are written.
        let due = self.accounts.iter().filter(|((_user, window), account)| {
            over(*window) && !(account.is_sealed() && account.holders.is_empty())
        });
        let slots: Vec<AccountSlot> = due.map(|(slot, _account)| *slot).collect();
        for slot in slots {
            if let Some(account) = self.accounts.get_mut(&slot) {
                account.seal();
            }
        }
        if self.versions.is_counted(now) {
            return;
        }
        if self.budget.is_per_user() {
            let open = self.open_window(now);
            return self.accounts.retain(|(user, window), account| {
                let over = (*user != 0 || account.idle.is_some()) && open != Some(*window);
                !(account.is_sealed() || (over && account.is_settled()))
            });
        }
        while self.accounts.values().filter(|account| account.is_sealed()).count() > MAX_SEALED_WINDOWS {
            let Some(oldest) = self.accounts.keys().next().copied() else { break };
            self.accounts.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests;
