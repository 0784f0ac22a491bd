//! The live view of the mesh (`docs/design/diagnostics.md`): summaries, their event stream, and a day of history.
//!
//! Every node gets every edge's reports, so any node answers alone, and nothing here is replicated. A `snapshot` is a
//! copy of the inputs, from which pure code computes `traffic`, `topology` and `models`. Slower inputs come
//! from `checks`. The `feeds` of the event stream run only while somebody watches.

pub mod checks;
mod feeds;
mod history;
pub mod models;
pub(crate) mod snapshot;
pub mod spend;
#[cfg(test)]
pub mod tests;
pub(crate) mod topology;
mod traffic;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Mono, Name, TenantName, WallMs};
use central_api as api;
use central_core::ReplicatedState;
use central_services::regions::RegionScheduler;
use central_services::usage::UsageService;
use runtime::{Host, JoinError, Lock, StopToken};

use crate::status::StatusCollector;
use checks::{CheckCache, SpendSample};
use feeds::Feeds;
use history::History;
use snapshot::RunningEdge;
use traffic::TrafficSums;

pub use feeds::SubscribeError;
pub use history::SeriesRange;
pub(crate) use snapshot::MeshSnapshot;

/// Interval at which the history looks for changes to mark.
const MARK_INTERVAL: Duration = Duration::from_secs(1);
/// A node that was paused for this long has missed reports, and judges no edge until it has listened again.
const PAUSE_THRESHOLD: Duration = Duration::from_secs(2);
/// How long a single summary waits for the usage store.
const SPEND_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for which a change of the configuration can be named as the cause of failures.
const RECENT_EDITS: Duration = Duration::from_secs(3_600);
/// The time that edges have to apply an epoch before they count as lagging.
const EPOCH_GRACE: Duration = Duration::from_secs(5);
/// Maximum number of open problems in a response.
const MAX_PROBLEMS: usize = 50;
/// The period that a summary's rates cover.
const WINDOW: Duration = Duration::from_secs(5);
const MAX_TENANTS: usize = 20;

/// Limits a summary's traffic and spend.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LiveFilter {
    pub model: Option<ModelName>,
    pub tenant: Option<TenantName>,
}

/// This node's live view.
#[derive(Debug)]
pub struct LiveView {
    host: Host,
    status: StatusCollector,
    regions: Arc<RegionScheduler>,
    usage: UsageService,
    pub spend: Lock<Arc<spend::SpendCheck>>,
    /// The node's start, or the end of its last pause.
    listening_since: Lock<Mono>,
    checks: CheckCache,
    feeds: Feeds,
    history: Lock<History>,
    /// The open problems, which `crate::problems` keeps current.
    pub problems: Lock<Arc<[api::AttentionItem]>>,
    stop: StopToken,
}

impl LiveView {
    /// `stop` ends all event streams.
    pub fn new(
        status: &StatusCollector,
        regions: &Arc<RegionScheduler>,
        usage: &UsageService,
        stop: &StopToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            host: status.host.clone(),
            status: status.clone(),
            regions: Arc::clone(regions),
            usage: usage.clone(),
            spend: Lock::default(),
            listening_since: Lock::new(status.host.now()),
            checks: CheckCache::default(),
            feeds: Feeds::default(),
            history: Lock::default(),
            problems: Lock::default(),
            stop: stop.clone(),
        })
    }

    /// One summary, with current checks.
    pub async fn summary(&self, filter: LiveFilter) -> Result<api::LiveSummary, JoinError> {
        let spend = self.host.timeout(SPEND_TIMEOUT, self.spend_today(&filter));
        let (spend, ()) = futures_util::future::join(spend, self.refresh_checks()).await;
        let snapshot = self.snapshot();
        let spend: Option<SpendSample> = spend.ok().flatten();
        self.host.compute(move || build_summary(&snapshot, &filter, spend)).await
    }

    /// The points and marks after `since`.
    pub fn series(&self, range: SeriesRange, since: WallMs) -> api::LiveSeries {
        let at = self.status.consensus.wall();
        let node = self.status.links.endpoint().identity().node;
        let (points, marks) = self.history.lock().read(range, since, at);
        api::LiveSeries { at, node, step_ms: millis(range.step()), points, marks }
    }

    /// The running edges whose reports have stopped.
    pub fn silent_edges(&self) -> BTreeSet<Name> {
        self.snapshot().silent_edges()
    }

    /// Records the history, until the task is aborted.
    pub async fn record_history(self: Arc<Self>) {
        let mut next_point = self.host.now() + SeriesRange::Hour.step();
        loop {
            let asleep = self.host.now();
            self.host.sleep(MARK_INTERVAL).await;
            let now = self.host.now();
            if now.since(asleep) >= PAUSE_THRESHOLD {
                *self.listening_since.lock() = now;
            }
            let snapshot = self.snapshot();
            self.regions.reports.lock().prune(|edge| snapshot.edges.contains_key(edge), now);
            self.status.consensus.read(|state| self.history.lock().mark_epochs(state.history().records()));
            self.history.lock().mark_changes(&snapshot);
            if now >= next_point {
                next_point = now + SeriesRange::Hour.step().saturating_sub(MARK_INTERVAL / 2);
                if let Ok(sample) = self.host.compute(move || history::sample(&snapshot)).await {
                    self.history.lock().add(sample);
                }
            }
        }
    }

    pub(crate) fn snapshot(&self) -> MeshSnapshot {
        let consensus = &self.status.consensus;
        let now = self.host.now();
        let at = consensus.wall();
        let raft = consensus.status();
        let identity = self.status.links.endpoint().identity();
        let (catalog, agreed, edges, due_epoch) = consensus.read(|state| {
            let running = state.registry().expected_edges();
            let edges = running.map(|(name, edge)| {
                (name.clone(), RunningEdge { region: edge.region.clone(), registered: edge.registered })
            });
            let due = state.history().records().rfind(|record| at.since(record.at) >= EPOCH_GRACE);
            (state.shared_catalog(), state.regions(), edges.collect(), due.map(|record| record.epoch))
        });
        let listening = now.since(*self.listening_since.lock());
        let reports = self.regions.reports.lock().clone();
        let placed = Arc::clone(&self.regions.placed.lock());
        let edits = consensus.read(|state| {
            state.history().edits().take_while(|record| at.since(record.at) < RECENT_EDITS).cloned().collect()
        });
        let problems = Arc::clone(&self.problems.lock());
        let nodes = consensus.read(ReplicatedState::nodes);
        let directory = self.status.links.endpoint().directory().current();
        MeshSnapshot {
            problems,
            nodes: nodes.iter().map(|node| (node.name.clone(), node.clone())).collect(),
            awaited_edges: consensus.read(|state| state.ledger().awaited_edges().iter().cloned().collect()),
            certificates: central_services::acme::status_rows(&consensus.read(ReplicatedState::acme), at),
            node_validity: directory
                .issuer
                .as_ref()
                .map(|terms| Duration::from_secs(terms.validity_s.into())),
            usage_failure: self.status.consensus.read(|state| state.usage_store().failure.clone()),
            now,
            at,
            mesh: identity.mesh,
            setup: snapshot::MeshSetup {
                has_limits_per_edge: !consensus.read(|state| state.identities().shares_limits),
                store_phase: consensus.read(|state| state.usage_store().progress.phase),
                has_clickhouse_store: self.usage.clickhouse().is_some(),
                webhooks: Vec::new(),
            },
            node: identity.node,
            has_majority: self.status.sessions.has_quorum(),
            leader: raft.leader,
            members: raft.members,
            catalog: Arc::new(catalog.with_discovered(reports.discovered(now))),
            agreed,
            due_epoch,
            spend: Arc::clone(&self.spend.lock()),
            edges,
            reports,
            listening,
            placed,
            edits,
            config_problems: self.status.config_health.problems(),
            checks: self.checks.latest(),
        }
    }
}

/// The first problems, and the number of the others.
pub fn first_problems(problems: &[api::AttentionItem]) -> (Vec<api::AttentionItem>, usize) {
    (problems.iter().take(MAX_PROBLEMS).cloned().collect(), problems.len().saturating_sub(MAX_PROBLEMS))
}

pub(crate) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// Rounds a figure to three decimals, which keeps its JSON short.
fn rounded(figure: f64) -> f64 {
    (figure * 1_000.0).round() / 1_000.0
}

fn build_summary(mesh: &MeshSnapshot, filter: &LiveFilter, spend: Option<SpendSample>) -> api::LiveSummary {
    let sums = TrafficSums::of(mesh, filter, WINDOW);
    let links = topology::links(mesh);
    let (attention, attention_omitted) = first_problems(&mesh.problems);
    api::LiveSummary {
        at: mesh.at,
        mesh: mesh.mesh.clone(),
        node: mesh.node.clone(),
        has_majority: mesh.has_majority,
        leader: mesh.leader().map(|leader| leader.node.name.clone()),
        epoch: mesh.catalog.epoch,
        window_ms: millis(WINDOW),
        model: filter.model.clone(),
        tenant: filter.tenant.clone(),
        totals: sums.row(Some(&sums.total)),
        missing_edges: sums.missing.clone(),
        spend_today: spend.map(|spend| api::LiveSpend {
            cost: spend.cost,
            // Without a majority, receipts wait at the edges.
            partial: spend.is_partial || !mesh.has_majority,
            age_ms: mesh.age_ms(spend.at),
        }),
        regions: topology::regions(mesh, &sums, filter),
        providers: topology::providers(mesh, &sums, filter),
        flows: sums.flows(),
        links,
        models: models::rows(mesh, &sums, filter),
        tenants: busiest_tenants(&sums),
        attention,
        attention_omitted,
    }
}

fn busiest_tenants(sums: &TrafficSums) -> Vec<api::LiveTenant> {
    let rows =
        sums.tenants.iter().map(|(name, rate)| api::LiveTenant { name: name.clone(), rate: rounded(*rate) });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by(|one, other| other.rate.total_cmp(&one.rate));
    rows.truncate(MAX_TENANTS);
    rows
}
