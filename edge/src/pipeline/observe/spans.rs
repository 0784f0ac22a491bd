//! Trace spans at the edge that received a call: one for the call and one per attempt. `egress` adds child spans of an
//! attempt on the node that serves it.

use base::{Code, ModelName, Mono};
use edge_core::plan::UpstreamPath;
use egress::Origin;
use telemetry::trace::{FinishedSpan, SpanRole, usage_attributes};

use crate::pipeline::arrival::Arrival;
use crate::pipeline::observe::RequestDetails;
use crate::pipeline::services::Edge;
use crate::pipeline::settle::{OpenCall, SettledCall};

/// The `gen_ai.provider.name` of a call that tried no upstream.
const NO_UPSTREAM: &str = "portolan";

/// Emits the span of a settled call.
pub(crate) fn call(edge: &Edge, closed: &SettledCall<'_>) {
    let (open, receipt) = (closed.open, closed.receipt);
    if !edge.tracer.is_exported(open.arrival.trace) {
        return;
    }
    let mut span = server_span(&open.arrival, open.requested_model.as_ref(), open.status, receipt.code);
    span.ended = closed.ended;
    span.attributes.extend(usage_attributes(&receipt.usage));
    span.attributes.extend([
        ("gen_ai.provider.name", provider_name(edge, open).into()),
        ("portolan.tenant", receipt.tenant.to_string().into()),
        ("portolan.cost_nanousd", i64::try_from(receipt.cost.0).unwrap_or(i64::MAX).into()),
    ]);
    span.attributes.extend(receipt.model.as_ref().map(|model| ("portolan.model", model.to_string().into())));
    span.attributes
        .extend(receipt.provider.as_ref().map(|name| ("portolan.provider", name.to_string().into())));
    span.attributes.extend(receipt.served_by.clone().map(|path| ("portolan.served_by", path.into())));
    edge.tracer.finish(span);
}

/// Emits the span of a call that was not admitted.
pub(crate) fn refused(edge: &Edge, arrival: &Arrival, details: &RequestDetails, (code, status): (Code, u16)) {
    if edge.tracer.is_exported(arrival.trace) {
        let mut span = server_span(arrival, details.requested_model.as_ref(), status, Some(code));
        span.attributes.push(("gen_ai.provider.name", NO_UPSTREAM.into()));
        edge.tracer.finish(FinishedSpan { ended: edge.host.now(), ..span });
    }
}

/// The fields common to all call spans; the end time is set afterwards.
fn server_span(
    arrival: &Arrival,
    requested_model: Option<&ModelName>,
    status: u16,
    code: Option<Code>,
) -> FinishedSpan {
    let mut attributes = vec![
        ("gen_ai.operation.name", arrival.operation.as_str().into()),
        ("http.response.status_code", i64::from(status).into()),
        ("portolan.request_id", arrival.request.to_string().into()),
    ];
    attributes.extend(requested_model.map(|name| ("gen_ai.request.model", name.to_string().into())));
    FinishedSpan {
        context: arrival.trace,
        parent: arrival.parent,
        name: arrival.operation.as_str().into(),
        role: SpanRole::Server,
        started: arrival.started,
        ended: arrival.started,
        attributes,
        error: code.map(Code::as_str),
    }
}

/// Emits the span of the call's latest attempt.
pub(crate) fn attempt(edge: &Edge, open: &OpenCall, started: Mono, code: Option<Code>, ended: Mono) {
    let call = open.arrival.trace;
    let traced = open.attempt.as_ref().filter(|_| edge.tracer.is_exported(call));
    let Some((attempt, _)) = traced else { return };
    let (path, role) = match attempt.path {
        UpstreamPath::Local => ("local", SpanRole::Internal),
        UpstreamPath::Peer(_) => ("peer", SpanRole::Client),
        UpstreamPath::Central(_) => ("relay", SpanRole::Client),
        UpstreamPath::Direct => ("direct", SpanRole::Internal),
    };
    edge.tracer.finish(FinishedSpan {
        context: open.span_of(open.attempts),
        parent: Some(call.span),
        name: "attempt".into(),
        role,
        started,
        ended,
        attributes: vec![
            ("gen_ai.request.model", attempt.candidate.served_name().to_string().into()),
            ("portolan.attempt", i64::from(open.attempts).into()),
            ("portolan.node", open.target_node(&attempt.path).to_string().into()),
            ("portolan.path", path.into()),
        ],
        error: code.map(Code::as_str),
    });
}

/// The `gen_ai.provider.name` of the call's last attempt.
fn provider_name(edge: &Edge, open: &OpenCall) -> &'static str {
    let Some((attempt, _bound)) = &open.attempt else { return NO_UPSTREAM };
    let origin: Option<Origin> = open
        .provider()
        .and_then(|name| edge.snapshots.load().catalog().providers.get(&name)?.base_url.parse().ok());
    egress::gen_ai_provider(attempt.candidate.model.dialect, origin.as_ref().map_or("", Origin::host))
}
