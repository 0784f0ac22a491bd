//! Builds the records of the failure log, which `portolan explain` reads. A call that succeeds at its first attempt has
//! none, because its receipt tells everything.

use base::{Code, RequestId};
use telemetry::failures::{FailureClass, FailureRecord};
use wire::ledger::Outcome;
use wire::refusal::RefusalRecord;

use crate::identity::Caller;
use crate::pipeline::arrival::Arrival;
use crate::pipeline::cache::CachedResponse;
use crate::pipeline::observe::{self, RequestDetails};
use crate::pipeline::services::Edge;
use crate::pipeline::settle::SettledCall;
use crate::rejection::Rejection;

/// Longest stored message of a rejection that no caller is known for, in characters.
const MAX_MESSAGE_CHARS: usize = 300;

/// Records an admitted call, unless it and all of its attempts succeeded.
pub(crate) fn settled(edge: &Edge, closed: &SettledCall<'_>) {
    let (open, receipt) = (closed.open, closed.receipt);
    let is_instalment = receipt.request != open.arrival.request;
    if is_instalment
        || open.is_shadow()
        || (receipt.outcome == Outcome::Complete && open.hops.iter().all(|hop| hop.result.is_ok()))
    {
        return;
    }
    edge.failures.record(FailureClass::Admitted, || FailureRecord {
        asked: open.requested_model.clone(),
        status: open.status,
        outcome: receipt.outcome,
        code: receipt.code.map(public_name),
        budget: open.budget_stop.as_ref().map(|stopped| stopped.budget.clone()),
        replay_of: open.replay_of(),
        attempts: open.hop_reports(open.hops.iter()).into_iter().map(Into::into).collect(),
        ..blank(edge, &open.arrival, &open.caller)
    });
}

/// Records an authenticated call that was not admitted. `refusal` is `None` if its client disconnected first.
pub(crate) fn refused(
    edge: &Edge,
    arrival: &Arrival,
    (caller, details): (&Caller, &RequestDetails),
    status: u16,
    refusal: Option<&RefusalRecord>,
) {
    let code = refusal.map_or(Code::CallerGone, |refusal| refusal.code);
    edge.failures.record(FailureClass::Refused, || FailureRecord {
        asked: details.requested_model.clone(),
        status,
        outcome: observe::outcome(code),
        code: Some(public_name(code)),
        message: refusal.map(|refusal| refusal.message.clone()),
        budget: details.budget.clone(),
        refusal: refusal.cloned(),
        ..blank(edge, arrival, caller)
    });
}

/// Records a replayed response, which has no receipt.
pub(crate) fn replayed(
    edge: &Edge,
    arrival: &Arrival,
    (caller, details): (&Caller, &RequestDetails),
    replayed: &CachedResponse,
) {
    edge.failures.record(FailureClass::Refused, || FailureRecord {
        asked: details.requested_model.clone(),
        status: replayed.stored.status,
        outcome: Outcome::Complete,
        replay_of: Some(replayed.request.to_string()),
        ..blank(edge, arrival, caller)
    });
}

/// Records a request that was rejected before authentication, or outside the pipeline.
pub(crate) fn rejected(edge: &Edge, request: RequestId, rejection: &Rejection) {
    edge.failures.record(FailureClass::Anonymous, || FailureRecord {
        status: rejection.status(),
        outcome: observe::outcome(rejection.code()),
        code: Some(public_name(rejection.code())),
        // An upstream's message may quote the request. The record of the admitted call has it without the quotes.
        message: (!rejection.is_from_upstream()).then(|| match rejection.token_error() {
            Some(reason) => format!("The JWT was refused for the reason `{}`.", reason.as_str()),
            None => telemetry::redact::redact(rejection.message(), MAX_MESSAGE_CHARS),
        }),
        ..FailureRecord::new(request, edge.host.wall(), edge.node.clone(), edge.region.clone())
    });
}

fn blank(edge: &Edge, arrival: &Arrival, caller: &Caller) -> FailureRecord {
    let principal = caller.principal();
    FailureRecord {
        tenant: Some(principal.tenant.clone()),
        app: Some(principal.app.clone()),
        key: Some(principal.key.clone()),
        ..FailureRecord::new(arrival.request, arrival.at, edge.node.clone(), edge.region.clone())
    }
}

fn public_name(code: Code) -> String {
    code.as_str().to_owned()
}
