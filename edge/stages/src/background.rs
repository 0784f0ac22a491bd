//! Background responses of the Responses API.
//!
//! Such a response is an ordinary streamed call that a task reads instead of its client. It therefore keeps its hold
//! and its slots until it ends, and is settled and stored like any other. It never runs again. One that a
//! provider runs is [saved](suspension), and another process resumes it. A stopping edge waits for any other until the
//! drain times out.
//!
//! Other edges find it through *locators*, numbered records that never change. One with an even number names a runner,
//! and the next one, if it exists, states that this runner has left the response. The id of [`saved_id`] exists if
//! a response outlives its runner.

pub mod claim;
mod log;
mod run;
pub mod suspension;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::Code;
use edge_call::settle::CallHook as _;
use edge_call::settle::wait_group::WaitGroup;
use edge_front::identity::Caller;
use edge_front::ingress::ResponseBody;
use edge_front::rejection::Rejection;
use edge_link::budget::spool::intents::IntentLog;
use edge_route::destination::Clearance;
use egress::MemoryBudget;
use runtime::{Lock, StopHandle};
use tokio::sync::watch;
use wire::responses::{BackgroundRunner, StoreRecord};
use wire::stored::{BackgroundAction, ObjectOwner};

use crate::store::ResponseStore;
use crate::store::lookup::LookupError;
use claim::SavedJobs;
use log::EventLog;
pub use run::BackgroundRun;
use suspension::Suspension;

/// The error message of a response whose edge has stopped or is lost.
pub const INTERRUPTED: &str = "The node that ran this response has stopped. Send the request again.";
/// The code with which a restarted edge answers for the responses of its earlier process.
pub const RESTARTED: Code = Code::UpstreamCut;

/// The bytes of events of running responses, and separately of ended ones. A tenant has a share of each.
const EVENT_BYTES: usize = 256 << 20;
/// The longest wait for interrupted responses to be stored and settled.
const INTERRUPT_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for their cancellations to reach providers before the process exits.
const CANCEL_TIME: Duration = Duration::from_secs(1);

/// The background responses that this process runs, and those that have ended lately.
#[derive(Debug)]
pub struct BackgroundResponses {
    store: Arc<ResponseStore>,
    /// `None` if this edge writes nothing that a later process would find.
    pub saved: Option<Arc<SavedJobs>>,
    intents: IntentLog,
    /// The calls that a drain waits for.
    pending: WaitGroup,
    process: std::sync::OnceLock<u64>,
    jobs: Lock<BTreeMap<(ObjectOwner, String), Arc<Job>>>,
    running_memory: MemoryBudget,
    ended_memory: MemoryBudget,
    /// Signalled when the drain is over.
    interrupted: StopHandle,
}

/// The state that a response's task shares with its readers.
#[derive(Debug)]
struct Job {
    clearance: Clearance,
    suspension: Weak<Suspension>,
    cancel: StopHandle,
    log: watch::Sender<EventLog>,
}

/// The id under which a locator of the response `id` is stored.
pub fn locator_id(id: &str, number: u32) -> String {
    if number == 0 { format!("runner of {id}") } else { format!("runner {number} of {id}") }
}

/// The id that exists if the response `id` is saved for another process.
pub fn saved_id(id: &str) -> String {
    format!("saved request of {id}")
}

impl BackgroundResponses {
    pub fn new(store: &Arc<ResponseStore>, pending: &WaitGroup, intents: &IntentLog) -> Self {
        let (interrupted, token) = StopHandle::new();
        Self {
            saved: store.config.persist.then(|| Arc::new(SavedJobs::new(store, token))),
            intents: intents.clone(),
            store: Arc::clone(store),
            pending: pending.clone(),
            process: std::sync::OnceLock::new(),
            jobs: Lock::default(),
            running_memory: MemoryBudget::new(EVENT_BYTES),
            ended_memory: MemoryBudget::new(EVENT_BYTES),
            interrupted,
        }
    }

    /// Whether a response runs that no other process could resume.
    pub fn has_unsaved(&self) -> bool {
        let jobs: Vec<_> = self.jobs.lock().values().cloned().collect();
        let is_saved = |job: &Job| job.suspension.upgrade().is_some_and(|one| one.is_resumable());
        jobs.iter().any(|job| !is_saved(job) && !job.log.borrow().has_ended())
    }

    /// Serves a client's request about a response whose locator names `runner`.
    ///
    /// # Errors
    /// [`Code::NotFound`] if the response is suspended, or has ended and only the store may have it; [`RESTARTED`].
    pub async fn serve(
        &self,
        caller: &Caller,
        (id, runner, action): (String, BackgroundRunner, BackgroundAction),
    ) -> Result<ResponseBody, Rejection> {
        if runner.edge != self.store.node.name {
            return Err(LookupError::Unreachable.into());
        }
        if self.process.get() != Some(&runner.process) {
            return Err(Rejection::new(RESTARTED, INTERRUPTED));
        }
        let key = (caller.owner(), id);
        let job = self.jobs.lock().get(&key).cloned().ok_or(LookupError::NotFound)?;
        let mut log = job.log.subscribe();
        match action {
            BackgroundAction::Get => {}
            BackgroundAction::Stream(from) => {
                job.clearance.check(caller)?;
                return Ok(log::read(&self.store.node, log, from));
            }
            BackgroundAction::Cancel | BackgroundAction::Delete => {
                job.cancel.stop();
                // The log of a suspended response closes without an end, once nothing holds its job.
                drop(job);
                log.wait_for(EventLog::has_ended).await.map_err(|_closed| LookupError::NotFound)?;
            }
        }
        if action == BackgroundAction::Delete {
            self.jobs.lock().remove(&key);
        }
        let response = log.borrow().response();
        Ok(ResponseBody::buffered(response))
    }

    /// Stores a copy of `template` under `ids`.
    pub async fn add_locator(&self, template: &StoreRecord, ids: Vec<String>) -> io::Result<()> {
        let created = self.store.node.host.wall();
        let locator = StoreRecord { ids, created, copy: None, ..template.clone() };
        Box::pin(self.store.save(vec![Arc::new(locator)])).await
    }

    /// Suspends or fails the responses that have outlasted the drain, and waits until they are stored and settled.
    pub async fn interrupt(&self) {
        let is_running = self.jobs.lock().values().any(|job| !job.log.borrow().has_ended());
        self.interrupted.stop();
        if is_running {
            let host = &self.store.node.host;
            let _settled_or_late = host.timeout(INTERRUPT_TIMEOUT, self.pending.wait()).await;
            host.sleep(CANCEL_TIME).await;
        }
    }
}
