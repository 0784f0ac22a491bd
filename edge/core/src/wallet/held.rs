//! Dividing and joining holds, for calls whose attempts are paid one by one. No credit moves: each part stays held
//! until the hold that has it is settled.

use base::BudgetId;

use super::Held;

impl Held {
    /// Moves what is held under the chosen budgets into a hold of its own.
    pub fn split_off(&mut self, chosen: impl Fn(BudgetId) -> bool) -> Self {
        let parts = self.parts.extract_if(.., |part| chosen(part.budget)).collect();
        Self { incarnation: self.incarnation, parts }
    }

    /// Takes over all parts of `other`, unless they are of another incarnation, since a receipt belongs to one. Says
    /// whether it did; `other` must be settled either way.
    pub fn absorb(&mut self, other: &mut Self) -> bool {
        let fits = self.incarnation == other.incarnation;
        if fits {
            self.parts.append(&mut other.parts);
        }
        fits
    }
}
