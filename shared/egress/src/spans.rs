//! Trace spans of a serving node: one per forwarded call and one per upstream attempt. Each is exported once, on
//! completion or cancellation.

use std::mem;

use base::{Code, ModelName, Mono, Name};
use runtime::Host;
use telemetry::trace::{FinishedSpan, SpanRole, TraceContext, Tracer};
use wire::call::CallHead;

use crate::Egress;

/// The duration and result of one attempt, as its span records them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AttemptOutcome {
    pub(crate) begun: Mono,
    pub(crate) ended: Mono,
    /// The upstream's HTTP status, if a response arrived.
    pub(crate) status: Option<u16>,
    pub(crate) error: Option<Code>,
}

/// The position of an upstream attempt in its call's trace.
#[derive(Clone, Debug)]
pub(crate) struct AttemptTrace {
    context: TraceContext,
    parent: u64,
    model: ModelName,
}

impl AttemptTrace {
    /// Returns `None` unless the call is sampled and this node exports traces.
    pub(crate) fn for_call(tracer: &Tracer, call: &CallHead) -> Option<Self> {
        let context = tracer.sampled_context(call.traceparent.as_deref())?;
        Some(Self { context, parent: context.span, model: call.model.clone() })
    }

    /// The `n`th attempt of the call.
    pub(crate) fn nth(&self, n: usize) -> Self {
        let n = u16::try_from(n).unwrap_or(u16::MAX);
        Self { context: self.context.nth(n), ..self.clone() }
    }

    /// The trace context sent to the upstream.
    pub(crate) const fn context(&self) -> TraceContext {
        self.context
    }

    /// Exports the attempt's span.
    pub(crate) fn finish(
        &self,
        tracer: &Tracer,
        upstream: &Name,
        AttemptOutcome { begun: started, ended, status, error }: AttemptOutcome,
    ) {
        let mut attributes = vec![
            ("portolan.upstream", upstream.to_string().into()),
            ("gen_ai.request.model", self.model.to_string().into()),
        ];
        attributes.extend(status.map(|status| ("http.response.status_code", i64::from(status).into())));
        tracer.finish(FinishedSpan {
            context: self.context,
            parent: Some(self.parent),
            name: "upstream",
            role: SpanRole::Client,
            started,
            ended,
            attributes,
            error: error.map(Code::as_str),
        });
    }
}

/// The span of a forwarded call, exported on drop. Without [`Self::set_result`] it reports a client disconnect.
pub(crate) struct ServerSpan {
    tracer: Tracer,
    host: Host,
    span: FinishedSpan,
}

impl ServerSpan {
    /// Starts the span and makes it the parent in the `traceparent` of `call`. Returns `None` if the call is not
    /// traced.
    pub(crate) fn begin(egress: &Egress, call: &mut CallHead) -> Option<Box<Self>> {
        let (tracer, host) = (&egress.shared.options.tracer, &egress.shared.host);
        let parent_context = tracer.sampled_context(call.traceparent.as_deref())?;
        let context = parent_context.nth(0);
        call.traceparent = Some(context.to_string());
        let now = host.now();
        let span = FinishedSpan {
            context,
            parent: Some(parent_context.span),
            name: "serve",
            role: SpanRole::Server,
            started: now,
            ended: now,
            attributes: vec![
                ("gen_ai.operation.name", call.operation.as_str().into()),
                ("gen_ai.request.model", call.model.to_string().into()),
                ("portolan.request_id", call.request.to_string().into()),
                ("portolan.attempt", i64::from(call.attempt).into()),
            ],
            error: Some(Code::CallerGone.as_str()),
        };
        Some(Box::new(Self { tracer: tracer.clone(), host: host.clone(), span }))
    }

    /// Records the call's error code, or `None` for success.
    pub(crate) fn set_result(&mut self, code: Option<Code>) {
        self.span.error = code.map(Code::as_str);
    }
}

impl Drop for ServerSpan {
    fn drop(&mut self) {
        let attributes = mem::take(&mut self.span.attributes);
        self.tracer.finish(FinishedSpan { ended: self.host.now(), attributes, ..self.span.clone() });
    }
}
