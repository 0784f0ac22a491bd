//! One budget at this edge: the open window's account, those that close, and what central last said of the budget.

mod offer;
mod queue;
mod standing;

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Amount, BudgetId, Incarnation, Mono, WindowId};
use wire::ledger::{GrantRow, UsageRow, WindowState};

use super::account::Account;
use super::demand::Demand;
use super::fast_path::{FastPath, Listing};
use super::journal::{Mark, Record};
use super::recalls::Recalls;
use super::terms::Terms;
use super::waiting::Lacks;
use super::{FRESH, IDLE, Part, Stands, TICK, Why};

/// A closing window's row is repeated this often until central says that it is settled.
const REPEAT: Duration = Duration::from_secs(1);

/// How many calls of the largest a ceiling runs ahead of use: of a budget with one account, and of a user's account. A crash is
/// charged up to the ceiling, and a user has few calls to share that among.
const CALLS_AHEAD: (u64, u64) = (4, 1);

/// One budget.
#[derive(Debug, Default)]
pub(super) struct Line {
    /// As configured; `None` once removed.
    terms: Option<Terms>,
    open: Option<(WindowId, Account)>,
    /// What the fast path knows of the open account.
    listed: Option<Listing>,
    closing: BTreeMap<WindowId, Account>,
    /// The newest window that central closed.
    closed: Option<WindowId>,
    pub(super) demand: Demand,
    pub(super) waiting: Lacks,
    pub(super) recalls: Recalls,
    facts: Option<Facts>,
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
    starvation: queue::Starvation,
    /// When a row without a window was last sent, and what it asked for.
    introduced: Option<(Mono, Amount)>,
    /// Its number, while nothing that answers it came back: central may have granted what nobody here knows of.
    unanswered: Option<u64>,
    /// What calls without credit may have cost since central last spoke of it.
    uncovered: Amount,
    /// No ceiling is raised any more.
    resting: bool,
    /// The number that its first row had, and that of the last. An end user's line may have been here before, and forgotten:
    /// what central says of rows before the first is no news.
    numbers: (u64, u64),
}

/// What central last said of the open window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Facts {
    /// What may be spent in the window.
    pub limit: Amount,
    /// What was spent.
    pub spent: Amount,
    /// What may still be granted.
    pub left: Amount,
    /// When.
    pub at: Mono,
}

impl Line {
    /// A line whose rows are numbered from here on.
    pub(super) fn numbered(first: u64) -> Self {
        Self { numbers: (first, first), ..Self::default() }
    }

    /// Whether nothing would be lost with it. Soft calls in progress hold nothing.
    pub(super) fn is_forgettable(&self, now: Mono) -> bool {
        let idle =
            self.demand.is_idle(now, IDLE) && self.waiting.least().is_none() && self.unanswered.is_none();
        let settled = self.uncovered == Amount::ZERO && self.closing.values().all(|account| account.settled);
        idle && settled
            && self.renewing.is_none()
            && self.open().is_none_or(|(_window, account)| account.is_forgettable())
    }

    /// What central is told when it is forgotten, if it knows of it, and the number after that.
    pub(super) fn farewell(&self, budget: BudgetId) -> (Option<UsageRow>, u64) {
        let number = self.numbers.1.saturating_add(1);
        let row = self.open().map(|(window, _account)| UsageRow {
            number,
            forgotten: true,
            ..row(budget, window, &Account::default(), Amount::ZERO, Amount::ZERO)
        });
        (row, number.saturating_add(1))
    }

    /// Takes the budget's terms; `None` removes it.
    pub(super) fn configure(&mut self, terms: Option<&Terms>) {
        self.terms = terms.cloned();
        let Some(terms) = terms else { return self.close_open() };
        // Central's answer about another limit no longer holds, and an idle line must ask for a new one.
        self.facts = self.facts.filter(|facts| facts.limit == terms.limit);
        self.report_again();
    }

    /// A call asks the wallet for a hold.
    pub(super) fn asked(&mut self, amount: Amount, now: Mono) {
        self.withdraw();
        self.demand.asked(amount, now);
        self.idle = false;
    }

    pub(super) const fn is_configured(&self) -> bool {
        self.terms.is_some()
    }

    pub(super) fn open(&self) -> Option<(WindowId, &Account)> {
        self.open.as_ref().map(|(window, account)| (*window, account))
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.accounts().all(|(_window, account)| account.held() == Amount::ZERO)
    }

    pub(super) fn accounts(&self) -> impl Iterator<Item = (WindowId, &Account)> {
        let open = self.open.iter().map(|(window, account)| (*window, account));
        open.chain(self.closing.iter().map(|(window, account)| (*window, account)))
    }

    pub(super) fn account(&mut self, window: WindowId) -> Option<&mut Account> {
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
        let returning = self.open().map_or(Amount::ZERO, |(_window, account)| account.returning());
        self.unspent().saturating_add(returning)
    }

    /// Whether central said that more of a strict budget is spent than its limit, as after that was lowered. Credit
    /// that is still here, or that calls in progress leave, then pays for no new call.
    pub(super) fn is_over_limit(&self) -> bool {
        let binds = self.terms.as_ref().is_some_and(|terms| terms.overdraft.is_none() && !terms.is_rolling());
        binds && self.facts.is_some_and(|facts| facts.spent > facts.limit)
    }

    /// The most that this edge could hold with all credit of the budget, by central's last answer while that is fresh.
    pub(super) fn attainable(&self, now: Mono) -> Amount {
        match (self.facts.filter(|facts| now.since(facts.at) < FRESH), &self.terms) {
            (Some(_), _) if self.is_over_limit() => Amount::ZERO,
            (Some(facts), _) => self.own().saturating_add(facts.left),
            (None, Some(terms)) => terms.limit.max(self.own()),
            (None, None) => Amount::ZERO,
        }
    }

    /// Whether a strict budget cannot pay `amount`, whatever central grants and however calls in progress end.
    pub(super) fn is_hopeless(&self, amount: Amount, now: Mono) -> bool {
        !self.is_soft() && amount > self.attainable(now)
    }

    /// Whether central may be able to give what a call of `amount` lacks.
    pub(super) fn can_hope_for(&self, amount: Amount) -> bool {
        self.facts.is_none_or(|facts| amount.saturating_sub(self.available()) <= facts.left)
    }

    /// Asks once more when calls still wait though central answered, and it may have more. Whether it does.
    pub(super) fn ask_again(&mut self) -> bool {
        // While central has nothing, it grants as soon as credit comes back, and ticks repeat the request.
        let again =
            self.starved().is_none() && self.lacking().is_some_and(|amount| self.can_hope_for(amount));
        match &mut self.open {
            // One ask is under way already.
            Some((_window, account)) if account.asking => false,
            Some((_window, account)) if again => {
                account.told = None;
                true
            }
            Some(_) | None => false,
        }
    }

    pub(super) fn lacks_only_ceiling(&self, amount: Amount) -> bool {
        self.available() >= amount
    }

    /// The time of central's last answer.
    pub(super) fn answered(&self) -> Option<Mono> {
        self.facts.map(|facts| facts.at)
    }

    /// Whether credit is there for the smallest of the calls that wait.
    pub(super) fn may_serve(&self) -> bool {
        let usable = self.open().map_or(Amount::ZERO, |(_window, account)| account.usable());
        self.waiting.least().is_some_and(|least| least <= usable)
    }

    pub(super) fn exceeded(&self, waited: bool) -> Why {
        let (limit, said) = match (&self.facts, &self.terms) {
            (Some(facts), _) => (facts.limit, facts.spent),
            (None, Some(terms)) => (terms.limit, Amount::ZERO),
            (None, None) => (Amount::ZERO, Amount::ZERO),
        };
        // Central may not have heard yet of what was spent here.
        let here = self.open().map_or(Amount::ZERO, |(_window, account)| account.spent());
        Why::Exceeded { limit, spent: said.max(here), waited }
    }

    /// Whether calls are made without credit, too.
    pub(super) fn is_soft(&self) -> bool {
        self.terms.as_ref().is_some_and(|terms| terms.overdraft.is_some())
    }

    /// Whether a call of `amount` may be made without credit. While central speaks, what it says is spent decides
    /// elsewhere; while it is silent, a bound does.
    pub(super) fn bears(&self, amount: Amount, attached: bool) -> bool {
        let overdraft = self.terms.as_ref().and_then(|terms| terms.overdraft);
        overdraft.is_some_and(|most| attached || self.uncovered.saturating_add(amount) <= most)
    }

    /// A call of `amount` is made without credit.
    pub(super) fn uncover(&mut self, amount: Amount) {
        self.uncovered = self.uncovered.saturating_add(amount);
    }

    /// How it stands.
    pub(super) fn stands(&self) -> Stands {
        let (free, held) = self
            .open()
            .map_or((Amount::ZERO, Amount::ZERO), |(_window, account)| (account.available(), account.held()));
        Stands { free, held, said: self.facts }
    }

    pub(super) fn take(&mut self, amount: Amount) {
        if let Some((_window, account)) = &mut self.open {
            account.take(amount);
        }
    }

    pub(super) fn settle(&mut self, part: &Part, charge: Amount) {
        self.demand.charged(charge);
        let recalled = match self.account(part.window) {
            Some(account) => {
                account.settle(part.amount, charge);
                account.keep.is_some()
            }
            None => false,
        };
        let closing = self.closing.contains_key(&part.window);
        if closing || (recalled && self.waiting.least().is_none()) {
            self.give_back_recalled();
        }
    }

    /// Measures demand and sets the target.
    pub(super) fn tick(&mut self, now: Mono, latency: Duration, crowded: bool) {
        self.collect();
        self.crowded = crowded;
        self.idle = self.demand.is_idle(now, IDLE) && self.waiting.least().is_none();
        self.demand.tick(now);
        self.aim(now, latency);
    }

    /// Sets the target by what is known now.
    fn aim(&mut self, now: Mono, latency: Duration) {
        self.standing = self.standing_target(now);
        self.review_renewal(now);
        let Some(terms) = &self.terms else { return };
        let (limit, left) = self.facts.map_or((terms.limit, terms.limit), |facts| (facts.limit, facts.left));
        self.target = if self.demand.is_idle(now, IDLE) && self.waiting.least().is_none() {
            self.renewing.map_or(Amount::ZERO, |_since| self.standing)
        } else {
            self.demand.target(latency, limit, left, terms.horizon()).max(self.standing)
        };
    }

    /// Gives back what exceeds the target, or the standing credit of an idle line. While central is away nothing: what is held back then may not come again.
    pub(super) fn give_back_surplus(&mut self) {
        let (idle, target, standing) = (self.idle, self.target, self.standing);
        let waits = self.waiting.least().is_some();
        let Some((_window, account)) = &mut self.open else { return };
        let available = account.available();
        if idle {
            account.give_back(available.saturating_sub(standing));
        } else if !waits && available.0 > scaled(target, 16) {
            account.give_back(Amount(available.0 - scaled(target, 12)));
        }
    }

    /// Gives back what central asked for, and all that no call holds of windows that closed.
    pub(super) fn give_back_recalled(&mut self) {
        for account in self.closing.values_mut() {
            account.give_back(account.available());
        }
        if let Some((_window, account)) = &mut self.open
            && let Some(keep) = account.keep
        {
            // Calls here that wait only for their ceiling come before calls elsewhere.
            let idle = account.available().saturating_sub(self.waiting.fitting(account.available()));
            let amount = account.unspent().saturating_sub(keep).min(idle);
            self.recalls.gave(account.give_back(amount));
        }
    }

    /// Makes the records that are due: ceilings ahead of use, returns, grants. Then offers what is usable.
    pub(super) fn plan(
        &mut self,
        budget: BudgetId,
        current: Option<Incarnation>,
        outbox: &mut Vec<Record>,
        fast: &FastPath,
    ) {
        let Some(incarnation) = current else { return };
        self.collect();
        let goal = self.goal();
        let open = self.open.iter_mut().map(|(window, account)| (*window, account, goal));
        let closing = self.closing.iter_mut().map(|(window, account)| (*window, account, Amount::ZERO));
        for (window, account, goal) in open.chain(closing) {
            if let Some(level) = account.next_level(goal) {
                outbox.push(Record::Mark(Mark::new(incarnation, (budget, window), level)));
            }
        }
        self.offer();
        self.list(budget, incarnation, fast);
    }

    /// Makes records that prove exactly what was used.
    pub(super) fn rest(&mut self, budget: BudgetId, incarnation: Incarnation, outbox: &mut Vec<Record>) {
        self.resting = true;
        let open = self.open.iter_mut().map(|(window, account)| (*window, account));
        let closing = self.closing.iter_mut().map(|(window, account)| (*window, account));
        for (window, account) in open.chain(closing) {
            if let Some(level) = account.last_level() {
                outbox.push(Record::Mark(Mark::new(incarnation, (budget, window), level)));
            }
        }
    }

    fn goal(&self) -> Amount {
        let Some((_window, account)) = self.open() else { return Amount::ZERO };
        let (ahead, least) = self.ahead();
        let waits = self.waiting.least().is_some();
        if self.resting || self.idle || (!waits && account.usable() >= least) {
            return Amount::ZERO;
        }
        account.used().saturating_add(ahead).saturating_add(self.waiting.sum())
    }

    /// By how much the ceiling runs ahead of use, and by how little at least.
    fn ahead(&self) -> (Amount, Amount) {
        let is_user = self.terms.as_ref().is_some_and(|terms| terms.each_user);
        self.demand.ahead(if is_user { CALLS_AHEAD.1 } else { CALLS_AHEAD.0 })
    }

    /// Takes central's word. Whether the row concerned anything this edge has or wants.
    pub(super) fn granted(&mut self, row: &GrantRow, now: Mono) {
        if row.heard < self.numbers.0 && self.account(row.window).is_none() {
            return;
        }
        self.uncovered = Amount::ZERO;
        let open = row.state == WindowState::Open;
        if self.account(row.window).is_none() {
            self.open_or_keep(row, open);
        } else if open && self.open.is_none() && self.terms.is_some() {
            // A budget that was removed and came back.
            self.open = self.closing.remove(&row.window).map(|account| (row.window, account));
        }
        // Of a budget that was removed here, central may yet grant what was asked for.
        let answers = |asked: u64| row.heard >= asked || row.granted == Amount::ZERO;
        let kept = open && self.account(row.window).is_none();
        self.unanswered = self.unanswered.filter(|asked| kept || !answers(*asked));
        let (mut begun, mut raised) = (false, false);
        if let Some(account) = self.account(row.window) {
            raised = row.granted > account.granted();
            account.grant(row.granted);
            begun = std::mem::replace(&mut account.keep, row.keep).is_none() && row.keep.is_some();
            account.heard(row.heard, row.heard_returned);
            account.asking = false;
        }
        let is_open = self.open.as_ref().is_some_and(|(window, _account)| *window == row.window);
        if is_open && open {
            self.facts = Some(Facts { limit: row.limit, spent: row.spent, left: row.left, at: now });
            self.renewing = None;
            self.starvation.answered(row.heard, raised, now);
            if begun {
                self.recalls.begun();
            }
        } else if is_open {
            self.close_open();
        }
        if let Some(account) = self.account(row.window) {
            account.settled = row.state == WindowState::Settled && account.unspent() == Amount::ZERO;
        }
        self.forget_settled();
    }

    /// A window this edge did not know: the open one, or one whose credit must go back.
    fn open_or_keep(&mut self, row: &GrantRow, open: bool) {
        let newer = self.open.as_ref().is_none_or(|(window, _account)| row.window > *window)
            && self.closed.is_none_or(|window| row.window > window || row.window == WindowId(0));
        if open && newer && self.terms.is_some() {
            self.close_open();
            self.open = Some((row.window, Account::known(row.heard_spent, row.heard_returned)));
        } else if row.granted > Amount::ZERO && row.state != WindowState::Settled {
            let account = Account::known(row.heard_spent, row.heard_returned);
            self.closing.insert(row.window, account);
        }
    }

    fn close_open(&mut self) {
        self.withdraw();
        if let Some((window, account)) = self.open.take() {
            self.closing.insert(window, account);
            self.closed = self.closed.max(Some(window));
            self.facts = None;
        }
    }

    /// Forgets settled windows before the open one, which can never open again.
    fn forget_settled(&mut self) {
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
        rows: &mut Vec<UsageRow>,
    ) {
        self.collect();
        self.aim(now, latency);
        let want = self.want();
        let waiting = self.lack();
        let busy = !self.demand.is_idle(now, IDLE) || self.waiting.least().is_some();
        if let Some((window, account)) = &mut self.open {
            let asks = want > account.unspent() || waiting > Amount::ZERO;
            let row = row(budget, *window, account, want, waiting);
            let row = account.number(row, &mut self.numbers.1);
            self.starvation.reported(&row);
            rows.extend(due(account, row, now, (asks || busy).then_some(TICK)));
        } else if self.introduces(busy || self.renewing.is_some(), want, now) {
            let first = row(budget, WindowId(0), &Account::default(), want, waiting);
            // A number of its own: what central said before it is no answer.
            self.numbers.1 = self.numbers.1.saturating_add(1).max(number);
            (self.introduced, self.unanswered) = (Some((now, want)), Some(self.numbers.1));
            rows.push(UsageRow { number: self.numbers.1, ..first });
        }
        for (window, account) in self.closing.iter_mut().filter(|(_window, account)| !account.settled) {
            let row = row(budget, *window, account, Amount::ZERO, Amount::ZERO);
            let row = account.number(row, &mut self.numbers.1);
            rows.extend(due(account, row, now, Some(REPEAT)));
        }
    }

    /// Whether a row without a window is due: calls want credit, or an earlier one may have brought some that never came.
    fn introduces(&self, busy: bool, want: Amount, now: Mono) -> bool {
        let Some((at, asked)) = self.introduced else {
            return self.unanswered.is_some() || (self.terms.is_some() && busy);
        };
        let since = now.since(at);
        let asks = busy && (since >= TICK || asked != want);
        (self.terms.is_some() && asks) || (self.unanswered.is_some() && since >= REPEAT)
    }

    /// Credit to have unspent, holds included.
    fn want(&self) -> Amount {
        let (held, available) = self
            .open()
            .map_or((Amount::ZERO, Amount::ZERO), |(_window, account)| (account.held(), account.available()));
        let recalled = self.open().is_some_and(|(_window, account)| account.keep.is_some());
        if self.waiting.least().is_some() {
            let target = if recalled { Amount::ZERO } else { self.target };
            return held.saturating_add(self.waiting.sum()).saturating_add(target);
        }
        let enough = recalled || available.0 >= scaled(self.target, 6);
        held.saturating_add(if enough { available } else { self.target })
    }

    /// The credit that the next waiting call lacks.
    fn lack(&self) -> Amount {
        self.lacking().map_or(Amount::ZERO, |amount| amount.saturating_sub(self.available()))
    }

    /// Has every row sent again, as after the end of a session.
    pub(super) fn report_again(&mut self) {
        self.introduced = None;
        let open = self.open.iter_mut().map(|(_window, account)| account);
        for account in open.chain(self.closing.values_mut()) {
            (account.told, account.asking) = (None, false);
        }
    }

    pub(super) fn written(&mut self, window: WindowId, level: super::account::Level) -> bool {
        let Some(account) = self.account(window) else { return false };
        let before = account.returned_durably();
        account.written(level);
        account.returned_durably() > before
    }

    /// The accounts, for an incarnation that becomes a former one.
    pub(super) fn take_accounts(&mut self) -> BTreeMap<WindowId, Account> {
        self.withdraw();
        let mut accounts = std::mem::take(&mut self.closing);
        accounts.extend(self.open.take());
        (self.closed, self.facts, self.introduced, self.unanswered) = (None, None, None, None);
        self.starvation = queue::Starvation::default();
        accounts
    }

    /// Takes up an account of an incarnation that becomes the current one. The newest window is the open one.
    pub(super) fn adopt(&mut self, window: WindowId, account: Account) {
        if self.terms.is_some() && self.open.as_ref().is_none_or(|(open, _account)| window > *open) {
            self.close_open();
            self.open = Some((window, account));
        } else {
            self.closing.insert(window, account);
        }
    }
}

fn row(budget: BudgetId, window: WindowId, account: &Account, want: Amount, waiting: Amount) -> UsageRow {
    let (spent, returned) = (account.spent(), account.returned_durably());
    UsageRow { budget, window, spent, returned, want, waiting, number: 0, forgotten: false }
}

/// The row, when it differs from what was told, is to be repeated, or was told and not heard in time.
fn due(account: &mut Account, row: UsageRow, now: Mono, repeat: Option<Duration>) -> Option<UsageRow> {
    let (told, since) = match account.told {
        Some((told, at)) => (told == row, now.since(at)),
        None => (false, Duration::ZERO),
    };
    let overdue = since >= REPEAT && !account.is_heard();
    if told && !overdue && repeat.is_none_or(|after| since < after) {
        return None;
    }
    account.asking |= row.waiting > Amount::ZERO;
    account.told = Some((row, now));
    Some(row)
}

/// `amount` times `tenths` / 10.
const fn scaled(amount: Amount, tenths: u64) -> u64 {
    (amount.0 / 10).saturating_mul(tenths).saturating_add(amount.0 % 10 * tenths / 10)
}
