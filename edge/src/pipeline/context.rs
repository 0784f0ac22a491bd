//! What every stage may use: the node's name and limits, its clock, configuration, memory and metrics.

pub(crate) mod masking_keys;

use std::sync::atomic::AtomicBool;

use base::{Code, Name, RegionName};
use egress::MemoryBudget;
use runtime::{Host, StopToken};
use telemetry::metrics::EdgeMetrics;
use telemetry::trace::{TraceSampler, Tracer};

use crate::config::NodeLimits;
use crate::ingress::StallMonitor;
use crate::rejection::Rejection;
use crate::reuse::FingerprintSecret;
use crate::rng::Rng;
use crate::snapshot::SnapshotStore;
use crate::tokenize::TokenCounter;
use masking_keys::MaskingKeys;

/// More bytes are hashed on the compute pool. SHA-256 takes up to a millisecond for these.
const MAX_INLINE_HASHED_BYTES: usize = 256 * 1024;

/// The parts of an edge that belong to no stage. Holds no per-call state.
#[derive(Debug)]
pub(crate) struct NodeContext {
    pub(crate) host: Host,
    pub(crate) name: Name,
    pub(crate) region: RegionName,
    pub(crate) limits: NodeLimits,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) token_counter: TokenCounter,
    pub(crate) metrics: EdgeMetrics,
    pub(crate) tracer: Tracer,
    pub(crate) trace_sampler: TraceSampler,
    pub(crate) rng: Rng,
    pub(crate) masking_keys: MaskingKeys,
    pub(crate) fingerprints: FingerprintSecret,
    /// Memory budget for request bodies.
    pub(crate) body_memory: MemoryBudget,
    pub(crate) stall_monitor: StallMonitor,
    /// Set during the lame-duck period: the node still serves, but reports that it is not ready.
    pub(crate) lame_duck: AtomicBool,
    /// Signalled when graceful shutdown begins.
    pub(crate) draining: StopToken,
}

impl NodeContext {
    /// Runs a `hash` of `len` bytes, on the compute pool if it would delay other requests.
    pub(crate) async fn run_hash<T: Send + 'static>(
        &self,
        len: usize,
        hash: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Rejection> {
        if len <= MAX_INLINE_HASHED_BYTES {
            return Ok(hash());
        }
        let job = Box::pin(self.host.compute_for_request(hash));
        job.await
            .map_err(|_lost| Rejection::new(Code::Internal, "The request could not be hashed. Try again."))
    }
}
