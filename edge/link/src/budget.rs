//! Budget enforcement at the edge: the wallet, the receipt spool and the calls that wait for credit, behind one lock
//! that the fast path avoids.
//!
//! Central leases credit to each edge, and the edge takes holds from that credit locally. The accounting is in
//! `edge_core::wallet`; this module adds waiting and durability. A hold needs no await unless credit is short. Only the
//! first call after an idle period waits for the disk, because journal ceilings are raised ahead of use.
//!
//! Every admitted call leaves exactly one receipt: a [`Hold`] that is dropped unsettled is released with an empty one.

mod hold;
mod journal;
mod rates;
mod session;
mod spend;
pub mod spool;
mod transfers;
mod waiters;
mod writer;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use base::{Amount, BudgetId, Mono, Name, RegionName, RequestId, TenantName, UserHash};
use edge_core::wallet::{
    BudgetCapacity, BudgetStatus, FastPath, FastPathResult, HoldDecision, HoldRejectReason, HoldRejection,
    PartialHold, Wallet, WalletHold,
};
use edge_front::snapshot::budgets::PayingBudget;
pub use hold::Hold;
use hold::PendingHold;
use journal::Journal;
use runtime::{Host, Lock};
use spool::intents::IntentLog;
use spool::{ReceiptSpool, SpoolLog};
use tokio::sync::{Notify, oneshot};
use waiters::HoldWaiters;
use wal::WalError;
use wire::catalog::{Budget, CallFeature};
use wire::codec::CodecError;
use wire::refusal::{BudgetAtRefusal, LastGrantInfo};
pub use writer::BudgetWriter;

/// The budgets of one edge: its wallet, receipt spool and waiters. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Budgets {
    shared: Arc<BudgetsInner>,
}

/// State that calls share with the journal writer, the spool writer and the control session.
#[derive(Debug)]
struct BudgetsInner {
    host: Host,
    state: Lock<BudgetsState>,
    fast: Arc<FastPath>,
    intents: IntentLog,
    spend: spend::SpendCache,
    rates: rates::ProviderRates,
    /// Calls that wait, plus holds that are not settled.
    open: AtomicU32,
    /// Whether the spool was at its receipt limit at the last update.
    backlogged: AtomicBool,
    /// Whether central has said that waiting for credit is futile.
    grants_paused: AtomicBool,
    /// Wake the journal writer, the spool writer and the control session, respectively.
    journal: Notify,
    spool: Notify,
    link: Notify,
    /// Wakes the task that asks other edges for credit.
    shortfall: Notify,
    /// Wakes the replies that wait for the journal.
    journal_written: Notify,
    /// Whether the journal's or the spool's disk is full.
    journal_full: AtomicBool,
    spool_full: AtomicBool,
    disk: Lock<Option<base::disk::DiskOutlook>>,
}

/// The wallet, the spool and the calls that wait for credit, which change together under one lock.
#[derive(Debug)]
struct BudgetsState {
    wallet: Wallet,
    spool: ReceiptSpool,
    waiting: HoldWaiters,
}

/// The tenant, app, key and user that a call is billed to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BillingIdentity {
    pub tenant: TenantName,
    pub app: Name,
    /// The key's name.
    pub key: Name,
    /// The scenario for the receipt.
    pub scenario: Option<Name>,
    /// The end user that the client named.
    pub user: Option<UserHash>,
    /// The region of this edge.
    pub region: RegionName,
}

/// The reason why a call gets no hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BudgetError {
    /// Too little of the budget remains.
    Exceeded {
        budget: BudgetId,
        /// The budget's limit for the window.
        limit: Amount,
        /// The known spend in the window.
        spent: Amount,
        /// Whether the call waited for credit.
        waited: bool,
    },
    /// A rate of a provider's account has no room now, or without `retry_after` ever.
    RateExceeded { budget: BudgetId, retry_after: Option<Duration> },
    /// Spend has reached a threshold that rejects calls.
    ThresholdReached {
        budget: BudgetId,
        /// The budget's limit for the window.
        limit: Amount,
        /// The known spend in the window.
        spent: Amount,
        /// Set if only calls that need this feature are rejected.
        feature: Option<CallFeature>,
    },
    /// Credit was needed from central, which is unavailable.
    Unavailable { budget: BudgetId },
    /// Central was restored, and grants no credit until other edges have reported.
    Recovering { budget: BudgetId },
    /// Enough of the budget remains, but calls in progress or other edges hold it.
    Busy { budget: BudgetId },
    /// The tenant has too many calls that wait for credit.
    QueueFull {
        /// The budget that this call would wait for.
        budget: BudgetId,
    },
    /// The edge has credit, but the journal write that allows spending it took too long.
    DiskSlow { budget: BudgetId },
    /// The disk is full, so the call could not be accounted for.
    StorageFull,
}

/// The journal or the spool is unusable. The node must not serve with it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// The write-ahead log failed.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// A record cannot be decoded.
    #[error("a record of the log is not readable: {0}")]
    Codec(#[from] CodecError),
    /// A record of a kind that this build does not know.
    #[error("the {log} holds a record of kind {kind}, which this build does not know")]
    Kind { log: &'static str, kind: u8 },
}

impl StorageError {
    /// Whether nothing was written for lack of space, so that a retry may succeed.
    pub const fn is_full(&self) -> bool {
        matches!(self, Self::Wal(WalError::Full | WalError::Backlogged))
    }
}

impl Budgets {
    /// Opens the journal and the spool under `data`. The returned writer must run for as long as the budgets are used.
    ///
    /// # Errors
    /// [`StorageError`] if either cannot be opened, for example because another process has it open.
    pub async fn open(host: &Host, data: &Path) -> Result<(Self, BudgetWriter), StorageError> {
        let (journal, recovered) = Journal::open(host, &data.join("journal")).await?;
        let (log, mut spool) = SpoolLog::open(host, &data.join("spool")).await?;
        let wallet = Wallet::new(recovered);
        host.disk().restrict(data).await;
        let intents = IntentLog::open(host, &data.join("intents"), &mut spool, wallet.last()).await;
        let budgets = Self {
            shared: Arc::new(BudgetsInner {
                host: host.clone(),
                fast: wallet.fast_path(),
                intents,
                spend: spend::SpendCache::default(),
                open: AtomicU32::new(0),
                grants_paused: AtomicBool::new(false),
                backlogged: AtomicBool::new(spool.is_full()),
                state: Lock::new(BudgetsState { wallet, spool, waiting: HoldWaiters::default() }),
                journal: Notify::new(),
                spool: Notify::new(),
                link: Notify::new(),
                shortfall: Notify::new(),
                journal_written: Notify::new(),
                rates: rates::ProviderRates::default(),
                journal_full: AtomicBool::new(false),
                spool_full: AtomicBool::new(false),
                disk: Lock::default(),
            }),
        };
        let writer = BudgetWriter::new(budgets.clone(), journal, log, data.to_owned());
        Ok((budgets, writer))
    }

    /// Installs the budgets of a new configuration.
    pub fn install(&self, budgets: &BTreeMap<Name, Budget>) {
        self.shared.rates.update(&Vec::from_iter(budgets.values()), |_all| true, self.shared.host.now());
        self.update(|state| state.wallet.install(budgets));
    }

    /// Removes the budgets in `removed`, then adds or replaces those in `changed`, in time proportional to the change.
    pub fn update_budgets<'a>(
        &self,
        changed: impl IntoIterator<Item = &'a Budget>,
        removed: impl IntoIterator<Item = BudgetId>,
    ) {
        let changed = Vec::from_iter(changed);
        let removed = Vec::from_iter(removed);
        self.shared.rates.update(&changed, |budget| removed.contains(&budget), self.shared.host.now());
        self.update(|state| state.wallet.update_budgets(changed, removed));
    }

    /// Takes a hold under each budget, all or none. Waits for a grant, but not for other calls to end.
    ///
    /// # Errors
    /// [`BudgetError`] if a budget cannot pay.
    pub async fn hold(
        &self,
        request: RequestId,
        identity: BillingIdentity,
        amounts: &[(BudgetId, Amount)],
    ) -> Result<Hold, BudgetError> {
        self.hold_queued(request, identity, amounts, Duration::ZERO).await
    }

    /// Like [`Budgets::hold`], but waits up to `queue` for credit that other calls hold.
    pub async fn hold_queued(
        &self,
        request: RequestId,
        identity: BillingIdentity,
        amounts: &[(BudgetId, Amount)],
        queue: Duration,
    ) -> Result<Hold, BudgetError> {
        if !self.shared.rates.has_any(amounts.iter().map(|(budget, _amount)| *budget)) {
            let (held, waited) = self.take_credit(&identity.tenant, amounts, queue).await?;
            return Ok(Hold::new(self.clone(), request, identity, held, waited));
        }
        // A call that waits for credit must not occupy a rate meanwhile.
        let (rates, others): (Vec<_>, Vec<_>) = amounts
            .iter()
            .copied()
            .partition(|(budget, _amount)| self.shared.rates.has_any([*budget].into_iter()));
        let (held, waited) = self.take_credit(&identity.tenant, &others, queue).await?;
        Box::pin(Hold::new(self.clone(), request, identity, held, waited).with_rates(&rates)).await
    }

    /// Also returns whether the call waited for credit.
    async fn take_credit(
        &self,
        tenant: &TenantName,
        amounts: &[(BudgetId, Amount)],
        queue: Duration,
    ) -> Result<(WalletHold, bool), BudgetError> {
        match self.request_hold(tenant, amounts)? {
            HoldAttempt::Held(held) => Ok((held, false)),
            HoldAttempt::Waiting { waiting, for_credit } => {
                Ok((Box::pin(waiting.decision(queue)).await?, for_credit))
            }
        }
    }

    /// A budget's spent share in thousandths, its limit and its spend, as far as this edge knows.
    pub fn used(&self, budget: BudgetId) -> Option<(u64, Amount, Amount)> {
        let fast = &self.shared.fast;
        if fast.is_attached() { fast.used(budget) } else { self.shared.state.lock().wallet.used(budget) }
    }

    /// The capacity of an account, for a call whose hold did not fit.
    pub fn capacity(&self, account: BudgetId, now: Mono) -> BudgetCapacity {
        self.shared.state.lock().wallet.capacity(account, now)
    }

    /// The local status of a call's budgets, omitting any that are no longer configured.
    pub fn statuses(&self, payers: &[PayingBudget], amounts: &[(BudgetId, Amount)]) -> Vec<BudgetAtRefusal> {
        let now = self.shared.host.now();
        let state = self.shared.state.lock();
        let statuses = amounts.iter().filter_map(|(account, needed)| {
            let payer = payers.iter().find(|payer| payer.id() == *account)?;
            Some(budget_status(payer, *needed, state.wallet.status(*account)?, now))
        });
        statuses.collect()
    }

    /// The log of requests in flight.
    pub fn intents(&self) -> &IntentLog {
        &self.shared.intents
    }

    /// Whether calls are refused because they could not be recorded.
    pub fn lacks_storage(&self) -> bool {
        let BudgetsInner { spool_full, journal_full, backlogged, intents, .. } = &*self.shared;
        [spool_full, journal_full, backlogged].iter().any(|flag| flag.load(Ordering::Relaxed))
            || intents.is_failing()
    }

    /// Whether a session with central is established.
    pub fn is_attached(&self) -> bool {
        self.shared.state.lock().wallet.is_attached()
    }

    /// The number of calls that hold or wait for credit.
    pub fn open_calls(&self) -> u32 {
        self.shared.open.load(Ordering::Relaxed)
    }

    fn request_hold(
        &self,
        tenant: &TenantName,
        amounts: &[(BudgetId, Amount)],
    ) -> Result<HoldAttempt, BudgetError> {
        let strict = amounts.iter().any(|(_budget, amount)| *amount > Amount::ZERO);
        let is_disk_full = strict && self.shared.spool_full.load(Ordering::Relaxed);
        if is_disk_full || self.shared.backlogged.load(Ordering::Relaxed) {
            return Err(BudgetError::StorageFull);
        }
        let now = self.shared.host.now();
        let attempt = match self.shared.fast.take(amounts, now) {
            FastPathResult::All(held) => HoldAttempt::Held(held),
            FastPathResult::Low(held) => {
                // Skip this if the lock is busy: the next hold, settlement or tick under these budgets also raises
                // their ceilings.
                if let Some(mut state) = self.shared.state.try_lock() {
                    state.wallet.raise_ceilings(&held);
                    self.unlock(state);
                }
                HoldAttempt::Held(held)
            }
            FastPathResult::Short(partial) => self.request_from_wallet(tenant, partial, amounts, now)?,
        };
        self.count_opened();
        Ok(attempt)
    }

    fn request_from_wallet(
        &self,
        tenant: &TenantName,
        partial: PartialHold,
        amounts: &[(BudgetId, Amount)],
        now: Mono,
    ) -> Result<HoldAttempt, BudgetError> {
        self.update(|state| match state.wallet.finish_request(partial, amounts, now) {
            HoldDecision::Granted(held) => Ok(HoldAttempt::Held(held)),
            HoldDecision::Wait { id, .. } if self.are_grants_paused() && state.wallet.lacks_credit(id) => {
                let budget = state.wallet.cancel_wait(id).map(|refused| refused.budget).unwrap_or_default();
                Err(BudgetError::Recovering { budget })
            }
            HoldDecision::Wait { id, .. } if !state.waiting.has_capacity(tenant) => {
                let budget = state.wallet.cancel_wait(id).map(|refused| refused.budget).unwrap_or_default();
                Err(BudgetError::QueueFull { budget })
            }
            HoldDecision::Wait { id, until } => {
                let (answer, receiver) = oneshot::channel();
                state.waiting.insert(id, tenant, answer, now);
                let waiting = PendingHold::new(self.clone(), id, until, receiver);
                Ok(HoldAttempt::Waiting { waiting, for_credit: state.wallet.lacks_credit(id) })
            }
            HoldDecision::Rejected(refused) => Err(self.refusal(refused)),
        })
    }

    /// Counts a call that starts to hold or wait.
    fn count_opened(&self) {
        self.shared.open.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a call that no longer holds or waits.
    fn count_closed(&self) {
        self.shared.open.fetch_sub(1, Ordering::Relaxed);
    }

    /// Changes the state under its lock.
    fn update<T>(&self, work: impl FnOnce(&mut BudgetsState) -> T) -> T {
        let mut state = self.shared.state.lock();
        let result = work(&mut state);
        self.unlock(state);
        result
    }

    /// Delivers decided holds, releases the lock, and wakes the tasks that now have work.
    fn unlock(&self, mut state: MutexGuard<'_, BudgetsState>) {
        self.shared.backlogged.store(state.spool.is_full(), Ordering::Relaxed);
        state.notify_waiters();
        let records = state.wallet.has_records();
        let entries = state.spool.has_pending();
        let urgent = state.wallet.is_urgent();
        let is_short = state.wallet.may_need_siblings();
        drop(state);
        for (wanted, notify) in [
            (records, &self.shared.journal),
            (entries, &self.shared.spool),
            (urgent, &self.shared.link),
            (is_short, &self.shared.shortfall),
        ] {
            if wanted {
                notify.notify_one();
            }
        }
    }

    fn are_grants_paused(&self) -> bool {
        self.shared.grants_paused.load(Ordering::Relaxed)
    }

    fn refusal(&self, refused: HoldRejection) -> BudgetError {
        let budget = refused.budget;
        match refused.reason {
            HoldRejectReason::Exceeded { limit, spent, waited } => {
                BudgetError::Exceeded { budget, limit, spent, waited }
            }
            HoldRejectReason::Journal if self.shared.journal_full.load(Ordering::Relaxed) => {
                BudgetError::StorageFull
            }
            HoldRejectReason::Journal => BudgetError::DiskSlow { budget },
            HoldRejectReason::Busy | HoldRejectReason::Unavailable if self.are_grants_paused() => {
                BudgetError::Recovering { budget }
            }
            HoldRejectReason::Busy => BudgetError::Busy { budget },
            HoldRejectReason::Unavailable => BudgetError::Unavailable { budget },
        }
    }
}

fn budget_status(payer: &PayingBudget, needed: Amount, status: BudgetStatus, now: Mono) -> BudgetAtRefusal {
    let last_grant = status.last_grant.map(|facts| LastGrantInfo {
        limit: facts.limit,
        spent: facts.spent,
        remaining: facts.left,
        ms_before: u32::try_from(now.since(facts.at).as_millis()).unwrap_or(u32::MAX),
    });
    let free = status.free;
    let held = status.held;
    BudgetAtRefusal { account: payer.id(), name: payer.budget.name.clone(), needed, free, held, last_grant }
}

/// A hold, or a position in the queue for one.
#[derive(Debug)]
enum HoldAttempt {
    Held(WalletHold),
    /// The call must wait: for credit if `for_credit` is set, otherwise only for the journal.
    Waiting {
        waiting: PendingHold,
        for_credit: bool,
    },
}

impl BudgetsState {
    /// Delivers decided holds to their waiters; the hold of a cancelled call is released.
    fn notify_waiters(&mut self) {
        loop {
            let decided = self.wallet.take_decided();
            if decided.is_empty() {
                return;
            }
            for (id, answer) in decided {
                let undelivered = match self.waiting.remove(id, answer.is_ok()) {
                    Some(caller) => caller.send(answer).err(),
                    None => Some(answer),
                };
                if let Some(Ok(held)) = undelivered {
                    drop(self.wallet.settle(held, &[]));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
