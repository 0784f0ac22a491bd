//! The services and node-wide state that all stages of the pipeline share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use base::{KeyHash, Name, RegionName};
use egress::MemoryBudget;
use runtime::{Host, StopToken};
use telemetry::record::{CallRecorder, RecordSampling};
use telemetry::trace::Tracer;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::budget::Budgets;
use crate::config::NodeLimits;
use crate::identity;
use crate::ingress::{ConnectionInfo, StallMonitor};
use crate::limits::queue::LimitQueue;
use crate::pipeline::cache::ResponseCache;
use crate::pipeline::dispatch::Dispatcher;
use crate::pipeline::fallback;
use crate::pipeline::idempotency::IdempotencyStore;
use crate::pipeline::observe::metrics::CallMetrics;
use crate::pipeline::observe::refusals::RefusalLog;
use crate::pipeline::settle::scenarios::ScenarioLimiter;
use crate::pipeline::upload::Uploads;
use crate::rng::Rng;
use crate::snapshot::{SharedLimiter, SnapshotStore};
use crate::tokenize::TokenCounter;

/// Everything the stages share: no call's, each part made for many threads.
#[derive(Debug)]
pub(crate) struct Edge {
    pub(crate) host: Host,
    pub(crate) node: Name,
    pub(crate) region: RegionName,
    pub(crate) node_limits: NodeLimits,
    pub(crate) debug: bool,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) limiter: SharedLimiter,
    /// Streams that wait under limits.
    pub(crate) limit_queue: LimitQueue,
    /// Room for the bodies of calls.
    pub(crate) body_memory: MemoryBudget,
    /// How many tokens calls have.
    pub(crate) token_counter: TokenCounter,
    pub(crate) budgets: Budgets,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) metrics: CallMetrics,
    pub(crate) recorder: CallRecorder,
    pub(crate) refusals: RefusalLog,
    pub(crate) idempotency: Arc<IdempotencyStore>,
    /// Answers that are kept against an outage, by their call.
    pub(crate) stale_cache: ResponseCache<fallback::StaleCacheKey>,
    pub(crate) uploads: Uploads,
    /// The scenarios that receipts tell.
    pub(crate) scenarios: ScenarioLimiter,
    pub(crate) sampling: RecordSampling,
    pub(crate) tracer: Tracer,
    pub(crate) traced_per_mille: u16,
    pub(crate) rng: Rng,
    pub(crate) stall_monitor: StallMonitor,
    /// Calls that were left by their callers and of which another node says in a moment how far they came.
    pub(crate) pending_settlements: WaitGroup,
    /// Set once links and pools had their chance to stand.
    pub(crate) warm: AtomicBool,
    /// Set when the node will leave in a moment; it still serves.
    pub(crate) lame_duck: AtomicBool,
    /// Asked for when the node leaves.
    pub(crate) draining: StopToken,
}

impl Edge {
    /// Who calls with `key` over a connection.
    pub(crate) fn authenticate(
        &self,
        key: Result<KeyHash, identity::AuthError>,
        connection: &ConnectionInfo,
    ) -> Result<identity::Caller, identity::AuthError> {
        identity::identify(key, &self.snapshots, self.host.now())?
            .with_location(connection.location, &self.region)
    }
}

/// Calls of other nodes at once; more wait at their senders, which the mesh bounds too. And calls that were left.
const MAX_CALLS: usize = 8_192;

/// Calls that no connection of a caller keeps: those of other nodes in progress, or those that were left.
#[derive(Clone, Debug)]
pub(crate) struct WaitGroup(Arc<Semaphore>);

impl WaitGroup {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(MAX_CALLS)))
    }

    /// A place for one more; `None` once the node drains. What got a place is waited for.
    pub(crate) async fn enter_unless_draining(&self, draining: &StopToken) -> Option<OwnedSemaphorePermit> {
        tokio::select! {
            biased;
            () = draining.requested() => None,
            permit = Arc::clone(&self.0).acquire_owned() => permit.ok(),
        }
    }

    /// A place for one more, if there is any.
    pub(crate) fn try_enter(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0).try_acquire_owned().ok()
    }

    /// Waits until none is in progress.
    pub(crate) async fn wait(&self) {
        drop(self.0.acquire_many(u32::try_from(MAX_CALLS).unwrap_or(u32::MAX)).await);
    }
}
