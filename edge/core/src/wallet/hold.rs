//! Dividing and joining holds, for calls whose attempts are paid one by one. No credit moves: each part stays held
//! until the hold that has it is settled.

use base::{BudgetId, Incarnation};

use super::WalletHold;

impl WalletHold {
    /// The incarnation whose credit it holds.
    #[must_use]
    pub const fn incarnation(&self) -> Option<Incarnation> {
        self.incarnation
    }

    /// Moves what is held under the chosen budgets into a hold of its own.
    pub fn split_off(&mut self, chosen: impl Fn(BudgetId) -> bool) -> Self {
        let parts = self.parts.extract_if(.., |part| chosen(part.budget)).collect();
        // An incarnation closes once nothing of it is held; a later receipt must go to the current one.
        let incarnation = if self.parts.is_empty() { self.incarnation.take() } else { self.incarnation };
        Self { incarnation, parts }
    }

    /// Takes over all parts of `other`, unless they are of another incarnation, since a receipt belongs to one. Says
    /// whether it did; `other` must be settled either way.
    pub fn absorb(&mut self, other: &mut Self) -> bool {
        let fits = self.parts.is_empty() || self.incarnation == other.incarnation;
        if fits {
            self.incarnation = other.incarnation;
            self.parts.append(&mut other.parts);
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use base::{Amount, Era, Incarnation};
    use wire::control::Welcome;

    use crate::wallet::tests::{FIRST, ONE, grant, held, wallet};

    #[test]
    fn a_hold_without_parts_settles_under_the_incarnation_that_is_current_then() {
        let mut wallet = wallet();
        grant(&mut wallet, ONE, 10);
        let mut call = held(&mut wallet, &[(ONE, Amount(5))]);
        assert_eq!(wallet.settle(call.split_off(|_all| true), &[]).incarnation, Some(FIRST));
        wallet.welcome(&Welcome { level: 1, era: Era(0), incarnation: Incarnation(2) });
        assert_eq!(wallet.settle(call, &[]).incarnation, Some(Incarnation(2)));
    }
}
