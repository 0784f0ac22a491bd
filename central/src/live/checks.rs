//! The parts of a summary that take a request or a scan. They are refreshed only for viewers, who share the results.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name, NanoUsd, WallMs};
use runtime::Lock;
use usage_store::{Dimension, UsageFilter, UsageQuery};

use super::{LiveFilter, LiveView};
use crate::api;
use crate::usage::Freshness;

const MEMBERS_TTL: Duration = Duration::from_secs(2);
const DAY_MS: u64 = 86_400_000;

/// The latest results, and a lock per check so that only one task repeats it.
#[derive(Debug, Default)]
pub(crate) struct CheckCache {
    results: Lock<CheckResults>,
    members_turn: tokio::sync::Mutex<()>,
}

/// The results of the checks that have run. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct CheckResults {
    pub(crate) members: Option<Arc<MemberCheck>>,
}

/// The central nodes' responses to a status request.
#[derive(Debug)]
pub(crate) struct MemberCheck {
    pub(crate) at: Mono,
    pub(crate) reachable: BTreeMap<Name, bool>,
    pub(crate) problems: BTreeMap<Name, Vec<api::MemberProblem>>,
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
    /// Repeats the checks whose results have expired. Takes a second if a central node does not answer.
    pub(crate) async fn refresh_checks(&self) {
        Box::pin(self.check_members()).await;
    }

    async fn check_members(&self) {
        let _turn = self.checks.members_turn.lock().await;
        if self.checks.latest().members.is_some_and(|check| self.host.now() < check.at + MEMBERS_TTL) {
            return;
        }
        let ((mut members, mut suspended_keys), mut storage) =
            futures_util::future::join(self.status.members_and_keys(), self.storage_problems()).await;
        for member in &mut members {
            member.problems.extend(storage.remove(&member.name));
        }
        suspended_keys.retain(|key| {
            key.suspended_ms.is_some() || key.models.iter().any(|model| model.suspended_ms.is_some())
        });
        let problems = members.iter().map(|member| (member.name.clone(), member.problems.clone())).collect();
        let reachable = members.into_iter().map(|member| (member.name, member.reachable)).collect();
        let check = MemberCheck { at: self.host.now(), reachable, problems, suspended_keys };
        self.checks.results.lock().members = Some(Arc::new(check));
    }

    /// The members whose usage store takes no receipts, and this one if receipts are lost.
    async fn storage_problems(&self) -> BTreeMap<Name, api::MemberProblem> {
        let raft = self.status.consensus.status();
        let reports = self.usage.reports(&self.status.links, &raft.members).await;
        let has_loss = !self.usage.unaccepted(&self.status.consensus).is_empty();
        let problems = raft.members.into_iter().zip(reports).filter_map(|(member, report)| {
            let (message, fix) = match report?.refusal {
                Some(why) => (
                    format!("The usage store of {} takes no receipts: {why}", member.node.name),
                    "Add or free disk space. Receipts wait at the edges until a majority of stores takes them.",
                ),
                None if has_loss && member.id == raft.id => (
                    "Some receipts are lost, so reports of their period fail".to_owned(),
                    "See `portolan nodes storage show`, then run `portolan nodes storage accept-gaps`.",
                ),
                None => return None,
            };
            Some((member.node.name, api::MemberProblem { kind: api::AttentionKind::Storage, message, fix: fix.to_owned() }))
        });
        problems.collect()
    }

    /// Needs no majority. `None` if the store fails.
    pub(crate) async fn spend_today(&self, filter: &LiveFilter) -> Option<SpendSample> {
        let midnight = WallMs::from_millis(self.status.consensus.wall().as_millis() / DAY_MS * DAY_MS);
        let model = filter.model.as_ref().map(|model| (Dimension::Model, model.to_string()));
        let tenant = filter.tenant.as_ref().map(|tenant| (Dimension::Tenant, tenant.to_string()));
        let equal = model.into_iter().chain(tenant).collect();
        let filter = UsageFilter { since: Some(midnight), equal, ..UsageFilter::default() };
        let query = UsageQuery { filter, limit: 1, ..UsageQuery::default() };
        let at = self.host.now();
        let usage = self.usage.queries(&self.status.consensus, Freshness::Now).during(query.filter.period());
        let totals = usage.totals(query).await;
        let totals = totals.inspect_err(|error| tracing::debug!(%error, "cannot read today's spend")).ok()?;
        let cost = NanoUsd(totals.groups.first().map_or(0, |group| group.total.cost));
        Some(SpendSample { at, cost, is_partial: usage.missing_entries() > 0 })
    }
}
