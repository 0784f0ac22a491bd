//! End users who each have an account of a budget: met at their first call, forgotten when nothing would be lost.
//!
//! A user's line is kept while calls of theirs are in progress or credit is out. Once a user is idle, all unused credit went
//! back and central has heard what was spent, the line is forgotten, and with it all memory of that user; a later call
//! begins where central says that the account stands. Central is told, so that it forgets the holder, too. Nothing that is
//! said of rows before a user was forgotten counts after it.

use std::collections::BTreeMap;

use base::{Amount, BudgetId, Mono};
use wire::ledger::UsageRow;

use super::Wallet;
use super::line::Line;
use super::recalls::Recalls;

/// Users' accounts of all budgets at most. A budget gets another only while it has fewer than are still free, so one budget
/// has at most half of them and always leaves some to the others.
const USERS: usize = 200_000;
/// With this many accounts, users keep no standing credit, and so are forgotten as soon as they are idle.
const CROWDED: usize = 50_000;

/// What is known of users together.
#[derive(Debug, Default)]
pub(super) struct Users {
    /// Lines of users.
    kept: usize,
    /// The same by budget.
    by_budget: BTreeMap<BudgetId, usize>,
    /// From which number on a new line's rows are numbered: above those of every line that was forgotten.
    first: u64,
    /// What central is to be told of those that were forgotten.
    farewells: Vec<UsageRow>,
    /// What central asked them for.
    recalls: BTreeMap<BudgetId, Recalls>,
}

impl Users {
    pub(super) const fn first(&self) -> u64 {
        self.first
    }

    pub(super) const fn is_crowded(&self) -> bool {
        self.kept >= CROWDED
    }

    /// The number of users' lines of one budget.
    pub(super) fn count(&self, budget: BudgetId) -> usize {
        self.by_budget.get(&budget).copied().unwrap_or_default()
    }

    /// Takes up to `most` rows that tell central of forgotten users.
    pub(super) fn farewells(&mut self, most: usize) -> Vec<UsageRow> {
        self.farewells.drain(..most.min(self.farewells.len())).collect()
    }

    pub(super) const fn has_farewells(&self) -> bool {
        !self.farewells.is_empty()
    }

    pub(super) fn take_recalls(&mut self) -> BTreeMap<BudgetId, Recalls> {
        std::mem::take(&mut self.recalls)
    }

    fn has_room(&self, account: BudgetId) -> bool {
        account.user() == 0 || self.count(account.budget()) < USERS.saturating_sub(self.kept)
    }
}

impl Wallet {
    #[cfg(test)]
    pub(super) const fn users(&self) -> usize {
        self.users.kept
    }

    /// Wakes the lines of a call's accounts, and creates those of configured accounts that are used for the first time.
    pub(super) fn meet(&mut self, asks: &[(BudgetId, Amount)]) {
        for (account, _amount) in asks {
            if let Some(line) = self.lines.get_mut(account) {
                self.activity.wake(*account, line);
            } else if self.configured.of(*account).is_some() && self.users.has_room(*account) {
                self.line(*account);
            }
        }
    }

    /// The line of an account, awake. It is created if there is none.
    pub(super) fn line(&mut self, account: BudgetId) -> &mut Line {
        let line = self.lines.entry(account).or_insert_with(|| {
            let is_user = account.user() != 0;
            if is_user {
                self.users.kept += 1;
                *self.users.by_budget.entry(account.budget()).or_default() += 1;
            }
            self.activity.add(account);
            // Of a budget with one account nothing is ever forgotten.
            let mut line = Line::numbered(if is_user { self.users.first } else { 0 });
            line.configure(self.configured.of(account));
            Box::new(line)
        });
        self.activity.wake(account, line);
        line
    }

    /// Forgets an active line if it is a user's and nothing would be lost. Returns whether it did.
    pub(super) fn forget(&mut self, account: BudgetId, now: Mono) -> bool {
        let forgettable = |line: &Line| (self.attached || line.open().is_none()) && line.is_forgettable(now);
        if account.user() == 0 || !self.lines.get(&account).is_some_and(|line| forgettable(line)) {
            return false;
        }
        let Some(mut line) = self.lines.remove(&account) else { return false };
        line.unlist(account, &self.fast);
        self.activity.remove(account);
        let (users, (farewell, next)) = (&mut self.users, line.farewell(account));
        users.farewells.extend(farewell);
        line.recalls.note(account, &mut users.recalls);
        users.first = users.first.max(next);
        users.kept = users.kept.saturating_sub(1);
        match users.count(account.budget()) {
            0 | 1 => users.by_budget.remove(&account.budget()),
            count => users.by_budget.insert(account.budget(), count - 1),
        };
        true
    }
}
