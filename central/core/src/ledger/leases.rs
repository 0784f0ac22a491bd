//! Listing of leases for operators: one row per account, window and edge incarnation.

use base::{Amount, BudgetId, Incarnation, Name, Unit, WallMs, WindowId};

use super::account::LedgerAccount;
use super::rows::ScanCursor;
use super::{BudgetAccounts, Ledger};

/// The lease of one edge incarnation on one account and window, in the budget's unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRow {
    pub budget: BudgetId,
    /// The budget's name.
    pub name: Name,
    pub unit: Unit,
    /// The end user's hash; 0 unless the budget is per user.
    pub user: u64,
    pub window: WindowId,
    pub edge: Name,
    pub incarnation: Incarnation,
    /// Whether the incarnation may still get credit. The credit of an inactive one counts as used until the window
    /// ends.
    pub is_active: bool,
    /// Whether an operator declared the incarnation lost. Its unspent credit then counts as spent.
    pub lost: bool,
    /// Credit refunded by an operator; included in `returned`.
    pub refunded: Amount,
    /// Total granted.
    pub granted: Amount,
    /// Total reported as spent.
    pub spent: Amount,
    /// Total returned.
    pub returned: Amount,
    /// Credit held by its calls or available to them, according to its reports.
    pub unspent: Amount,
    /// The edge's target for its unspent credit.
    pub demand: Amount,
    /// Credit that its waiting call lacks.
    pub shortfall: Amount,
    /// The ledger's time at its last request; zero if there was none.
    pub last_seen: WallMs,
}

/// A resumable scan of all leases. Each account is read atomically, but the ledger may change between accounts.
#[derive(Clone, Debug, Default)]
pub struct LeaseScan {
    /// Restricts the scan to one budget.
    only: Option<BudgetId>,
    after: Option<ScanCursor>,
    /// The leases found so far, ordered by budget, user and window.
    pub rows: Vec<LeaseRow>,
}

impl LeaseScan {
    /// A scan of one budget's leases.
    pub fn of(budget: BudgetId) -> Self {
        Self { only: Some(budget), ..Self::default() }
    }
}

impl Ledger {
    /// All leases, including holders that only request credit, ordered by budget, user and window.
    pub fn leases(&self) -> impl Iterator<Item = LeaseRow> {
        self.accounts_after(None, None)
            .flat_map(|(cursor, budget_accounts, account)| self.holders(cursor, budget_accounts, account))
    }

    /// The leases of one account, in all windows.
    pub fn leases_of(&self, account: BudgetId) -> impl Iterator<Item = LeaseRow> {
        let id = account.budget();
        let user = account.user();
        let budget_accounts = self.budgets.get(&id).into_iter();
        let accounts = budget_accounts.flat_map(move |budget_accounts| {
            let windows = budget_accounts
                .accounts
                .iter_from(&(user, WindowId::default()))
                .take_while(move |(slot, _)| slot.0 == user);
            windows.map(move |(slot, account)| (*slot, budget_accounts, account))
        });
        accounts.flat_map(move |(slot, budget_accounts, account)| {
            self.holders((id, slot), budget_accounts, account)
        })
    }

    /// Scans up to `max_accounts` more accounts. Returns whether the scan is complete.
    pub fn scan_leases(&self, listing: &mut LeaseScan, max_accounts: usize) -> bool {
        let mut visited = 0;
        let mut after = listing.after;
        for (cursor, budget_accounts, account) in
            self.accounts_after(listing.only, listing.after).take(max_accounts)
        {
            listing.rows.extend(self.holders(cursor, budget_accounts, account));
            (visited, after) = (visited + 1, Some(cursor));
        }
        listing.after = after;
        visited < max_accounts
    }

    fn holders<'a>(
        &'a self,
        (_budget, (user, window)): ScanCursor,
        budget_accounts: &'a BudgetAccounts,
        account: &'a LedgerAccount,
    ) -> impl Iterator<Item = LeaseRow> + 'a {
        account.holders.iter().map(move |(holder_id, holder)| LeaseRow {
            budget: budget_accounts.budget.id,
            name: budget_accounts.budget.name.clone(),
            unit: budget_accounts.budget.unit,
            user,
            window,
            edge: holder_id.edge.clone(),
            incarnation: holder_id.incarnation,
            is_active: self
                .edges
                .get(&holder_id.edge)
                .is_some_and(|edge| edge.may_spend(holder_id.incarnation)),
            lost: holder.lost,
            refunded: holder.refunded,
            granted: holder.granted,
            spent: holder.spent,
            returned: holder.returned,
            unspent: holder.unspent(),
            demand: holder.demand,
            shortfall: holder.shortfall,
            last_seen: holder.last_seen,
        })
    }
}
