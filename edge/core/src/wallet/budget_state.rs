//! The state of one budget at this edge: the open window's account, closing accounts, and central's last balance.

mod debt;
mod publish;
mod queue;
mod report;
mod standing;
mod transfer;

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Amount, BudgetId, Incarnation, Mono, WindowId};
use wire::ledger::{CreditReportRow, GrantRow, WindowState};

use super::account::LeaseAccount;
use super::demand::BudgetDemand;
use super::fast_path::{FastPath, FastPathEntry};
use super::journal::{AccountMark, JournalRecord};
use super::recalls::RecallStats;
use super::terms::BudgetTerms;
use super::waiting::BudgetQueue;
use super::{BALANCE_TTL, BudgetStatus, HoldPart, HoldRejectReason, IDLE_TIMEOUT};

/// Ceiling headroom in calls of the largest size, for a shared budget and for an end user's account. A crash is charged
/// up to the ceiling, and an end user has few calls to spread that over.
const HEADROOM_CALLS: (u64, u64) = (4, 1);

/// The state of one budget or end-user account.
#[derive(Debug, Default)]
pub(super) struct BudgetState {
    /// `None` once the budget is removed from the configuration.
    terms: Option<BudgetTerms>,
    /// Central has dropped the removed budget, so its ID and its leases cannot return.
    pub(super) is_dropped: bool,
    open: Option<(WindowId, LeaseAccount)>,
    /// The fast path's entry for the open account.
    entry: Option<FastPathEntry>,
    /// Boxed, because a map has space for eleven values, and a removed budget keeps one until central drops it.
    closing: BTreeMap<WindowId, Box<LeaseAccount>>,
    /// The newest window that central closed.
    closed: Option<WindowId>,
    pub(super) demand: BudgetDemand,
    pub(super) waiting: BudgetQueue,
    pub(super) recalls: RecallStats,
    balance: Option<CentralBalance>,
    target: Amount,
    /// Credit to keep while idle.
    standing: Amount,
    /// The standing credit to keep even without any call.
    pub(super) idle_credit: Amount,
    /// When the region's other edges last lacked the credit for waiting calls.
    pub(super) asked_in_vain: Option<Mono>,
    /// Whether one of them has given credit since all were last asked.
    pub(super) has_received: bool,
    /// Since when standing credit is being requested without a call; `None` once central has answered.
    renewing: Option<Mono>,
    /// This is an end user's account, and there are too many of those to keep standing credit.
    crowded: bool,
    /// No recent or waiting calls as of the last tick: nothing is published and the ceiling is not raised.
    idle: bool,
    /// Ticks and reports skip a dormant budget.
    pub(super) dormant: bool,
    /// When to wake the budget if it is still dormant.
    pub(super) timer: Option<Mono>,
    starvation: queue::StarvationDetector,
    /// Time and requested amount of the last initial row, which is sent while no window is known.
    initial_row: Option<(Mono, Amount)>,
    /// That row's number until it is acknowledged: central may have granted credit that this edge does not know of.
    unacked: Option<u64>,
    /// Maximum cost of calls admitted without credit since central's last reply.
    uncovered: Amount,
    /// The cost of the calls that have ended here since central's last reply.
    spent_since_reply: Amount,
    known_spending: debt::KnownSpending,
    /// Shutting down: the ceiling is no longer raised.
    stopping: bool,
    /// The first and last row numbers. An end user may have been evicted earlier; replies to rows before the first are
    /// stale.
    numbers: (u64, u64),
}

/// The balance of the open window in central's last reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CentralBalance {
    /// The window's limit.
    pub limit: Amount,
    /// The amount spent by all edges.
    pub spent: Amount,
    /// The amount that central can still grant.
    pub left: Amount,
    /// When the reply arrived.
    pub at: Mono,
}

impl BudgetState {
    /// Creates a state whose row numbers start at `first`.
    pub(super) fn numbered(first: u64) -> Self {
        Self { numbers: (first, first), ..Self::default() }
    }

    /// Whether the state can be dropped without loss. Soft calls in progress hold nothing.
    pub(super) fn is_evictable(&self, now: Mono) -> bool {
        let idle = self.demand.is_idle(now, IDLE_TIMEOUT)
            && self.waiting.smallest().is_none()
            && self.unacked.is_none();
        let settled = self.uncovered == Amount::ZERO && self.closing.values().all(|account| account.settled);
        idle && settled
            && (self.crowded || self.unpaid_debt() == Amount::ZERO)
            && self.renewing.is_none()
            && self.open().is_none_or(|(_window, account)| account.is_evictable())
    }

    /// The row that notifies central of the eviction, if a window is open, and the next unused row number.
    pub(super) fn eviction_row(&self, budget: BudgetId) -> (Option<CreditReportRow>, u64) {
        let sequence = self.numbers.1.saturating_add(1);
        let row = self.open().map(|(window, _account)| CreditReportRow {
            sequence,
            evicted: true,
            ..report::row(budget, window, &LeaseAccount::default(), Amount::ZERO, Amount::ZERO)
        });
        (row, sequence.saturating_add(1))
    }

    /// Sets the budget's settings; `None` removes the budget.
    pub(super) fn configure(&mut self, terms: Option<&BudgetTerms>) {
        if let Some(rolling) = &mut self.known_spending.rolling {
            rolling.end_period();
        }
        self.terms = terms.cloned();
        self.is_dropped = false;
        let Some(terms) = terms else { return self.close_open() };
        // A balance for a different limit is obsolete, and even an idle budget must request a new one.
        self.balance = self.balance.filter(|balance| balance.limit == terms.limit);
        self.report_again();
    }

    /// Records a slow-path request for a hold.
    pub(super) fn record_request(&mut self, amount: Amount, now: Mono) {
        self.withdraw();
        self.demand.record_hold(amount, now);
        self.idle = false;
    }

    pub(super) const fn is_configured(&self) -> bool {
        self.terms.is_some()
    }

    pub(super) fn open(&self) -> Option<(WindowId, &LeaseAccount)> {
        self.open.as_ref().map(|(window, account)| (*window, account))
    }

    pub(super) fn has_no_holds(&self) -> bool {
        self.accounts().all(|(_window, account)| account.held() == Amount::ZERO)
    }

    pub(super) fn accounts(&self) -> impl Iterator<Item = (WindowId, &LeaseAccount)> {
        let open = self.open.iter().map(|(window, account)| (*window, account));
        open.chain(self.closing.iter().map(|(window, account)| (*window, &**account)))
    }

    pub(super) fn account(&mut self, window: WindowId) -> Option<&mut LeaseAccount> {
        match &mut self.open {
            Some((open, account)) if *open == window => Some(account),
            Some(_) | None => self.closing.get_mut(&window).map(Box::as_mut),
        }
    }

    fn available(&self) -> Amount {
        self.open().map_or(Amount::ZERO, |(_window, account)| account.available())
    }

    /// Credit of the open window that is neither spent nor returned, including holds.
    pub(super) fn unspent(&self) -> Amount {
        self.open().map_or(Amount::ZERO, |(_window, account)| account.unspent())
    }

    /// Unspent credit plus the returns that central's last reply did not include yet.
    fn own(&self) -> Amount {
        let returning = self.open().map_or(Amount::ZERO, |(_window, account)| account.unacked_returns());
        self.unspent().saturating_add(returning)
    }

    /// The most that this edge could hold if it had all remaining credit, using central's last reply while it is fresh.
    pub(super) fn attainable(&self, now: Mono) -> Amount {
        match (self.balance.filter(|balance| now.since(balance.at) < BALANCE_TTL), &self.terms) {
            (Some(balance), _) => self.own().saturating_add(balance.left).min(self.left()),
            (None, Some(terms)) if self.known_spending.has_new_debt() => self.left().min(terms.limit),
            (None, Some(terms)) => terms.limit.max(self.own()),
            (None, None) => Amount::ZERO,
        }
    }

    /// Whether a strict budget cannot pay `amount`, whatever central grants and however calls in progress end.
    pub(super) fn is_unaffordable(&self, amount: Amount, now: Mono) -> bool {
        !self.is_soft() && amount > self.attainable(now)
    }

    /// Whether central may be able to grant the shortfall of a call of `amount`.
    pub(super) fn may_be_granted(&self, amount: Amount) -> bool {
        self.balance.is_none_or(|balance| amount.saturating_sub(self.available()) <= balance.left)
    }

    /// Requests credit again if calls still wait after a reply and central may have more. Returns whether it did.
    pub(super) fn request_again(&mut self) -> bool {
        // If central has nothing, it grants as soon as credit is returned, and ticks repeat the request.
        let again = self.starved_since().is_none()
            && self.next_uncovered().is_some_and(|amount| self.may_be_granted(amount));
        match &mut self.open {
            // A request is already in flight.
            Some((_window, account)) if account.awaiting_grant => false,
            Some((_window, account)) if again => {
                account.last_sent = None;
                true
            }
            Some(_) | None => false,
        }
    }

    pub(super) fn lacks_only_ceiling(&self, amount: Amount) -> bool {
        self.available() >= amount
    }

    /// The time of central's last reply.
    pub(super) fn replied_at(&self) -> Option<Mono> {
        self.balance.map(|balance| balance.at)
    }

    /// Whether usable credit covers the smallest waiting call.
    pub(super) fn may_serve(&self) -> bool {
        let usable = self.open().map_or(Amount::ZERO, |(_window, account)| account.usable());
        self.waiting.smallest().is_some_and(|least| least <= usable)
    }

    pub(super) fn exceeded(&self, waited: bool) -> HoldRejectReason {
        let (limit, reported) = match (&self.balance, &self.terms) {
            (Some(balance), _) => (balance.limit, balance.spent),
            (None, Some(terms)) => (terms.limit, Amount::ZERO),
            (None, None) => (Amount::ZERO, Amount::ZERO),
        };
        // Central may not know this edge's latest spend yet.
        let here = self.open().map_or(Amount::ZERO, |(_window, account)| account.spent());
        let mut spent = reported.max(here).max(self.known_spending.amount);
        if self.terms.as_ref().is_some_and(BudgetTerms::is_rolling) {
            let debt = self.unpaid_debt();
            spent = if debt > Amount::ZERO { limit.saturating_add(debt) } else { spent.min(limit) };
        }
        HoldRejectReason::Exceeded { limit, spent, waited }
    }

    /// Whether calls may be admitted without credit.
    pub(super) fn is_soft(&self) -> bool {
        self.terms.as_ref().is_some_and(|terms| terms.overdraft.is_some())
    }

    /// Whether a soft budget admits a call of `amount` without credit. Thresholds decide elsewhere, and without a
    /// session the overdraft is a further limit.
    pub(super) fn allows_overdraft(&self, amount: Amount, attached: bool) -> bool {
        let overdraft = self.terms.as_ref().and_then(|terms| terms.overdraft);
        overdraft.is_some_and(|most| attached || self.uncovered.saturating_add(amount) <= most)
    }

    /// Whether a call of `amount` needs no further credit while central is unreachable. A provider's rate is then enforced
    /// without credit, so its calls do not wait for that of others.
    pub(super) fn can_pay_alone(&self, amount: Amount) -> bool {
        let is_rate = self.terms.as_ref().is_some_and(|terms| terms.is_provider_rate);
        !is_rate && (amount <= self.unspent() || self.allows_overdraft(amount, false))
    }

    /// Records a call of `amount` that was admitted without credit.
    pub(super) fn add_uncovered(&mut self, amount: Amount) {
        self.uncovered = self.uncovered.saturating_add(amount);
    }

    pub(super) fn record_cost(&mut self, cost: Amount) {
        self.spent_since_reply = self.spent_since_reply.saturating_add(cost);
    }

    /// The limit of a soft budget, and the amount in central's last reply plus what this edge has spent since.
    pub(super) fn soft_spending(&self) -> Option<(Amount, Amount)> {
        let terms = self.terms.as_ref().filter(|_terms| self.is_soft())?;
        let reported = self.balance.map_or(Amount::ZERO, |balance| balance.spent);
        Some((terms.limit, reported.saturating_add(self.spent_since_reply)))
    }

    pub(super) fn status(&self) -> BudgetStatus {
        let (free, held) = self
            .open()
            .map_or((Amount::ZERO, Amount::ZERO), |(_window, account)| (account.available(), account.held()));
        BudgetStatus { free, held, last_grant: self.balance }
    }

    pub(super) fn take(&mut self, amount: Amount) {
        if let Some((_window, account)) = &mut self.open {
            account.take(amount);
        }
    }

    pub(super) fn settle(&mut self, part: &HoldPart, charge: Amount) {
        self.demand.charged(charge);
        let recalled = match self.account(part.window) {
            Some(account) => {
                account.settle(part.amount, charge);
                account.recall_above.is_some()
            }
            None => false,
        };
        let closing = self.closing.contains_key(&part.window);
        if closing || (recalled && self.waiting.smallest().is_none()) {
            self.return_recalled();
        }
    }

    /// Measures demand and updates the target.
    pub(super) fn tick(&mut self, now: Mono, latency: Duration, crowded: bool) {
        self.collect();
        self.refill(now);
        self.crowded = crowded;
        self.idle = self.demand.is_idle(now, IDLE_TIMEOUT) && self.waiting.smallest().is_none();
        self.demand.tick(now, self.status().held);
        self.update_target(now, latency);
    }

    fn update_target(&mut self, now: Mono, latency: Duration) {
        self.standing = self.standing_target(now);
        self.review_renewal(now);
        let Some(terms) = &self.terms else { return };
        let (limit, left) =
            self.balance.map_or((terms.limit, terms.limit), |balance| (balance.limit, balance.left));
        self.target = if self.demand.is_idle(now, IDLE_TIMEOUT) && self.waiting.smallest().is_none() {
            self.renewing.map_or(Amount::ZERO, |_since| self.standing)
        } else {
            self.demand.target(latency, limit, left, terms.horizon()).max(self.standing)
        };
    }

    /// Returns credit above the target, or above the standing credit when idle. Called only during a session: without
    /// central, returned credit cannot be replaced.
    pub(super) fn return_surplus(&mut self) {
        let idle = self.idle;
        let target = self.target;
        let standing = self.standing;
        let waits = self.waiting.smallest().is_some();
        let Some((_window, account)) = &mut self.open else { return };
        let available = account.available();
        if idle {
            account.return_credit(available.saturating_sub(standing));
        } else if !waits && available.0 > scaled(target, 16) {
            account.return_credit(Amount(available.0 - scaled(target, 12)));
        }
    }

    /// Returns recalled credit, and all available credit of closed windows.
    pub(super) fn return_recalled(&mut self) {
        for account in self.closing.values_mut() {
            account.return_credit(account.available());
        }
        if let Some((_window, account)) = &mut self.open
            && let Some(keep) = account.recall_above
        {
            // Local calls that wait only for the ceiling take priority over calls at other edges.
            let idle = account.available().saturating_sub(self.waiting.fitting(account.available()));
            let amount = account.unspent().saturating_sub(keep).min(idle);
            self.recalls.record_return(account.return_credit(amount));
        }
    }

    /// Queues the due journal records (raised ceilings, returns, grants), then publishes usable credit.
    pub(super) fn sync(
        &mut self,
        budget: BudgetId,
        current: Option<Incarnation>,
        outbox: &mut Vec<JournalRecord>,
        fast: &FastPath,
    ) {
        let Some(incarnation) = current else { return };
        self.collect();
        let goal = self.goal();
        let open = self.open.iter_mut().map(|(window, account)| (*window, account, goal));
        let closing =
            self.closing.iter_mut().map(|(window, account)| (*window, &mut **account, Amount::ZERO));
        for (window, account, goal) in open.chain(closing) {
            if let Some(checkpoint) = account.next_checkpoint(goal) {
                outbox.push(JournalRecord::Mark(AccountMark::new(incarnation, (budget, window), checkpoint)));
            }
        }
        self.publish();
        self.update_entry(budget, incarnation, fast);
    }

    /// Queues records that lower the ceilings to exactly the amount in use.
    pub(super) fn prepare_shutdown(
        &mut self,
        budget: BudgetId,
        incarnation: Incarnation,
        outbox: &mut Vec<JournalRecord>,
    ) {
        self.stopping = true;
        let open = self.open.iter_mut().map(|(window, account)| (*window, account));
        let closing = self.closing.iter_mut().map(|(window, account)| (*window, &mut **account));
        for (window, account) in open.chain(closing) {
            if let Some(checkpoint) = account.exact_checkpoint() {
                outbox.push(JournalRecord::Mark(AccountMark::new(incarnation, (budget, window), checkpoint)));
            }
        }
    }

    fn goal(&self) -> Amount {
        let Some((_window, account)) = self.open() else { return Amount::ZERO };
        let (headroom, min) = self.headroom();
        let waits = self.waiting.smallest().is_some();
        if self.stopping || self.idle || (!waits && account.usable() >= min) {
            return Amount::ZERO;
        }
        account.used().saturating_add(headroom).saturating_add(self.waiting.sum())
    }

    /// The desired and minimum headroom of the ceiling above use.
    fn headroom(&self) -> (Amount, Amount) {
        let is_user = self.terms.as_ref().is_some_and(|terms| terms.each_user);
        self.demand.headroom(if is_user { HEADROOM_CALLS.1 } else { HEADROOM_CALLS.0 })
    }

    /// Applies one row of a grant from central.
    pub(super) fn apply_grant(&mut self, row: &GrantRow, now: Mono) {
        if row.acked_sequence < self.numbers.0 && self.account(row.window).is_none() {
            return;
        }
        self.uncovered = Amount::ZERO;
        self.spent_since_reply = Amount::ZERO;
        // Central acknowledges all row numbers of a current incarnation only for a budget that the ledger lacks.
        self.is_dropped = self.terms.is_none() && row.acked_sequence == u64::MAX;
        let open = row.state == WindowState::Open;
        if self.account(row.window).is_none() {
            self.add_window(row, open);
        } else if open && self.open.is_none() && self.terms.is_some() {
            // The budget was removed and then added again.
            self.open = self.closing.remove(&row.window).map(|account| (row.window, *account));
        }
        // Central may still grant an earlier request for a budget that was removed here.
        let acks = |number: u64| row.acked_sequence >= number || row.granted == Amount::ZERO;
        let kept = open && self.account(row.window).is_none();
        self.unacked = self.unacked.filter(|number| kept || !acks(*number));
        let mut recall_began = false;
        let mut raised = false;
        if let Some(account) = self.account(row.window) {
            raised = row.granted > account.granted();
            account.grant(row.granted);
            recall_began =
                std::mem::replace(&mut account.recall_above, row.keep).is_none() && row.keep.is_some();
            account.acknowledge(row.acked_sequence, row.acked_returned);
            account.awaiting_grant = false;
        }
        let is_open = self.open.as_ref().is_some_and(|(window, _account)| *window == row.window);
        if is_open && open {
            self.balance =
                Some(CentralBalance { limit: row.limit, spent: row.spent, left: row.remaining, at: now });
            self.known_spending.on_reply(row.spent, now);
            self.renewing = None;
            self.starvation.on_reply(row.acked_sequence, raised, now);
            if recall_began {
                self.recalls.record_recall();
            }
        } else if is_open {
            self.close_open();
        }
        if let Some(account) = self.account(row.window) {
            account.settled = row.state == WindowState::Settled && account.unspent() == Amount::ZERO;
        }
        self.drop_settled();
    }

    /// Adds an unknown window: as the open one, or as a closing one whose credit must be returned.
    fn add_window(&mut self, row: &GrantRow, open: bool) {
        let newer = self.open.as_ref().is_none_or(|(window, _account)| row.window > *window)
            && self.closed.is_none_or(|window| row.window > window || row.window == WindowId(0));
        if open && newer && self.terms.is_some() {
            self.close_open();
            self.open = Some((row.window, LeaseAccount::from_central(row.acked_spent, row.acked_returned)));
        } else if row.granted > Amount::ZERO && row.state != WindowState::Settled {
            let account = LeaseAccount::from_central(row.acked_spent, row.acked_returned);
            self.closing.insert(row.window, Box::new(account));
        }
    }

    fn close_open(&mut self) {
        self.withdraw();
        if let Some((window, account)) = self.open.take() {
            self.closing.insert(window, Box::new(account));
            self.closed = self.closed.max(Some(window));
            self.balance = None;
            self.known_spending = debt::KnownSpending::default();
        }
    }

    /// Drops settled windows before the open one, because they can never reopen.
    fn drop_settled(&mut self) {
        if let Some((open, _account)) = &self.open {
            let open = *open;
            self.closing.retain(|window, account| !account.settled || *window > open);
        }
    }

    pub(super) fn written(
        &mut self,
        window: WindowId,
        checkpoint: super::account::AccountCheckpoint,
    ) -> bool {
        let Some(account) = self.account(window) else { return false };
        let before = account.returned_durably();
        account.written(checkpoint);
        account.returned_durably() > before
    }

    /// Takes the accounts of an incarnation that has ended.
    pub(super) fn take_accounts(&mut self) -> BTreeMap<WindowId, LeaseAccount> {
        self.withdraw();
        let closing = std::mem::take(&mut self.closing).into_iter();
        let accounts = closing.map(|(window, account)| (window, *account)).chain(self.open.take()).collect();
        (self.closed, self.balance, self.initial_row, self.unacked) = (None, None, None, None);
        self.starvation = queue::StarvationDetector::default();
        accounts
    }

    /// Adds an account of an adopted incarnation. The newest window becomes the open one.
    pub(super) fn adopt(&mut self, window: WindowId, account: LeaseAccount) {
        if self.terms.is_some() && self.open.as_ref().is_none_or(|(open, _account)| window > *open) {
            self.close_open();
            self.open = Some((window, account));
        } else {
            self.closing.insert(window, Box::new(account));
        }
    }
}

/// `amount` times `tenths` / 10.
const fn scaled(amount: Amount, tenths: u64) -> u64 {
    (amount.0 / 10).saturating_mul(tenths).saturating_add(amount.0 % 10 * tenths / 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scaling_by_tenths_rounds_down_and_saturates() {
        assert_eq!(scaled(Amount(1_005), 6), 603);
        assert_eq!(scaled(Amount(19), 16), 30);
        assert_eq!(scaled(Amount(u64::MAX), 12), u64::MAX);
    }

    #[test]
    fn an_account_without_credit_stays_only_if_it_is_no_end_users() {
        let state = BudgetState::default();
        assert!(state.is_reported(BudgetId(1)));
        assert!(!state.is_reported(BudgetId(1).of_user(7)));
    }
}
