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
use edge_core::wallet::{Decision, FastPath, Held, Partial, Refused, Room, Stands, Taken, Wallet, Why};
use runtime::{Host, Lock};
use tokio::sync::{Notify, oneshot};
use wal::WalError;
use wire::catalog::{Budget, Feature};
use wire::codec::CodecError;
use wire::refusal::{Said, Stood};

use crate::snapshot::budgets::Payer;
pub use hold::Hold;
use hold::Waiting;
use journal::Journal;
use spool::intents::Intents;
use spool::{Spool, SpoolLog};
use waiters::Waiters;
pub use writer::Keeper;

/// The money of one edge. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Purse {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    host: Host,
    state: Lock<State>,
    fast: Arc<FastPath>,
    intents: Intents,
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
struct State {
    wallet: Wallet,
    spool: Spool,
    waiting: Waiters,
}

/// On whose bill a call is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Billed {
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
pub enum Refusal {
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
    Reached {
        /// Which.
        budget: BudgetId,
        /// What may be spent in the window.
        limit: Amount,
        /// What is known to be spent.
        spent: Amount,
        /// Only those that cannot do without this; `None`: all.
        feature: Option<Feature>,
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
    Slow {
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
        matches!(self, Self::Wal(WalError::Full | WalError::Behind))
    }
}

impl Purse {
    /// Opens the journal and the spool below `data`. The keeper must run for as long as the purse is used.
    ///
    /// # Errors
    /// [`StorageError`] when either cannot be opened, among other things because another process has them open.
    pub async fn open(host: &Host, data: &Path) -> Result<(Self, Keeper), StorageError> {
        let (journal, recovered) = Journal::open(host, &data.join("journal")).await?;
        let (log, mut spool) = SpoolLog::open(host, &data.join("spool")).await?;
        let wallet = Wallet::new(recovered);
        host.disk().restrict(data).await;
        let intents = Intents::open(host, &data.join("intents"), &mut spool, wallet.last()).await;
        let purse = Self {
            shared: Arc::new(Shared {
                host: host.clone(),
                fast: wallet.fast_path(),
                intents,
                open: AtomicU32::new(0),
                backlogged: AtomicBool::new(spool.is_full()),
                state: Lock::new(State { wallet, spool, waiting: Waiters::default() }),
                journal: Notify::new(),
                spool: Notify::new(),
                link: Notify::new(),
                journal_full: AtomicBool::new(false),
                spool_full: AtomicBool::new(false),
            }),
        };
        let keeper = Keeper::new(purse.clone(), journal, log);
        Ok((purse, keeper))
    }

    /// Takes the budgets of a new configuration.
    pub fn install(&self, budgets: &BTreeMap<Name, Budget>) {
        self.change(|state| state.wallet.install(budgets));
    }

    /// Removes the budgets of `removed`, then adds or replaces those of `changed`, at the cost of the change.
    pub fn update_budgets<'a>(
        &self,
        changed: impl IntoIterator<Item = &'a Budget>,
        removed: impl IntoIterator<Item = BudgetId>,
    ) {
        self.change(|state| state.wallet.update_budgets(changed, removed));
    }

    /// Takes a hold under each budget, all or none. Waits for a grant, but not for other calls to end.
    ///
    /// # Errors
    /// [`Refusal`] when a budget cannot pay.
    pub async fn hold(
        &self,
        request: RequestId,
        payer: Billed,
        asks: &[(BudgetId, Amount)],
    ) -> Result<Hold, Refusal> {
        self.hold_queued(request, payer, asks, Duration::ZERO).await
    }

    /// As [`Purse::hold`], and waits up to `queue` for credit that other calls hold.
    pub(crate) async fn hold_queued(
        &self,
        request: RequestId,
        payer: Billed,
        asks: &[(BudgetId, Amount)],
        queue: Duration,
    ) -> Result<Hold, Refusal> {
        let (held, waited) = match self.ask(&payer.tenant, asks)? {
            Asked::Held(held) => (held, false),
            Asked::Waiting { waiting, for_credit } => (waiting.answer(queue).await?, for_credit),
        };
        Ok(Hold::new(self.clone(), request, payer, held, waited))
    }

    /// The share of a budget that is spent, in thousandths, its limit and what is spent, as far as central said.
    pub(crate) fn used(&self, budget: BudgetId) -> Option<(u64, Amount, Amount)> {
        self.shared.fast.used(budget)
    }

    /// The capacity of an account, for a call whose hold did not fit.
    pub(crate) fn room(&self, account: BudgetId, now: Mono) -> Room {
        self.shared.state.lock().wallet.room(account, now)
    }

    /// How a call's budgets stand here. What is not configured any more is left out.
    pub(crate) fn stands(&self, payers: &[Payer], asks: &[(BudgetId, Amount)]) -> Vec<Stood> {
        let now = self.shared.host.now();
        let state = self.shared.state.lock();
        let stood = asks.iter().filter_map(|(account, needed)| {
            let payer = payers.iter().find(|payer| payer.id() == *account)?;
            Some(stood(payer, *needed, state.wallet.stands(*account)?, now))
        });
        stood.collect()
    }

    /// The log of requests in flight.
    pub(crate) fn intents(&self) -> &Intents {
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

    fn ask(&self, tenant: &TenantName, asks: &[(BudgetId, Amount)]) -> Result<Asked, Refusal> {
        let strict = asks.iter().any(|(_budget, amount)| *amount > Amount::ZERO);
        let no_room = strict && self.shared.spool_full.load(Ordering::Relaxed);
        if no_room || self.shared.backlogged.load(Ordering::Relaxed) {
            return Err(Refusal::StorageFull);
        }
        let now = self.shared.host.now();
        let asked = match self.shared.fast.take(asks, now) {
            Taken::All(held) => Asked::Held(held),
            Taken::Low(held) => {
                // Not worth a wait: the next hold, settlement or tick under these budgets raises them as well.
                if let Some(mut state) = self.shared.state.try_lock() {
                    state.wallet.raise_ceilings(&held);
                    self.unlock(state);
                }
                Asked::Held(held)
            }
            Taken::Short(partial) => self.ask_wallet(tenant, partial, asks, now)?,
        };
        self.count_opened();
        Ok(asked)
    }

    fn ask_wallet(
        &self,
        tenant: &TenantName,
        partial: Partial,
        asks: &[(BudgetId, Amount)],
        now: Mono,
    ) -> Result<Asked, Refusal> {
        self.change(|state| match state.wallet.ask_after(partial, asks, now) {
            Decision::Held(held) => Ok(Asked::Held(held)),
            Decision::Wait { id, .. } if !state.waiting.has_room(tenant) => {
                let budget = state.wallet.give_up(id).map(|refused| refused.budget).unwrap_or_default();
                Err(Refusal::QueueFull { budget })
            }
            Decision::Wait { id, until } => {
                let (answer, receiver) = oneshot::channel();
                state.waiting.insert(id, tenant, answer);
                let waiting = Waiting::new(self.clone(), id, until, receiver);
                Ok(Asked::Waiting { waiting, for_credit: state.wallet.lacks_credit(id) })
            }
            Decision::Refused(refused) => Err(self.refusal(refused)),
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
    fn change<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.shared.state.lock();
        let result = work(&mut state);
        self.unlock(state);
        result
    }

    /// Hands out what a change decided, and wakes who has work now.
    fn unlock(&self, mut state: MutexGuard<'_, State>) {
        self.shared.backlogged.store(state.spool.is_full(), Ordering::Relaxed);
        state.answer_waiting();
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

    fn refusal(&self, refused: Refused) -> Refusal {
        let budget = refused.budget;
        match refused.why {
            Why::Exceeded { limit, spent, waited } => Refusal::Exceeded { budget, limit, spent, waited },
            Why::Journal if self.shared.journal_full.load(Ordering::Relaxed) => Refusal::StorageFull,
            Why::Journal => Refusal::Slow { budget },
            Why::Busy => Refusal::Busy { budget },
            Why::Unavailable => Refusal::Unavailable { budget },
        }
    }
}

fn stood(payer: &Payer, needed: Amount, stands: Stands, now: Mono) -> Stood {
    let said = stands.said.map(|facts| Said {
        limit: facts.limit,
        spent: facts.spent,
        left: facts.left,
        ms_before: u32::try_from(now.since(facts.at).as_millis()).unwrap_or(u32::MAX),
    });
    let (free, held) = (stands.free, stands.held);
    Stood { account: payer.id(), name: payer.budget.name.clone(), needed, free, held, said }
}

/// A hold, or a place in the queue for one.
#[derive(Debug)]
enum Asked {
    Held(Held),
    /// Unless it waits `for_credit`, it waits only for the journal.
    Waiting {
        waiting: Waiting,
        for_credit: bool,
    },
}

impl State {
    /// Hands decided holds to the calls that wait for them; one whose call is gone is released.
    fn answer_waiting(&mut self) {
        loop {
            let decided = self.wallet.decided();
            if decided.is_empty() {
                return;
            }
            for (id, answer) in decided {
                let unheard = match self.waiting.remove(id) {
                    Some(caller) => caller.send(answer).err(),
                    None => Some(answer),
                };
                if let Some(Ok(held)) = unheard {
                    drop(self.wallet.settle(held, &[]));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
