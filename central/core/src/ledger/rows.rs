//! The ledger's balance check for operators: one row per budget and window, each of which must balance.

use std::collections::BTreeMap;

use base::{Amount, BudgetId, Name, Unit, WallMs, WindowId};
use serde::{Deserialize, Serialize};

use super::account::{LedgerAccount, saturating_amount};
use super::edges::EdgeIncarnations;
use super::idle::IdleUsers;
use super::{AccountSlot, BudgetAccounts, Ledger};
use crate::LogMs;

/// The balance of one budget and window, in the budget's unit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerRow {
    pub budget: BudgetId,
    /// The budget's name.
    pub name: Name,
    pub unit: Unit,
    pub window: WindowId,
    /// Number of accounts summed in this row: one, or one per known end user.
    pub accounts: u64,
    /// Whether the window may still grant credit.
    pub open: bool,
    /// The spending limit of the window.
    pub limit: Amount,
    /// ΣG: everything ever granted.
    pub granted: u128,
    /// ΣR: everything ever returned.
    pub returned: u128,
    /// Charges of applied receipts.
    pub receipts: Amount,
    /// Amounts that ended incarnations may have spent beyond their receipts.
    pub crash: Amount,
    /// Settled at edges, with receipts still in flight.
    pub settling: Amount,
    /// Held by calls in progress, or available, at active incarnations.
    pub outstanding: Amount,
    /// Reserved: neither settled nor returned by incarnations that expired or ended without a final report, unsettled when
    /// the window was sealed, or given by one edge and not reported by its receiver.
    pub orphaned: Amount,
    /// Credit of lost incarnations that no receipt or final report covers; counts as spent.
    pub written_off: Amount,
    /// Costs beyond holds, and spending of refunded credit; charged before any new grant.
    pub overrun: Amount,
    /// Operators' manual charges minus their credits.
    pub corrected: i128,
    /// The total that counts as spent.
    pub spent: Amount,
    /// The limit less the spending that counts against it.
    pub unspent: Amount,
    /// Credit that may still be granted.
    pub left: Amount,
    /// Whether ΣG − ΣR = receipts + crash + settling + outstanding + orphaned + written off, exactly.
    pub balanced: bool,
}

/// The position at which a scan of all accounts resumes.
pub(super) type ScanCursor = (BudgetId, AccountSlot);

/// A resumable scan of all balances. Each account is read atomically, but the ledger may change between accounts.
#[derive(Clone, Debug, Default)]
pub struct BalanceScan {
    /// Restricts the scan to one budget.
    only: Option<BudgetId>,
    after: Option<ScanCursor>,
    /// The time up to which rolling budgets count as refilled, if it is later than the ledger's.
    pub now: WallMs,
    /// Rows by budget and window, summed over all users' accounts.
    rows: BTreeMap<(BudgetId, WindowId), LedgerRow>,
}

impl BalanceScan {
    /// A scan of one budget's accounts.
    pub fn of(budget: BudgetId) -> Self {
        Self { only: Some(budget), ..Self::default() }
    }

    /// The retained windows of every budget, oldest first.
    pub fn rows(self) -> Vec<LedgerRow> {
        self.rows.into_values().collect()
    }

    fn add(&mut self, row: LedgerRow) {
        match self.rows.get_mut(&(row.budget, row.window)) {
            Some(sum) => sum.add(&row),
            None => drop(self.rows.insert((row.budget, row.window), row)),
        }
    }
}

impl Ledger {
    /// Computes the balance of every budget's retained windows, oldest first.
    pub fn check(&self) -> Vec<LedgerRow> {
        let mut check = BalanceScan::default();
        self.scan_balances(&mut check, usize::MAX);
        check.rows()
    }

    /// Scans up to `max_accounts` more accounts. Returns whether the scan is complete.
    pub fn scan_balances(&self, check: &mut BalanceScan, max_accounts: usize) -> bool {
        let mut visited = 0;
        let mut after = check.after;
        for (cursor, budget_accounts, account) in
            self.accounts_after(check.only, check.after).take(max_accounts)
        {
            let (_budget, slot) = cursor;
            let open = budget_accounts.open_window(self.now) == Some(slot.1);
            check.add(row(budget_accounts, slot, open, account, &self.edges, self.clock_at(check.now)));
            (visited, after) = (visited + 1, Some(cursor));
        }
        check.after = after;
        visited < max_accounts
    }

    /// The accounts of all budgets or of `only` one, from the start or after the cursor.
    pub(super) fn accounts_after(
        &self,
        only: Option<BudgetId>,
        after: Option<ScanCursor>,
    ) -> impl Iterator<Item = (ScanCursor, &BudgetAccounts, &LedgerAccount)> {
        let (first, slot) = after.unzip();
        let budgets = self.budgets.iter_from(&first.or(only).unwrap_or_default());
        let budgets = budgets.take_while(move |(id, _accounts)| only.is_none_or(|only| **id == only));
        budgets.flat_map(move |(id, budget_accounts)| {
            let last_read = slot.filter(|_slot| first == Some(*id));
            budget_accounts
                .accounts
                .iter_from(&last_read.unwrap_or_default())
                .skip_while(move |(slot, _account)| Some(**slot) == last_read)
                .map(move |(slot, account)| ((*id, *slot), budget_accounts, &**account))
        })
    }
}

impl Ledger {
    /// Whether more than a twentieth of an account of `budget` is reserved at `now`. It reads at most `max_accounts`, which
    /// are a random sample, because users are ordered by their hashes.
    pub fn has_reserved_account(&self, budget: BudgetId, now: WallMs, max_accounts: usize) -> bool {
        self.accounts_after(Some(budget), None).take(max_accounts).any(|((_budget, slot), all, account)| {
            let balance = row(all, slot, true, account, &self.edges, self.clock);
            balance.has_much_reserved() && all.budget.window_end(slot.1).is_none_or(|end| now < end)
        })
    }

    /// The balance of one account's open window; `None` if no credit was requested in it yet.
    pub fn current_row(&self, account: BudgetId) -> Option<LedgerRow> {
        let budget_accounts = self.budgets.get(&account.budget())?;
        let window = budget_accounts.open_window(self.now)?;
        let standing = budget_accounts.read((account.user(), window))?;
        Some(row(budget_accounts, (account.user(), window), true, &standing, &self.edges, self.clock))
    }
}

impl LedgerRow {
    /// Whether the window has spending, a correction or much reserved credit. Every strict budget has grants, used or not.
    pub const fn is_used(&self) -> bool {
        self.spent.0 > 0 || self.corrected != 0 || self.has_much_reserved()
    }

    /// Lost edges leave their idle credit reserved, which matters from a twentieth of the limit.
    const fn has_much_reserved(&self) -> bool {
        self.orphaned.0 > self.limit.0 / 20
    }

    /// Turns the row of the account that holds idle users into their sum.
    fn set_idle_users(&mut self, idle: &IdleUsers, budget: &wire::catalog::Budget) {
        self.accounts = idle.users.len() as u64;
        self.limit = Amount(self.limit.0.saturating_mul(self.accounts));
        for (_user, own) in
            budget.user_limits.iter().filter(|(user, _limit)| idle.users.contains_key(&user.0))
        {
            self.limit = self.limit.saturating_sub(budget.limit).saturating_add(*own);
        }
        self.spent = saturating_amount(idle.spent);
        self.unspent = self.limit.saturating_sub(self.spent);
        self.left = if self.open { self.unspent.saturating_sub(self.orphaned) } else { Amount::ZERO };
    }

    fn add(&mut self, other: &Self) {
        let parts = [
            (&mut self.limit, other.limit),
            (&mut self.receipts, other.receipts),
            (&mut self.crash, other.crash),
            (&mut self.settling, other.settling),
            (&mut self.outstanding, other.outstanding),
            (&mut self.orphaned, other.orphaned),
            (&mut self.written_off, other.written_off),
            (&mut self.overrun, other.overrun),
            (&mut self.spent, other.spent),
            (&mut self.unspent, other.unspent),
            (&mut self.left, other.left),
        ];
        for (sum, part) in parts {
            *sum = sum.saturating_add(part);
        }
        self.accounts = self.accounts.saturating_add(other.accounts);
        self.granted = self.granted.saturating_add(other.granted);
        self.returned = self.returned.saturating_add(other.returned);
        self.corrected = self.corrected.saturating_add(other.corrected);
        self.balanced &= other.balanced;
    }
}

fn row(
    budget_accounts: &BudgetAccounts,
    (user, window): AccountSlot,
    open: bool,
    account: &LedgerAccount,
    edges: &BTreeMap<Name, EdgeIncarnations>,
    clock: LogMs,
) -> LedgerRow {
    let totals = account.idle.as_ref().map_or(account.totals, |idle| idle.totals);
    let mut settling = 0u128;
    let mut outstanding = 0u128;
    let mut orphaned = totals.unsettled;
    let mut written_off = 0u128;
    for (holder_id, holder) in &account.holders {
        settling += u128::from(holder.spent.0 - holder.receipts.0);
        let unspent = u128::from(holder.unspent().0);
        let is_active = edges.get(&holder_id.edge).is_some_and(|edge| edge.may_spend(holder_id.incarnation));
        let category = match (is_active, holder.lost) {
            (true, _) => &mut outstanding,
            (false, true) => &mut written_off,
            (false, false) => &mut orphaned,
        };
        *category += unspent;
    }
    let parts = totals.receipts + totals.crash + settling + outstanding + orphaned + written_off;
    // An account counts what a sealed window left unsettled against its limit, but nobody is known to have spent it.
    let unknown = if account.is_sealed() { totals.unsettled } else { 0 };
    let mut row = LedgerRow {
        budget: budget_accounts.budget.id,
        name: budget_accounts.budget.name.clone(),
        unit: budget_accounts.budget.unit,
        window,
        accounts: 1,
        open,
        limit: budget_accounts.budget.limit_of(user),
        granted: totals.granted,
        returned: totals.returned,
        receipts: saturating_amount(totals.receipts),
        crash: saturating_amount(totals.crash),
        settling: saturating_amount(settling),
        outstanding: saturating_amount(outstanding),
        orphaned: saturating_amount(orphaned),
        written_off: saturating_amount(written_off),
        overrun: saturating_amount(totals.overrun),
        corrected: totals.corrected,
        spent: account.spent().saturating_sub(saturating_amount(unknown)),
        unspent: budget_accounts
            .budget
            .limit_of(user)
            .saturating_sub(budget_accounts.counted_spending(account, clock)),
        left: if open { account.pool(account.limit(&budget_accounts.budget, user)) } else { Amount::ZERO },
        balanced: totals.granted.checked_sub(totals.returned) == Some(parts),
    };
    account.show_transit(&mut row);
    if let Some(idle) = &account.idle {
        row.set_idle_users(idle, &budget_accounts.budget);
    }
    row
}
