//! Keeps an edge from spending credit that debt, or a lowered limit, has taken the place of.

use std::time::Duration;

use base::{Amount, Mono};

use super::BudgetState;
use crate::wallet::HoldPart;

/// Central learns of debt from receipts, which may arrive this long after its next reply.
const RECEIPT_DELAY: Duration = Duration::from_secs(5);

/// The least that the open window has spent: central's figure, and the cost of the calls that have ended here since.
#[derive(Debug, Default)]
pub(super) struct KnownSpending {
    pub(super) amount: Amount,
    /// Until this time, a reply may lack this edge's debt.
    debt_pending_until: Option<Mono>,
}

impl KnownSpending {
    pub(super) const fn has_new_debt(&self) -> bool {
        self.debt_pending_until.is_some()
    }

    pub(super) fn on_reply(&mut self, spent: Amount, now: Mono) {
        let pending = self.debt_pending_until.filter(|until| now < *until && spent < self.amount);
        self.debt_pending_until = pending.map(|until| until.min(now + RECEIPT_DELAY));
        if pending.is_none() {
            self.amount = spent;
        }
    }
}

impl BudgetState {
    /// Counts the whole cost of a call, of which its hold may cover only a part.
    pub(in crate::wallet) fn count_spending(&mut self, part: &HoldPart, cost: Amount) {
        if self.hard_limit().is_some() && self.open().is_some_and(|(window, _account)| window == part.window)
        {
            self.known_spending.amount = self.known_spending.amount.saturating_add(cost);
            if cost > part.amount {
                self.known_spending.debt_pending_until = Some(Mono::FAR);
            }
        }
    }

    fn hard_limit(&self) -> Option<Amount> {
        let terms = self.terms.as_ref().filter(|terms| terms.overdraft.is_none() && !terms.is_rolling())?;
        Some(self.balance.map_or(terms.limit, |balance| balance.limit))
    }

    /// The most that is left of a strict budget with a fixed window. Any other has no such bound.
    pub(in crate::wallet) fn left(&self) -> Amount {
        self.hard_limit().map_or(Amount(u64::MAX), |limit| limit.saturating_sub(self.known_spending.amount))
    }

    /// Whether what is left pays for a new hold of `amount` beside those in progress.
    pub(in crate::wallet) fn has_room_for(&self, amount: Amount) -> bool {
        !self.is_over_limit() || self.status().held.saturating_add(amount) <= self.left()
    }

    /// Whether nothing is left, or less than this edge's credit.
    pub(super) fn is_over_limit(&self) -> bool {
        self.unspent().max(Amount(1)) > self.left()
    }
}
