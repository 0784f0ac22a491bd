//! The wallet's leases as records for a central tier that has lost log entries.

use base::{Amount, BudgetId, Incarnation, WindowId};
use wire::recovery::LeaseRecord;

use super::Wallet;
use super::account::LeaseAccount;

impl Wallet {
    /// The incarnations that central has not closed, in ascending order.
    pub fn open_incarnations(&self) -> impl Iterator<Item = Incarnation> {
        self.former.keys().copied().chain(self.current)
    }

    /// The leases of all those incarnations. `receipted` equals `spent`: the caller subtracts the receipts in its spool.
    #[must_use]
    pub fn lease_records(&self) -> Vec<LeaseRecord> {
        let mut records = Vec::new();
        for (incarnation, former) in &self.former {
            records.extend(former.accounts.iter().map(|(key, account)| record(*incarnation, *key, account)));
        }
        let Some(current) = self.current else { return records };
        for (budget, state) in &self.budgets {
            let open = state.open().map(|(window, _account)| window);
            let total = state.status().last_grant.map_or(Amount::ZERO, |balance| balance.spent);
            records.extend(state.accounts().map(|(window, account)| LeaseRecord {
                mesh_spent: if open == Some(window) { total } else { Amount::ZERO },
                ..record(current, (*budget, window), account)
            }));
        }
        records
    }
}

fn record(
    incarnation: Incarnation,
    (budget, window): (BudgetId, WindowId),
    account: &LeaseAccount,
) -> LeaseRecord {
    let (leased, spent) = (account.granted().saturating_sub(account.returned_durably()), account.spent());
    LeaseRecord { incarnation, budget, window, leased, spent, receipted: spent, mesh_spent: Amount::ZERO }
}
