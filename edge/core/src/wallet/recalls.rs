//! Statistics on central's recalls of credit.

use std::collections::BTreeMap;

use base::{Amount, BudgetId};

use super::Wallet;

/// Recall counters of one budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecallStats {
    /// The number of recalls that central started.
    pub times: u64,
    /// Credit returned because of recalls, in the budget's unit.
    pub credit: Amount,
}

impl RecallStats {
    pub(super) const fn record_recall(&mut self) {
        self.times = self.times.saturating_add(1);
    }

    pub(super) fn record_return(&mut self, credit: Amount) {
        self.credit = self.credit.saturating_add(credit);
    }

    /// Adds these counters to the sums of the account's budget.
    pub(super) fn add_to(self, account: BudgetId, sums: &mut BTreeMap<BudgetId, Self>) {
        if self != Self::default() {
            let sum = sums.entry(account.budget()).or_default();
            sum.times = sum.times.saturating_add(self.times);
            sum.record_return(self.credit);
        }
    }
}

impl Wallet {
    /// Takes the recall counters accumulated since the last call, by budget.
    pub fn take_recalls(&mut self) -> BTreeMap<BudgetId, RecallStats> {
        let mut sums = self.users.take_recalls();
        for (account, state) in &mut self.budgets {
            std::mem::take(&mut state.recalls).add_to(*account, &mut sums);
        }
        sums
    }
}
