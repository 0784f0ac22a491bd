//! Idle credit: standing credit of a strict budget that has had no call, so that its first ones outlast central.
//!
//! Two edges of each region keep it, chosen for each budget by rendezvous hashing. The others get it from them by a transfer.
//! The number of leases therefore does not depend on the number of a region's edges.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Amount, BudgetId, Mono, Name};

use super::Wallet;
use crate::strategy::mix;

/// The edges of a region that keep a budget's idle credit. One may be lost together with central.
const HOLDERS: usize = 2;
/// Maximum budgets whose idle credit one edge keeps.
const MAX_BUDGETS: usize = 10_000;
/// A review follows the last change of budgets or edges by this long. Changes then share log entries, and no credit is
/// leased for a configuration that is still being applied, or for a region whose edges are still starting.
const REVIEW_DELAY: Duration = Duration::from_secs(5);
/// The longest delay, however often they change.
const MAX_REVIEW_DELAY: Duration = Duration::from_secs(10);
const REVIEWS_PER_TICK: usize = 256;
/// One edge keeps at most the limit divided by the first, and all together by the second.
const SHARE_DIVISORS: (u64, u64) = (100, 20);

/// The edges that share credit with this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreditRegion {
    pub own: Name,
    /// The other edges of the region.
    pub siblings: Vec<Name>,
    /// The number of regions that have edges.
    pub regions: usize,
}

/// The budgets whose idle credit this edge keeps.
#[derive(Debug, Default)]
pub(super) struct IdleCredit {
    region: Option<CreditRegion>,
    kept: BTreeSet<BudgetId>,
    unreviewed: BTreeSet<BudgetId>,
    /// The end of [`REVIEW_DELAY`]. A change clears it, and the next tick sets it again.
    quiet_at: Option<Mono>,
    /// The latest start of the review.
    review_by: Option<Mono>,
}

impl IdleCredit {
    pub(super) fn has_siblings(&self) -> bool {
        self.region.as_ref().is_some_and(|region| !region.siblings.is_empty())
    }

    /// Notes budgets that were added, edited or removed. Credit that an edit no longer allows is returned at once.
    pub(super) fn note_configured(&mut self, budgets: &[BudgetId]) {
        self.note_changed(budgets.iter().copied());
        if budgets.iter().any(|id| self.kept.contains(id)) {
            self.review_by = Some(Mono::ZERO);
        } else if !budgets.is_empty() {
            self.quiet_at = None;
        }
    }

    /// Notes budgets whose idle credit may have to change.
    pub(super) fn note_changed(&mut self, budgets: impl Iterator<Item = BudgetId>) {
        if self.region.is_some() {
            self.unreviewed.extend(budgets);
        }
    }

    /// The most that this edge keeps of a budget with this limit.
    fn share(&self, budget: BudgetId, limit: Amount) -> Amount {
        let Some(region) = self.region.as_ref().filter(|_region| self.kept.len() < MAX_BUDGETS) else {
            return Amount::ZERO;
        };
        let own = rank(budget, &region.own);
        if region.siblings.iter().filter(|sibling| rank(budget, sibling) > own).count() >= HOLDERS {
            return Amount::ZERO;
        }
        Amount(limit.0 / SHARE_DIVISORS.0.max(SHARE_DIVISORS.1 * (HOLDERS * region.regions) as u64))
    }
}

impl Wallet {
    /// Sets the edge's region. With `None` it keeps no idle credit and asks no other edge.
    pub fn set_region(&mut self, region: Option<CreditRegion>) {
        if self.idle.region != region {
            self.idle.region = region;
            self.idle.quiet_at = None;
            self.idle.unreviewed.extend(self.settings.ids());
        }
    }

    /// Requests or returns the idle credit of some budgets that are due.
    pub(super) fn review_idle_credit(&mut self, now: Mono) {
        if self.idle.unreviewed.is_empty() || base::mutant!(StandingNotRenewed) {
            self.idle.quiet_at = None;
            self.idle.review_by = None;
            return;
        }
        let quiet_at = *self.idle.quiet_at.get_or_insert(now + REVIEW_DELAY);
        if now < quiet_at.min(*self.idle.review_by.get_or_insert(now + MAX_REVIEW_DELAY)) {
            return;
        }
        // Later changes do not pause a review that has started.
        self.idle.review_by = Some(now);
        for _review in 0..REVIEWS_PER_TICK {
            let Some(id) = self.idle.unreviewed.pop_first() else { return };
            let was_kept = self.idle.kept.remove(&id);
            let terms = self.settings.get(id);
            let amount =
                terms.map_or(Amount::ZERO, |terms| terms.idle_credit.min(self.idle.share(id, terms.limit)));
            if amount > Amount::ZERO {
                self.idle.kept.insert(id);
            } else if !was_kept {
                continue;
            }
            if self
                .budgets
                .get(&id)
                .is_none_or(|state| state.idle_credit != amount || state.unspent() < amount)
            {
                let state = self.budget_state(id);
                state.idle_credit = amount;
                state.renew(now);
            }
        }
    }
}

fn rank(budget: BudgetId, edge: &Name) -> u64 {
    let bytes = edge.as_str().bytes().chain(budget.0.to_le_bytes());
    bytes.fold(0, |hash, byte| mix(hash ^ u64::from(byte)))
}
