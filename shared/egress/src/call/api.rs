//! Differences between upstream APIs: request paths, authentication headers and API-specific headers.

use std::borrow::Cow;

use base::template;
use dialect::{ApiAdapter, UpstreamApi, kserve};
use http::{HeaderMap, HeaderName, HeaderValue};
use wire::call::CallHead;
use wire::catalog::engine::Engine;
use wire::catalog::{Dialect, Operation, RequestOverrides, Transport};

use crate::Upstream;

/// The header name and value prefix of a bearer token.
pub(crate) const BEARER: (&str, &str) = ("authorization", "Bearer ");

const ANTHROPIC_VERSION: HeaderName = HeaderName::from_static("anthropic-version");

/// The only version of Anthropic's API (<https://docs.anthropic.com/en/api/versioning>, read 2026-12-01).
const API_VERSION: HeaderValue = HeaderValue::from_static("2023-06-01");

/// Header prefixes that belong to one API.
const DIALECT_HEADER_PREFIXES: [(&str, Dialect); 2] =
    [("openai-", Dialect::Openai), ("anthropic-", Dialect::Anthropic)];

/// The fields of a compaction request (`ResponseCompactParams` in OpenAI's SDK). It rejects the others of a response,
/// such as `store`.
const COMPACTION_FIELDS: [&str; 9] = [
    "model",
    "image",
    "input",
    "instructions",
    "previous_response_id",
    "prompt_cache_key",
    "prompt_cache_options",
    "prompt_cache_retention",
    "service_tier",
];

/// Returns the API format in which a dialect's chat responses, embeddings and errors are passed on.
pub const fn target_of(dialect: Dialect) -> UpstreamApi {
    match dialect {
        Dialect::Responses => UpstreamApi::Responses,
        Dialect::Openai
        | Dialect::Bedrock
        | Dialect::Mapped
        | Dialect::Cohere
        | Dialect::Ollama
        | Dialect::Kserve
        | Dialect::KserveGrpc
        | Dialect::Triton
        | Dialect::TritonGrpc
        | Dialect::Mcp => UpstreamApi::Openai,
        Dialect::Anthropic => UpstreamApi::Anthropic,
        Dialect::Gemini => UpstreamApi::Gemini,
    }
}

impl Upstream {
    /// Whether the upstream takes a call in its dialect: the main one or, for chat, another of its APIs.
    pub(crate) fn speaks(&self, call: &CallHead) -> bool {
        call.dialect == self.dialect
            || (call.operation == Operation::Chat && self.profile.apis.offers(call.dialect))
    }

    /// The model's name at this upstream; `None` if a wildcard model gets no valid match.
    fn model_for(&self, call: &CallHead) -> Option<Cow<'_, str>> {
        if !self.model.is_pattern() {
            return Some(Cow::Borrowed(&self.upstream_model));
        }
        base::wildcard::fill(&self.upstream_model, call.wildcard_match.as_deref()?).map(Cow::Owned)
    }

    /// The adapter that converts the response to `call`, if it needs one.
    pub(crate) fn adapter_for(&self, call: &CallHead) -> Option<&ApiAdapter> {
        self.adapter.as_ref().filter(|_adapter| call.dialect == self.dialect)
    }

    /// The request overrides of the API that `call` uses.
    pub(crate) fn request_for(&self, call: &CallHead) -> Cow<'_, RequestOverrides> {
        let other = (call.dialect != self.dialect)
            .then(|| self.profile.apis.overrides(call.dialect, (self.dialect, &self.request)));
        let mut overrides = other.flatten().map_or(Cow::Borrowed(&self.request), Cow::Owned);
        if call.is_compaction {
            let overrides = overrides.to_mut();
            overrides.set.retain(|name, _value| COMPACTION_FIELDS.contains(&name.as_str()));
            // The edge adds this limit to a request with a search tool.
            overrides.remove.insert("max_tool_calls".to_owned());
        }
        overrides
    }
}

/// Returns the request path relative to the upstream's base URL, or `None` if the API lacks the operation.
pub(crate) fn path(call: &CallHead, upstream: &Upstream) -> Option<Cow<'static, str>> {
    let overrides = upstream.request_for(call);
    let model = &upstream.model_for(call)?;
    let streams = upstream.streams(call);
    if upstream.origin.transport() == Transport::Grpc {
        return Some(
            [kserve::grpc::SERVICE_PREFIX, if streams { "ModelStreamInfer" } else { "ModelInfer" }]
                .concat()
                .into(),
        );
    }
    let path = overrides
        .path(call.operation, streams)
        .map(|path| template::fill(path, |_model| signing::percent_encode(model)).into())
        .or_else(|| default_path(call, model))?;
    Some(if call.is_compaction { compaction_path(&path).into() } else { path })
}

/// The compaction endpoint is below the path of responses, and has the same query.
fn compaction_path(responses: &str) -> String {
    let (path, query) = responses.split_at(responses.find('?').unwrap_or(responses.len()));
    format!("{}/compact{query}", path.trim_end_matches('/'))
}

fn default_path(call: &CallHead, model: &str) -> Option<Cow<'static, str>> {
    let of_model = |method: &str| {
        // Custom models already name their collection.
        let collection = if model.contains('/') { "" } else { "models/" };
        format!("/v1beta/{collection}{}:{method}", encode_path(model)).into()
    };
    Some(match (call.dialect, call.operation) {
        (Dialect::Openai, Operation::Realtime) => {
            format!("/v1/realtime?model={}", signing::percent_encode(model)).into()
        }
        (Dialect::Openai, Operation::Extension) => call.extension()?.as_str().into(),
        (Dialect::Openai, operation) => operation.openai_path()?.into(),
        (Dialect::Anthropic, Operation::Chat) => "/v1/messages".into(),
        (Dialect::Responses, Operation::Chat) => "/v1/responses".into(),
        (Dialect::Bedrock, Operation::Chat) => {
            let method = if call.stream { "converse-stream" } else { "converse" };
            format!("/model/{}/{method}", signing::percent_encode(model)).into()
        }
        (Dialect::Bedrock, Operation::Embeddings) => {
            format!("/model/{}/invoke", signing::percent_encode(model)).into()
        }
        (Dialect::Gemini, Operation::Chat) if call.stream => of_model("streamGenerateContent?alt=sse"),
        (Dialect::Gemini, Operation::Chat) => of_model("generateContent"),
        (Dialect::Gemini, Operation::Embeddings) => of_model("batchEmbedContents"),
        (Dialect::Cohere, Operation::Chat) => "/v2/chat".into(),
        (Dialect::Cohere, Operation::Embeddings) => "/v2/embed".into(),
        (Dialect::Cohere, Operation::Rerank) => "/v2/rerank".into(),
        (Dialect::Ollama, Operation::Chat) => "/api/chat".into(),
        (Dialect::Ollama, Operation::Embeddings) => "/api/embed".into(),
        (Dialect::Kserve | Dialect::Triton, Operation::Infer) => kserve_path(model, "infer").into(),
        _not_offered => return None,
    })
}

/// The path of an action on a KServe model, whose name may end in a version.
pub(crate) fn kserve_path(model: &str, action: &str) -> String {
    match kserve::split_name(model) {
        (name, "") => format!("/v2/models/{}/{action}", encode_path(name)),
        (name, version) => {
            format!("/v2/models/{}/versions/{}/{action}", encode_path(name), encode_path(version))
        }
    }
}

/// Percent-encodes a name for use in a path. Slashes are preserved.
fn encode_path(name: &str) -> String {
    let mut path = String::with_capacity(name.len());
    for byte in name.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' | b'/' | b'@' => {
                path.push(byte.into());
            }
            other => path.push_str(&format!("%{other:02X}")),
        }
    }
    path
}

/// Returns the header name and value prefix with which an API expects its key.
pub(crate) const fn key_header(dialect: Dialect) -> (&'static str, &'static str) {
    match dialect {
        Dialect::Anthropic => ("x-api-key", ""),
        Dialect::Gemini => ("x-goog-api-key", ""),
        _others => BEARER,
    }
}

/// The API whose header carries the key of a request in `dialect`. Engines take a bearer token at every path.
pub(crate) fn key_dialect(dialect: Dialect, engine: impl FnOnce() -> Option<Engine>) -> Dialect {
    if dialect == Dialect::Anthropic && engine().is_some() { Dialect::Openai } else { dialect }
}

pub(crate) fn add_required_headers(dialect: Dialect, headers: &mut HeaderMap) {
    if dialect == Dialect::Anthropic {
        headers.entry(ANTHROPIC_VERSION).or_insert(API_VERSION);
    }
}

/// Returns false for a header that is specific to another API.
pub(crate) fn accepts_header(dialect: Dialect, header: &str) -> bool {
    let dialect = if dialect == Dialect::Responses { Dialect::Openai } else { dialect };
    DIALECT_HEADER_PREFIXES.iter().all(|(prefix, owner)| *owner == dialect || !header.starts_with(prefix))
}
