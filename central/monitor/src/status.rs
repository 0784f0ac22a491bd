//! Collects the mesh's status. The node that receives the request queries every central node for its view of itself and
//! its edges.

mod problems;
pub mod refusals;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Epoch, ModelName, Name, RegionName, Revision, Role, Stamp};
use central_api as api;
use central_consensus::{Consensus, MemberStatus, RaftStatus};
use central_core::ledger::LedgerRow;
use central_core::{EdgeNode, ReplicatedState};
use central_services::relay::ProviderRelay;
use central_services::sessions::EdgeSessions;
use central_services::usage::export::ExportStatus;
use central_services::{acme, ledger_scan};
use futures_util::future::join_all;
use mesh::{FrameSender, MeshConnection, MeshError, PeerLinks};
pub(crate) use problems::OwnFindings;
use runtime::{Host, Lock};
use serde::{Deserialize, Serialize};
use wire::catalog::{Budget, BudgetScope, Catalog, Model};
use wire::control::{EdgeHealth, MissingTokenizer, NodeAddr, StreamPurpose};
use wire::frame::FrameKind;

/// Timeout of a status request to another central node.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Collects the mesh's status. Cheap to clone.
#[derive(Clone, Debug)]
pub struct StatusCollector {
    pub host: Host,
    pub consensus: Consensus,
    pub sessions: EdgeSessions,
    pub links: PeerLinks,
    pub relay: ProviderRelay,
    pub config_health: central_services::config_health::ConfigHealth,
    pub listener_certificates: telemetry::metrics::CertificateMetrics,
    pub export: tokio::sync::watch::Receiver<ExportStatus>,
    /// The nodes that this one does not hear, which the live view keeps current.
    pub silent_nodes: Arc<Lock<Option<BTreeSet<Name>>>>,
}

/// The status replies of the reachable central nodes.
#[derive(Debug, Default)]
pub struct MemberViews {
    pub findings: BTreeMap<Name, OwnFindings>,
    /// The health of the attached edges.
    pub edges: BTreeMap<Name, EdgeHealth>,
    /// The tokenizers that those edges lack.
    pub(crate) missing_tokenizers: Vec<(Name, MissingTokenizer)>,
    pub keys: Vec<api::KeyRow>,
}

/// One central node's view of itself and its edges.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct NodeView {
    /// The newest format level that the node supports.
    level: u16,
    epoch: Epoch,
    applied: Revision,
    edges: Vec<EdgeView>,
    links: Vec<(Name, u32)>,
    keys: Vec<KeyView>,
    /// Sent in a frame after the view.
    #[serde(skip)]
    findings: OwnFindings,
}

/// State of a provider's key at one central node.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct KeyView {
    node: Name,
    provider: Name,
    key: Name,
    weight: u32,
    outstanding: u32,
    suspended_ms: Option<u64>,
    paced_ms: Option<u64>,
    models: Vec<KeyModelView>,
}

/// State of a provider's key for one model.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct KeyModelView {
    model: ModelName,
    suspended_ms: Option<u64>,
    spent_ms: Option<u64>,
    requests_left: Option<u64>,
    tokens_left: Option<u64>,
}

/// One edge's epoch and health, as seen by a central node.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct EdgeView {
    edge: Name,
    epoch: Option<Epoch>,
    health: EdgeHealth,
    /// Sent in a frame after the view.
    #[serde(skip)]
    missing: Vec<MissingTokenizer>,
    /// The newest format level that the edge supports. Sent in a later frame, like `missing`.
    #[serde(skip)]
    supported: u16,
    /// The last change of the configuration that the edge has applied. Sent in a later frame, like `missing`.
    #[serde(skip)]
    stamp: Option<Stamp>,
}

/// The tokenizers that edges lack, by edge.
type MissingTokenizersByEdge = BTreeMap<Name, Vec<MissingTokenizer>>;

/// Newest format level that each edge supports.
type SupportedLevels = BTreeMap<Name, u16>;

/// The last change of the configuration that each edge has applied.
type AppliedStamps = BTreeMap<Name, Stamp>;

impl StatusCollector {
    /// Serves another central node's status request.
    pub async fn serve(&self, connection: &MeshConnection, mut sender: FrameSender) -> Result<(), MeshError> {
        if connection.peer().role != Role::Central {
            tracing::warn!(peer = %connection.peer().node, "a node that is not central asked for the status");
            return Ok(());
        }
        let view = self.view();
        sender.send(FrameKind::RPC_REPLY, &view).await?;
        let supported: SupportedLevels =
            view.edges.iter().map(|edge| (edge.edge.clone(), edge.supported)).collect();
        let stamps: AppliedStamps =
            view.edges.iter().filter_map(|edge| Some((edge.edge.clone(), edge.stamp?))).collect();
        let missing = view.edges.into_iter().filter(|edge| !edge.missing.is_empty());
        let missing: MissingTokenizersByEdge = missing.map(|edge| (edge.edge, edge.missing)).collect();
        sender.send(FrameKind::RPC_REPLY, &missing).await?;
        sender.send(FrameKind::RPC_REPLY, &supported).await?;
        sender.send(FrameKind::RPC_REPLY, &stamps).await?;
        sender.send(FrameKind::RPC_REPLY, &serde_json::to_string(&view.findings).unwrap_or_default()).await?;
        sender.finish()?;
        sender.stopped().await;
        Ok(())
    }

    fn view(&self) -> NodeView {
        let edge = |attached: central_services::sessions::AttachedEdge| EdgeView {
            edge: attached.edge,
            epoch: attached.applied.map(|(_stamp, epoch)| epoch),
            health: attached.health,
            missing: attached.missing,
            supported: attached.supported,
            stamp: attached.applied.map(|(stamp, _epoch)| stamp),
        };
        NodeView {
            level: self.host.formats().supported(),
            epoch: self.consensus.read(ReplicatedState::epoch),
            applied: self.consensus.status().applied,
            edges: self.sessions.attached().into_iter().map(edge).collect(),
            links: self.links.rtts().into_iter().map(|(to, rtt)| (to, micros(rtt))).collect(),
            keys: self.relay.egress().keys().into_iter().map(|key| key_view(self.name(), key)).collect(),
            findings: self.own_findings(),
        }
    }

    async fn fetch_view(&self, node: &NodeAddr) -> Option<NodeView> {
        if *node.name.as_str() == *self.name().as_str() {
            return Some(self.view());
        }
        let exchange = async {
            let connection = self.links.connect(node).await?;
            let (mut sender, mut receiver) = connection.open(StreamPurpose::Status).await?;
            sender.finish()?;
            let mut view = receiver.expect::<NodeView>(FrameKind::RPC_REPLY).await?;
            let mut missing: MissingTokenizersByEdge = receiver.expect(FrameKind::RPC_REPLY).await?;
            let supported: SupportedLevels = receiver.expect(FrameKind::RPC_REPLY).await?;
            let stamps: AppliedStamps = receiver.expect(FrameKind::RPC_REPLY).await?;
            for edge in &mut view.edges {
                edge.missing = missing.remove(&edge.edge).unwrap_or_default();
                edge.supported = supported.get(&edge.edge).copied().unwrap_or_default();
                edge.stamp = stamps.get(&edge.edge).copied();
            }
            let findings: String = receiver.expect(FrameKind::RPC_REPLY).await?;
            view.findings = serde_json::from_str(&findings).unwrap_or_default();
            Ok::<_, MeshError>(view)
        };
        match self.host.timeout(STATUS_TIMEOUT, exchange).await {
            Ok(Ok(view)) => Some(view),
            Ok(Err(error)) => {
                tracing::debug!(node = %node.name, %error, "status request to a central node failed");
                None
            }
            Err(runtime::Elapsed) => None,
        }
    }

    fn name(&self) -> Name {
        self.links.endpoint().identity().node
    }

    /// Connects to every other member, so that round-trip times are known before a status request.
    pub async fn connect_members(&self) {
        let members = self.consensus.status().members;
        let mine = self.name();
        let others = members.iter().filter(|member| member.node.name != mine);
        // Ignore failures: an unreachable member shows in the status.
        join_all(others.map(|member| async { drop(self.links.connect(&member.node).await) })).await;
    }

    /// The members and their reachability.
    pub async fn members(&self) -> api::MembersResponse {
        let raft_status = self.consensus.status();
        let (members, _views) = self.gather(&raft_status).await;
        api::MembersResponse { leader: self.leader(&raft_status, &members), members }
    }

    /// The leader. Without a majority, Raft still names the last one, which may be dead.
    fn leader(&self, raft_status: &RaftStatus, members: &[api::MemberRow]) -> Option<base::NodeId> {
        let voters = members.iter().filter(|member| member.voter);
        let do_most_answer = voters.clone().filter(|member| member.reachable).count() * 2 > voters.count();
        raft_status.leader.filter(|_leader| do_most_answer || self.sessions.has_quorum())
    }

    /// Asks every member.
    pub async fn views(&self) -> MemberViews {
        let (rows, views) = self.gather(&self.consensus.status()).await;
        let mut all = MemberViews::default();
        for (row, (member, view)) in rows.into_iter().filter(|row| row.reachable).zip(views) {
            all.findings.insert(member, OwnFindings { problems: row.problems, ..view.findings });
            all.keys.extend(view.keys.into_iter().map(key_row));
            for EdgeView { edge, health, missing, .. } in view.edges {
                all.missing_tokenizers.extend(missing.into_iter().map(|one| (edge.clone(), one)));
                all.edges.insert(edge, health);
            }
        }
        all
    }

    /// The attached edges and the provider keys of the members that respond.
    pub async fn attached_edges_and_keys(&self) -> (BTreeSet<Name>, Vec<api::KeyRow>) {
        let views = self.views().await;
        (views.edges.into_keys().collect(), views.keys)
    }

    /// The disks of the attached edges that report them.
    pub async fn edge_disks(&self) -> BTreeMap<Name, base::disk::DiskOutlook> {
        let edges = self.views().await.edges;
        edges.into_iter().filter_map(|(edge, health)| Some((edge, health.disk?))).collect()
    }

    /// The status of the whole mesh.
    pub async fn status(&self, reports: &central_services::regions::EdgeReports) -> api::StatusResponse {
        let raft_status = self.consensus.status();
        let (members, views) = self.gather(&raft_status).await;
        let leader = self.leader(&raft_status, &members);
        let leader = raft_status.members.iter().find(|member| Some(member.id) == leader);
        let mut attached = BTreeMap::new();
        let mut keys = Vec::new();
        for (central, view) in views {
            keys.extend(view.keys.into_iter().map(key_row));
            attached.extend(view.edges.into_iter().map(|edge| (edge.edge.clone(), (central.clone(), edge))));
        }
        let identity = self.links.endpoint().identity();
        let rows = ledger_scan::rows(&self.consensus).await;
        let certificates =
            acme::status_rows(&self.consensus.read(ReplicatedState::acme), self.consensus.wall());
        let (catalog, records, status) = self.consensus.read(|state| {
            let edges = state.registry().edges.iter();
            let status = api::StatusResponse {
                mesh: identity.mesh,
                node: identity.node,
                era: state.era(),
                awaited_edges: state.ledger().awaited_edges().iter().cloned().collect(),
                level: state.level(),
                epoch: state.epoch(),
                leader: leader.map(|member| member.node.name.clone()),
                term: raft_status.term,
                members,
                edges: edges.map(|(name, edge)| edge_row(name, edge, attached.remove(name))).collect(),
                models: Vec::new(),
                budgets: Vec::new(),
                keys,
                certificates,
                verifications: Vec::new(),
                status_feeds: api::StatusFeedRow::all(state),
                registered_replicas: Vec::new(),
                problems: Vec::new(),
            };
            (state.shared_catalog(), state.verifications().clone(), status)
        });
        let expanded = catalog.with_discovered(reports.discovered(self.host.now()));
        let models = expanded.models.values().map(model_row).collect();
        let registered_replicas = catalog.models.values().flat_map(api::RegisteredReplicaRow::of).collect();
        let verifications = api::VerificationRow::all(&catalog, &records);
        // The work is interrupted only when the process ends.
        let budgets = self.host.compute(move || budgets(&catalog, &rows)).await.unwrap_or_default();
        api::StatusResponse { models, budgets, verifications, registered_replicas, ..status }
    }

    /// The edges, each with whether it has applied the configuration up to `stamp`.
    pub async fn propagation(&self, stamp: Stamp) -> Vec<api::PropagationRow> {
        let (_members, views) = self.gather(&self.consensus.status()).await;
        // An edge that has just moved to another node can be in two views.
        let mut newest: BTreeMap<Name, Option<Stamp>> = BTreeMap::new();
        for edge in views.into_iter().flat_map(|(_central, view)| view.edges) {
            let known = newest.entry(edge.edge).or_default();
            *known = (*known).max(edge.stamp);
        }
        let row = |(name, edge): (&Name, &EdgeNode)| api::PropagationRow {
            edge: name.clone(),
            region: edge.region.clone(),
            applied: newest.get(name).copied().flatten().map(|applied| applied >= stamp),
        };
        self.consensus
            .read(|state| state.registry().edges.iter().filter(|(_name, edge)| !edge.left).map(row).collect())
    }

    /// Describes the central node or attached edge that prevents raising the mesh to `level`, if there is one.
    pub async fn level_blocker(&self, level: u16) -> Option<String> {
        let members = self.consensus.status().members;
        let requests =
            members.iter().map(|member| async move { (member, self.fetch_view(&member.node).await) });
        let level_blocker = |(member, view): (&MemberStatus, Option<NodeView>)| match view {
            Some(view) if view.level >= level => {
                let older = view.edges.iter().find(|edge| edge.supported < level)?;
                Some(format!("{} knows only level {}; upgrade it first", older.edge, older.supported))
            }
            Some(view) => {
                Some(format!("{} knows only level {}; upgrade it first", member.node.name, view.level))
            }
            None => Some(format!(
                "{} does not answer; every central node must confirm that it supports the level",
                member.node.name
            )),
        };
        join_all(requests).await.into_iter().find_map(level_blocker)
    }

    async fn gather(&self, raft_status: &RaftStatus) -> (Vec<api::MemberRow>, Vec<(Name, NodeView)>) {
        let requests = raft_status
            .members
            .iter()
            .map(|member| async move { (member, self.fetch_view(&member.node).await) });
        let mut rows = Vec::new();
        let mut views = Vec::new();
        for (member, view) in join_all(requests).await {
            rows.push(member_row(member, view.as_ref()));
            views.extend(view.map(|view| (member.node.name.clone(), view)));
        }
        problems::mark_lagging(&mut rows, &views);
        (rows, views)
    }
}

fn member_row(member: &MemberStatus, view: Option<&NodeView>) -> api::MemberRow {
    api::MemberRow {
        id: member.id,
        name: member.node.name.clone(),
        region: member.node.region.clone(),
        mesh: member.node.mesh,
        voter: member.is_voter,
        reachable: view.is_some(),
        epoch: view.map(|view| view.epoch),
        applied: view.map(|view| view.applied.0),
        sessions: view.map(|view| view.edges.len()),
        links: view.map(|view| links(&view.links)).unwrap_or_default(),
        problems: view.map(|view| view.findings.problems.clone()).unwrap_or_default(),
    }
}

fn ms(left: Duration) -> u64 {
    u64::try_from(left.as_millis()).unwrap_or(u64::MAX)
}

fn key_model_view(state: egress::KeyModelSummary) -> KeyModelView {
    KeyModelView {
        model: state.model,
        suspended_ms: state.suspended.map(ms),
        spent_ms: state.exhausted.map(ms),
        requests_left: state.requests,
        tokens_left: state.tokens,
    }
}

fn key_view(node: Name, state: egress::KeySummary) -> KeyView {
    KeyView {
        node,
        provider: state.provider,
        key: state.key,
        weight: state.weight,
        outstanding: state.outstanding,
        suspended_ms: state.suspended.map(ms),
        paced_ms: state.rate_limited.map(ms),
        models: state.models.into_iter().map(key_model_view).collect(),
    }
}

fn key_row(view: KeyView) -> api::KeyRow {
    let KeyView { node, provider, key, weight, outstanding, suspended_ms, paced_ms, models } = view;
    let models = models.into_iter().map(key_model_row).collect();
    api::KeyRow { node, provider, key, weight, outstanding, suspended_ms, paced_ms, models }
}

fn key_model_row(view: KeyModelView) -> api::KeyModelRow {
    let KeyModelView { model, suspended_ms, spent_ms, requests_left, tokens_left } = view;
    api::KeyModelRow { model, suspended_ms, spent_ms, requests_left, tokens_left }
}

fn edge_row(name: &Name, edge: &EdgeNode, attached: Option<(Name, EdgeView)>) -> api::EdgeRow {
    let (central, seen) = attached.unzip();
    api::EdgeRow {
        name: name.clone(),
        region: edge.region.clone(),
        mesh: edge.mesh,
        attached_to: central,
        epoch: seen.as_ref().and_then(|seen| seen.epoch),
        in_flight: seen.as_ref().map(|seen| seen.health.in_flight),
        open_files: seen.as_ref().and_then(|seen| seen.health.open_files),
        unknown_usage_counters: seen
            .iter()
            .flat_map(|seen| &seen.health.unknown_counters)
            .map(|(counter, model)| (counter.clone(), model.to_string()))
            .collect(),
        draining: seen.as_ref().is_some_and(|seen| seen.health.draining),
        left: edge.left && !edge.has_failed(),
        expired: edge.has_failed(),
        build: edge.build.clone(),
        links: seen.as_ref().map(|seen| links(&seen.health.links)).unwrap_or_default(),
        missing_tokenizers: seen
            .map(|seen| seen.missing.into_iter().map(tokenizer_row).collect())
            .unwrap_or_default(),
    }
}

fn tokenizer_row(missing: MissingTokenizer) -> api::TokenizerRow {
    let MissingTokenizer { name, error, hint } = missing;
    api::TokenizerRow { name, why: error, mend: hint }
}

fn links(links: &[(Name, u32)]) -> Vec<api::LinkRow> {
    links.iter().map(|(to, rtt_us)| api::LinkRow { to: to.clone(), rtt_us: *rtt_us }).collect()
}

fn model_row(model: &Model) -> api::ModelRow {
    let mut replicas: BTreeMap<RegionName, usize> = BTreeMap::new();
    for replica in &model.replicas {
        *replicas.entry(replica.region.clone()).or_default() += 1;
    }
    api::ModelRow {
        name: model.name.clone(),
        replicas: replicas.into_iter().collect(),
        provider: model.provider.clone(),
        context: model.context,
        priced: model.has_prices(),
        placed: model.serving.placement.is_some(),
    }
}

fn budgets(catalog: &Arc<Catalog>, rows: &[LedgerRow]) -> Vec<api::BudgetRow> {
    let open: BTreeMap<_, _> = rows.iter().filter(|row| row.open).map(|row| (row.budget, row)).collect();
    catalog.budgets.values().map(|budget| budget_row(budget, open.get(&budget.id).copied())).collect()
}

fn budget_row(budget: &Budget, row: Option<&LedgerRow>) -> api::BudgetRow {
    api::BudgetRow {
        name: budget.name.clone(),
        scope: scope(&budget.scope),
        unit: budget.unit,
        window: budget.window,
        limit: budget.limit,
        total_limit: row.filter(|_row| budget.is_per_user()).map(|row| row.limit),
        spent: row.map(|row| row.spent).unwrap_or_default(),
        held: row.map(|row| row.outstanding.saturating_add(row.orphaned)).unwrap_or_default(),
        // A window without any credit request yet has its whole limit left.
        left: row.map_or(budget.limit, |row| row.left),
        reserved: row.map(|row| row.orphaned).unwrap_or_default(),
        unspent: Some(row.map_or(budget.limit, |row| row.unspent)),
    }
}

/// Describes the calls that a budget covers.
pub fn scope(scope: &BudgetScope) -> String {
    match scope {
        BudgetScope::Tenant(tenant) => format!("tenant {tenant}"),
        BudgetScope::App(tenant, app) => format!("app {tenant}/{app}"),
        BudgetScope::KeyModel((key, model)) => format!("model {model} of key {key}"),
        BudgetScope::Key(key) => format!("key {key}"),
        BudgetScope::Scenario(tenant, scenario) => format!("scenario {tenant}/{scenario}"),
        BudgetScope::Model(Some(tenant), model) => format!("model {model} of tenant {tenant}"),
        BudgetScope::Model(None, model) => format!("model {model}"),
        BudgetScope::Provider(provider) => format!("provider {provider}"),
        BudgetScope::Overhead(provider) => format!("overhead at provider {provider}"),
        BudgetScope::Tenants(None) => "the mesh".to_owned(),
        BudgetScope::Tenants(Some((name, value))) => format!("tenants with {name}={value}"),
        BudgetScope::Shadow(model) => format!("shadow traffic to {}", model),
        BudgetScope::EachUser(tenant, None) => format!("each user of {tenant}"),
        BudgetScope::EachUser(tenant, Some(app)) => format!("each user of {tenant}/{app}"),
    }
}

fn micros(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_frames_of_a_status_reply_keep_their_format() {
        test_kit::golden::check::<NodeView>(3, "node-view");
        test_kit::golden::check::<MissingTokenizersByEdge>(3, "node-view-tokenizers");
        test_kit::golden::check::<SupportedLevels>(3, "node-view-levels");
        test_kit::golden::check::<AppliedStamps>(3, "node-view-stamps");
    }
}
