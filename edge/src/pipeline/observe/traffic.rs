//! Counts each ended request for the live view of central.

use base::{Code, ModelName};
use edge_core::plan::{TargetAttempt, UpstreamPath};
use wire::ledger::ReceiptKind;
use wire::regions::SiteName;
use wire::traffic::TrafficKey;

use crate::identity::Caller;
use crate::pipeline::services::Edge;
use crate::pipeline::settle::SettledCall;
use crate::regions::RequestEnd;

/// Counts a settled request, unless it is a shadow copy.
pub(crate) fn settled(edge: &Edge, closed: &SettledCall<'_>) {
    let (open, receipt) = (closed.open, closed.receipt);
    if receipt.kind != ReceiptKind::Call {
        return;
    }
    let (model, site) = match &open.attempt {
        Some((attempt, _bound)) => (Some(attempt.candidate.model.name.clone()), site(edge, attempt)),
        None => (configured(edge, open.requested_model.as_ref()), None),
    };
    let end = RequestEnd {
        code: receipt.code,
        tokens: receipt.usage.input.saturating_add(receipt.usage.output),
        first_byte: open.times.first_byte.map(|at| at.since(open.arrival.started)),
    };
    let key = TrafficKey { tenant: Some(receipt.tenant.clone()), model, site };
    edge.dispatcher.regions().traffic.count(key, end);
}

/// Counts a request that was not admitted.
pub(crate) fn rejected(edge: &Edge, caller: Option<&Caller>, requested: Option<&ModelName>, code: Code) {
    let tenant = caller.map(|caller| caller.principal().tenant.clone());
    let key = TrafficKey { tenant, model: configured(edge, requested), site: None };
    edge.dispatcher.regions().traffic.count(key, RequestEnd { code: Some(code), ..RequestEnd::default() });
}

/// The name, if it is that of a configured model. Clients can send arbitrary ones.
fn configured(edge: &Edge, name: Option<&ModelName>) -> Option<ModelName> {
    name.filter(|name| edge.snapshots.load().catalog().models.contains_key(name.as_str())).cloned()
}

fn site(edge: &Edge, attempt: &TargetAttempt) -> Option<SiteName> {
    match &attempt.path {
        UpstreamPath::Local => Some(SiteName::Region(edge.region.clone())),
        UpstreamPath::Peer(link) => Some(SiteName::Region(link.region.clone())),
        UpstreamPath::Central(_) | UpstreamPath::Direct => {
            attempt.candidate.model.provider.clone().map(SiteName::Provider)
        }
    }
}
