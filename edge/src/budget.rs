//! What calls spend from: the wallet, the spool, and the calls that wait, behind one lock that the usual hold does without.
//!
//! Decided here: nothing about money (that is `edge_core::wallet`), only who waits for what. A hold is decided without
//! an await unless credit is short; only the first call after an idle time waits for the disk, since ceilings are
//! raised ahead of use.
//! Every admitted call leaves exactly one receipt: a [`Hold`] that is dropped settles at its full amount.

mod hold;
mod journal;
mod session;
pub(crate) mod spool;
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
use runtime::{Host, Lock};
use tokio::sync::{Notify, oneshot};
use wal::WalError;
use wire::catalog::{Budget, CallFeature};
use wire::codec::CodecError;
use wire::refusal::{BudgetAtRefusal, LastGrantInfo};

use crate::snapshot::budgets::PayingBudget;
pub use hold::Hold;
use hold::PendingHold;
use journal::Journal;
use spool::intents::IntentLog;
use spool::{ReceiptSpool, SpoolLog};
use waiters::HoldWaiters;
pub use writer::BudgetWriter;

/// The money of one edge. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Budgets {
    shared: Arc<BudgetsInner>,
}

#[derive(Debug)]
struct BudgetsInner {
    host: Host,
    state: Lock<BudgetsState>,
    fast: Arc<FastPath>,
    intents: IntentLog,
    /// Calls that wait, and holds not yet settled.
    open: AtomicU32,
    /// The spool keeps as many receipts as it may, as of the last change.
    backlogged: AtomicBool,
    /// Records wait for the journal; entries wait for the spool; something waits for central.
    journal: Notify,
    spool: Notify,
    link: Notify,
    /// The journal's or the spool's disk has no room.
    journal_full: AtomicBool,
    spool_full: AtomicBool,
}

#[derive(Debug)]
struct BudgetsState {
    wallet: Wallet,
    spool: ReceiptSpool,
    waiting: HoldWaiters,
}

/// On whose bill a call is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BillingIdentity {
    /// The tenant.
    pub tenant: TenantName,
    /// Its application.
    pub app: Name,
    /// Its key, by name.
    pub key: Name,
    /// The scenario that its receipt tells.
    pub scenario: Option<Name>,
    /// The end user that the caller named.
    pub user: Option<UserHash>,
    /// The region of this edge.
    pub region: RegionName,
}

/// Why a call may not spend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BudgetError {
    /// Not enough is left of a budget.
    Exceeded {
        /// Which.
        budget: BudgetId,
        /// What may be spent in the window.
        limit: Amount,
        /// What is known to be spent.
        spent: Amount,
        /// Whether the call waited for credit.
        waited: bool,
    },
    /// So much is spent of a budget that it refuses calls.
    ThresholdReached {
        /// Which.
        budget: BudgetId,
        /// What may be spent in the window.
        limit: Amount,
        /// What is known to be spent.
        spent: Amount,
        /// Only those that cannot do without this; `None`: all.
        feature: Option<CallFeature>,
    },
    /// Central could not be asked about a budget.
    Unavailable {
        /// Which.
        budget: BudgetId,
    },
    /// Enough is left of a budget, but calls in progress or other edges hold it.
    Busy {
        /// The budget.
        budget: BudgetId,
    },
    /// The tenant has too many calls that wait for credit.
    QueueFull {
        /// The budget that this one would wait for.
        budget: BudgetId,
    },
    /// Credit of a budget is there, but the disk was too slow to note in time that it may be spent.
    DiskSlow {
        /// Which.
        budget: BudgetId,
    },
    /// The disk takes no more, so that the call could not be accounted for.
    StorageFull,
}

/// The journal or the spool cannot be used. The node must not serve on it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// The log.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// A record does not read back.
    #[error("a record of the log is not readable: {0}")]
    Codec(#[from] CodecError),
    /// A record of a kind that this build does not know.
    #[error("the {log} holds a record of kind {kind}, which this build does not know")]
    Kind {
        /// Which log.
        log: &'static str,
        /// The kind.
        kind: u8,
    },
}

impl StorageError {
    /// Whether nothing was written for want of room, so that a later try may succeed.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        matches!(self, Self::Wal(WalError::Full | WalError::Backlogged))
    }
}

impl Budgets {
    /// Opens the journal and the spool below `data`. The keeper must run for as long as the purse is used.
    ///
    /// # Errors
    /// [`StorageError`] when either cannot be opened, among other things because another process has them open.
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
                open: AtomicU32::new(0),
                backlogged: AtomicBool::new(spool.is_full()),
                state: Lock::new(BudgetsState { wallet, spool, waiting: HoldWaiters::default() }),
                journal: Notify::new(),
                spool: Notify::new(),
                link: Notify::new(),
                journal_full: AtomicBool::new(false),
                spool_full: AtomicBool::new(false),
            }),
        };
        let writer = BudgetWriter::new(budgets.clone(), journal, log);
        Ok((budgets, writer))
    }

    /// Takes the budgets of a new configuration.
    pub fn install(&self, budgets: &BTreeMap<Name, Budget>) {
        self.update(|state| state.wallet.install(budgets));
    }

    /// Removes the budgets of `removed`, then adds or replaces those of `changed`, at the cost of the change.
    pub fn update_budgets<'a>(
        &self,
        changed: impl IntoIterator<Item = &'a Budget>,
        removed: impl IntoIterator<Item = BudgetId>,
    ) {
        self.update(|state| state.wallet.update_budgets(changed, removed));
    }

    /// Takes a hold under each budget, all or none. Waits for a grant, but not for other calls to end.
    ///
    /// # Errors
    /// [`BudgetError`] when a budget cannot pay.
    pub async fn hold(
        &self,
        request: RequestId,
        identity: BillingIdentity,
        amounts: &[(BudgetId, Amount)],
    ) -> Result<Hold, BudgetError> {
        self.hold_queued(request, identity, amounts, Duration::ZERO).await
    }

    /// As [`Budgets::hold`], and waits up to `queue` for credit that other calls hold.
    pub(crate) async fn hold_queued(
        &self,
        request: RequestId,
        identity: BillingIdentity,
        amounts: &[(BudgetId, Amount)],
        queue: Duration,
    ) -> Result<Hold, BudgetError> {
        let (held, waited) = match self.request_hold(&identity.tenant, amounts)? {
            HoldAttempt::Held(held) => (held, false),
            HoldAttempt::Waiting { waiting, for_credit } => (waiting.decision(queue).await?, for_credit),
        };
        Ok(Hold::new(self.clone(), request, identity, held, waited))
    }

    /// The share of a budget that is spent, in thousandths, its limit and what is spent, as far as central said.
    pub(crate) fn used(&self, budget: BudgetId) -> Option<(u64, Amount, Amount)> {
        self.shared.fast.used(budget)
    }

    /// The capacity of an account, for a call whose hold did not fit.
    pub(crate) fn capacity(&self, account: BudgetId, now: Mono) -> BudgetCapacity {
        self.shared.state.lock().wallet.capacity(account, now)
    }

    /// How a call's budgets stand here. What is not configured any more is left out.
    pub(crate) fn statuses(
        &self,
        payers: &[PayingBudget],
        amounts: &[(BudgetId, Amount)],
    ) -> Vec<BudgetAtRefusal> {
        let now = self.shared.host.now();
        let state = self.shared.state.lock();
        let statuses = amounts.iter().filter_map(|(account, needed)| {
            let payer = payers.iter().find(|payer| payer.id() == *account)?;
            Some(budget_status(payer, *needed, state.wallet.status(*account)?, now))
        });
        statuses.collect()
    }

    /// The log of requests in flight.
    pub(crate) fn intents(&self) -> &IntentLog {
        &self.shared.intents
    }

    /// Whether a session with central stands.
    pub(crate) fn is_attached(&self) -> bool {
        self.shared.state.lock().wallet.is_attached()
    }

    /// Calls that hold or wait.
    #[must_use]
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
                // Not worth a wait: the next hold, settlement or tick under these budgets raises them as well.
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
            HoldDecision::Wait { id, .. } if !state.waiting.has_capacity(tenant) => {
                let budget = state.wallet.cancel_wait(id).map(|refused| refused.budget).unwrap_or_default();
                Err(BudgetError::QueueFull { budget })
            }
            HoldDecision::Wait { id, until } => {
                let (answer, receiver) = oneshot::channel();
                state.waiting.insert(id, tenant, answer);
                let waiting = PendingHold::new(self.clone(), id, until, receiver);
                Ok(HoldAttempt::Waiting { waiting, for_credit: state.wallet.lacks_credit(id) })
            }
            HoldDecision::Rejected(refused) => Err(self.refusal(refused)),
        })
    }

    /// A call begins to hold or wait.
    fn count_opened(&self) {
        self.shared.open.fetch_add(1, Ordering::Relaxed);
    }

    /// A call that was counted neither holds nor waits any more.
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

    /// Hands out what a change decided, and wakes who has work now.
    fn unlock(&self, mut state: MutexGuard<'_, BudgetsState>) {
        self.shared.backlogged.store(state.spool.is_full(), Ordering::Relaxed);
        state.notify_waiters();
        let (records, entries) = (state.wallet.has_records(), state.spool.has_pending());
        let urgent = state.wallet.is_urgent();
        drop(state);
        for (wanted, notify) in
            [(records, &self.shared.journal), (entries, &self.shared.spool), (urgent, &self.shared.link)]
        {
            if wanted {
                notify.notify_one();
            }
        }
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
    let (free, held) = (status.free, status.held);
    BudgetAtRefusal { account: payer.id(), name: payer.budget.name.clone(), needed, free, held, last_grant }
}

/// A hold, or a place in the queue for one.
#[derive(Debug)]
enum HoldAttempt {
    Held(WalletHold),
    /// Unless it waits `for_credit`, it waits only for the journal.
    Waiting {
        waiting: PendingHold,
        for_credit: bool,
    },
}

impl BudgetsState {
    /// Hands decided holds to the calls that wait for them; one whose call is gone is released.
    fn notify_waiters(&mut self) {
        loop {
            let decided = self.wallet.take_decided();
            if decided.is_empty() {
                return;
            }
            for (id, answer) in decided {
                let undelivered = match self.waiting.remove(id) {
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
