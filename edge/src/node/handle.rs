//! A running edge as seen by the process that started it. Integration tests use it in place of a session with central:
//! they install configurations and credentials, grant credit, and read what the edge would report.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use edge_core::plan::NodeLinks;
use edge_front::snapshot::SnapshotStore;
use edge_link::budget::Budgets;
use edge_pipeline::services::Edge;
use egress::{Egress, MemoryBudget};
use telemetry::metrics::EdgeMetrics;
use tokens::Tokenizer;
use tokio::sync::{OwnedSemaphorePermit, watch};
use wire::control::MissingTokenizer;
use wire::credentials::CredentialSet;
use wire::regions::{PlanMetadata, TrafficTable};
use wire::rollout::RolloutReport;

/// The node-wide state of a running edge. It exposes no type of the pipeline.
#[derive(Debug)]
pub struct EdgeHandle {
    pub snapshots: SnapshotStore,
    pub budgets: Budgets,
    /// The pools of this region's model servers.
    pub egress: Egress,
    /// Memory budget for request bodies.
    pub body_memory: MemoryBudget,
    /// Disk budget for uploads in progress.
    pub upload_storage: MemoryBudget,
    pub metrics: EdgeMetrics,
    credentials: watch::Sender<Arc<CredentialSet>>,
    edge: Arc<Edge>,
}

impl EdgeHandle {
    pub(super) fn new(edge: &Arc<Edge>, credentials: watch::Sender<Arc<CredentialSet>>) -> Self {
        Self {
            snapshots: edge.snapshots.clone(),
            budgets: edge.budgets.clone(),
            egress: edge.dispatcher.egress().clone(),
            body_memory: edge.node.body_memory.clone(),
            upload_storage: edge.uploads.scratch.quota.clone(),
            metrics: edge.node.metrics.clone(),
            credentials,
            edge: Arc::clone(edge),
        }
    }

    /// Replaces the upstreams' credentials. They take effect in the background.
    pub fn install_credentials(&self, credentials: CredentialSet) {
        self.credentials.send_replace(Arc::new(credentials));
    }

    /// Permits the erasure of what a tenant's settings exclude, and sweeps its stored responses.
    pub async fn permit_erasure(&self, tenant: base::TenantId) {
        let Edge { host, snapshots, responses, .. } = &*self.edge;
        let granted = BTreeSet::from([tenant.clone()]);
        snapshots.permits().replace(&[tenant], &granted, snapshots.load().catalog(), host.now());
        responses.sweep(snapshots);
        if let Some(bucket) = &responses.bucket {
            drop(Box::pin(bucket.sweep_tenants()).await);
        }
    }

    /// The upstreams' credentials that have taken effect.
    pub fn credentials(&self) -> Arc<CredentialSet> {
        self.edge.guardrails.credentials.load_full()
    }

    /// Waits until the pools have the upstreams of the configuration in force.
    pub async fn pools_installed(&self) {
        self.edge.dispatcher.pool_sync().wait().await;
    }

    /// Replaces the traffic plan. It takes effect in the background.
    pub fn install_plan(&self, table: &TrafficTable, metadata: PlanMetadata) {
        self.edge.dispatcher.regions().install(table, &Arc::new(metadata), Duration::ZERO, true);
    }

    /// Whether a plan that covers the model has taken effect.
    pub fn has_router(&self, model: &str) -> bool {
        self.edge.dispatcher.regions().has_router(model)
    }

    /// Whether the MCP servers no longer delay the end of warm-up.
    pub fn is_mcp_warm(&self) -> bool {
        self.edge.mcp.is_warm()
    }

    /// The links to other nodes, as last seen.
    pub fn links(&self) -> Arc<NodeLinks> {
        self.edge.dispatcher.links()
    }

    /// The number of this region's model servers that the circuit breaker has ejected.
    pub fn ejected_instances(&self) -> u64 {
        self.edge.dispatcher.ejected_instances()
    }

    /// The number of calls that hold one of the node's slots.
    pub fn calls_in_progress(&self) -> u32 {
        self.edge.admission.limiter.lock().in_progress().0
    }

    /// Takes a free slot of those in which cancelled calls await their usage. A drain waits for its release.
    pub fn reserve_settlement(&self) -> Option<OwnedSemaphorePermit> {
        self.edge.settlement.pending.try_enter()
    }

    /// Waits until no cancelled call awaits its usage.
    pub async fn settled(&self) {
        self.edge.settlement.pending.wait().await;
    }

    /// Starts to build a tokenizer's tables in the background.
    pub fn build_tokenizer(&self, tokenizer: &Tokenizer) {
        self.edge.node.token_counter.build(&self.edge.host, tokenizer);
    }

    /// Whether a tokenizer's tables are built.
    pub fn is_tokenizer_built(&self, tokenizer: &Tokenizer) -> bool {
        self.edge.node.token_counter.is_built(tokenizer)
    }

    /// The tokenizers that models name and that are unavailable.
    pub fn missing_tokenizers(&self) -> Arc<Vec<MissingTokenizer>> {
        self.edge.node.token_counter.missing()
    }

    /// Takes the reports of rollouts that are due at `now`.
    pub fn take_rollout_reports(&self, now: Mono) -> Vec<RolloutReport> {
        self.snapshots.load().rollouts().take_reports(now)
    }

    /// The ids of this region's registrations that are withdrawn or lack heartbeats.
    pub fn missed_registrations(&self) -> BTreeSet<u64> {
        let edge = &self.edge;
        let snapshot = self.snapshots.load();
        let registrations = &edge.dispatcher.regions().registrations;
        registrations.missed(
            snapshot.catalog(),
            &edge.node.region,
            edge.node.draining.is_requested(),
            edge.host.now(),
        )
    }
}
