//! The inputs of a snapshot that take a request or a scan.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name, NanoUsd, WallMs};
use central_api as api;
use central_services::usage::Freshness;
use central_services::usage::members::StoreReport;
use futures_util::future::join_all;
use runtime::Lock;
use usage_store::{Dimension, UsageFilter, UsageQuery};
use wire::control::{EdgeHealth, MissingTokenizer, NodeAddr};
use wire::dns::DnsReport;
use wire::edge_query::EdgeQuery;
use wire::exchange::EDGE_QUERY;

use super::{LiveFilter, LiveView};
use crate::status::{MemberViews, OwnFindings};

const MEMBERS_TTL: Duration = Duration::from_secs(2);
/// A node whose last packet is more recent is busy, and not cut off.
const MIN_SILENCE: Duration = Duration::from_secs(2);
const DNS_INTERVAL: Duration = Duration::from_secs(5);
/// The interval while no edge is a name server.
const NO_DNS_INTERVAL: Duration = Duration::from_secs(20);
const DNS_TIMEOUT: Duration = Duration::from_secs(2);
const DAY_MS: u64 = 86_400_000;

/// The latest results, and a lock per check so that only one task repeats it.
#[derive(Debug, Default)]
pub(crate) struct CheckCache {
    results: Lock<CheckResults>,
    members_turn: tokio::sync::Mutex<()>,
}

/// The results of the checks that have run. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct CheckResults {
    /// The replies of the edges about GeoDNS.
    pub dns: Arc<BTreeMap<Name, DnsReport>>,
    pub members: Option<Arc<MemberCheck>>,
}

/// The central nodes' responses to a status request.
#[derive(Debug, Default)]
pub struct MemberCheck {
    pub at: Mono,
    pub reachable: BTreeMap<Name, bool>,
    pub findings: BTreeMap<Name, OwnFindings>,
    pub(crate) stores: BTreeMap<Name, StoreReport>,
    /// Whether receipts are lost, and no operator has accepted that.
    pub(crate) has_lost_receipts: bool,
    /// The health of the attached edges.
    pub edges: BTreeMap<Name, EdgeHealth>,
    pub(crate) missing_tokenizers: Vec<(Name, MissingTokenizer)>,
    /// Provider keys that a node has suspended, wholly or for some model.
    pub(crate) suspended_keys: Vec<api::KeyRow>,
}

/// The cost of the requests since midnight UTC.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SpendSample {
    pub(crate) at: Mono,
    pub(crate) cost: NanoUsd,
    pub(crate) is_partial: bool,
}

impl CheckCache {
    pub(crate) fn latest(&self) -> CheckResults {
        self.results.lock().clone()
    }
}

impl LiveView {
    /// Repeats all checks, each at its own pace, until the task is aborted.
    pub async fn run_checks(self: Arc<Self>) {
        let members = async {
            while !self.stop.is_requested() {
                Box::pin(self.refresh_checks()).await;
                self.host.sleep(MEMBERS_TTL).await;
            }
        };
        futures_util::future::join(members, Box::pin(self.follow_dns())).await;
    }

    async fn follow_dns(&self) {
        let query = &serde_json::to_string(&EdgeQuery::Dns).unwrap_or_default();
        let mut interval = DNS_INTERVAL;
        while !self.stop.is_requested() {
            self.host.sleep(interval).await;
            let mesh = self.snapshot();
            let mut edges: Vec<&NodeAddr> = mesh.nodes.values().collect();
            edges.retain(|node| mesh.edges.contains_key(&node.name));
            let mut requests = Vec::new();
            for node in edges {
                requests.push(async move {
                    let reply =
                        self.status.links.request(node, &EDGE_QUERY, query, DNS_TIMEOUT).await.ok()?;
                    Some((node.name.clone(), serde_json::from_str::<DnsReport>(&reply).ok()?))
                });
            }
            let reports: BTreeMap<_, _> = join_all(requests).await.into_iter().flatten().collect();
            let is_served = reports.values().any(|report| report.answers.is_some());
            interval = if is_served { DNS_INTERVAL } else { NO_DNS_INTERVAL };
            self.checks.results.lock().dns = Arc::new(reports);
        }
    }

    /// Asks the members, unless the last result is recent. Takes a second if one does not answer.
    pub(crate) async fn refresh_checks(&self) {
        let _turn = self.checks.members_turn.lock().await;
        let members = self.status.consensus.status().members;
        let is_current = |check: Arc<MemberCheck>| {
            self.host.now() < check.at + MEMBERS_TTL
                && members.iter().all(|member| check.reachable.contains_key(&member.node.name))
        };
        if self.checks.latest().members.is_some_and(is_current) {
            return;
        }
        let MemberViews { mut findings, edges, missing_tokenizers, keys: mut suspended_keys } =
            self.status.views().await;
        suspended_keys.retain(|key| {
            key.suspended_ms.is_some() || key.models.iter().any(|model| model.suspended_ms.is_some())
        });
        let names = members.iter().map(|member| &member.node.name);
        let reachable: BTreeMap<_, _> =
            names.map(|name| (name.clone(), findings.contains_key(name))).collect();
        let (heard, unheard): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|member| findings.contains_key(&member.node.name));
        let mesh = self.snapshot();
        let mut silent = mesh.silent_edges();
        silent.extend(unheard.into_iter().map(|member| member.node.name));
        silent.retain(|node| self.status.links.live(node).is_none_or(|link| link.silence() >= MIN_SILENCE));
        let silent = mesh.has_listened().then_some(silent);
        findings.entry(mesh.node).and_modify(|own| own.silent.clone_from(&silent));
        *self.status.silent_nodes.lock() = silent;
        let reports = self.usage.reports(&self.status.links, &heard).await;
        let stores =
            heard.into_iter().zip(reports).filter_map(|(member, report)| Some((member.node.name, report?)));
        let check = MemberCheck {
            at: self.host.now(),
            reachable,
            findings,
            stores: stores.collect(),
            has_lost_receipts: !self.usage.unaccepted(&self.status.consensus).is_empty(),
            edges,
            missing_tokenizers,
            suspended_keys,
        };
        self.checks.results.lock().members = Some(Arc::new(check));
    }

    /// Needs no majority. `None` if the store fails.
    pub(crate) async fn spend_today(&self, filter: &LiveFilter) -> Option<SpendSample> {
        let midnight = WallMs::from_millis(self.status.consensus.wall().as_millis() / DAY_MS * DAY_MS);
        let model = filter.model.as_ref().map(|model| (Dimension::Model, model.to_string()));
        let tenant = filter.tenant.as_ref().map(|tenant| (Dimension::Tenant, tenant.to_string()));
        let equal = model.into_iter().chain(tenant).collect();
        let filter = UsageFilter { since: Some(midnight), equal, ..UsageFilter::default() };
        let query = UsageQuery { filter, ..UsageQuery::default() };
        let at = self.host.now();
        let usage = self.usage.queries(&self.status.consensus, Freshness::Now).during(query.filter.period());
        let totals = usage.totals(query).await;
        let totals = totals.inspect_err(|error| tracing::debug!(%error, "cannot read today's spend")).ok()?;
        let cost = NanoUsd(totals.groups.first().map_or(0, |group| group.total.cost));
        Some(SpendSample { at, cost, is_partial: usage.missing_entries() > 0 })
    }
}
