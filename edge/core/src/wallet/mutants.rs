//! Faults that the simulator can inject into the wallet (`base::mutant`). They never run otherwise.

use base::{Amount, BudgetId};

use super::Wallet;

impl Wallet {
    /// Injected fault: takes the available parts of a hold that does not fit completely.
    pub(super) fn take_some(&mut self, amounts: &[(BudgetId, Amount)]) {
        for (budget, amount) in amounts {
            let fits = self.part(*budget, *amount).is_some_and(|part| part.amount == *amount);
            if let Some(state) = self.budgets.get_mut(budget).filter(|_line| fits) {
                state.take(*amount);
            }
        }
    }
}
