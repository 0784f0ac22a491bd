//! Splits and merges holds, for calls whose attempts are settled separately. No credit moves: each part stays reserved
//! until the hold that contains it is settled.

use base::{BudgetId, Incarnation};

use super::WalletHold;

impl WalletHold {
    /// The incarnation whose credit is held.
    pub const fn incarnation(&self) -> Option<Incarnation> {
        self.incarnation
    }

    /// Moves the parts under the chosen budgets into a new hold.
    pub fn split_off(&mut self, chosen: impl Fn(BudgetId) -> bool) -> Self {
        let parts = self.parts.extract_if(.., |part| chosen(part.budget)).collect();
        // An incarnation can close once it has no holds, so a later receipt must go to the current one.
        let incarnation = if self.parts.is_empty() { self.incarnation.take() } else { self.incarnation };
        Self { incarnation, parts }
    }

    /// Moves all parts of `other` into this hold, unless they belong to another incarnation, because a receipt has only
    /// one. Returns whether it did. `other` must be settled either way.
    pub fn absorb(&mut self, other: &mut Self) -> bool {
        if other.parts.is_empty() {
            return true;
        }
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
    fn a_hold_absorbs_one_that_needed_no_credit() {
        let mut wallet = wallet();
        grant(&mut wallet, ONE, 10);
        let mut call = held(&mut wallet, &[(ONE, Amount(5))]);
        assert!(call.absorb(&mut held(&mut wallet, &[])));
        assert_eq!(call.incarnation(), Some(FIRST));
    }

    #[test]
    fn a_hold_without_parts_settles_under_the_incarnation_that_is_current_then() {
        let mut wallet = wallet();
        grant(&mut wallet, ONE, 10);
        let mut call = held(&mut wallet, &[(ONE, Amount(5))]);
        assert_eq!(wallet.settle(call.split_off(|_all| true), &[]).incarnation, Some(FIRST));
        wallet.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation: Incarnation(2) });
        assert_eq!(wallet.settle(call, &[]).incarnation, Some(Incarnation(2)));
    }
}
