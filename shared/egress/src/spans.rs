//! Trace spans of a serving node: one per forwarded call and one per upstream attempt. Each is exported once, on
//! completion or cancellation.

use std::mem;

use base::{Code, Mono, Usage};
use bytes::Bytes;
use dialect::summary::ResponseSummary;
use opentelemetry::{Array, Value};
use runtime::Host;
use telemetry::trace::{FinishedSpan, REPORTED_USAGE, SpanRole, TraceContext, Tracer, usage_attributes};
use wire::call::{CallHead, ServeAt};
use wire::catalog::{Dialect, Operation};

use crate::{Egress, Upstream};

/// The values of `gen_ai.provider.name` that OpenTelemetry defines, by the domain of the provider's API.
const PROVIDER_DOMAINS: [(&str, &str); 14] = [
    ("anthropic.com", "anthropic"),
    ("cohere.com", "cohere"),
    ("deepseek.com", "deepseek"),
    ("generativelanguage.googleapis.com", "gcp.gemini"),
    ("googleapis.com", "gcp.vertex_ai"),
    ("groq.com", "groq"),
    ("mistral.ai", "mistral_ai"),
    ("ml.cloud.ibm.com", "ibm.watsonx.ai"),
    ("openai.azure.com", "azure.ai.openai"),
    ("cognitiveservices.azure.com", "azure.ai.openai"),
    ("ai.azure.com", "azure.ai.inference"),
    ("openai.com", "openai"),
    ("perplexity.ai", "perplexity"),
    ("x.ai", "x_ai"),
];

/// The `gen_ai.provider.name` of an upstream: by its `host` if that is a known provider's, and otherwise by its API.
pub fn gen_ai_provider(dialect: Dialect, host: &str) -> &'static str {
    let is_in =
        |domain: &str| host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    if let Some((_domain, name)) = PROVIDER_DOMAINS.into_iter().find(|(domain, _name)| is_in(domain)) {
        return name;
    }
    if host.starts_with("bedrock") && (is_in("amazonaws.com") || is_in("api.aws")) {
        return "aws.bedrock";
    }
    match dialect {
        Dialect::Openai | Dialect::Responses => "openai",
        Dialect::Anthropic => "anthropic",
        Dialect::Gemini => "gcp.gen_ai",
        Dialect::Bedrock => "aws.bedrock",
        Dialect::Cohere => "cohere",
        Dialect::Ollama => "ollama",
        Dialect::Kserve | Dialect::KserveGrpc | Dialect::Triton | Dialect::TritonGrpc => "kserve",
        Dialect::Mcp => "mcp",
        Dialect::Mapped => "custom",
    }
}

/// The result of one attempt, as its span records it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AttemptOutcome {
    pub(crate) ended: Mono,
    /// The upstream's HTTP status, if a response arrived.
    pub(crate) status: Option<u16>,
    pub(crate) error: Option<Code>,
    /// The usage that the upstream reported.
    pub(crate) usage: Option<Usage>,
}

/// The span of an upstream attempt in progress. It follows OpenTelemetry's conventions for generative AI clients.
#[derive(Clone, Debug)]
pub(crate) struct AttemptTrace {
    span: FinishedSpan,
    is_stream: bool,
    /// `None` if the operation's responses have no id, model or finish reason.
    response: Option<ResponseSummary>,
}

impl AttemptTrace {
    /// Starts the span of the `n`th attempt under `parent`.
    pub(crate) fn begin(
        parent: TraceContext,
        n: usize,
        call: &CallHead,
        upstream: &Upstream,
        now: Mono,
    ) -> Box<Self> {
        let operation = if call.operation == Operation::Completions {
            "text_completion"
        } else {
            call.operation.as_str()
        };
        let mut attributes: Vec<(&'static str, Value)> = vec![
            ("gen_ai.operation.name", operation.into()),
            ("gen_ai.provider.name", gen_ai_provider(upstream.dialect, upstream.origin.host()).into()),
            ("gen_ai.request.model", call.model.to_string().into()),
            ("gen_ai.request.stream", Value::Bool(call.stream)),
            ("server.address", upstream.origin.host().to_owned().into()),
            ("server.port", i64::from(upstream.origin.port()).into()),
            ("portolan.upstream", upstream.name.to_string().into()),
        ];
        if upstream.at == ServeAt::Provider {
            attributes.push(("portolan.provider", upstream.name.to_string().into()));
        }
        let span = FinishedSpan {
            context: parent.nth(u16::try_from(n).unwrap_or(u16::MAX)),
            parent: Some(parent.span),
            name: format!("{operation} {}", call.model).into(),
            role: SpanRole::Client,
            started: now,
            ended: now,
            attributes,
            error: None,
        };
        let has_summary =
            matches!(call.operation, Operation::Chat | Operation::Completions | Operation::Embeddings);
        Box::new(Self { span, is_stream: call.stream, response: has_summary.then(ResponseSummary::default) })
    }

    /// The trace context sent to the upstream.
    pub(crate) const fn context(&self) -> TraceContext {
        self.span.context
    }

    /// Reads a whole response, or complete events of a stream.
    pub(crate) fn read_response(&mut self, item: &Bytes) {
        match &mut self.response {
            Some(response) if self.is_stream => response.read_events(item),
            Some(response) => response.read_body(item),
            None => {}
        }
    }

    /// Exports the attempt's span.
    pub(crate) fn finish(&self, tracer: &Tracer, first_byte: Option<Mono>, outcome: &AttemptOutcome) {
        let mut span = FinishedSpan {
            ended: outcome.ended,
            error: outcome.error.map(Code::as_str),
            ..self.span.clone()
        };
        let attributes = &mut span.attributes;
        attributes
            .extend(outcome.status.map(|status| ("http.response.status_code", i64::from(status).into())));
        attributes.extend(outcome.usage.iter().flat_map(|usage| usage_attributes(REPORTED_USAGE, usage)));
        if let Some(at) = first_byte.filter(|_at| self.is_stream) {
            let seconds = at.since(self.span.started).as_secs_f64();
            attributes.push(("gen_ai.response.time_to_first_chunk", Value::F64(seconds)));
        }
        if let Some(ResponseSummary { id, model, finish_reasons, .. }) = self.response.clone() {
            attributes.extend(id.map(|id| ("gen_ai.response.id", id.into())));
            attributes.extend(model.map(|model| ("gen_ai.response.model", model.into())));
            if !finish_reasons.is_empty() {
                let reasons = Array::String(finish_reasons.into_iter().map(Into::into).collect());
                attributes.push(("gen_ai.response.finish_reasons", Value::Array(reasons)));
            }
        }
        tracer.finish(span);
    }
}

/// The span of a forwarded call, exported on drop. Without [`Self::set_result`] it reports a client disconnect.
#[derive(Debug)]
pub(crate) struct ServerSpan {
    tracer: Tracer,
    host: Host,
    span: FinishedSpan,
}

impl ServerSpan {
    /// Starts the span and makes it the parent in the `traceparent` of `call`. Returns `None` if the call is not
    /// traced.
    pub(crate) fn begin(egress: &Egress, call: &mut CallHead) -> Option<Box<Self>> {
        let tracer = &egress.shared.options.tracer;
        let host = &egress.shared.host;
        let parent_context = tracer.sampled_context(call.traceparent.as_deref())?;
        let context = parent_context.nth(0);
        call.traceparent = Some(context.to_string());
        let now = host.now();
        let span = FinishedSpan {
            context,
            parent: Some(parent_context.span),
            name: "serve".into(),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_provider_is_named_by_its_domain_and_otherwise_by_its_api() {
        for (dialect, host, name) in [
            (Dialect::Openai, "api.groq.com", "groq"),
            (Dialect::Openai, "acme.openai.azure.com", "azure.ai.openai"),
            (Dialect::Gemini, "generativelanguage.googleapis.com", "gcp.gemini"),
            (Dialect::Anthropic, "us-east5-aiplatform.googleapis.com", "gcp.vertex_ai"),
            (Dialect::Anthropic, "bedrock-runtime.us-east-1.amazonaws.com", "aws.bedrock"),
            (Dialect::Openai, "api.minimax.ai", "openai"),
            (Dialect::Anthropic, "10.0.0.7", "anthropic"),
        ] {
            assert_eq!(gen_ai_provider(dialect, host), name, "{host}");
        }
    }
}
