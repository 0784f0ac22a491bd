//! Who may spend what: credit granted to edges, returned by them, settled by receipts, and what crashes cost.
//!
//! Decided here, from log entries alone and in each budget's unit: how much credit an edge gets, which receipts are new,
//! and what an incarnation that ended owes. The law, per budget and window, at every entry:
//!
//! ```text
//! ΣG − ΣR + overrun + corrections ≤ limit when anything is granted    (a lowered limit stops grants until it fits)
//! ΣG − ΣR = Σ receipts + crash charges + held or available at edges + written off   (exactly; `Ledger::check` shows it)
//! ```
//!
//! Credit leaves a budget when its grant is applied and comes back only by the word of the incarnation that holds it.
//! Nothing here expires: an edge that never answers keeps its credit charged until the window ends, or an operator
//! decides otherwise. Counters are
//! cumulative and merged by maximum, so that loss, duplication and reordering do no harm. No clock is read; the time of
//! an entry chooses windows only, and the ledger's time never goes back.

mod account;
mod crashes;
mod decisions;
mod edges;
mod leases;
mod report;
mod rolling;
mod rows;
mod share;

use std::collections::{BTreeMap, VecDeque};

use base::{BudgetId, Era, Incarnation, Name, SharedMap, WallMs, WindowId};
use serde::{Deserialize, Serialize};
use wire::catalog::{Budget, BudgetScope};
use wire::ledger::{Charge, FinalReport, Receipt, ReceiptBatch};

use crate::LogMs;
use account::{HolderId, LedgerAccount};
pub use crashes::{CrashRecord, IncarnationId};
pub use decisions::{Decision, DecisionEntry, DecisionError, DecisionKind, DecisionRecord};
use edges::EdgeIncarnations;
pub use leases::{LeaseRow, LeaseScan};
pub use rows::{BalanceScan, LedgerRow};

/// How long a window that ended still takes settlements into account before what is unsettled counts as spent.
const SEAL_AFTER_MS: u64 = 24 * 3_600_000;
/// Sealed windows kept for [`Ledger::check`], per budget.
const MAX_SEALED_WINDOWS: usize = 8;
const SWEEP_INTERVAL_MS: u64 = 3_600_000;
/// Accounts of a budget that each end user has one of. Who comes beyond that gets no credit.
const MAX_USER_ACCOUNTS: usize = 1_000_000;

/// Every budget's accounts and every edge's incarnations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    era: Era,
    /// The latest time of any entry; never goes back.
    now: WallMs,
    /// The log's clock; never goes back.
    clock: LogMs,
    /// Hours since 1970 at the last sweep of old windows.
    swept_hour: u64,
    books: SharedMap<BudgetId, BudgetAccounts>,
    edges: BTreeMap<Name, EdgeIncarnations>,
    /// What operators decided, the latest last.
    decisions: VecDeque<DecisionRecord>,
    /// Crashes that were charged, the latest last.
    crashes: base::Since<2, VecDeque<CrashRecord>>,
}

/// One budget.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct BudgetAccounts {
    budget: Budget,
    /// Removed from the configuration: grants nothing, settles what it granted, and keeps what was spent.
    removed: bool,
    accounts: BTreeMap<AccountSlot, LedgerAccount>,
}

/// Which account of a budget: an end user's by its hash, or with 0 the only one; and its window.
type AccountSlot = (u64, WindowId);

/// The answer to a registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterOutcome {
    /// The process may spend under this incarnation.
    Welcome {
        /// Under which.
        incarnation: Incarnation,
        /// The process that spoke for the edge before and must stop now.
        superseded: Option<u64>,
    },
    /// A newer process spoke for this edge already; this one must stop.
    Superseded,
}

/// What became of a batch of receipts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedReceipts<'a> {
    /// Position of the next receipt expected of that incarnation.
    pub next: u64,
    /// Receipts applied by this batch, never applied before.
    pub new_receipts: &'a [Receipt],
    /// Set when the batch completed an incarnation that had given its last word.
    pub closed: Option<ClosedIncarnation>,
}

/// An incarnation that ended for ever.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClosedIncarnation {
    /// Which.
    pub incarnation: Incarnation,
    /// What it may have spent beyond its receipts; charged. Empty when the message is repeated.
    pub crash: Vec<Charge>,
}

impl Ledger {
    /// Adds a budget or changes its limit. Its number stands for one unit and one kind of window for ever.
    pub fn set_budget(&mut self, budget: &Budget) {
        if let Some(book) = self.books.get_mut(&budget.id) {
            book.budget.clone_from(budget);
            book.removed = false;
        } else {
            self.books.insert(
                budget.id,
                BudgetAccounts { budget: budget.clone(), removed: false, accounts: BTreeMap::new() },
            );
        }
    }

    /// Grants nothing more of a budget. What was granted is settled; what was spent is remembered.
    pub fn remove_budget(&mut self, id: BudgetId) {
        if let Some(book) = self.books.get_mut(&id) {
            book.removed = true;
        }
    }

    /// An edge's process asks under which incarnation to spend. `boot` is the process's random number, `resume` the
    /// incarnation it already spends under, `last` the highest in its journal. A process that was superseded stays so.
    pub fn register(
        &mut self,
        edge: &Name,
        boot: u64,
        resume: Option<Incarnation>,
        last: Option<Incarnation>,
    ) -> RegisterOutcome {
        self.edges.entry(edge.clone()).or_default().register(boot, resume, last)
    }

    /// Applies the receipts of a batch that are new. A batch behind a gap changes nothing.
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

    /// An incarnation's last word. It is closed once all its receipts are applied; closing again is harmless.
    pub fn close(&mut self, edge: &Name, report: &FinalReport) -> Option<ClosedIncarnation> {
        let of = self.edges.get_mut(edge)?;
        if of.is_closed(report.incarnation) {
            return Some(ClosedIncarnation { incarnation: report.incarnation, crash: Vec::new() });
        }
        of.set_final_report(report);
        self.close_if_complete(edge, report.incarnation)
    }

    /// Whose calls an account's budget pays for, or did before it was removed.
    pub(crate) fn scope(&self, account: BudgetId) -> Option<&BudgetScope> {
        self.books.get(&account.budget()).map(|book| &book.budget.scope)
    }

    /// The log's clock, as of the last entry that told it.
    #[must_use]
    pub const fn clock(&self) -> LogMs {
        self.clock
    }

    /// The ledger's time: the latest time of any entry.
    #[must_use]
    pub const fn now(&self) -> WallMs {
        self.now
    }

    fn charge(&mut self, edge: &Name, incarnation: Incarnation, charge: &Charge) {
        let now = self.now;
        let window = match charge.window {
            WindowId::OPEN => {
                let Some(book) = self.accounts_of(charge.budget) else { return };
                let open = book.budget.window_at(now);
                if !book.has_capacity((charge.budget.user(), open)) {
                    return;
                }
                book.accounts.entry((charge.budget.user(), open)).or_default();
                open
            }
            told => told,
        };
        if let Some(account) = self.account(charge.budget, window) {
            account.charge(&HolderId::new(edge, incarnation), charge.amount, charge.overrun);
        }
        if let Some(book) = self.accounts_of(charge.budget) {
            book.evict_if_settled(now, (charge.budget.user(), window));
        }
    }

    /// The book of an account, when the budget is of that kind.
    fn accounts_of(&mut self, account: BudgetId) -> Option<&mut BudgetAccounts> {
        let is_per_user = account.user() != 0;
        self.books.get_mut(&account.budget()).filter(|book| book.budget.is_per_user() == is_per_user)
    }

    fn account(&mut self, budget: BudgetId, window: WindowId) -> Option<&mut LedgerAccount> {
        self.accounts_of(budget)?.accounts.get_mut(&(budget.user(), window))
    }

    /// Closes an incarnation whose last word is here and whose receipts are all applied.
    fn close_if_complete(&mut self, edge: &Name, incarnation: Incarnation) -> Option<ClosedIncarnation> {
        let report = self.edges.get_mut(edge)?.take_finished(incarnation)?;
        let spent: BTreeMap<_, _> =
            report.rows.iter().map(|(budget, window, spent)| ((*budget, *window), *spent)).collect();
        let holder_id = HolderId::new(edge, incarnation);
        let mut crash = Vec::new();
        for (id, book) in self.books.iter_mut() {
            for ((user, window), account) in &mut book.accounts {
                let id = id.of_user(*user);
                let reported = spent.get(&(id, *window)).copied().unwrap_or_default();
                let (amount, overrun) = account.close(&holder_id, reported);
                if amount > base::Amount::ZERO || overrun > base::Amount::ZERO {
                    crash.push(Charge { budget: id, window: *window, amount, overrun });
                }
            }
        }
        Some(ClosedIncarnation { incarnation, crash })
    }

    /// Moves the ledger's time on, never back, and once an hour seals and forgets old windows.
    fn advance(&mut self, at: WallMs, clock: LogMs) {
        self.now = self.now.max(at);
        self.clock = self.clock.max(clock);
        if base::mutant!(WindowReopened) {
            self.now = at;
        }
        let hour = self.now.as_millis() / SWEEP_INTERVAL_MS;
        if hour != self.swept_hour {
            self.swept_hour = hour;
            for book in self.books.values_mut() {
                book.sweep(self.now);
            }
        }
    }
}

impl BudgetAccounts {
    /// The window that may be granted from; `None` once the budget is removed.
    fn open_window(&self, now: WallMs) -> Option<WindowId> {
        (!self.removed).then(|| self.budget.window_at(now))
    }

    /// Whether another account may be kept.
    fn has_capacity(&self, slot: AccountSlot) -> bool {
        slot.0 == 0 || self.accounts.len() < MAX_USER_ACCOUNTS || self.accounts.contains_key(&slot)
    }

    /// A user's account of a window that ended is forgotten once all of it is settled.
    fn evict_if_settled(&mut self, now: WallMs, (user, window): AccountSlot) {
        let over = user != 0 && self.open_window(now) != Some(window);
        if over && self.accounts.get(&(user, window)).is_some_and(LedgerAccount::is_settled) {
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
        for ((_user, window), account) in &mut self.accounts {
            if over(*window) {
                account.seal();
            }
        }
        if self.budget.is_per_user() {
            let open = self.open_window(now);
            return self.accounts.retain(|(user, window), account| {
                let over = *user != 0 && open != Some(*window);
                !(account.is_sealed() || (over && account.is_settled()))
            });
        }
        while self.accounts.values().filter(|account| account.is_sealed()).count() > MAX_SEALED_WINDOWS {
            self.accounts.pop_first();
        }
    }
}

#[cfg(test)]
mod tests;
