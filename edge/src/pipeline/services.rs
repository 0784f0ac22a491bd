//! The services and node-wide state that all stages of the pipeline share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use base::{KeyHash, Name, RegionName};
use egress::Room;
use runtime::{Host, Stop};
use telemetry::record::{Recorder, Sampling};
use telemetry::trace::Tracer;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::budget::Purse;
use crate::config::Guard;
use crate::identity;
use crate::ingress::{Flows, Via};
use crate::limits::queue::Hall;
use crate::pipeline::cache::Answers;
use crate::pipeline::dispatch::Dispatcher;
use crate::pipeline::fallback;
use crate::pipeline::idempotency::Idempotency;
use crate::pipeline::observe::metrics::Counters;
use crate::pipeline::observe::refusals::Refusals;
use crate::pipeline::settle::scenarios::Scenarios;
use crate::pipeline::upload::Uploads;
use crate::rng::Dice;
use crate::snapshot::{SharedGate, Snapshots};
use crate::tokenize::Counting;

/// Everything the stages share: no call's, each part made for many threads.
#[derive(Debug)]
pub(crate) struct Edge {
    pub(crate) host: Host,
    pub(crate) node: Name,
    pub(crate) region: RegionName,
    pub(crate) guard: Guard,
    pub(crate) debug: bool,
    pub(crate) snapshots: Snapshots,
    pub(crate) gate: SharedGate,
    /// Streams that wait under limits.
    pub(crate) hall: Hall,
    /// Room for the bodies of calls.
    pub(crate) bodies: Room,
    /// How many tokens calls have.
    pub(crate) counting: Counting,
    pub(crate) purse: Purse,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) metrics: Counters,
    pub(crate) recorder: Recorder,
    pub(crate) refusals: Refusals,
    pub(crate) idempotency: Arc<Idempotency>,
    /// Answers that are kept against an outage, by their call.
    pub(crate) stale: Answers<fallback::Asked>,
    pub(crate) uploads: Uploads,
    /// The scenarios that receipts tell.
    pub(crate) scenarios: Scenarios,
    pub(crate) sampling: Sampling,
    pub(crate) tracer: Tracer,
    pub(crate) traced_per_mille: u16,
    pub(crate) dice: Dice,
    pub(crate) flows: Flows,
    /// Calls that were left by their callers and of which another node says in a moment how far they came.
    pub(crate) left: Calls,
    /// Set once links and pools had their chance to stand.
    pub(crate) warm: AtomicBool,
    /// Set when the node will leave in a moment; it still serves.
    pub(crate) leaving: AtomicBool,
    /// Asked for when the node leaves.
    pub(crate) draining: Stop,
}

impl Edge {
    /// Who calls with `key` over a connection.
    pub(crate) fn caller(
        &self,
        key: Result<KeyHash, identity::Unknown>,
        via: &Via,
    ) -> Result<identity::Caller, identity::Unknown> {
        identity::identify(key, &self.snapshots, self.host.now())?.calling_from(via.whence, &self.region)
    }
}

/// Calls of other nodes at once; more wait at their senders, which the mesh bounds too. And calls that were left.
const CALLS: usize = 8_192;

/// Calls that no connection of a caller keeps: those of other nodes in progress, or those that were left.
#[derive(Clone, Debug)]
pub(crate) struct Calls(Arc<Semaphore>);

impl Calls {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(CALLS)))
    }

    /// A place for one more; `None` once the node drains. What got a place is waited for.
    pub(crate) async fn begin(&self, draining: &Stop) -> Option<OwnedSemaphorePermit> {
        tokio::select! {
            biased;
            () = draining.wanted() => None,
            place = Arc::clone(&self.0).acquire_owned() => place.ok(),
        }
    }

    /// A place for one more, if there is any.
    pub(crate) fn enter(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0).try_acquire_owned().ok()
    }

    /// Waits until none is in progress.
    pub(crate) async fn ended(&self) {
        drop(self.0.acquire_many(u32::try_from(CALLS).unwrap_or(u32::MAX)).await);
    }
}
