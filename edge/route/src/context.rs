//! The node context that all stages share: its name and limits, clock, configuration, memory and metrics.

pub mod masking_keys;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use base::{Name, RegionName};
use edge_front::config::NodeLimits;
use edge_front::ingress::StallMonitor;
use edge_front::reuse::FingerprintSecret;
use edge_front::rng::Rng;
use edge_front::snapshot::SnapshotStore;
use edge_front::tokenize::TokenCounter;
use egress::{InProcessRelay, MemoryBudget};
use runtime::{Host, StopToken};
use telemetry::metrics::EdgeMetrics;
use telemetry::trace::{TraceSampler, Tracer};

use masking_keys::MaskingKeys;

/// The parts of an edge that belong to no stage. Holds no per-call state.
#[derive(Debug)]
pub struct NodeContext {
    pub host: Host,
    pub name: Name,
    pub region: RegionName,
    pub limits: NodeLimits,
    pub snapshots: SnapshotStore,
    pub token_counter: TokenCounter,
    pub metrics: EdgeMetrics,
    pub tracer: Tracer,
    pub trace_sampler: TraceSampler,
    pub rng: Rng,
    pub masking_keys: MaskingKeys,
    pub fingerprints: FingerprintSecret,
    pub server_contexts: Arc<edge_front::tokenize::ServerContexts>,
    /// Memory budget for request bodies.
    pub body_memory: MemoryBudget,
    /// Limits the uploads that are in memory while their duration is read.
    pub recording_reader: tokio::sync::Mutex<()>,
    pub stall_monitor: StallMonitor,
    /// Set if a central node runs in this process.
    pub own_relay: Option<InProcessRelay>,
    /// Set during the lame-duck period: the node still serves, but reports that it is not ready.
    pub lame_duck: AtomicBool,
    /// Set once the edge is removed from the mesh.
    pub is_removed: Arc<AtomicBool>,
    /// Signalled when graceful shutdown begins.
    pub draining: StopToken,
}
