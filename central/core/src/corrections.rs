//! Changes of budgets' spending that no receipt explains, as rows for reports.
//!
//! A request counts in several budgets, so one amount may be corrected in each of them. Corrections with the same cause are
//! therefore kept together, and their rows count no dollar twice.

pub(crate) mod overlap;
mod repricing;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base::{BudgetId, WallMs, WindowId};
use serde::{Deserialize, Serialize};
use wire::ledger::Receipt;

pub use self::repricing::{MAX_REPRICED, Repricer, Repricing, RepricingTerms};

/// Beyond this many rows, the corrections that are older than [`MIN_RETENTION_MS`] are dropped.
pub const MAX_ROWS: usize = 200_000;
/// The default retention of hourly totals.
const MIN_RETENTION_MS: u64 = 400 * 86_400_000;

/// Nano-dollars that were added to the spending of accounts in their windows, or taken from it.
pub type AccountChanges = BTreeMap<(BudgetId, WindowId), i64>;

/// One line of a correction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorrectionRow {
    /// The time and the dimensions under which it counts. This has no usage and no cost.
    pub like: Receipt,
    /// In nano-dollars; negative for a credit.
    pub amount: i64,
}

/// The corrections that have one cause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Correction {
    pub(crate) cause: String,
    /// When the first of them was made.
    pub(crate) made: WallMs,
    pub(crate) accounts: AccountChanges,
    pub(crate) rows: Vec<CorrectionRow>,
    /// Set for a repricing, whose `accounts` are not kept.
    pub(crate) terms: Option<RepricingTerms>,
}

/// The corrections since format level 5, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Corrections {
    all: VecDeque<Arc<Correction>>,
    repricings: u64,
}

impl Corrections {
    pub fn rows(&self) -> impl Iterator<Item = &CorrectionRow> {
        self.all.iter().flat_map(|correction| &correction.rows)
    }

    /// The number of repricings so far.
    pub const fn repricings(&self) -> u64 {
        self.repricings
    }

    /// Removes the correction of this cause that was made at `since` or later.
    pub(crate) fn take(&mut self, cause: &str, since: WallMs) -> Option<Correction> {
        let found = self.all.iter().rposition(|known| known.cause == cause && known.made >= since)?;
        self.all.remove(found).map(Arc::unwrap_or_clone)
    }

    pub(crate) fn insert(&mut self, correction: Correction) {
        self.make_room(correction.rows.len(), correction.made);
        self.repricings += u64::from(correction.terms.is_some());
        let position = self.all.partition_point(|known| known.made <= correction.made);
        self.all.insert(position, Arc::new(correction));
    }

    /// Drops old corrections if that is needed for `more` rows. Returns whether these fit.
    pub(crate) fn make_room(&mut self, more: usize, now: WallMs) -> bool {
        let mut count = self.all.iter().map(|known| known.rows.len()).sum::<usize>().saturating_add(more);
        let is_old = |oldest: &mut Arc<Correction>| {
            now.as_millis().saturating_sub(oldest.made.as_millis()) > MIN_RETENTION_MS
        };
        while count > MAX_ROWS
            && let Some(oldest) = self.all.pop_front_if(is_old)
        {
            count -= oldest.rows.len();
        }
        count <= MAX_ROWS
    }
}

/// Adds an amount to an account's change.
pub(crate) fn add_change(changes: &mut AccountChanges, account: (BudgetId, WindowId), amount: i128) {
    let sum = changes.entry(account).or_default();
    let exact = i128::from(*sum).saturating_add(amount);
    *sum = i64::try_from(exact).unwrap_or(if exact < 0 { -i64::MAX } else { i64::MAX });
}
