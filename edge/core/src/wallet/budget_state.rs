//! One budget at this edge: the open window's account, those that close, and what central last said of the budget.

mod publish;
mod queue;
mod standing;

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
use super::{BALANCE_TTL, BudgetStatus, HoldPart, HoldRejectReason, IDLE_TIMEOUT, TICK};

/// A closing window's row is repeated this often until central says that it is settled.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);

/// How many calls of the largest a ceiling runs ahead of use: of a budget with one account, and of a user's account. A crash is
/// charged up to the ceiling, and a user has few calls to share that among.
const HEADROOM_CALLS: (u64, u64) = (4, 1);

/// One budget.
#[derive(Debug, Default)]
pub(super) struct BudgetState {
    /// As configured; `None` once removed.
    terms: Option<BudgetTerms>,
    open: Option<(WindowId, LeaseAccount)>,
    /// What the fast path knows of the open account.
    entry: Option<FastPathEntry>,
    closing: BTreeMap<WindowId, LeaseAccount>,
    /// The newest window that central closed.
    closed: Option<WindowId>,
    pub(super) demand: BudgetDemand,
    pub(super) waiting: BudgetQueue,
    pub(super) recalls: RecallStats,
    balance: Option<CentralBalance>,
    target: Amount,
    /// Credit to keep while it is idle.
    standing: Amount,
    /// Since when standing credit is being requested without a call; `None` once central has answered.
    renewing: Option<Mono>,
    /// It is a user's, and there are too many of those to keep standing credit.
    crowded: bool,
    /// No call came lately and none waits, as of the last tick: nothing is on offer, and the ceiling is not raised.
    idle: bool,
    /// Ticks and reports skip it.
    pub(super) dormant: bool,
    /// The time at which it is woken if it is still dormant.
    pub(super) timer: Option<Mono>,
    starvation: queue::StarvationDetector,
    /// When a row without a window was last sent, and what it asked for.
    initial_row: Option<(Mono, Amount)>,
    /// Its number, while nothing that answers it came back: central may have granted what nobody here knows of.
    unacked: Option<u64>,
    /// What calls without credit may have cost since central last spoke of it.
    uncovered: Amount,
    /// No ceiling is raised any more.
    stopping: bool,
    /// The number that its first row had, and that of the last. An end user's line may have been here before, and forgotten:
    /// what central says of rows before the first is no news.
    numbers: (u64, u64),
}

/// What central last said of the open window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CentralBalance {
    /// What may be spent in the window.
    pub limit: Amount,
    /// What was spent.
    pub spent: Amount,
    /// What may still be granted.
    pub left: Amount,
    /// When.
    pub at: Mono,
}

impl BudgetState {
    /// A line whose rows are numbered from here on.
    pub(super) fn numbered(first: u64) -> Self {
        Self { numbers: (first, first), ..Self::default() }
    }

    /// Whether nothing would be lost with it. Soft calls in progress hold nothing.
    pub(super) fn is_evictable(&self, now: Mono) -> bool {
        let idle = self.demand.is_idle(now, IDLE_TIMEOUT)
            && self.waiting.smallest().is_none()
            && self.unacked.is_none();
        let settled = self.uncovered == Amount::ZERO && self.closing.values().all(|account| account.settled);
        idle && settled
            && self.renewing.is_none()
            && self.open().is_none_or(|(_window, account)| account.is_evictable())
    }

    /// What central is told when it is forgotten, if it knows of it, and the number after that.
    pub(super) fn eviction_row(&self, budget: BudgetId) -> (Option<CreditReportRow>, u64) {
        let sequence = self.numbers.1.saturating_add(1);
        let row = self.open().map(|(window, _account)| CreditReportRow {
            sequence,
            evicted: true,
            ..row(budget, window, &LeaseAccount::default(), Amount::ZERO, Amount::ZERO)
        });
        (row, sequence.saturating_add(1))
    }

    /// Takes the budget's terms; `None` removes it.
    pub(super) fn configure(&mut self, terms: Option<&BudgetTerms>) {
        self.terms = terms.cloned();
        let Some(terms) = terms else { return self.close_open() };
        // Central's answer about another limit no longer holds, and an idle line must ask for a new one.
        self.balance = self.balance.filter(|balance| balance.limit == terms.limit);
        self.report_again();
    }

    /// A call asks the wallet for a hold.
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
        open.chain(self.closing.iter().map(|(window, account)| (*window, account)))
    }

    pub(super) fn account(&mut self, window: WindowId) -> Option<&mut LeaseAccount> {
        match &mut self.open {
            Some((open, account)) if *open == window => Some(account),
            Some(_) | None => self.closing.get_mut(&window),
        }
    }

    fn available(&self) -> Amount {
        self.open().map_or(Amount::ZERO, |(_window, account)| account.available())
    }

    /// Credit of the open window that is neither spent nor given back; holds included.
    pub(super) fn unspent(&self) -> Amount {
        self.open().map_or(Amount::ZERO, |(_window, account)| account.unspent())
    }

    /// The unspent credit, and the returns that central's last answer did not count yet.
    fn own(&self) -> Amount {
        let returning = self.open().map_or(Amount::ZERO, |(_window, account)| account.unacked_returns());
        self.unspent().saturating_add(returning)
    }

    /// Whether central said that more of a strict budget is spent than its limit, as after that was lowered. Credit
    /// that is still here, or that calls in progress leave, then pays for no new call.
    pub(super) fn is_over_limit(&self) -> bool {
        let binds = self.terms.as_ref().is_some_and(|terms| terms.overdraft.is_none() && !terms.is_rolling());
        binds && self.balance.is_some_and(|balance| balance.spent > balance.limit)
    }

    /// The most that this edge could hold with all credit of the budget, by central's last answer while that is fresh.
    pub(super) fn attainable(&self, now: Mono) -> Amount {
        match (self.balance.filter(|balance| now.since(balance.at) < BALANCE_TTL), &self.terms) {
            (Some(_), _) if self.is_over_limit() => Amount::ZERO,
            (Some(balance), _) => self.own().saturating_add(balance.left),
            (None, Some(terms)) => terms.limit.max(self.own()),
            (None, None) => Amount::ZERO,
        }
    }

    /// Whether a strict budget cannot pay `amount`, whatever central grants and however calls in progress end.
    pub(super) fn is_unaffordable(&self, amount: Amount, now: Mono) -> bool {
        !self.is_soft() && amount > self.attainable(now)
    }

    /// Whether central may be able to give what a call of `amount` lacks.
    pub(super) fn may_be_granted(&self, amount: Amount) -> bool {
        self.balance.is_none_or(|balance| amount.saturating_sub(self.available()) <= balance.left)
    }

    /// Asks once more when calls still wait though central answered, and it may have more. Whether it does.
    pub(super) fn request_again(&mut self) -> bool {
        // While central has nothing, it grants as soon as credit comes back, and ticks repeat the request.
        let again = self.starved_since().is_none()
            && self.next_uncovered().is_some_and(|amount| self.may_be_granted(amount));
        match &mut self.open {
            // One ask is under way already.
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

    /// The time of central's last answer.
    pub(super) fn replied_at(&self) -> Option<Mono> {
        self.balance.map(|balance| balance.at)
    }

    /// Whether credit is there for the smallest of the calls that wait.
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
        // Central may not have heard yet of what was spent here.
        let here = self.open().map_or(Amount::ZERO, |(_window, account)| account.spent());
        HoldRejectReason::Exceeded { limit, spent: reported.max(here), waited }
    }

    /// Whether calls are made without credit, too.
    pub(super) fn is_soft(&self) -> bool {
        self.terms.as_ref().is_some_and(|terms| terms.overdraft.is_some())
    }

    /// Whether a call of `amount` may be made without credit. While central speaks, what it says is spent decides
    /// elsewhere; while it is silent, a bound does.
    pub(super) fn allows_overdraft(&self, amount: Amount, attached: bool) -> bool {
        let overdraft = self.terms.as_ref().and_then(|terms| terms.overdraft);
        overdraft.is_some_and(|most| attached || self.uncovered.saturating_add(amount) <= most)
    }

    /// A call of `amount` is made without credit.
    pub(super) fn add_uncovered(&mut self, amount: Amount) {
        self.uncovered = self.uncovered.saturating_add(amount);
    }

    /// How it stands.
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

    /// Measures demand and sets the target.
    pub(super) fn tick(&mut self, now: Mono, latency: Duration, crowded: bool) {
        self.collect();
        self.crowded = crowded;
        self.idle = self.demand.is_idle(now, IDLE_TIMEOUT) && self.waiting.smallest().is_none();
        self.demand.tick(now);
        self.update_target(now, latency);
    }

    /// Sets the target by what is known now.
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

    /// Gives back what exceeds the target, or the standing credit of an idle line. While central is away nothing: what is held back then may not come again.
    pub(super) fn return_surplus(&mut self) {
        let (idle, target, standing) = (self.idle, self.target, self.standing);
        let waits = self.waiting.smallest().is_some();
        let Some((_window, account)) = &mut self.open else { return };
        let available = account.available();
        if idle {
            account.return_credit(available.saturating_sub(standing));
        } else if !waits && available.0 > scaled(target, 16) {
            account.return_credit(Amount(available.0 - scaled(target, 12)));
        }
    }

    /// Gives back what central asked for, and all that no call holds of windows that closed.
    pub(super) fn return_recalled(&mut self) {
        for account in self.closing.values_mut() {
            account.return_credit(account.available());
        }
        if let Some((_window, account)) = &mut self.open
            && let Some(keep) = account.recall_above
        {
            // Calls here that wait only for their ceiling come before calls elsewhere.
            let idle = account.available().saturating_sub(self.waiting.fitting(account.available()));
            let amount = account.unspent().saturating_sub(keep).min(idle);
            self.recalls.record_return(account.return_credit(amount));
        }
    }

    /// Makes the records that are due: ceilings ahead of use, returns, grants. Then offers what is usable.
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
        let closing = self.closing.iter_mut().map(|(window, account)| (*window, account, Amount::ZERO));
        for (window, account, goal) in open.chain(closing) {
            if let Some(checkpoint) = account.next_checkpoint(goal) {
                outbox.push(JournalRecord::Mark(AccountMark::new(incarnation, (budget, window), checkpoint)));
            }
        }
        self.publish();
        self.update_entry(budget, incarnation, fast);
    }

    /// Makes records that prove exactly what was used.
    pub(super) fn prepare_shutdown(
        &mut self,
        budget: BudgetId,
        incarnation: Incarnation,
        outbox: &mut Vec<JournalRecord>,
    ) {
        self.stopping = true;
        let open = self.open.iter_mut().map(|(window, account)| (*window, account));
        let closing = self.closing.iter_mut().map(|(window, account)| (*window, account));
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

    /// By how much the ceiling runs ahead of use, and by how little at least.
    fn headroom(&self) -> (Amount, Amount) {
        let is_user = self.terms.as_ref().is_some_and(|terms| terms.each_user);
        self.demand.headroom(if is_user { HEADROOM_CALLS.1 } else { HEADROOM_CALLS.0 })
    }

    /// Takes central's word. Whether the row concerned anything this edge has or wants.
    pub(super) fn apply_grant(&mut self, row: &GrantRow, now: Mono) {
        if row.acked_sequence < self.numbers.0 && self.account(row.window).is_none() {
            return;
        }
        self.uncovered = Amount::ZERO;
        let open = row.state == WindowState::Open;
        if self.account(row.window).is_none() {
            self.add_window(row, open);
        } else if open && self.open.is_none() && self.terms.is_some() {
            // A budget that was removed and came back.
            self.open = self.closing.remove(&row.window).map(|account| (row.window, account));
        }
        // Of a budget that was removed here, central may yet grant what was asked for.
        let acks = |number: u64| row.acked_sequence >= number || row.granted == Amount::ZERO;
        let kept = open && self.account(row.window).is_none();
        self.unacked = self.unacked.filter(|number| kept || !acks(*number));
        let (mut recall_began, mut raised) = (false, false);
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

    /// A window this edge did not know: the open one, or one whose credit must go back.
    fn add_window(&mut self, row: &GrantRow, open: bool) {
        let newer = self.open.as_ref().is_none_or(|(window, _account)| row.window > *window)
            && self.closed.is_none_or(|window| row.window > window || row.window == WindowId(0));
        if open && newer && self.terms.is_some() {
            self.close_open();
            self.open = Some((row.window, LeaseAccount::from_central(row.acked_spent, row.acked_returned)));
        } else if row.granted > Amount::ZERO && row.state != WindowState::Settled {
            let account = LeaseAccount::from_central(row.acked_spent, row.acked_returned);
            self.closing.insert(row.window, account);
        }
    }

    fn close_open(&mut self) {
        self.withdraw();
        if let Some((window, account)) = self.open.take() {
            self.closing.insert(window, account);
            self.closed = self.closed.max(Some(window));
            self.balance = None;
        }
    }

    /// Forgets settled windows before the open one, which can never open again.
    fn drop_settled(&mut self) {
        if let Some((open, _account)) = &self.open {
            let open = *open;
            self.closing.retain(|window, account| !account.settled || *window > open);
        }
    }

    /// Rows that changed, ask for something, or are due again. A row without a window is numbered from `number` on.
    pub(super) fn rows(
        &mut self,
        (budget, number): (BudgetId, u64),
        (now, latency): (Mono, Duration),
        rows: &mut Vec<CreditReportRow>,
    ) {
        self.collect();
        self.update_target(now, latency);
        let want = self.want();
        let waiting = self.shortfall();
        let busy = !self.demand.is_idle(now, IDLE_TIMEOUT) || self.waiting.smallest().is_some();
        if let Some((window, account)) = &mut self.open {
            let requests = want > account.unspent() || waiting > Amount::ZERO;
            let row = row(budget, *window, account, want, waiting);
            let row = account.number(row, &mut self.numbers.1);
            self.starvation.on_report(&row);
            rows.extend(due(account, row, now, (requests || busy).then_some(TICK)));
        } else if self.is_initial_row_due(busy || self.renewing.is_some(), want, now) {
            let first = row(budget, WindowId(0), &LeaseAccount::default(), want, waiting);
            // A number of its own: what central said before it is no answer.
            self.numbers.1 = self.numbers.1.saturating_add(1).max(number);
            (self.initial_row, self.unacked) = (Some((now, want)), Some(self.numbers.1));
            rows.push(CreditReportRow { sequence: self.numbers.1, ..first });
        }
        for (window, account) in self.closing.iter_mut().filter(|(_window, account)| !account.settled) {
            let row = row(budget, *window, account, Amount::ZERO, Amount::ZERO);
            let row = account.number(row, &mut self.numbers.1);
            rows.extend(due(account, row, now, Some(RESEND_INTERVAL)));
        }
    }

    /// Whether a row without a window is due: calls want credit, or an earlier one may have brought some that never came.
    fn is_initial_row_due(&self, busy: bool, want: Amount, now: Mono) -> bool {
        let Some((at, wanted)) = self.initial_row else {
            return self.unacked.is_some() || (self.terms.is_some() && busy);
        };
        let since = now.since(at);
        let requests = busy && (since >= TICK || wanted != want);
        (self.terms.is_some() && requests) || (self.unacked.is_some() && since >= RESEND_INTERVAL)
    }

    /// Credit to have unspent, holds included.
    fn want(&self) -> Amount {
        let (held, available) = self
            .open()
            .map_or((Amount::ZERO, Amount::ZERO), |(_window, account)| (account.held(), account.available()));
        let recalled = self.open().is_some_and(|(_window, account)| account.recall_above.is_some());
        if self.waiting.smallest().is_some() {
            let target = if recalled { Amount::ZERO } else { self.target };
            return held.saturating_add(self.waiting.sum()).saturating_add(target);
        }
        let enough = recalled || available.0 >= scaled(self.target, 6);
        held.saturating_add(if enough { available } else { self.target })
    }

    /// The credit that the next waiting call lacks.
    fn shortfall(&self) -> Amount {
        self.next_uncovered().map_or(Amount::ZERO, |amount| amount.saturating_sub(self.available()))
    }

    /// Has every row sent again, as after the end of a session.
    pub(super) fn report_again(&mut self) {
        self.initial_row = None;
        let open = self.open.iter_mut().map(|(_window, account)| account);
        for account in open.chain(self.closing.values_mut()) {
            (account.last_sent, account.awaiting_grant) = (None, false);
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

    /// The accounts, for an incarnation that becomes a former one.
    pub(super) fn take_accounts(&mut self) -> BTreeMap<WindowId, LeaseAccount> {
        self.withdraw();
        let mut accounts = std::mem::take(&mut self.closing);
        accounts.extend(self.open.take());
        (self.closed, self.balance, self.initial_row, self.unacked) = (None, None, None, None);
        self.starvation = queue::StarvationDetector::default();
        accounts
    }

    /// Takes up an account of an incarnation that becomes the current one. The newest window is the open one.
    pub(super) fn adopt(&mut self, window: WindowId, account: LeaseAccount) {
        if self.terms.is_some() && self.open.as_ref().is_none_or(|(open, _account)| window > *open) {
            self.close_open();
            self.open = Some((window, account));
        } else {
            self.closing.insert(window, account);
        }
    }
}

fn row(
    budget: BudgetId,
    window: WindowId,
    account: &LeaseAccount,
    demand: Amount,
    shortfall: Amount,
) -> CreditReportRow {
    let (spent, returned) = (account.spent(), account.returned_durably());
    CreditReportRow { budget, window, spent, returned, demand, shortfall, sequence: 0, evicted: false }
}

/// The row, when it differs from what was told, is to be repeated, or was told and not heard in time.
fn due(
    account: &mut LeaseAccount,
    row: CreditReportRow,
    now: Mono,
    repeat: Option<Duration>,
) -> Option<CreditReportRow> {
    let (sent, since) = match account.last_sent {
        Some((sent, at)) => (sent == row, now.since(at)),
        None => (false, Duration::ZERO),
    };
    let overdue = since >= RESEND_INTERVAL && !account.is_acked();
    if sent && !overdue && repeat.is_none_or(|after| since < after) {
        return None;
    }
    account.awaiting_grant |= row.shortfall > Amount::ZERO;
    account.last_sent = Some((row, now));
    Some(row)
}

/// `amount` times `tenths` / 10.
const fn scaled(amount: Amount, tenths: u64) -> u64 {
    (amount.0 / 10).saturating_mul(tenths).saturating_add(amount.0 % 10 * tenths / 10)
}
