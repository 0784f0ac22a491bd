//! What the wallet must find again after a crash, as records, in the order in which they are to be durable.
//!
//! Of several records of one account the last counts. A record on its way when the host fails may or may not be found:
//! the wallet is right either way.

use std::collections::{BTreeMap, BTreeSet};

use base::{Amount, BudgetId, Incarnation, WindowId};
use serde::{Deserialize, Serialize};

use super::FormerIncarnation;
use super::account::{AccountCheckpoint, LeaseAccount};

/// A journal record. The enum grows at its end only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JournalRecord {
    /// Central gave this incarnation; earlier ones never spend again.
    Began(Incarnation),
    /// How far an account may go.
    Mark(AccountMark),
    /// This incarnation never spends again.
    Over(Incarnation),
    /// Central closed this incarnation; nothing of it need be remembered.
    Closed(Incarnation),
}

/// How far an account may go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountMark {
    /// Whose.
    pub incarnation: Incarnation,
    /// Which budget.
    pub budget: BudgetId,
    /// Which window.
    pub window: WindowId,
    /// Credit granted, at the least.
    pub granted: Amount,
    /// Credit given back.
    pub returned: Amount,
    /// Nothing beyond this was spent or held when the next record of the account was made.
    pub ceiling: Amount,
}

impl AccountMark {
    pub(super) const fn new(
        incarnation: Incarnation,
        (budget, window): (BudgetId, WindowId),
        checkpoint: AccountCheckpoint,
    ) -> Self {
        let AccountCheckpoint { granted, returned, ceiling } = checkpoint;
        Self { incarnation, budget, window, granted, returned, ceiling }
    }

    pub(super) const fn checkpoint(&self) -> AccountCheckpoint {
        AccountCheckpoint { granted: self.granted, returned: self.returned, ceiling: self.ceiling }
    }
}

/// What a journal proves.
#[derive(Debug, Default)]
pub struct RecoveredJournal {
    incarnations: BTreeMap<Incarnation, BTreeMap<(BudgetId, WindowId), AccountCheckpoint>>,
    ended: BTreeSet<Incarnation>,
    last: Option<Incarnation>,
    /// Each account's newest mark, closed incarnations included, and an estimate of the credit that was used by then.
    newest: BTreeMap<BudgetId, (AccountMark, Amount)>,
}

impl RecoveredJournal {
    /// Reads records in their order.
    pub fn read(records: impl IntoIterator<Item = JournalRecord>) -> Self {
        let mut recovered = Self::default();
        for record in records {
            recovered.add(record);
        }
        recovered
    }

    fn add(&mut self, record: JournalRecord) {
        match record {
            JournalRecord::Began(incarnation) => {
                self.ended.extend(self.incarnations.range(..incarnation).map(|(earlier, _marks)| *earlier));
                self.incarnations.entry(incarnation).or_default();
                self.last = self.last.max(Some(incarnation));
            }
            JournalRecord::Mark(mark) => {
                let accounts = self.incarnations.entry(mark.incarnation).or_default();
                accounts.insert((mark.budget, mark.window), mark.checkpoint());
                self.last = self.last.max(Some(mark.incarnation));
                self.note_newest(mark);
            }
            JournalRecord::Over(incarnation) => drop(self.ended.insert(incarnation)),
            JournalRecord::Closed(incarnation) => drop(self.incarnations.remove(&incarnation)),
        }
    }

    fn note_newest(&mut self, mark: AccountMark) {
        let age = |mark: &AccountMark| (mark.incarnation, mark.window);
        // A raised ceiling runs ahead of use, so the one before it is the better estimate.
        let used = match self.newest.get(&mark.budget) {
            Some((known, _used)) if age(known) > age(&mark) => return,
            Some((known, _used)) if age(known) == age(&mark) => known.ceiling.min(mark.ceiling),
            Some(_) | None => mark.ceiling,
        };
        self.newest.insert(mark.budget, (mark, used));
    }

    /// An estimate of the credit that each account had left. It sizes renewals and is no proof of credit.
    pub(super) fn unspent(&self) -> BTreeMap<BudgetId, Amount> {
        let unspent = |(mark, used): &(AccountMark, Amount)| {
            mark.granted.saturating_sub(mark.returned).saturating_sub(*used)
        };
        let all = self.newest.iter().map(|(id, newest)| (*id, unspent(newest)));
        all.filter(|(_id, amount)| *amount > Amount::ZERO).collect()
    }

    /// The highest incarnation that the journal knows.
    pub(super) const fn last(&self) -> Option<Incarnation> {
        self.last
    }

    pub(super) fn into_incarnations(self) -> impl Iterator<Item = (Incarnation, FormerIncarnation)> {
        let ended = self.ended;
        self.incarnations.into_iter().map(move |(incarnation, marks)| {
            let accounts = marks
                .into_iter()
                .map(|(key, checkpoint)| (key, LeaseAccount::recovered(checkpoint)))
                .collect();
            (incarnation, FormerIncarnation { accounts, ended: ended.contains(&incarnation) })
        })
    }
}
