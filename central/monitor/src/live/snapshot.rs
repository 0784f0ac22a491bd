//! The inputs of a summary at one instant, and the state of a region that follows from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Epoch, Mono, Name, NodeId, RegionName, WallMs};
use central_api::{AttentionItem, CertificateRow, LiveRegionState};
use central_consensus::MemberStatus;
use central_core::regions::RegionsState;
use central_services::regions::{EdgeReports, RecentReports};
use wire::catalog::Catalog;
use wire::control::NodeAddr;

use super::checks::CheckResults;
use super::millis;

/// The time that an edge has for its first report after its own start, or after this node's.
const FIRST_REPORT_GRACE: Duration = Duration::from_secs(5);

/// The state of the mesh as this node sees it.
#[derive(Debug)]
pub(crate) struct MeshSnapshot {
    /// The problems that are open.
    pub problems: Arc<[AttentionItem]>,
    /// The members and the listed edges.
    pub nodes: BTreeMap<Name, NodeAddr>,
    /// The edges whose spending a restored ledger waits for.
    pub awaited_edges: Vec<Name>,
    /// The certificates that central orders through ACME.
    pub certificates: Vec<CertificateRow>,
    /// The validity of the nodes' certificates, if central renews them.
    pub(crate) node_validity: Option<Duration>,
    /// Why the leader cannot write usage to ClickHouse.
    pub(crate) usage_failure: Option<String>,
    pub now: Mono,
    pub at: WallMs,
    pub mesh: Name,
    pub(crate) setup: MeshSetup,
    pub node: Name,
    pub(crate) has_majority: bool,
    pub leader: Option<NodeId>,
    pub members: Vec<MemberStatus>,
    pub catalog: Arc<Catalog>,
    pub(crate) agreed: Arc<RegionsState>,
    /// The newest epoch that every edge should have applied by now.
    pub(crate) due_epoch: Option<Epoch>,
    pub spend: Arc<super::spend::SpendCheck>,
    pub edges: BTreeMap<Name, RunningEdge>,
    pub reports: EdgeReports,
    /// How long this node has run without a pause.
    pub(crate) listening: Duration,
    pub(crate) placed: Arc<central_services::regions::PlacedModels>,
    /// The recent changes of the configuration, newest first.
    pub(crate) edits: Vec<Arc<central_core::EpochRecord>>,
    pub(crate) config_problems: central_services::config_health::ConfigProblems,
    pub checks: CheckResults,
}

/// The settings outside the catalog that can call for a notice.
#[derive(Debug, Default)]
pub(crate) struct MeshSetup {
    /// Whether each edge counts the limits without a scope by itself.
    pub(crate) has_limits_per_edge: bool,
    pub(crate) store_phase: central_core::usage_store::StorePhase,
    /// Whether this node's settings name ClickHouse as the store.
    pub(crate) has_clickhouse_store: bool,
    /// Filled only for the list of problems.
    pub(crate) webhooks: Vec<central_api::WebhookRow>,
}

/// An edge that has registered and not shut down.
#[derive(Debug)]
pub(crate) struct RunningEdge {
    pub region: RegionName,
    pub registered: WallMs,
}

impl MeshSnapshot {
    pub(crate) fn age_ms(&self, at: Mono) -> u64 {
        millis(self.now.since(at))
    }

    /// Whether this node has run long enough for silence to mean a fault.
    pub(crate) fn has_listened(&self) -> bool {
        self.listening >= FIRST_REPORT_GRACE
    }

    /// The leader. A node without a majority cannot know it.
    pub(crate) fn leader(&self) -> Option<&MemberStatus> {
        self.members.iter().find(|member| self.has_majority && Some(member.id) == self.leader)
    }

    /// Every region that has nodes, replicas or coordinates.
    pub(crate) fn region_names(&self) -> BTreeSet<&RegionName> {
        let of_members = self.members.iter().map(|member| &member.node.region);
        let of_edges = self.edges.values().map(|edge| &edge.region);
        let replicas = self.catalog.models.values().flat_map(|model| &model.replicas);
        let of_replicas = replicas.map(|replica| &replica.region);
        of_members.chain(of_edges).chain(of_replicas).chain(self.catalog.regions.keys()).collect()
    }

    pub(crate) fn edges_in(&self, region: &RegionName) -> Vec<&Name> {
        self.edges.iter().filter(|(_name, edge)| edge.region == *region).map(|(name, _edge)| name).collect()
    }

    /// The reports of an edge that is not silent.
    pub(crate) fn current(&self, edge: &Name) -> Option<&RecentReports> {
        self.reports.get(edge).filter(|reports| reports.is_current(self.now))
    }

    /// The reports of a region's edges that are not silent.
    pub(crate) fn current_in(&self, region: &RegionName) -> Vec<&RecentReports> {
        self.edges_in(region).into_iter().filter_map(|edge| self.current(edge)).collect()
    }

    /// The newest report of a region, however old.
    pub(crate) fn newest_in(&self, region: &RegionName) -> Option<&RecentReports> {
        let reports = self.edges_in(region).into_iter().filter_map(|edge| self.reports.get(edge));
        reports.max_by_key(|reports| reports.at)
    }

    /// Whether an edge should have reported by now, and has not.
    pub(crate) fn is_overdue(&self, edge: &Name) -> bool {
        let is_new = |running: &RunningEdge| self.at.since(running.registered) < FIRST_REPORT_GRACE;
        let is_starting = self.reports.get(edge).is_none() && self.edges.get(edge).is_some_and(is_new);
        self.has_listened() && !is_starting && self.current(edge).is_none()
    }

    /// The running edges that are overdue.
    pub(crate) fn silent_edges(&self) -> BTreeSet<Name> {
        self.edges.keys().filter(|edge| self.is_overdue(edge)).cloned().collect()
    }

    /// The lost regions that an edge does not hear either, according to its `reports`.
    pub(crate) fn lost_to(&self, reports: &RecentReports) -> BTreeSet<&RegionName> {
        let unheard =
            self.agreed.ids.regions().filter(|(_region, site)| reports.latest.silent.contains(*site));
        unheard.map(|(region, _site)| region).filter(|region| is_lost(self.state(region))).collect()
    }

    pub(crate) fn state(&self, region: &RegionName) -> LiveRegionState {
        let edges = self.edges_in(region);
        let site = self.agreed.ids.region(region);
        if edges.is_empty() {
            return LiveRegionState::NoEdges;
        }
        let is_heard = edges.iter().any(|edge| self.current(edge).is_some());
        let is_overdue = edges.iter().any(|edge| self.is_overdue(edge));
        // Without a majority the leader's verdict cannot be revoked, so the region's own reports overrule it.
        let is_down =
            site.is_some_and(|site| self.agreed.plan.down.contains(site)) && (self.has_majority || !is_heard);
        match site.and_then(|site| self.agreed.orders.in_force(self.at).remove(&site)) {
            _ if is_down => LiveRegionState::Down,
            _ if !is_heard && is_overdue => LiveRegionState::Unreachable,
            _ if !is_heard => LiveRegionState::Unknown,
            Some(order) if self.at >= order.end() => LiveRegionState::Returning,
            Some(order) if order.share(self.at) > 0.0 => LiveRegionState::Draining,
            Some(_) => LiveRegionState::Out,
            None if is_overdue => LiveRegionState::Degraded,
            None => LiveRegionState::Up,
        }
    }
}

/// Whether a region in this state has failed.
pub(crate) const fn is_lost(state: LiveRegionState) -> bool {
    matches!(state, LiveRegionState::Down | LiveRegionState::Unreachable)
}
