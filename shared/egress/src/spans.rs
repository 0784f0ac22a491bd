//! The spans of a node that serves calls: one of each call that another node sent, and one of each attempt at an upstream.
//! Each is handed over once, when its work ended or whoever wanted it left.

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

/// Where an attempt at an upstream stands in its call's trace.
#[derive(Clone, Debug)]
pub(crate) struct AttemptTrace {
    context: TraceContext,
    parent: u64,
    model: ModelName,
}

impl AttemptTrace {
    /// Where the attempts of a call stand that asks to be traced at a node that traces.
    pub(crate) fn for_call(tracer: &Tracer, call: &CallHead) -> Option<Self> {
        let context = tracer.sampled_context(call.traceparent.as_deref())?;
        Some(Self { context, parent: context.span, model: call.model.clone() })
    }

    /// The `n`th attempt of the call.
    pub(crate) fn nth(&self, n: usize) -> Self {
        let n = u16::try_from(n).unwrap_or(u16::MAX);
        Self { context: self.context.nth(n), ..self.clone() }
    }

    /// What the upstream is sent.
    pub(crate) const fn context(&self) -> TraceContext {
        self.context
    }

    /// The attempt is over.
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

/// A call of another node being served. Dropped before it [ended](Self::ended), its caller is gone.
pub(crate) struct ServerSpan {
    tracer: Tracer,
    host: Host,
    span: FinishedSpan,
}

impl ServerSpan {
    /// Begins to serve `call`, which from now on asks for work below this node's span; `None` when it is not traced.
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

    /// The call ended, and why when it did not end well.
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
