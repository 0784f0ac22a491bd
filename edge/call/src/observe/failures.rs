//! Builds the records of the failure log, which `portolan explain` and the request search read. A call that succeeds at
//! its first attempt has none, because its receipt tells everything.

use base::{Code, RequestId};
use edge_front::identity::Caller;
use edge_front::rejection::Rejection;
use telemetry::failures::{FailureClass, FailureRecord};
use wire::refusal::RefusalRecord;

use crate::observe::summary::{CallEnd, CallSummary, outcome};
use crate::observe::{CallReporter, recent};

/// Longest stored message of a rejection that no caller is known for, in characters.
const MAX_MESSAGE_CHARS: usize = 300;

/// Logs a request, unless it succeeded at once. Instalments and shadow copies are left out.
pub(super) fn record(reporter: &CallReporter, summary: &CallSummary<'_>, refusal: Option<&RefusalRecord>) {
    let CallSummary { arrival, details, response, .. } = *summary;
    let node = &reporter.node;
    log_failure(summary);
    let class = match summary.end {
        CallEnd::Rejected(rejection) if summary.caller.is_none() => {
            let record =
                || FailureRecord { at: arrival.at, ..reporter.anonymous_record(arrival.request, rejection) };
            return reporter
                .failures
                .record_with_row(FailureClass::Anonymous, || (record(), recent::row(node, summary, 1)));
        }
        CallEnd::Rejected(_) | CallEnd::Replayed => FailureClass::Refused,
        CallEnd::Settled(_) if summary.is_instalment() || arrival.is_internal() => return,
        CallEnd::Settled(settled) if settled.is_faultless() => return,
        CallEnd::Settled(_) => FailureClass::Admitted,
    };
    if reporter.has_outlived_tenant(summary) {
        return;
    }
    let principal = summary.caller.map(Caller::principal);
    let attempts = summary.settled().into_iter().flat_map(|settled| settled.attempts.records());
    let record = || FailureRecord {
        tenant: principal.map(|principal| principal.tenant.clone()),
        tenant_generation: principal
            .map(|one| one.tenant_id.generation)
            .filter(|generation| *generation != 0),
        app: principal.map(|principal| principal.app.clone()),
        key: principal.map(|principal| principal.key.clone()),
        asked: details.requested_model.clone(),
        status: response.status,
        outcome: summary.outcome(),
        code: summary.code().map(public_name),
        message: refusal.map(|refusal| refusal.message.clone()),
        budget: details.budget.clone(),
        refusal: refusal.cloned(),
        replay_of: response.replay_of.map(|request| request.to_string()),
        attempts: attempts.map(Into::into).collect(),
        ..FailureRecord::new(arrival.request, arrival.at, node.name.clone(), node.region.clone())
    };
    reporter.failures.record_with_row(class, || (record(), recent::row(node, summary, 1)));
}

/// Writes one line about a failed request, for someone who watches the node's log.
fn log_failure(summary: &CallSummary<'_>) {
    if let Some(code) = summary.code() {
        let status = summary.response.status;
        let request = summary.arrival.request;
        tracing::debug!(target: "requests", "{status} {}; see `portolan explain {request}`", code.as_str());
    }
}

impl CallReporter {
    /// A request's record in the failure log, unless its tenant is gone.
    pub(super) async fn find_failure(&self, request: RequestId) -> Option<FailureRecord> {
        let found = self.failures.find(request).await;
        found.filter(|record| record.tenant_id().is_none_or(|id| self.node.snapshots.has_tenant(&id)))
    }

    /// Records a request that was rejected outside the pipeline.
    pub fn log_failure(&self, request: RequestId, rejection: &Rejection) {
        self.failures.record(FailureClass::Anonymous, || self.anonymous_record(request, rejection));
    }

    fn anonymous_record(&self, request: RequestId, rejection: &Rejection) -> FailureRecord {
        FailureRecord {
            status: rejection.status(),
            outcome: outcome(rejection.code()),
            code: Some(public_name(rejection.code())),
            // An upstream's message may quote the request. The record of the admitted call has it without the quotes.
            message: (!rejection.is_from_upstream()).then(|| match rejection.token_error() {
                Some(reason) => format!("The JWT was refused for the reason `{}`.", reason.as_str()),
                None => telemetry::redact::redact(rejection.message(), MAX_MESSAGE_CHARS),
            }),
            ..FailureRecord::new(
                request,
                self.node.host.wall(),
                self.node.name.clone(),
                self.node.region.clone(),
            )
        }
    }
}

fn public_name(code: Code) -> String {
    code.as_str().to_owned()
}
