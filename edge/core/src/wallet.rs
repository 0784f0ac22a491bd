//! The credit an edge holds, and which calls it pays for.
//!
//! Decided here, told the time and in each budget's unit: whether a call may take a hold under all of its budgets at
//! once, whether it waits for credit or is refused, how much credit to ask central for and how much to give back. The
//! law it keeps, per (incarnation, budget, window), at every instant and on whatever the disk holds after a crash:
//!
//! ```text
//! spent + held ≤ durable ceiling ≤ granted − returned
//! ```
//!
//! A ceiling counts only once it is durable, and is raised ahead of use, so that a call rarely waits for a disk. Credit
//! given back cannot be spent from the moment of the decision, and is reported only once the decision is durable. The
//! wallet does no I/O: the shell makes [`Record`]s durable in the order given and says so by [`Wallet::written`], and
//! carries reports and grants to and from central in any order, any number of times.
//!
//! Credit below a durable ceiling is put on offer, and most calls take it through the [`FastPath`], without the wallet.

mod account;
mod activity;
mod allowance;
mod central;
mod deadlines;
mod demand;
mod fast_path;
mod final_pages;
mod held;
mod journal;
mod line;
mod recalls;
mod renewal;
mod serve;
mod terms;
mod users;
mod waiting;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Amount, BudgetId, Era, Incarnation, Mono, WindowId};
use wire::ledger::Charge;

use account::Account;
use activity::Activity;
pub use deadlines::{Room, UNREACHABLE_AFTER};
pub use fast_path::{FastPath, Partial, Taken};
pub use journal::{Mark, Record, Recovered};
pub use line::Facts;
use line::Line;
pub use recalls::Recalls;
use terms::Configured;
use users::Users;
use waiting::Waiting;

/// How often demand is measured and counters are reported when nothing presses.
pub const TICK: Duration = Duration::from_millis(250);
/// Without demand for this long, all unused credit but the standing credit goes back. With a tick and a grant's latency it is elsewhere within 2 s.
const IDLE: Duration = Duration::from_millis(1_500);
/// Central's last answer is believed for this long when it says that nothing is left.
const FRESH: Duration = Duration::from_secs(1);
/// Calls waiting for credit at once; more are refused.
pub const WAITERS: usize = 20_000;
/// A report ends with the account that brings it to this many rows; the others follow in the next one.
pub const REPORT_ROWS: usize = 4_096;

/// All credit of one edge.
#[derive(Debug, Default)]
pub struct Wallet {
    era: Era,
    /// New holds are taken under it.
    current: Option<Incarnation>,
    /// The current one was taken up from the journal: part of what counts as spent may never have been.
    adopted: bool,
    /// That the current one began is durable, so that credit which comes now is never forgotten with its life.
    noted: bool,
    /// The highest incarnation known.
    last: Option<Incarnation>,
    /// Whether a session with central stands.
    attached: bool,
    /// The time at which `attached` last changed, to within a tick.
    session_since: Option<Mono>,
    configured: Configured,
    /// Budgets that were used, and end users' accounts of them.
    lines: BTreeMap<BudgetId, Box<Line>>,
    activity: Activity,
    fast: Arc<FastPath>,
    users: Users,
    /// Earlier incarnations, until central closed them.
    former: BTreeMap<Incarnation, Life>,
    /// Large final reports of former incarnations.
    pages: BTreeMap<Incarnation, final_pages::Pages>,
    /// Standing credit of an earlier incarnation that has not been requested again yet.
    renewals: BTreeMap<BudgetId, Amount>,
    waiting: Waiting,
    latency: Latency,
    /// Records the shell has not yet taken.
    outbox: Vec<Record>,
    /// Something should be reported before the next tick.
    urgent: bool,
    #[cfg(test)]
    mutant: Option<Mutant>,
}

/// An incarnation under which no new hold is taken.
#[derive(Debug, Default)]
struct Life {
    accounts: BTreeMap<(BudgetId, WindowId), Account>,
    /// A record that it never spends again is durable, so that its last word may be sent.
    over: bool,
}

/// How long a grant takes from report to arrival.
#[derive(Clone, Copy, Debug)]
struct Latency {
    mean: Duration,
    measured: bool,
    asked: Option<Mono>,
}

impl Default for Latency {
    fn default() -> Self {
        Self { mean: Duration::from_millis(200), measured: false, asked: None }
    }
}

/// A hold under each of a call's budgets. It must be settled exactly once.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "a hold that is not settled stays charged"]
pub struct Held {
    incarnation: Option<Incarnation>,
    parts: Vec<Part>,
}

/// How a budget stands at this edge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stands {
    /// Credit that no call holds.
    pub free: Amount,
    /// Credit that calls hold.
    pub held: Amount,
    /// What central said of it last.
    pub said: Option<Facts>,
}

/// The hold under one budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// Which budget.
    pub budget: BudgetId,
    /// The window that granted the credit.
    pub window: WindowId,
    /// How much is held.
    pub amount: Amount,
}

/// What a settled hold came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settled {
    /// The incarnation whose spool takes the receipt; `None` while central never gave one.
    pub incarnation: Option<Incarnation>,
    /// What each budget paid; budgets that paid nothing are left out.
    pub charges: Vec<Charge>,
}

/// A waiting call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaitId(u64);

/// The answer to a call that asks for a hold.
#[derive(Debug, PartialEq, Eq)]
pub enum Decision {
    /// It has all it asked for.
    Held(Held),
    /// It waits; [`Wallet::decided`] has the answer.
    Wait {
        /// Its place.
        id: WaitId,
        /// The time of its first [`Wallet::review`].
        until: Mono,
    },
    /// It may not spend.
    Refused(Refused),
}

/// Why a call gets no hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The first budget that cannot pay.
    pub budget: BudgetId,
    /// Why it cannot.
    pub why: Why,
}

/// Why a budget cannot pay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    /// Not enough is left of it.
    Exceeded {
        /// What may be spent in the window.
        limit: Amount,
        /// What is known to be spent.
        spent: Amount,
        /// Whether the call waited for credit.
        waited: bool,
    },
    /// Central could not be asked, or knows no such budget.
    Unavailable,
    /// Credit is there, but no ceiling that covers it could be made durable.
    Journal,
    /// Enough is left of it, but calls in progress or other edges hold it.
    Busy,
}

impl Wallet {
    /// A wallet that knows what the journal proved; its incarnations are former until [`Wallet::adopt`].
    #[must_use]
    pub fn new(recovered: Recovered) -> Self {
        let mut wallet = Self { last: recovered.last(), renewals: recovered.unspent(), ..Self::default() };
        for (incarnation, life) in recovered.into_lives() {
            wallet.former.insert(incarnation, life);
        }
        wallet
    }

    /// Each budget's open window: credit granted and not returned, spent, held; of end users who are not forgotten.
    pub fn standing(&self) -> impl Iterator<Item = (BudgetId, [Amount; 3])> {
        let mut sums: BTreeMap<BudgetId, [Amount; 3]> = BTreeMap::new();
        for (id, line) in &self.lines {
            let Some((_window, account)) = line.open() else { continue };
            let kept = account.unspent().saturating_add(account.spent());
            let sum = sums.entry(id.budget()).or_default();
            for (sum, part) in sum.iter_mut().zip([kept, account.spent(), account.held()]) {
                *sum = sum.saturating_add(part);
            }
        }
        sums.into_iter()
    }

    /// How a budget's open window stands here. `None`: it is not configured, or of a user who is not remembered.
    #[must_use]
    pub fn stands(&self, budget: BudgetId) -> Option<Stands> {
        let unused =
            || self.configured.of(budget).filter(|_terms| budget.user() == 0).map(|_terms| Stands::default());
        self.lines.get(&budget).map(|line| line.stands()).or_else(unused)
    }

    /// The slow path: decides with all credit of the call's budgets in hand.
    fn ask_plain(&mut self, asks: &[(BudgetId, Amount)], now: Mono) -> Decision {
        self.meet(asks);
        if let Some(refused) = self.refuse_at_once(asks, now) {
            return Decision::Refused(refused);
        }
        for (id, amount) in asks {
            if let Some(line) = self.lines.get_mut(id) {
                line.asked(*amount, now);
            }
        }
        if !self.is_barred(asks)
            && let Some(parts) = self.fit(asks)
        {
            return Decision::Held(self.take(asks, parts));
        }
        if self.waiting.len() >= WAITERS {
            return Decision::Refused(Refused { why: Why::Busy, ..self.why(asks) });
        }
        if base::mutant!(TakeNotUndone) {
            self.take_some(asks);
        }
        let id = self.waiting.push(asks, now);
        self.enqueue(id, asks);
        Decision::Wait { id, until: now + deadlines::REVIEW }
    }

    /// Settles a hold at what the call cost under each budget; a budget not named paid nothing. What exceeds the hold
    /// is an overrun.
    pub fn settle(&mut self, held: Held, actual: &[(BudgetId, Amount)]) -> Settled {
        let incarnation = held.incarnation.or(self.current);
        let mut charges = Vec::with_capacity(held.parts.len());
        for part in &held.parts {
            let cost = actual
                .iter()
                .find(|(id, _cost)| *id == part.budget)
                .map_or(Amount::ZERO, |(_id, cost)| *cost);
            let amount = cost.min(part.amount);
            self.settle_part(held.incarnation, part, amount);
            let overrun = cost.saturating_sub(part.amount);
            let is_dropped = !charges.is_empty() && base::mutant!(SecondChargeDropped);
            if cost > Amount::ZERO && !is_dropped {
                charges.push(Charge { budget: part.budget, window: part.window, amount, overrun });
            }
        }
        self.serve_after(&held);
        Settled { incarnation, charges }
    }

    /// Answers to calls that waited.
    pub fn decided(&mut self) -> Vec<(WaitId, Result<Held, Refused>)> {
        self.waiting.take_decided()
    }

    /// Ends a wait early. `None` when the answer is there already, or was taken.
    pub fn give_up(&mut self, id: WaitId) -> Option<Refused> {
        let waiter = self.dequeue(id)?;
        Some(self.why(&waiter.asks))
    }

    /// Whether something should be reported before the next tick.
    #[must_use]
    pub const fn is_urgent(&self) -> bool {
        self.urgent
    }

    /// Whether a session with central stands.
    #[must_use]
    pub const fn is_attached(&self) -> bool {
        self.attached
    }

    /// Whether no hold is open under any incarnation.
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        let lines = self.lines.values().all(|line| line.is_quiet());
        lines && self.former.values().all(Life::is_quiet)
    }

    /// The parts of a hold.
    #[must_use]
    pub fn parts(held: &Held) -> &[Part] {
        &held.parts
    }

    /// What a hold takes, when all of it is there.
    fn fit(&self, asks: &[(BudgetId, Amount)]) -> Option<Vec<Part>> {
        asks.iter().map(|(budget, amount)| self.part(*budget, *amount)).collect()
    }

    /// Takes what is there of a hold that is not there as a whole: a planted fault.
    fn take_some(&mut self, asks: &[(BudgetId, Amount)]) {
        for (budget, amount) in asks {
            let is_there = self.part(*budget, *amount).is_some_and(|part| part.amount == *amount);
            if let Some(line) = self.lines.get_mut(budget).filter(|_line| is_there) {
                line.take(*amount);
            }
        }
    }

    /// Takes what is there.
    fn take(&mut self, asks: &[(BudgetId, Amount)], parts: Vec<Part>) -> Held {
        let incarnation = self.current.filter(|_current| !parts.is_empty());
        for part in &parts {
            let Some(line) = self.lines.get_mut(&part.budget) else { continue };
            line.take(part.amount);
            if part.amount == Amount::ZERO {
                line.uncover(asked(asks, part.budget));
            }
            self.plan(part.budget);
            self.press(part.budget, part.amount == Amount::ZERO);
        }
        Held { incarnation, parts }
    }

    /// Whether an earlier call waits under one of these budgets and may hope.
    fn is_barred(&self, asks: &[(BudgetId, Amount)]) -> bool {
        asks.iter().any(|(budget, _amount)| self.lines.get(budget).is_some_and(|line| line.bars_any()))
    }

    fn part(&self, budget: BudgetId, amount: Amount) -> Option<Part> {
        let line = self.lines.get(&budget).filter(|line| !line.is_over_limit())?;
        let open = line.open();
        if let Some((window, account)) = open
            && self.usable(account) >= amount
        {
            return Some(Part { budget, window, amount });
        }
        let window = open.map_or(WindowId::OPEN, |(window, _account)| window);
        line.bears(amount, self.attached).then_some(Part { budget, window, amount: Amount::ZERO })
    }

    #[cfg(not(test))]
    #[expect(clippy::unused_self, reason = "a test's variant looks at its planted fault")]
    fn usable(&self, account: &Account) -> Amount {
        account.unreserved()
    }

    #[cfg(test)]
    fn usable(&self, account: &Account) -> Amount {
        match self.mutant {
            Some(Mutant::IgnoreCeiling) => account.available(),
            Some(Mutant::ReportReturnsEarly) | None => account.unreserved(),
        }
    }

    fn settle_part(&mut self, incarnation: Option<Incarnation>, part: &Part, charge: Amount) {
        if incarnation == self.current {
            if let Some(line) = self.lines.get_mut(&part.budget) {
                line.settle(part, charge);
                self.plan(part.budget);
            }
            return;
        }
        if let Some(account) = self.account(incarnation, part) {
            account.settle(part.amount, charge);
        }
    }

    /// The account that a part was taken from.
    fn account(&mut self, incarnation: Option<Incarnation>, part: &Part) -> Option<&mut Account> {
        if incarnation == self.current {
            return self.lines.get_mut(&part.budget)?.account(part.window);
        }
        self.former.get_mut(&incarnation?)?.accounts.get_mut(&(part.budget, part.window))
    }

    /// Serves calls that wait, if the end of a hold made room for one.
    fn serve_after(&mut self, held: &Held) {
        if !self.waiting.is_empty() {
            self.serve_under(held.parts.iter().map(|part| part.budget));
        }
    }

    /// Serves waiting calls, then gives back the recalled credit of these accounts and plans their records.
    fn settle_down(&mut self, accounts: &[BudgetId]) {
        self.serve();
        for id in accounts {
            if let Some(line) = self.lines.get_mut(id) {
                line.give_back_recalled();
                self.plan(*id);
            }
        }
    }

    /// Wakes a line that changed, and makes its records that are due.
    fn plan(&mut self, id: BudgetId) {
        if let Some(line) = self.lines.get_mut(&id) {
            self.activity.wake(id, line);
            line.plan(id, self.current, &mut self.outbox, &self.fast);
        }
    }

    /// Has a line reported before the next tick, if that is `needed`.
    fn press(&mut self, id: BudgetId, needed: bool) {
        if needed {
            self.urgent = true;
            self.activity.press(id);
        }
    }

    fn why(&self, asks: &[(BudgetId, Amount)]) -> Refused {
        let short = asks.iter().find(|(budget, amount)| self.part(*budget, *amount).is_none());
        let Some((budget, amount)) = short.or_else(|| asks.first()) else {
            return Refused { budget: BudgetId::default(), why: Why::Unavailable };
        };
        let why = match self.lines.get(budget) {
            Some(line) if line.is_over_limit() => line.exceeded(true),
            Some(line) if line.lacks_only_ceiling(*amount) => Why::Journal,
            Some(line) if self.attached && !line.can_hope_for(*amount) => Why::Busy,
            // Central said that there is enough, and did not give it: its leader may be lost.
            Some(_) | None => Why::Unavailable,
        };
        Refused { budget: *budget, why }
    }
}

fn asked(asks: &[(BudgetId, Amount)], budget: BudgetId) -> Amount {
    asks.iter().find(|(id, _amount)| *id == budget).map_or(Amount::ZERO, |(_id, amount)| *amount)
}

/// Whether every amount is positive and every budget named once, in ascending order.
fn is_plain(asks: &[(BudgetId, Amount)]) -> bool {
    asks.iter().all(|(_budget, amount)| *amount > Amount::ZERO)
        && asks.is_sorted_by(|(one, _amount), (other, _amount_too)| one < other)
}

fn plain(asks: &[(BudgetId, Amount)]) -> Cow<'_, [(BudgetId, Amount)]> {
    if is_plain(asks) {
        return Cow::Borrowed(asks);
    }
    let mut sums = BTreeMap::new();
    for (budget, amount) in asks.iter().filter(|(_budget, amount)| *amount > Amount::ZERO) {
        let sum: &mut Amount = sums.entry(*budget).or_default();
        *sum = sum.saturating_add(*amount);
    }
    sums.into_iter().collect()
}

impl Life {
    fn is_quiet(&self) -> bool {
        self.accounts.values().all(|account| account.held() == Amount::ZERO)
    }
}

/// Faults planted in tests, each of which the law's checker must find.
#[cfg(test)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    IgnoreCeiling,
    ReportReturnsEarly,
}

#[cfg(test)]
mod tests;
