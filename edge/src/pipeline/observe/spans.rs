//! Trace spans at the edge that received a call: one for the call and one per attempt. `egress` adds child spans of an
//! attempt on the node that serves it.

use base::{Code, ModelName, Mono};
use edge_core::plan::UpstreamPath;
use telemetry::trace::{FinishedSpan, SpanRole};

use crate::pipeline::arrival::Arrival;
use crate::pipeline::observe::RequestDetails;
use crate::pipeline::services::Edge;
use crate::pipeline::settle::{OpenCall, SettledCall};

/// Emits the span of a settled call.
pub(crate) fn call(edge: &Edge, closed: &SettledCall<'_>) {
    let (open, receipt) = (closed.open, closed.receipt);
    if !edge.tracer.is_exported(open.arrival.trace) {
        return;
    }
    let mut span = server_span(&open.arrival, open.requested_model.as_ref(), open.status, receipt.code);
    span.ended = closed.ended;
    span.attributes.extend([
        ("gen_ai.usage.input_tokens", signed(receipt.usage.input.0).into()),
        ("gen_ai.usage.output_tokens", signed(receipt.usage.output.0).into()),
    ]);
    span.attributes.extend(receipt.served_by.clone().map(|path| ("portolan.served_by", path.into())));
    edge.tracer.finish(span);
}

/// Emits the span of a call that was not admitted.
pub(crate) fn refused(edge: &Edge, arrival: &Arrival, details: &RequestDetails, (code, status): (Code, u16)) {
    if edge.tracer.is_exported(arrival.trace) {
        let span = server_span(arrival, details.requested_model.as_ref(), status, Some(code));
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
        name: arrival.operation.as_str(),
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
        name: "attempt",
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

fn signed(tokens: u64) -> i64 {
    i64::try_from(tokens).unwrap_or(i64::MAX)
}
