//! Counts each ended request for the live view of central.

use base::ModelName;
use edge_core::plan::{TargetAttempt, UpstreamPath};
use edge_link::regions::RequestEnd;
use edge_route::context::NodeContext;
use wire::regions::SiteName;
use wire::traffic::TrafficKey;

use crate::observe::CallReporter;
use crate::observe::summary::{CallEnd, CallSummary};

/// Counts a request, unless it is a replay or a shadow copy.
pub(super) fn record(CallReporter { node, regions, .. }: &CallReporter, summary: &CallSummary<'_>) {
    if matches!(summary.end, CallEnd::Replayed) || summary.arrival.shadow_of().is_some() {
        return;
    }
    let (model, site) = match summary.target() {
        Some(target) => (Some(target.candidate.model.name.clone()), site(node, target)),
        None => (configured(node, summary.details.requested_model.as_ref()), None),
    };
    let usage = summary.settled().map(|settled| settled.receipt.usage).unwrap_or_default();
    let end = RequestEnd {
        code: summary.code(),
        tokens: usage.input.saturating_add(usage.output),
        first_byte: summary.time_to_first_byte(),
    };
    let tenant = summary.caller.map(|caller| caller.principal().tenant.clone());
    regions.traffic.count(TrafficKey { tenant, model, site }, end);
}

/// The name, if it is that of a configured model. Clients can send arbitrary ones.
fn configured(node: &NodeContext, name: Option<&ModelName>) -> Option<ModelName> {
    name.filter(|name| node.snapshots.load().catalog().models.contains_key(name.as_str())).cloned()
}

fn site(node: &NodeContext, attempt: &TargetAttempt) -> Option<SiteName> {
    match &attempt.path {
        UpstreamPath::Local => Some(SiteName::Region(node.region.clone())),
        UpstreamPath::Peer(link) => Some(SiteName::Region(link.region.clone())),
        UpstreamPath::Central(_) | UpstreamPath::Direct => {
            attempt.candidate.model.provider.clone().map(SiteName::Provider)
        }
    }
}
