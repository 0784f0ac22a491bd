//! Renews standing credit without waiting for a call.
//!
//! Credit belongs to an incarnation, so a restart returns all of it. The wallet remembers how much each account had, from the
//! journal or from the incarnation that just ended, and requests that amount again under the new one. The amounts only size
//! requests: central grants them like any others, and they are bounded by the same share of what remains of the budget.

use base::{Amount, Feature, Mono};

use super::Wallet;

impl Wallet {
    /// Remembers the unspent credit of the current incarnation, which is about to end. `level` is the mesh's.
    pub(super) fn remember_standing_credit(&mut self, level: u16) {
        if !Feature::StandingCredit.exists_at(level) {
            return self.renewals.clear();
        }
        let unspent = self.budgets.iter().map(|(id, line)| (*id, line.unspent()));
        self.renewals.extend(unspent.filter(|(_id, amount)| *amount > Amount::ZERO));
    }

    /// Starts to renew up to `limit` remembered accounts. Accounts that are no longer configured are dropped.
    pub(super) fn start_renewals(&mut self, limit: usize, now: Mono) {
        if !self.start_is_durable || self.settings.is_empty() || base::mutant!(StandingNotRenewed) {
            return;
        }
        for _started in 0..limit {
            let Some((id, amount)) = self.renewals.pop_first() else { return };
            self.activate(&[(id, amount)]);
            if let Some(line) = self.budgets.get_mut(&id) {
                line.demand.inherit(amount, now);
                line.renew(now);
            }
        }
    }
}
