//! What operators decide about credit: an edge is lost, a budget's account is corrected.
//!
//! A decision is one entry of the log and is kept with who made it, when, why, and what it came to. Repeated under its
//! number it changes nothing, so that it may be asked for until an answer comes.
//!
//! A life that is lost gets nothing more. What it may have spent and did not tell counts as spent; nothing of it is
//! granted again, so that the law holds whether or not the edge still runs. A refund gives that credit back on the
//! operator's word. If the edge comes back all the same, its receipts and its last word go against what was written off;
//! beyond it, after a refund, they are a debt that comes before any new grant. Nothing is charged twice.

use std::collections::BTreeMap;

use base::{Amount, BudgetId, Incarnation, Name, Only, UserHash, WallMs, WindowId};
use serde::{Deserialize, Serialize};
use wire::catalog::{Budget, Window};

use super::account::{HolderId, LedgerAccount};
use super::{BudgetAccounts, IncarnationId, Ledger};

/// Decisions that are remembered, the latest ones.
const MAX_DECISIONS: usize = 10_000;

/// What an operator decides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// Of the operator's choice, for this decision alone.
    pub id: String,
    /// Who, as the certificate names them.
    pub by: String,
    /// Why, in the operator's words.
    pub reason: String,
    /// What.
    pub kind: DecisionKind,
}

/// Which account changes, and how.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DecisionKind {
    /// An edge never spends again what it holds.
    Lost {
        /// Which edge.
        edge: Name,
        /// Which life of it; `None`: all.
        incarnation: Option<Incarnation>,
        /// Whether what it did not tell as spent is granted again, instead of counting as spent.
        refund: bool,
    },
    /// More, or less, was spent than receipts say.
    Correct {
        /// Of which budget.
        budget: Name,
        /// In which window; `None`: the open one.
        window: Option<WindowId>,
        /// By how much, in the budget's unit.
        amount: Amount,
        /// Less was spent.
        credit: bool,
    },
    /// The same of one end user's account of a budget.
    CorrectUser {
        /// Of which budget.
        budget: Name,
        /// Whose account.
        user: UserHash,
        /// In which window; `None`: the open one.
        window: Option<WindowId>,
        /// By how much, in the budget's unit.
        amount: Amount,
        /// Less was spent.
        credit: bool,
    },
    /// Every account gets back what the crash of this incarnation charged it.
    RefundCrash(Only<2, IncarnationId>),
}

/// A decision, and what came of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecisionRecord {
    /// The ledger's time then.
    pub at: WallMs,
    /// What was decided.
    pub decision: Decision,
    /// The accounts that it changed.
    pub rows: Vec<DecisionEntry>,
}

/// What a decision changed of one budget and window, the accounts of all its users together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecisionEntry {
    /// Which budget, or whose account of it when one end user's was corrected.
    pub budget: BudgetId,
    /// Which window.
    pub window: WindowId,
    /// Whose credit; `None` in a correction.
    pub incarnation: Option<Incarnation>,
    /// How much was written off, refunded, charged or credited, in the budget's unit.
    pub amount: Amount,
}

/// Why a decision changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum DecisionError {
    /// No such edge ever registered.
    #[error("no edge {0} ever registered")]
    NoEdge(Name),
    /// No such budget is configured.
    #[error("no budget {0}")]
    NoBudget(Name),
    /// Nothing was ever granted of that window.
    #[error("nothing was granted of that window, or it is no longer kept")]
    NoWindow,
    /// A rolling budget needs no correction: what was spent comes free by itself.
    #[error("a rolling budget is not corrected: what was spent comes free as time passes")]
    Rolling,
    /// Each end user has an account, and none was named.
    #[error(
        "each user has an account of that budget; it is not corrected as a whole, but one user's at a time"
    )]
    UserRequired,
    /// The edge has no such life, or it has ended and all of it is settled.
    #[error("{0} has no life {1} that is not settled")]
    NoIncarnation(Name, Incarnation),
    /// More would be credited than was spent.
    #[error("only {} is spent in that window, in the budget's unit; no more can be credited", .0.0)]
    CreditExceedsSpend(Amount),
    /// An end user was named, and the budget has one account.
    #[error("that budget has one account, and none of each user")]
    NotPerUser,
    /// No more users can have an account.
    #[error("as many users as it can have an account of that budget already")]
    TooManyUsers,
}

impl Ledger {
    /// The decisions that are remembered, the latest last.
    pub fn decisions(&self) -> impl DoubleEndedIterator<Item = &DecisionRecord> {
        self.decisions.iter()
    }

    /// A budget that is configured, or was.
    #[must_use]
    pub fn budget(&self, id: BudgetId) -> Option<&Budget> {
        self.books.get(&id.budget()).map(|book| &book.budget)
    }

    /// Makes a decision, once.
    ///
    /// # Errors
    /// When it fits nothing; nothing is changed then.
    pub fn decide(&mut self, at: WallMs, decision: &Decision) -> Result<DecisionRecord, DecisionError> {
        if let Some(known) = self.decisions.iter().find(|decided| decided.decision.id == decision.id) {
            return Ok(known.clone());
        }
        let rows = match &decision.kind {
            DecisionKind::Lost { edge, incarnation, refund } => {
                self.mark_lost(edge, *incarnation, *refund)?
            }
            DecisionKind::Correct { budget, window, amount, credit } => {
                vec![self.correct(budget, None, *window, *amount, *credit)?]
            }
            DecisionKind::CorrectUser { budget, user, window, amount, credit } => {
                vec![self.correct(budget, Some(*user), *window, *amount, *credit)?]
            }
            DecisionKind::RefundCrash(Only(of)) => self.refund_crash(at, of)?,
        };
        let decided = DecisionRecord { at: self.now.max(at), decision: decision.clone(), rows };
        self.decisions.push_back(decided.clone());
        if self.decisions.len() > MAX_DECISIONS {
            self.decisions.pop_front();
        }
        Ok(decided)
    }

    /// The process that speaks for an edge, when its life is lost: it must register anew.
    #[must_use]
    pub fn lost_process(&self, edge: &Name) -> Option<u64> {
        self.edges.get(edge).and_then(super::EdgeIncarnations::lost_process)
    }

    fn mark_lost(
        &mut self,
        edge: &Name,
        life: Option<Incarnation>,
        refund: bool,
    ) -> Result<Vec<DecisionEntry>, DecisionError> {
        let of = self.edges.get_mut(edge).ok_or_else(|| DecisionError::NoEdge(edge.clone()))?;
        let incarnations = of.mark_lost(life);
        if let Some(none) = life.filter(|_named| incarnations.is_empty()) {
            return Err(DecisionError::NoIncarnation(edge.clone(), none));
        }
        let mut rows = Vec::new();
        for incarnation in incarnations {
            let holder_id = HolderId::new(edge, incarnation);
            for (id, book) in self.books.iter_mut() {
                let mut windows: BTreeMap<WindowId, Amount> = BTreeMap::new();
                for ((_user, window), account) in &mut book.accounts {
                    let amount = account.write_off(&holder_id, refund);
                    if amount > Amount::ZERO {
                        let sum = windows.entry(*window).or_default();
                        *sum = sum.saturating_add(amount);
                    }
                }
                let life = Some(incarnation);
                rows.extend(windows.into_iter().map(|(window, amount)| DecisionEntry {
                    budget: *id,
                    window,
                    incarnation: life,
                    amount,
                }));
            }
        }
        Ok(rows)
    }

    fn correct(
        &mut self,
        budget: &Name,
        user: Option<UserHash>,
        window: Option<WindowId>,
        amount: Amount,
        credit: bool,
    ) -> Result<DecisionEntry, DecisionError> {
        let (id, book) = self
            .books
            .iter_mut()
            .find(|(_id, book)| !book.removed && book.budget.name == *budget)
            .ok_or_else(|| DecisionError::NoBudget(budget.clone()))?;
        let user = user.map_or(0, |user| user.0);
        let window = book.correct(self.now, user, window, amount, credit)?;
        Ok(DecisionEntry { budget: id.of_user(user), window, incarnation: None, amount })
    }
}

impl BudgetAccounts {
    pub(super) fn correct(
        &mut self,
        now: WallMs,
        user: u64,
        window: Option<WindowId>,
        amount: Amount,
        credit: bool,
    ) -> Result<WindowId, DecisionError> {
        if matches!(self.budget.window, Window::Rolling { .. }) {
            return Err(DecisionError::Rolling);
        }
        match (self.budget.is_per_user(), user) {
            (true, 0) => return Err(DecisionError::UserRequired),
            (false, 1..) => return Err(DecisionError::NotPerUser),
            (true, 1..) | (false, 0) => {}
        }
        let open = self.budget.window_at(now);
        let window = window.unwrap_or(open);
        let fresh = LedgerAccount::default();
        let spent = self.accounts.get(&(user, window)).unwrap_or(&fresh).spent();
        if window != open && !self.accounts.contains_key(&(user, window)) {
            return Err(DecisionError::NoWindow);
        }
        if credit && amount > spent {
            return Err(DecisionError::CreditExceedsSpend(spent));
        }
        if !self.has_capacity((user, window)) {
            return Err(DecisionError::TooManyUsers);
        }
        self.accounts.entry((user, window)).or_default().correct(amount, credit);
        Ok(window)
    }
}

impl LedgerAccount {
    /// A holder never spends again; what it did not tell as spent counts so from now on, or comes back. How much that is,
    /// beyond what was decided before.
    fn write_off(&mut self, holder_id: &HolderId, refund: bool) -> Amount {
        let Some(holder) = self.holders.get_mut(holder_id) else { return Amount::ZERO };
        let before = std::mem::replace(&mut holder.lost, true);
        let unspent = holder.unspent();
        if !refund {
            return if before { Amount::ZERO } else { unspent };
        }
        holder.returned = holder.returned.saturating_add(unspent);
        holder.refunded = holder.refunded.saturating_add(unspent);
        self.totals.returned += u128::from(unspent.0);
        unspent
    }

    fn correct(&mut self, amount: Amount, credit: bool) {
        let amount = i128::from(amount.0);
        self.totals.corrected += if credit { -amount } else { amount };
    }
}

#[cfg(test)]
mod tests;
