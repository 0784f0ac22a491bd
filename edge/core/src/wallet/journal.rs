//! The journal records from which the wallet recovers after a crash. They must become durable in order.
//!
//! The last record of an account wins. A record that is being written when the host fails may or may not survive; the
//! wallet is correct in both cases.

use std::collections::{BTreeMap, BTreeSet};

use base::{Amount, BudgetId, Incarnation, Only, WindowId};
use serde::{Deserialize, Serialize};

use super::FormerIncarnation;
use super::account::{AccountCheckpoint, LeaseAccount};
use super::transfers::{TransferLog, TransferRecord};

/// A journal record. Add new variants only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JournalRecord {
    /// Central assigned this incarnation. Earlier ones never spend again.
    Began(Incarnation),
    /// An account's counters and ceiling.
    Mark(AccountMark),
    /// This incarnation has ended and never spends again.
    Over(Incarnation),
    /// Central closed this incarnation, so its records can be discarded.
    Closed(Incarnation),
    /// Credit went to another edge, or came from one.
    Transfer(#[serde(with = "Only::<4>")] TransferRecord),
    /// Central has applied this many transfers of an incarnation.
    TransfersAcked(#[serde(with = "Only::<4>")] (Incarnation, u64)),
}

/// The journaled counters and ceiling of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountMark {
    /// The account's incarnation.
    pub incarnation: Incarnation,
    /// The account's budget.
    pub budget: BudgetId,
    /// The account's window.
    pub window: WindowId,
    /// Lower bound on the credit granted.
    pub granted: Amount,
    /// Credit returned.
    pub returned: Amount,
    /// Upper bound on spent plus held credit until the account's next record.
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

/// The state recovered from a journal.
#[derive(Debug, Default)]
pub struct RecoveredJournal {
    incarnations: BTreeMap<Incarnation, BTreeMap<(BudgetId, WindowId), AccountCheckpoint>>,
    ended: BTreeSet<Incarnation>,
    last: Option<Incarnation>,
    /// Each account's newest mark, closed incarnations included, and an estimate of the credit that was used by then.
    newest: BTreeMap<BudgetId, (AccountMark, Amount)>,
    pub(super) transfers: BTreeMap<Incarnation, TransferLog>,
}

impl RecoveredJournal {
    /// Replays records in order.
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
            JournalRecord::Closed(incarnation) => {
                self.incarnations.remove(&incarnation);
                self.transfers.remove(&incarnation);
            }
            JournalRecord::Transfer(record) => {
                let key = (record.transfer.budget, record.transfer.window);
                let accounts = self.incarnations.get_mut(&record.incarnation);
                if let Some(checkpoint) = accounts.and_then(|accounts| accounts.get_mut(&key)) {
                    // The mark that follows may be lost. The ceiling stays, since it may cover calls.
                    checkpoint.returned = checkpoint.returned.max(record.returned);
                }
                self.transfers.entry(record.incarnation).or_default().recover(record);
            }
            JournalRecord::TransfersAcked((incarnation, end)) => {
                self.transfers.entry(incarnation).or_default().acknowledge(end);
            }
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

    /// The highest incarnation in the journal.
    pub(super) const fn last(&self) -> Option<Incarnation> {
        self.last
    }

    pub(super) fn into_incarnations(self) -> impl Iterator<Item = (Incarnation, FormerIncarnation)> {
        let ended = self.ended;
        self.incarnations.into_iter().map(move |(incarnation, marks)| {
            let accounts = marks
                .into_iter()
                .filter(|(_key, checkpoint)| *checkpoint != AccountCheckpoint::default())
                .map(|(key, checkpoint)| (key, LeaseAccount::recovered(checkpoint)))
                .collect();
            (incarnation, FormerIncarnation { accounts, ended: ended.contains(&incarnation) })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unspent_credit_is_estimated_from_the_ceiling_before_the_last_raise() {
        let mark = |ceiling| {
            let checkpoint = AccountCheckpoint { granted: Amount(100), returned: Amount::ZERO, ceiling };
            JournalRecord::Mark(AccountMark::new(Incarnation(1), (BudgetId(1), WindowId(0)), checkpoint))
        };
        let recovered = RecoveredJournal::read([mark(Amount(10)), mark(Amount(60))]);
        assert_eq!(recovered.unspent(), [(BudgetId(1), Amount(90))].into());
    }
}
