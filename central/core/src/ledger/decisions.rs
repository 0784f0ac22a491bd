//! Operators' decisions about credit: declaring an edge lost, correcting an account, and refunding a crash.
//!
//! A decision is one log entry, recorded with its author, time, reason and result. Repeating it with the same ID
//! changes nothing, so a client can retry until it gets a response.
//!
//! A lost incarnation gets no more grants. Its unreported credit stays reserved, so the ledger's invariants hold whether or
//! not the edge still runs. Below level 5 it is written off instead, and counts as spent. With a refund, the operator
//! returns that credit to the pool. If the edge comes back anyway, its receipts and final report settle its credit.
//! After a refund they become a debt that is charged before any new grant. Nothing is charged twice.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Amount, BudgetId, Incarnation, Name, Only, UserHash, WallMs, WindowId};
use serde::{Deserialize, Serialize};
use wire::catalog::{Budget, Window};

use super::account::{HolderId, Lease, LedgerAccount};
use super::{BudgetAccounts, IncarnationId, Ledger};
use crate::corrections::{AccountChanges, MAX_ROWS, Repricing, add_change};

/// Number of recent decisions that are retained.
const MAX_DECISIONS: usize = 10_000;

/// An operator's decision about credit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// A unique ID chosen by the operator, which makes retries idempotent.
    pub id: String,
    /// The operator's name from the client certificate.
    pub by: String,
    pub reason: String,
    pub kind: DecisionKind,
}

/// The change that a decision makes to the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DecisionKind {
    /// Declares that an edge will never spend the credit it holds.
    Lost {
        edge: Name,
        /// `None` means all incarnations.
        incarnation: Option<Incarnation>,
        /// Whether credit that was not reported as spent returns to the pool instead of being written off.
        refund: bool,
    },
    /// Corrects the amount spent, when it differs from the receipts.
    Correct {
        budget: Name,
        /// `None` means the open window.
        window: Option<WindowId>,
        /// In the budget's unit.
        amount: Amount,
        /// Whether to subtract the amount instead of adding it.
        credit: bool,
    },
    /// Like `Correct`, for one end user's account of a per-user budget.
    CorrectUser {
        budget: Name,
        user: UserHash,
        /// `None` means the open window.
        window: Option<WindowId>,
        /// In the budget's unit.
        amount: Amount,
        /// Whether to subtract the amount instead of adding it.
        credit: bool,
    },
    /// Refunds this incarnation's crash charges to every account.
    RefundCrash(#[serde(with = "Only::<2>")] IncarnationId),
    /// Like `Lost` for an edge and an incarnation, but the credit stays reserved and does not count as spent.
    Reserve(#[serde(with = "Only::<5>")] (Name, Option<Incarnation>)),
    /// Corrects every account that a model's requests were charged to at a wrong price.
    Reprice(#[serde(with = "Only::<5>")] Box<Repricing>),
}

impl DecisionKind {
    /// The decision as the ledger retains it: a repricing without its accounts and rows.
    pub fn recorded(&self) -> Self {
        let Self::Reprice(whole) = self else { return self.clone() };
        Self::Reprice(Box::new(Repricing {
            model: whole.model.clone(),
            terms: whole.terms.clone(),
            amount: whole.amount,
            accounts: AccountChanges::new(),
            rows: Vec::new(),
        }))
    }

    /// The edge that the decision declares lost.
    pub const fn lost_edge(&self) -> Option<&Name> {
        match self {
            Self::Lost { edge, .. } | Self::Reserve((edge, _)) => Some(edge),
            _other => None,
        }
    }
}

/// An applied decision and its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecisionRecord {
    /// The ledger's time when it was applied.
    pub at: WallMs,
    pub decision: Decision,
    /// The accounts that the decision changed.
    pub rows: Vec<DecisionEntry>,
}

/// The effect of a decision on one budget and window, summed over all users' accounts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecisionEntry {
    /// The budget, or the end user's account if only that was corrected.
    pub budget: BudgetId,
    pub window: WindowId,
    /// The incarnation whose credit changed; `None` for a correction.
    pub incarnation: Option<Incarnation>,
    /// The amount reserved, written off, refunded, charged or credited, in the budget's unit.
    pub amount: Amount,
}

/// The reason why a decision cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum DecisionError {
    /// No such edge ever registered.
    #[error("no edge {0} ever registered")]
    NoEdge(Name),
    /// No such budget is configured.
    #[error("no budget {0}")]
    NoBudget(Name),
    /// Nothing was granted in that window, or it is no longer retained.
    #[error("nothing was granted in that window, or it is no longer retained")]
    NoWindow,
    /// A rolling budget needs no correction, because it refills by itself.
    #[error("a rolling budget cannot be corrected: it refills over time")]
    Rolling,
    /// The budget is per user, and no user was named.
    #[error("that budget has an account per user; name the user whose account to correct")]
    UserRequired,
    /// The edge has no such incarnation, or it has ended and is fully settled.
    #[error("{0} has no unsettled incarnation {1}")]
    NoIncarnation(Name, Incarnation),
    /// The credit exceeds the amount spent.
    #[error(
        "the credit is more than was spent in that window; `portolan budgets ledger check` shows the spending"
    )]
    CreditExceedsSpend(Amount),
    /// An end user was named, but the budget is not per user.
    #[error("that budget has a single account, not one per user")]
    NotPerUser,
    #[error("that budget has reached its maximum number of user accounts")]
    TooManyUsers,
    #[error("another repricing was made meanwhile; repeat this one")]
    OutdatedRepricing,
    #[error(
        "the corrections of the last 400 days would have more than {MAX_ROWS} rows; use `portolan budgets correct`"
    )]
    TooManyCorrections,
}

impl Ledger {
    /// The retained decisions, oldest first.
    pub fn decisions(&self) -> impl DoubleEndedIterator<Item = &DecisionRecord> {
        self.decisions.iter().map(Arc::as_ref)
    }

    /// Looks up a budget, even if it was removed.
    pub fn budget(&self, id: BudgetId) -> Option<&Budget> {
        self.budgets.get(&id.budget()).map(|budget_accounts| &budget_accounts.budget)
    }

    /// Applies a decision. Repeating its ID returns the earlier result. The open window of a correction is the one at `at`.
    ///
    /// # Errors
    /// A [`DecisionError`] if the decision cannot be applied. The ledger is then unchanged.
    pub fn decide(&mut self, at: WallMs, decision: &Decision) -> Result<DecisionRecord, DecisionError> {
        self.decide_in(self.now.max(at), at, decision)
    }

    /// Like [`Self::decide`], as release 0.1.0 does it: the open window is the one at the last report of an edge.
    pub(crate) fn decide_at_level_1(
        &mut self,
        at: WallMs,
        decision: &Decision,
    ) -> Result<DecisionRecord, DecisionError> {
        self.decide_in(self.now, at, decision)
    }

    fn decide_in(
        &mut self,
        open_at: WallMs,
        at: WallMs,
        decision: &Decision,
    ) -> Result<DecisionRecord, DecisionError> {
        if let Some(known) = self.decisions().find(|decided| decided.decision.id == decision.id) {
            return Ok(known.clone());
        }
        let rows = match &decision.kind {
            DecisionKind::Lost { edge, incarnation, refund } => {
                self.mark_lost(edge, *incarnation, |account, holder_id| {
                    account.write_off(holder_id, *refund)
                })?
            }
            DecisionKind::Reserve((edge, incarnation)) => {
                self.mark_lost(edge, *incarnation, |account, holder_id| {
                    let lease = account.holders.get(holder_id).filter(|lease| !lease.lost);
                    lease.map_or(Amount::ZERO, Lease::unspent)
                })?
            }
            DecisionKind::Correct { budget, window, amount, credit } => {
                vec![self.correct(open_at, (budget, None), *window, *amount, *credit)?]
            }
            DecisionKind::CorrectUser { budget, user, window, amount, credit } => {
                vec![self.correct(open_at, (budget, Some(*user)), *window, *amount, *credit)?]
            }
            DecisionKind::RefundCrash(of) => self.refund_crash(at, of)?,
            DecisionKind::Reprice(repricing) => self.adjust(open_at, &repricing.accounts),
        };
        let decision = Decision { kind: decision.kind.recorded(), ..decision.clone() };
        let decided = DecisionRecord { at: self.now.max(at), decision, rows };
        self.decisions.push_back(Arc::new(decided.clone()));
        if self.decisions.len() > MAX_DECISIONS {
            self.decisions.pop_front();
        }
        Ok(decided)
    }

    /// Boot ID of the edge's process if its current incarnation is lost. That process must register again.
    pub fn lost_process(&self, edge: &Name) -> Option<u64> {
        self.edges.get(edge).and_then(super::EdgeIncarnations::lost_process)
    }

    /// Whether central expects no further credit or receipts from `edge`.
    pub fn is_settled(&self, edge: &Name) -> bool {
        self.edges.get(edge).is_none_or(super::EdgeIncarnations::is_settled)
    }

    /// `settle` deals with the credit that an incarnation has of an account, and returns its amount.
    fn mark_lost(
        &mut self,
        edge: &Name,
        life: Option<Incarnation>,
        settle: impl Fn(&mut LedgerAccount, &HolderId) -> Amount,
    ) -> Result<Vec<DecisionEntry>, DecisionError> {
        let of = self.edges.get_mut(edge).ok_or_else(|| DecisionError::NoEdge(edge.clone()))?;
        let incarnations = of.mark_lost(life);
        if let Some(none) = life.filter(|_named| incarnations.is_empty()) {
            return Err(DecisionError::NoIncarnation(edge.clone(), none));
        }
        if life.is_none() {
            self.recovery.give_up(edge);
        }
        let mut rows = Vec::new();
        for incarnation in incarnations {
            let holder_id = HolderId::new(edge, incarnation);
            for (id, budget_accounts) in self.budgets.iter_mut() {
                let mut windows: BTreeMap<WindowId, Amount> = BTreeMap::new();
                for ((_user, window), account) in budget_accounts.accounts.iter_mut() {
                    let amount = settle(account, &holder_id);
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

    /// Changes the spending of accounts, though not below zero. Rolling budgets and windows that are no longer retained are
    /// left out. Returns the size of each budget's change in each window.
    fn adjust(&mut self, now: WallMs, changes: &AccountChanges) -> Vec<DecisionEntry> {
        let mut sums = AccountChanges::new();
        for (&(account, window), &change) in changes {
            let Some(of) = self.accounts_of(account) else { continue };
            let Some(spent) = of.accounts.get(&(account.user(), window)).map(|found| found.spent()) else {
                continue;
            };
            let is_credit = change < 0;
            let amount = Amount(change.unsigned_abs());
            let amount = if is_credit { amount.min(spent) } else { amount };
            if of.correct(now, account.user(), Some(window), amount, is_credit).is_ok() {
                add_change(
                    &mut sums,
                    (account.budget(), window),
                    i128::from(change.signum()) * i128::from(amount.0),
                );
            }
        }
        let entry = |((budget, window), sum): ((BudgetId, WindowId), i64)| DecisionEntry {
            budget,
            window,
            incarnation: None,
            amount: Amount(sum.unsigned_abs()),
        };
        sums.into_iter().map(entry).collect()
    }

    fn correct(
        &mut self,
        now: WallMs,
        (budget, user): (&Name, Option<UserHash>),
        window: Option<WindowId>,
        amount: Amount,
        credit: bool,
    ) -> Result<DecisionEntry, DecisionError> {
        let (id, budget_accounts) = self
            .budgets
            .iter_mut()
            .find(|(_id, budget_accounts)| !budget_accounts.removed && budget_accounts.budget.name == *budget)
            .ok_or_else(|| DecisionError::NoBudget(budget.clone()))?;
        let user = user.map_or(0, |user| user.0);
        let window = budget_accounts.correct(now, user, window, amount, credit)?;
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
        self.restore_user(user);
        let open = self.budget.window_at(now);
        let window = window.unwrap_or(open);
        let fresh = LedgerAccount::default();
        let spent = self.accounts.get(&(user, window)).map_or(&fresh, Box::as_ref).spent();
        if window != open && !self.accounts.contains_key(&(user, window)) {
            return Err(DecisionError::NoWindow);
        }
        if credit && amount > spent {
            return Err(DecisionError::CreditExceedsSpend(spent));
        }
        if !self.has_capacity((user, window)) {
            return Err(DecisionError::TooManyUsers);
        }
        self.accounts.get_or_insert_default(&(user, window)).correct(amount, credit);
        Ok(window)
    }
}

impl LedgerAccount {
    /// Marks a holder as lost, and writes off or refunds its unspent credit. Returns that amount, excluding what
    /// earlier decisions covered.
    pub(super) fn write_off(&mut self, holder_id: &HolderId, refund: bool) -> Amount {
        let Some(holder) = self.holders.get_mut(holder_id) else { return Amount::ZERO };
        let before = std::mem::replace(&mut holder.lost, true);
        let unspent = holder.unspent();
        if !refund {
            return if before { Amount::ZERO } else { unspent };
        }
        holder.returned = holder.returned.saturating_add(unspent);
        holder.refunded = holder.refunded.saturating_add(unspent);
        self.totals.returned += u128::from(unspent.0);
        self.forget_unreported_givers();
        unspent
    }

    fn correct(&mut self, amount: Amount, credit: bool) {
        let amount = i128::from(amount.0);
        self.totals.corrected += if credit { -amount } else { amount };
    }
}

#[cfg(test)]
mod tests;
