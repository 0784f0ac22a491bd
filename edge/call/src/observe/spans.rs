//! Trace spans at the edge that received a call: one for the call and one per attempt. `egress` adds child spans of an
//! attempt on the node that serves it.

use base::Code;
use edge_core::plan::UpstreamPath;
use edge_route::context::NodeContext;
use egress::Origin;
use telemetry::trace::{BILLED_USAGE, FinishedSpan, SpanRole, TraceContext, usage_attributes};

use crate::observe::attempts::{AttemptHistory, AttemptTimes, target_node};
use crate::observe::summary::{CallEnd, CallSummary, SettledCall};

/// The `gen_ai.provider.name` of a call that tried no upstream.
const NO_UPSTREAM: &str = "portolan";

/// Emits the span of a call. Replays and instalments have none.
pub(super) fn record(node: &NodeContext, summary: &CallSummary<'_>) {
    let CallSummary { arrival, details, response, ended, end, .. } = *summary;
    if !node.tracer.is_exported(arrival.trace) || matches!(end, CallEnd::Replayed) || summary.is_instalment()
    {
        return;
    }
    let mut attributes = vec![
        ("gen_ai.operation.name", arrival.operation.as_str().into()),
        ("http.response.status_code", i64::from(response.status).into()),
        ("portolan.request_id", arrival.request.to_string().into()),
    ];
    attributes.extend(
        details.requested_model.as_ref().map(|name| ("gen_ai.request.model", name.to_string().into())),
    );
    if let CallEnd::Settled(SettledCall { receipt, attempts, .. }) = end {
        attributes.extend(usage_attributes(BILLED_USAGE, &receipt.usage));
        attributes.extend([
            ("gen_ai.provider.name", provider_name(node, attempts).into()),
            ("portolan.tenant", receipt.tenant.to_string().into()),
            ("portolan.cost_nanousd", i64::try_from(receipt.cost.0).unwrap_or(i64::MAX).into()),
        ]);
        attributes.extend(receipt.model.as_ref().map(|model| ("portolan.model", model.to_string().into())));
        attributes
            .extend(receipt.provider.as_ref().map(|name| ("portolan.provider", name.to_string().into())));
        attributes.extend(receipt.served_by.clone().map(|path| ("portolan.served_by", path.into())));
    } else {
        attributes.push(("gen_ai.provider.name", NO_UPSTREAM.into()));
    }
    node.tracer.finish(FinishedSpan {
        context: arrival.trace,
        parent: arrival.parent,
        name: arrival.operation.as_str().into(),
        role: SpanRole::Server,
        started: arrival.started,
        ended,
        attributes,
        error: summary.code().map(Code::as_str),
    });
}

/// Emits the span of the call's latest attempt.
pub fn attempt(node: &NodeContext, call: TraceContext, attempts: &AttemptHistory) {
    let traced = attempts.target().zip(attempts.last_times).filter(|_| node.tracer.is_exported(call));
    let Some((attempt, AttemptTimes { started, ended, code, .. })) = traced else { return };
    let (path, role) = match attempt.path {
        UpstreamPath::Local => ("local", SpanRole::Internal),
        UpstreamPath::Peer(_) => ("peer", SpanRole::Client),
        UpstreamPath::Central(_) => ("relay", SpanRole::Client),
        UpstreamPath::Direct => ("direct", SpanRole::Internal),
    };
    node.tracer.finish(FinishedSpan {
        context: call.nth(attempts.count),
        parent: Some(call.span),
        name: "attempt".into(),
        role,
        started,
        ended,
        attributes: vec![
            ("gen_ai.request.model", attempt.candidate.served_name().to_string().into()),
            ("portolan.attempt", i64::from(attempts.count).into()),
            ("portolan.node", target_node(&attempt.path, &node.name).to_string().into()),
            ("portolan.path", path.into()),
        ],
        error: code.map(Code::as_str),
    });
}

/// The `gen_ai.provider.name` of the call's last attempt.
fn provider_name(node: &NodeContext, attempts: &AttemptHistory) -> &'static str {
    let Some(attempt) = attempts.target() else { return NO_UPSTREAM };
    let origin: Option<Origin> = attempts
        .provider()
        .and_then(|name| node.snapshots.load().catalog().providers.get(&name)?.base_url.parse().ok());
    egress::gen_ai_provider(attempt.candidate.model.dialect, origin.as_ref().map_or("", Origin::host))
}
