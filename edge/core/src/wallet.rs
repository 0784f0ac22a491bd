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
//! wallet does no I/O: the shell makes [`JournalRecord`]s durable in the order given and says so by [`Wallet::written`], and
//! carries reports and grants to and from central in any order, any number of times.
//!
//! Credit below a durable ceiling is put on offer, and most calls take it through the [`FastPath`], without the wallet.

mod account;
mod activity;
mod allowance;
mod budget_state;
mod central;
mod deadlines;
mod demand;
mod fast_path;
mod final_pages;
mod hold;
mod journal;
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

use account::LeaseAccount;
use activity::ActiveBudgets;
use budget_state::BudgetState;
pub use budget_state::CentralBalance;
pub use deadlines::{BudgetCapacity, UNREACHABLE_AFTER};
pub use fast_path::{FastPath, FastPathResult, PartialHold};
pub use journal::{AccountMark, JournalRecord, RecoveredJournal};
pub use recalls::RecallStats;
use terms::BudgetSettings;
use users::UserAccounts;
use waiting::WaitingCalls;

/// How often demand is measured and counters are reported when nothing presses.
pub const TICK: Duration = Duration::from_millis(250);
/// Without demand for this long, all unused credit but the standing credit goes back. With a tick and a grant's latency it is elsewhere within 2 s.
const IDLE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Central's last answer is believed for this long when it says that nothing is left.
const BALANCE_TTL: Duration = Duration::from_secs(1);
/// Calls waiting for credit at once; more are refused.
pub const MAX_WAITERS: usize = 20_000;
/// A report ends with the account that brings it to this many rows; the others follow in the next one.
pub const MAX_REPORT_ROWS: usize = 4_096;

/// All credit of one edge.
#[derive(Debug, Default)]
pub struct Wallet {
    era: Era,
    /// New holds are taken under it.
    current: Option<Incarnation>,
    /// The current one was taken up from the journal: part of what counts as spent may never have been.
    adopted: bool,
    /// That the current one began is durable, so that credit which comes now is never forgotten with its life.
    start_is_durable: bool,
    /// The highest incarnation known.
    last: Option<Incarnation>,
    /// Whether a session with central stands.
    attached: bool,
    /// The time at which `attached` last changed, to within a tick.
    session_since: Option<Mono>,
    settings: BudgetSettings,
    /// Budgets that were used, and end users' accounts of them.
    budgets: BTreeMap<BudgetId, Box<BudgetState>>,
    activity: ActiveBudgets,
    fast: Arc<FastPath>,
    users: UserAccounts,
    /// Earlier incarnations, until central closed them.
    former: BTreeMap<Incarnation, FormerIncarnation>,
    /// Large final reports of former incarnations.
    pages: BTreeMap<Incarnation, final_pages::FinalReportPages>,
    /// Standing credit of an earlier incarnation that has not been requested again yet.
    renewals: BTreeMap<BudgetId, Amount>,
    waiting: WaitingCalls,
    latency: GrantLatency,
    /// Records the shell has not yet taken.
    outbox: Vec<JournalRecord>,
    /// Something should be reported before the next tick.
    urgent: bool,
    #[cfg(test)]
    mutant: Option<Mutant>,
}

/// An incarnation under which no new hold is taken.
#[derive(Debug, Default)]
struct FormerIncarnation {
    accounts: BTreeMap<(BudgetId, WindowId), LeaseAccount>,
    /// A record that it never spends again is durable, so that its last word may be sent.
    ended: bool,
}

/// How long a grant takes from report to arrival.
#[derive(Clone, Copy, Debug)]
struct GrantLatency {
    mean: Duration,
    measured: bool,
    requested_at: Option<Mono>,
}

impl Default for GrantLatency {
    fn default() -> Self {
        Self { mean: Duration::from_millis(200), measured: false, requested_at: None }
    }
}

/// A hold under each of a call's budgets. It must be settled exactly once.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "a hold that is not settled stays charged"]
pub struct WalletHold {
    incarnation: Option<Incarnation>,
    parts: Vec<HoldPart>,
}

/// How a budget stands at this edge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BudgetStatus {
    /// Credit that no call holds.
    pub free: Amount,
    /// Credit that calls hold.
    pub held: Amount,
    /// What central said of it last.
    pub last_grant: Option<CentralBalance>,
}

/// The hold under one budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HoldPart {
    /// Which budget.
    pub budget: BudgetId,
    /// The window that granted the credit.
    pub window: WindowId,
    /// How much is held.
    pub amount: Amount,
}

/// What a settled hold came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldSettlement {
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
pub enum HoldDecision {
    /// It has all it asked for.
    Granted(WalletHold),
    /// It waits; [`Wallet::take_decided`] has the answer.
    Wait {
        /// Its place.
        id: WaitId,
        /// The time of its first [`Wallet::review`].
        until: Mono,
    },
    /// It may not spend.
    Rejected(HoldRejection),
}

/// Why a call gets no hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HoldRejection {
    /// The first budget that cannot pay.
    pub budget: BudgetId,
    /// Why it cannot.
    pub reason: HoldRejectReason,
}

/// Why a budget cannot pay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldRejectReason {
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
    pub fn new(recovered: RecoveredJournal) -> Self {
        let mut wallet = Self { last: recovered.last(), renewals: recovered.unspent(), ..Self::default() };
        for (incarnation, former) in recovered.into_incarnations() {
            wallet.former.insert(incarnation, former);
        }
        wallet
    }

    /// Each budget's open window: credit granted and not returned, spent, held; of end users who are not forgotten.
    pub fn totals(&self) -> impl Iterator<Item = (BudgetId, [Amount; 3])> {
        let mut sums: BTreeMap<BudgetId, [Amount; 3]> = BTreeMap::new();
        for (id, state) in &self.budgets {
            let Some((_window, account)) = state.open() else { continue };
            let leased = account.unspent().saturating_add(account.spent());
            let sum = sums.entry(id.budget()).or_default();
            for (sum, part) in sum.iter_mut().zip([leased, account.spent(), account.held()]) {
                *sum = sum.saturating_add(part);
            }
        }
        sums.into_iter()
    }

    /// How a budget's open window stands here. `None`: it is not configured, or of a user who is not remembered.
    #[must_use]
    pub fn status(&self, budget: BudgetId) -> Option<BudgetStatus> {
        let unused = || {
            self.settings
                .get(budget)
                .filter(|_terms| budget.user() == 0)
                .map(|_terms| BudgetStatus::default())
        };
        self.budgets.get(&budget).map(|state| state.status()).or_else(unused)
    }

    /// The slow path: decides with all credit of the call's budgets in hand.
    fn request_slow(&mut self, amounts: &[(BudgetId, Amount)], now: Mono) -> HoldDecision {
        self.activate(amounts);
        if let Some(refused) = self.reject_immediately(amounts, now) {
            return HoldDecision::Rejected(refused);
        }
        for (id, amount) in amounts {
            if let Some(state) = self.budgets.get_mut(id) {
                state.record_request(*amount, now);
            }
        }
        if !self.is_blocked(amounts)
            && let Some(parts) = self.fit(amounts)
        {
            return HoldDecision::Granted(self.take(amounts, parts));
        }
        if self.waiting.len() >= MAX_WAITERS {
            return HoldDecision::Rejected(HoldRejection {
                reason: HoldRejectReason::Busy,
                ..self.rejection(amounts)
            });
        }
        if base::mutant!(TakeNotUndone) {
            self.take_some(amounts);
        }
        let id = self.waiting.push(amounts, now);
        self.enqueue(id, amounts);
        HoldDecision::Wait { id, until: now + deadlines::REVIEW_INTERVAL }
    }

    /// Settles a hold at what the call cost under each budget; a budget not named paid nothing. What exceeds the hold
    /// is an overrun.
    pub fn settle(&mut self, held: WalletHold, actual: &[(BudgetId, Amount)]) -> HoldSettlement {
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
        HoldSettlement { incarnation, charges }
    }

    /// Answers to calls that waited.
    pub fn take_decided(&mut self) -> Vec<(WaitId, Result<WalletHold, HoldRejection>)> {
        self.waiting.take_decided()
    }

    /// Ends a wait early. `None` when the answer is there already, or was taken.
    pub fn cancel_wait(&mut self, id: WaitId) -> Option<HoldRejection> {
        let waiter = self.dequeue(id)?;
        Some(self.rejection(&waiter.amounts))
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
    pub fn has_no_holds(&self) -> bool {
        let budgets = self.budgets.values().all(|state| state.has_no_holds());
        budgets && self.former.values().all(FormerIncarnation::has_no_holds)
    }

    /// The parts of a hold.
    #[must_use]
    pub fn parts(held: &WalletHold) -> &[HoldPart] {
        &held.parts
    }

    /// What a hold takes, when all of it is there.
    fn fit(&self, amounts: &[(BudgetId, Amount)]) -> Option<Vec<HoldPart>> {
        amounts.iter().map(|(budget, amount)| self.part(*budget, *amount)).collect()
    }

    /// Takes what is there of a hold that is not there as a whole: a planted fault.
    fn take_some(&mut self, amounts: &[(BudgetId, Amount)]) {
        for (budget, amount) in amounts {
            let fits = self.part(*budget, *amount).is_some_and(|part| part.amount == *amount);
            if let Some(state) = self.budgets.get_mut(budget).filter(|_line| fits) {
                state.take(*amount);
            }
        }
    }

    /// Takes what is there.
    fn take(&mut self, amounts: &[(BudgetId, Amount)], parts: Vec<HoldPart>) -> WalletHold {
        let incarnation = self.current.filter(|_current| !parts.is_empty());
        for part in &parts {
            let Some(state) = self.budgets.get_mut(&part.budget) else { continue };
            state.take(part.amount);
            if part.amount == Amount::ZERO {
                state.add_uncovered(asked(amounts, part.budget));
            }
            self.sync(part.budget);
            self.report_soon(part.budget, part.amount == Amount::ZERO);
        }
        WalletHold { incarnation, parts }
    }

    /// Whether an earlier call waits under one of these budgets and may hope.
    fn is_blocked(&self, amounts: &[(BudgetId, Amount)]) -> bool {
        amounts
            .iter()
            .any(|(budget, _amount)| self.budgets.get(budget).is_some_and(|state| state.blocks_new_calls()))
    }

    fn part(&self, budget: BudgetId, amount: Amount) -> Option<HoldPart> {
        let state = self.budgets.get(&budget).filter(|state| !state.is_over_limit())?;
        let open = state.open();
        if let Some((window, account)) = open
            && self.usable(account) >= amount
        {
            return Some(HoldPart { budget, window, amount });
        }
        let window = open.map_or(WindowId::OPEN, |(window, _account)| window);
        state.allows_overdraft(amount, self.attached).then_some(HoldPart {
            budget,
            window,
            amount: Amount::ZERO,
        })
    }

    #[cfg(not(test))]
    #[expect(clippy::unused_self, reason = "a test's variant looks at its planted fault")]
    fn usable(&self, account: &LeaseAccount) -> Amount {
        account.unreserved()
    }

    #[cfg(test)]
    fn usable(&self, account: &LeaseAccount) -> Amount {
        match self.mutant {
            Some(Mutant::IgnoreCeiling) => account.available(),
            Some(Mutant::ReportReturnsEarly) | None => account.unreserved(),
        }
    }

    fn settle_part(&mut self, incarnation: Option<Incarnation>, part: &HoldPart, charge: Amount) {
        if incarnation == self.current {
            if let Some(state) = self.budgets.get_mut(&part.budget) {
                state.settle(part, charge);
                self.sync(part.budget);
            }
            return;
        }
        if let Some(account) = self.account(incarnation, part) {
            account.settle(part.amount, charge);
        }
    }

    /// The account that a part was taken from.
    fn account(&mut self, incarnation: Option<Incarnation>, part: &HoldPart) -> Option<&mut LeaseAccount> {
        if incarnation == self.current {
            return self.budgets.get_mut(&part.budget)?.account(part.window);
        }
        self.former.get_mut(&incarnation?)?.accounts.get_mut(&(part.budget, part.window))
    }

    /// Serves calls that wait, if the end of a hold made room for one.
    fn serve_after(&mut self, held: &WalletHold) {
        if !self.waiting.is_empty() {
            self.serve_under(held.parts.iter().map(|part| part.budget));
        }
    }

    /// Serves waiting calls, then gives back the recalled credit of these accounts and plans their records.
    fn rebalance(&mut self, accounts: &[BudgetId]) {
        self.serve();
        for id in accounts {
            if let Some(state) = self.budgets.get_mut(id) {
                state.return_recalled();
                self.sync(*id);
            }
        }
    }

    /// Wakes a line that changed, and makes its records that are due.
    fn sync(&mut self, id: BudgetId) {
        if let Some(state) = self.budgets.get_mut(&id) {
            self.activity.wake(id, state);
            state.sync(id, self.current, &mut self.outbox, &self.fast);
        }
    }

    /// Has a line reported before the next tick, if that is `needed`.
    fn report_soon(&mut self, id: BudgetId, needed: bool) {
        if needed {
            self.urgent = true;
            self.activity.mark_urgent(id);
        }
    }

    fn rejection(&self, amounts: &[(BudgetId, Amount)]) -> HoldRejection {
        let short = amounts.iter().find(|(budget, amount)| self.part(*budget, *amount).is_none());
        let Some((budget, amount)) = short.or_else(|| amounts.first()) else {
            return HoldRejection { budget: BudgetId::default(), reason: HoldRejectReason::Unavailable };
        };
        let reason = match self.budgets.get(budget) {
            Some(state) if state.is_over_limit() => state.exceeded(true),
            Some(state) if state.lacks_only_ceiling(*amount) => HoldRejectReason::Journal,
            Some(state) if self.attached && !state.may_be_granted(*amount) => HoldRejectReason::Busy,
            // Central said that there is enough, and did not give it: its leader may be lost.
            Some(_) | None => HoldRejectReason::Unavailable,
        };
        HoldRejection { budget: *budget, reason }
    }
}

fn asked(amounts: &[(BudgetId, Amount)], budget: BudgetId) -> Amount {
    amounts.iter().find(|(id, _amount)| *id == budget).map_or(Amount::ZERO, |(_id, amount)| *amount)
}

/// Whether every amount is positive and every budget named once, in ascending order.
fn is_normalized(amounts: &[(BudgetId, Amount)]) -> bool {
    amounts.iter().all(|(_budget, amount)| *amount > Amount::ZERO)
        && amounts.is_sorted_by(|(one, _amount), (other, _amount_too)| one < other)
}

fn normalize(amounts: &[(BudgetId, Amount)]) -> Cow<'_, [(BudgetId, Amount)]> {
    if is_normalized(amounts) {
        return Cow::Borrowed(amounts);
    }
    let mut sums = BTreeMap::new();
    for (budget, amount) in amounts.iter().filter(|(_budget, amount)| *amount > Amount::ZERO) {
        let sum: &mut Amount = sums.entry(*budget).or_default();
        *sum = sum.saturating_add(*amount);
    }
    sums.into_iter().collect()
}

impl FormerIncarnation {
    fn has_no_holds(&self) -> bool {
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
