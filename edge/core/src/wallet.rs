//! The edge's side of the budget lease protocol: the credit that this edge has leased, and the calls that it pays for.
//!
//! Central owns each budget and leases parts of it to edges, so an edge admits calls without a round trip and keeps
//! serving while central is unavailable. Credit counts as used until the edge or an operator releases it, so clock skew
//! cannot cause overspending. Only the leases of rolling budgets time out ([`Wallet::expire_credit`]).
//!
//! # Protocol
//!
//! 1. **Register.** Central assigns the process an incarnation ([`Wallet::welcome`]). Credit is tracked in one account
//!    per (incarnation, budget, window). Nothing is reported until the incarnation is in the journal.
//! 2. **Report.** [`Wallet::report`] sends each account's cumulative spent and returned amounts, the credit that the
//!    edge wants, and the shortfall of waiting calls. Rows are numbered and repeated until acknowledged.
//! 3. **Grant.** Central replies with the cumulative granted amount ([`Wallet::apply_grants`]), and may recall unspent
//!    credit. All counters only grow, so messages may be lost, duplicated or reordered.
//! 4. **Hold.** Before a call is sent, it reserves its maximum cost under all its budgets or none
//!    ([`Wallet::request_hold`]). If credit is short, it waits for a grant or is rejected.
//! 5. **Settle.** [`Wallet::settle`] charges the actual cost and frees the rest of the hold.
//! 6. **Return.** Surplus, idle and recalled credit, and that of closed windows, goes back to central. It is unusable
//!    from the moment of the decision, but is reported only once the decision is durable, so that a crash cannot revive
//!    it.
//! 7. **Close.** When an incarnation has durably ended and has no holds left, the edge sends its final report
//!    ([`Wallet::final_reports`]) and central releases the remaining credit.
//!
//! Without central, the edges of a region give each other credit ([`Wallet::give`]).
//!
//! # Crash safety
//!
//! Calls are not journaled one by one. Each account has a journaled *ceiling* on its use, and this invariant holds at
//! every instant and for whatever is on disk after a crash:
//!
//! ```text
//! spent + held ≤ durable ceiling ≤ granted − returned
//! ```
//!
//! A ceiling counts only once it is durable, and is raised ahead of use so that calls rarely wait for the disk. After a
//! crash, everything below the ceiling counts as spent; idle accounts and a graceful shutdown therefore lower it to
//! actual use. A restarted edge can spend the credit above the ceiling without central ([`Wallet::adopt`]).
//!
//! The wallet does no I/O and reads no clock; amounts are in each budget's unit. Its owner writes each
//! [`JournalRecord`] in order, confirms it with [`Wallet::written`], and carries reports and grants to and from
//! central.
//!
//! Credit below a durable ceiling is published to the [`FastPath`], where most calls take it without locking the
//! wallet.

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
mod idle;
mod journal;
mod mutants;
mod recalls;
mod serve;
mod terms;
mod transfers;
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
pub use idle::CreditRegion;
pub use journal::{AccountMark, JournalRecord, RecoveredJournal};
pub use recalls::RecallStats;
use terms::BudgetSettings;
pub use transfers::{PendingCredit, TransferRecord};
use users::UserAccounts;
use waiting::WaitingCalls;

/// Interval at which demand is measured and non-urgent counters are reported.
pub const TICK: Duration = Duration::from_millis(250);
/// After this long without demand, all unused credit except standing credit is returned. Adding a tick and a grant's
/// latency, other edges can have it within 2 s.
const IDLE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long central's last reply is trusted when it reports that no credit is left.
const BALANCE_TTL: Duration = Duration::from_secs(1);
/// Maximum number of calls waiting for credit; further calls are rejected.
pub const MAX_WAITERS: usize = 20_000;
/// A report ends with the account that brings it to this many rows. The rest follow in the next report.
pub const MAX_REPORT_ROWS: usize = 4_096;

/// All credit leased to one edge.
#[derive(Debug, Default)]
pub struct Wallet {
    era: Era,
    /// The incarnation under which new holds are taken.
    current: Option<Incarnation>,
    /// `current` was adopted from the journal, so part of its spent amount may not really have been spent.
    adopted: bool,
    /// The start of `current` is durable, so credit granted from now on cannot be orphaned by a crash.
    start_is_durable: bool,
    /// The highest incarnation known.
    last: Option<Incarnation>,
    /// Whether a session with central is open.
    attached: bool,
    /// The time at which `attached` last changed, to within a tick.
    session_since: Option<Mono>,
    last_tick: Mono,
    settings: BudgetSettings,
    /// State of the budgets and end-user accounts that have been used.
    budgets: BTreeMap<BudgetId, Box<BudgetState>>,
    activity: ActiveBudgets,
    fast: Arc<FastPath>,
    users: UserAccounts,
    /// Earlier incarnations that central has not closed yet.
    former: BTreeMap<Incarnation, FormerIncarnation>,
    /// Progress of large final reports.
    pages: BTreeMap<Incarnation, final_pages::FinalReportPages>,
    /// Standing credit of an earlier incarnation that has not been requested again yet.
    renewals: BTreeMap<BudgetId, Amount>,
    idle: idle::IdleCredit,
    /// The transfers of the open incarnations that have had any.
    transfers: BTreeMap<Incarnation, transfers::TransferLog>,
    /// Central is recovering its state from this edge's leases, which no transfer may change until the next session.
    is_recovering: bool,
    waiting: WaitingCalls,
    latency: GrantLatency,
    /// Journal records that the owner has not taken yet.
    outbox: Vec<JournalRecord>,
    /// A report is due before the next tick.
    urgent: bool,
    #[cfg(test)]
    mutant: Option<Mutant>,
}

/// An incarnation that takes no new holds.
#[derive(Debug, Default)]
struct FormerIncarnation {
    accounts: BTreeMap<(BudgetId, WindowId), LeaseAccount>,
    /// The incarnation's end is durable, so its final report may be sent.
    ended: bool,
}

/// Moving average of the time from a report to its grant.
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

/// Credit reserved for one call under each of its budgets. It must be settled exactly once.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "a hold that is not settled stays charged"]
pub struct WalletHold {
    incarnation: Option<Incarnation>,
    parts: Vec<HoldPart>,
}

/// The state of a budget at this edge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BudgetStatus {
    /// Credit that no call holds.
    pub free: Amount,
    /// Credit that calls hold.
    pub held: Amount,
    /// The balance in central's last reply.
    pub last_grant: Option<CentralBalance>,
}

/// The part of a hold under one budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HoldPart {
    /// The budget or end-user account.
    pub budget: BudgetId,
    /// The window in which the credit was granted.
    pub window: WindowId,
    /// The reserved amount.
    pub amount: Amount,
}

/// The charges that result from settling a hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldSettlement {
    /// The incarnation whose spool takes the receipt; `None` if central has never assigned one.
    pub incarnation: Option<Incarnation>,
    /// The charge to each budget, omitting those that paid nothing.
    pub charges: Vec<Charge>,
}

/// Identifies a waiting call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaitId(u64);

/// The result of requesting a hold.
#[derive(Debug, PartialEq, Eq)]
pub enum HoldDecision {
    /// The hold was taken in full.
    Granted(WalletHold),
    /// The call must wait. The result appears in [`Wallet::take_decided`].
    Wait {
        /// Identifies the waiting call.
        id: WaitId,
        /// When to call [`Wallet::review`] for the first time.
        until: Mono,
    },
    /// The call is rejected.
    Rejected(HoldRejection),
}

/// A rejected request for a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HoldRejection {
    /// The first budget that cannot pay.
    pub budget: BudgetId,
    /// The reason.
    pub reason: HoldRejectReason,
}

/// The reason why a budget cannot pay for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldRejectReason {
    /// Too little of the budget remains.
    Exceeded {
        /// The window's limit.
        limit: Amount,
        /// The amount known to be spent. That of a rolling budget exceeds the limit only by debt that has not refilled.
        spent: Amount,
        /// Whether the call waited for credit.
        waited: bool,
    },
    /// Central is unreachable or does not know the budget.
    Unavailable,
    /// Credit is available, but a ceiling that covers it could not be made durable.
    Journal,
    /// Enough of the budget remains, but calls in progress or other edges hold it.
    Busy,
}

impl Wallet {
    /// Creates a wallet from the recovered journal. Its incarnations take no holds until [`Wallet::adopt`].
    pub fn new(mut recovered: RecoveredJournal) -> Self {
        let mut wallet = Self { last: recovered.last(), renewals: recovered.unspent(), ..Self::default() };
        wallet.transfers = std::mem::take(&mut recovered.transfers);
        for (incarnation, former) in recovered.into_incarnations() {
            wallet.former.insert(incarnation, former);
        }
        wallet
    }

    /// For each budget's open window: credit leased (granted minus returned), spent and held. Includes only end users
    /// that are still tracked, and leaves out idle and renewed credit until its first call.
    pub fn totals(&self) -> impl Iterator<Item = (BudgetId, [Amount; 3])> {
        let mut sums: BTreeMap<BudgetId, [Amount; 3]> = BTreeMap::new();
        for (id, state) in &self.budgets {
            let Some((_window, account)) = state.open() else { continue };
            // The demand includes a hold of the fast path only from the next tick.
            if !state.demand.has_had_call() && account.spent().max(account.held()) == Amount::ZERO {
                continue;
            }
            let leased = account.unspent().saturating_add(account.spent());
            let sum = sums.entry(id.budget()).or_default();
            for (sum, part) in sum.iter_mut().zip([leased, account.spent(), account.held()]) {
                *sum = sum.saturating_add(part);
            }
        }
        sums.into_iter()
    }

    /// The state of a budget's open window; `None` if the budget is not configured or the end user is not tracked.
    pub fn status(&self, budget: BudgetId) -> Option<BudgetStatus> {
        let unused = || {
            self.settings
                .get(budget)
                .filter(|_terms| budget.user() == 0)
                .map(|_terms| BudgetStatus::default())
        };
        self.budgets.get(&budget).map(|state| state.status()).or_else(unused)
    }

    /// The slow path: decides with the published credit of the call's budgets withdrawn.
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

    /// Settles a hold at the call's actual cost per budget. A budget missing from `actual` pays nothing, and cost above
    /// the hold is an overrun.
    pub fn settle(&mut self, held: WalletHold, actual: &[(BudgetId, Amount)]) -> HoldSettlement {
        let incarnation = held.incarnation.or(self.current);
        let mut charges = Vec::with_capacity(held.parts.len());
        for part in &held.parts {
            let cost = actual
                .iter()
                .find(|(id, _cost)| *id == part.budget)
                .map_or(Amount::ZERO, |(_id, cost)| *cost);
            let amount = cost.min(part.amount);
            if let Some(state) = self.budgets.get_mut(&part.budget) {
                state.record_cost(cost);
                if held.incarnation == self.current {
                    state.count_spending(part, cost, self.last_tick);
                }
            }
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

    /// Takes the results of calls that have finished waiting.
    pub fn take_decided(&mut self) -> Vec<(WaitId, Result<WalletHold, HoldRejection>)> {
        self.waiting.take_decided()
    }

    /// Cancels a wait and returns the reason to reject the call; `None` if the call was already decided.
    pub fn cancel_wait(&mut self, id: WaitId) -> Option<HoldRejection> {
        let waiter = self.dequeue(id)?;
        Some(self.rejection(&waiter.amounts))
    }

    /// Whether a report is due before the next tick.
    pub const fn is_urgent(&self) -> bool {
        self.urgent
    }

    /// Whether a session with central is open.
    pub const fn is_attached(&self) -> bool {
        self.attached
    }

    /// Whether no hold is open under any incarnation.
    pub fn has_no_holds(&self) -> bool {
        let budgets = self.budgets.values().all(|state| state.has_no_holds());
        budgets && self.former.values().all(FormerIncarnation::has_no_holds)
    }

    /// The parts of a hold.
    pub fn parts(held: &WalletHold) -> &[HoldPart] {
        &held.parts
    }

    /// The parts of a hold, if every budget can cover its amount.
    fn fit(&self, amounts: &[(BudgetId, Amount)]) -> Option<Vec<HoldPart>> {
        amounts.iter().map(|(budget, amount)| self.part(*budget, *amount)).collect()
    }

    /// Reserves `parts`, which must fit.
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

    /// Whether an earlier call is waiting under one of these budgets for credit that may still arrive.
    fn is_blocked(&self, amounts: &[(BudgetId, Amount)]) -> bool {
        amounts
            .iter()
            .any(|(budget, _amount)| self.budgets.get(budget).is_some_and(|state| state.blocks_new_calls()))
    }

    fn part(&self, budget: BudgetId, amount: Amount) -> Option<HoldPart> {
        let state = self.budgets.get(&budget).filter(|state| state.has_room_for(amount))?;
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
    #[expect(clippy::unused_self, reason = "the test variant reads the injected fault from self")]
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

    /// Serves waiting calls after a hold has released credit.
    fn serve_after(&mut self, held: &WalletHold) {
        if !self.waiting.is_empty() {
            self.serve_under(held.parts.iter().map(|part| part.budget));
        }
    }

    /// Serves waiting calls, then returns the recalled credit of these accounts and queues their journal records.
    fn rebalance(&mut self, accounts: &[BudgetId]) {
        self.serve();
        for id in accounts {
            if let Some(state) = self.budgets.get_mut(id) {
                state.return_recalled();
                self.sync(*id);
            }
        }
    }

    /// Wakes a budget that changed, queues its due journal records and publishes its usable credit.
    fn sync(&mut self, id: BudgetId) {
        if let Some(state) = self.budgets.get_mut(&id) {
            self.activity.wake(id, state);
            state.sync(id, self.current, &mut self.outbox, &self.fast);
        }
    }

    /// If `needed`, schedules a budget to be reported before the next tick.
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
            Some(state) if *amount > state.left() => state.exceeded(true),
            Some(state) if state.lacks_only_ceiling(*amount) => HoldRejectReason::Journal,
            Some(state) if self.attached && !state.may_be_granted(*amount) => HoldRejectReason::Busy,
            // Central reported enough credit but did not grant it; it may have lost its leader.
            Some(_) | None => HoldRejectReason::Unavailable,
        };
        HoldRejection { budget: *budget, reason }
    }
}

fn asked(amounts: &[(BudgetId, Amount)], budget: BudgetId) -> Amount {
    amounts.iter().find(|(id, _amount)| *id == budget).map_or(Amount::ZERO, |(_id, amount)| *amount)
}

/// Whether every amount is positive and the budgets are unique and in ascending order.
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

/// Faults injected in tests. The invariant checker must detect each one.
#[cfg(test)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    IgnoreCeiling,
    ReportReturnsEarly,
}

#[cfg(test)]
mod tests;
