//! Matches a request's path to an operation or endpoint, and determines the API format of its response.

use dialect::gemini::ResponseFraming;
use dialect::{ClientApi, ClientFormat};
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method, Uri};
use percent_encoding::percent_decode_str;
use wire::catalog::Operation;
use wire::catalog::engine::ExtensionPath;

use super::ConnectionInfo;
use crate::config::MetricsAccess;

/// The reason why a request's path, method or headers are not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    #[error("no such path")]
    NotFound,
    /// Holds the allowed methods.
    #[error("the path takes {0} only")]
    MethodNotAllowed(&'static str),
    #[error("the headers exceed {limit} bytes")]
    HeadersTooLarge { limit: u32 },
    #[error("the request has come back to the mesh that sent it")]
    Loop,
}

/// The route that a request's path matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathMatch {
    /// A call to a model.
    Call(CallTarget),
    /// A protocol that is more than one call and its response.
    Endpoint(Endpoint),
    /// The list of models.
    Models,
    /// One entry of the model list.
    Model(String),
    /// Liveness check.
    Health,
    /// Readiness check.
    Ready,
    Metrics,
}

/// An endpoint that handles its own protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    ChatSocket,
    Realtime,
    Kserve,
    Grpc,
    Feedback,
    Files,
    Batches,
    StoredResponses,
    Registration,
    Resume,
    KeyInfo,
    Mcp,
    McpMetadata,
    Passthrough,
}

/// The API, operation and model that a call's path specifies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallTarget {
    /// The response format.
    pub form: ClientFormat,
    pub verb: CallKind,
    /// The model, in APIs whose paths name it.
    pub model: String,
}

impl CallTarget {
    /// The model of an Azure deployment path, which overrides the body's.
    pub fn deployment(&self) -> Option<&str> {
        let is_openai = matches!(self.form.api, ClientApi::Openai | ClientApi::Responses);
        let is_deployment = is_openai && self.verb.operation() != Operation::Infer && !self.model.is_empty();
        is_deployment.then_some(&self.model)
    }
}

/// The kind of call that a path selects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CallKind {
    /// A chat completion; the body may request streaming.
    #[default]
    Chat,
    /// A chat completion whose path requests streaming.
    ChatStream,
    CountTokens,
    /// A compaction of the Responses API.
    Compact,
    /// Embeddings.
    Embed,
    /// Gemini's batch embeddings.
    EmbedBatch,
    /// Tensor inference in a unary gRPC call.
    Grpc,
    /// Tensor inference within a gRPC stream.
    GrpcStream,
    /// Inference on bytes and parameters, which the model maps to tensors.
    MappedInfer,
    /// An operation that only one API has.
    Other(Operation),
    /// A further path of an inference engine.
    Extension(ExtensionPath),
}

impl CallKind {
    /// The model operation; token counting and compaction apply to chat.
    pub const fn operation(self) -> Operation {
        match self {
            Self::Chat | Self::ChatStream | Self::CountTokens | Self::Compact => Operation::Chat,
            Self::Embed | Self::EmbedBatch => Operation::Embeddings,
            Self::Grpc | Self::GrpcStream | Self::MappedInfer => Operation::Infer,
            Self::Other(operation) => operation,
            Self::Extension(_) => Operation::Extension,
        }
    }

    /// The value that request fingerprints include. Must not change between releases.
    pub const fn fingerprint_byte(self) -> u8 {
        match self {
            Self::Chat => 0,
            Self::ChatStream => 1,
            Self::CountTokens => 2,
            Self::Embed => 3,
            Self::EmbedBatch => 4,
            Self::Grpc => 5,
            Self::GrpcStream => 6,
            Self::Compact => 7,
            Self::MappedInfer => 8,
            Self::Other(operation) => 64 + operation as u8,
            Self::Extension(path) => 128 + path.index(),
        }
    }
}

/// Checks that a request's target and headers are within `limit`, counted as in HTTP/2 and HTTP/3 (RFC 9113 §6.5.2):
/// names, values and 32 bytes per field. Connections read up to [`HEADER_READ_FACTOR`] times as much, so that the
/// client gets a proper error.
///
/// # Errors
/// [`PathError::HeadersTooLarge`] if they are not.
pub fn check_header_size(head: &Parts, limit: u32) -> Result<(), PathError> {
    let target = head.uri.path_and_query().map_or(0, |target| target.as_str().len());
    let fields =
        head.headers.iter().map(|(name, value)| name.as_str().len() + value.len() + FIELD_OVERHEAD_BYTES);
    let size = target + fields.sum::<usize>();
    if size > limit as usize { Err(PathError::HeadersTooLarge { limit }) } else { Ok(()) }
}

/// Multiple of the header limit that a connection reads.
pub(super) const HEADER_READ_FACTOR: u32 = 2;

/// Bytes counted per header field in addition to its name and value.
const FIELD_OVERHEAD_BYTES: usize = 32;

/// The format of a request's response, including errors. The path decides; if several APIs or none have that path,
/// API-specific headers do.
pub fn form(uri: &Uri, headers: &HeaderMap) -> ClientFormat {
    let path = uri.path();
    let verb = model_in_path(path).and_then(|name| Some(gemini_verb(&name)?.1));
    let api = if path == MESSAGES || path.strip_prefix(MESSAGES).is_some_and(|rest| rest.starts_with('/')) {
        ClientApi::Anthropic
    } else if path.starts_with("/v1beta/") || verb.is_some() {
        ClientApi::Gemini
    } else if matches!(path, RESPONSES | RESPONSES_COUNT | RESPONSES_COMPACT) {
        ClientApi::Responses
    } else if matches!(path, CHAT | INFER) || call_kind(path).is_some() {
        ClientApi::Openai
    } else if headers.contains_key("anthropic-version") {
        ClientApi::Anthropic
    } else if headers.contains_key("x-goog-api-key") {
        ClientApi::Gemini
    } else {
        ClientApi::Openai
    };

    let streams = verb == Some(CallKind::ChatStream);
    let framing = if streams && !query(uri).any(|pair| pair == "alt=sse") {
        ResponseFraming::Array
    } else {
        ResponseFraming::Sse
    };
    ClientFormat { api, framing, include_usage: false }
}

/// Whether a request may have passed a proxy or tunnel, which makes any client appear to be on loopback.
pub fn is_forwarded(head: &Parts) -> bool {
    let is_of_proxy = |name: &str| name == "via" || name.contains("forwarded") || name.ends_with("-ip");
    let host = head.headers.get(http::header::HOST).map(|host| host.to_str().unwrap_or_default());
    let is_loopback = |authority: &str| {
        let authority = authority.parse::<http::uri::Authority>().ok();
        let host = authority.as_ref().map_or("", |authority| authority.host().trim_matches(['[', ']']));
        host == "localhost" || host.parse().is_ok_and(|address: std::net::IpAddr| address.is_loopback())
    };
    head.headers.keys().any(|name| is_of_proxy(name.as_str()))
        || !host.into_iter().chain(head.uri.authority().map(http::uri::Authority::as_str)).all(is_loopback)
}

/// Matches a request's method and path.
///
/// # Errors
/// [`PathError`] if the path is unknown or does not allow the method.
pub fn match_path(
    method: &Method,
    uri: &Uri,
    form: ClientFormat,
    connection: &ConnectionInfo,
) -> Result<PathMatch, PathError> {
    let call = |verb| PathMatch::Call(CallTarget { form, verb, model: String::new() });
    let matched = match uri.path() {
        CHAT | RESPONSES | MESSAGES => call(CallKind::Chat),
        COUNT | RESPONSES_COUNT => call(CallKind::CountTokens),
        RESPONSES_COMPACT => call(CallKind::Compact),
        EMBEDDINGS => call(CallKind::Embed),
        INFER => call(CallKind::MappedInfer),
        "/v1/models" | "/v1beta/models" => PathMatch::Models,
        "/healthz" => PathMatch::Health,
        "/readyz" => PathMatch::Ready,
        "/metrics" if connection.metrics != MetricsAccess::Off => PathMatch::Metrics,
        other if call_kind(other).is_some() => call(call_kind(other).unwrap_or_default()),
        other => {
            let name = model_in_path(other).ok_or(PathError::NotFound)?;
            match gemini_verb(&name) {
                Some((model, verb)) => PathMatch::Call(CallTarget { form, verb, model: model.to_owned() }),
                // Gemini's API has operations that are not served.
                None if form.api == ClientApi::Gemini && method == Method::POST => {
                    return Err(PathError::NotFound);
                }
                None => PathMatch::Model(name),
            }
        }
    };
    match matched {
        PathMatch::Call(_) if method != Method::POST => Err(PathError::MethodNotAllowed("POST")),
        PathMatch::Call(_) | PathMatch::Endpoint(_) => Ok(matched),
        PathMatch::Models
        | PathMatch::Model(_)
        | PathMatch::Health
        | PathMatch::Ready
        | PathMatch::Metrics => {
            if method == Method::GET {
                Ok(matched)
            } else {
                Err(PathError::MethodNotAllowed("GET"))
            }
        }
    }
}

/// The endpoint that handles a request, if any. Each checks its own methods and subpaths.
pub fn match_endpoint(head: &Parts) -> Option<Endpoint> {
    let path = head.uri.path();
    let below = |root| path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    Some(match path {
        _any if below("/passthrough") => Endpoint::Passthrough,
        _any if below("/mcp") => Endpoint::Mcp,
        _any if below(MCP_METADATA) => Endpoint::McpMetadata,
        _any if path == "/v1/streams" || head.headers.get(LAST_EVENT_ID).is_some_and(|id| !id.is_empty()) => {
            Endpoint::Resume
        }
        CHAT if head.method == Method::GET && head.headers.contains_key(http::header::UPGRADE) => {
            Endpoint::ChatSocket
        }
        "/v1/realtime" => Endpoint::Realtime,
        "/v1/key" => Endpoint::KeyInfo,
        "/v1/feedback" => Endpoint::Feedback,
        _any if below("/v1/files") => Endpoint::Files,
        _any if below("/v1/batches") => Endpoint::Batches,
        _any if below("/v1/replicas") => Endpoint::Registration,
        RESPONSES_COUNT | RESPONSES_COMPACT => return None,
        _any if path.starts_with("/v1/responses/") => Endpoint::StoredResponses,
        _any if below("/v2") && call_kind(path).is_none() => Endpoint::Kserve,
        _any if path.starts_with(dialect::kserve::grpc::SERVICE_PREFIX) => Endpoint::Grpc,
        _any => return None,
    })
}

/// The call that has this path in OpenAI's API or at an inference engine.
fn call_kind(path: &str) -> Option<CallKind> {
    operation(path).map(CallKind::Other).or_else(|| ExtensionPath::find(path).map(CallKind::Extension))
}

/// The operation that has this path in OpenAI's API.
fn operation(path: &str) -> Option<Operation> {
    if path == RERANK_V2 {
        Some(Operation::Rerank)
    } else {
        Operation::ALL.into_iter().find(|one| one.openai_path() == Some(path))
    }
}

/// The decoded value of a query parameter.
pub fn parameter(uri: &Uri, name: &str) -> Option<String> {
    let value = query(uri).find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
    Some(percent_decode_str(value).decode_utf8_lossy().into_owned())
}

/// The prefix of the paths of protected resource metadata (RFC 9728 §3).
pub const MCP_METADATA: &str = "/.well-known/oauth-protected-resource";
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// The rerank path of Cohere's newer clients.
const RERANK_V2: &str = "/v2/rerank";
const CHAT: &str = "/v1/chat/completions";
const RESPONSES: &str = "/v1/responses";
const RESPONSES_COUNT: &str = "/v1/responses/input_tokens";
const RESPONSES_COMPACT: &str = "/v1/responses/compact";
const EMBEDDINGS: &str = "/v1/embeddings";
const INFER: &str = "/v1/infer";
const MESSAGES: &str = "/v1/messages";
const COUNT: &str = "/v1/messages/count_tokens";

/// The undecoded `name=value` pairs of the query.
pub fn query(uri: &Uri) -> impl Iterator<Item = &str> {
    uri.query().unwrap_or_default().split('&')
}

/// The model name after the models prefix, decoded: clients may or may not encode slashes and colons.
fn model_in_path(path: &str) -> Option<String> {
    let name = path.strip_prefix("/v1/models/").or_else(|| path.strip_prefix("/v1beta/models/"))?;
    let name = percent_decode_str(name).decode_utf8_lossy().into_owned();
    Some(name).filter(|name| !name.is_empty())
}

/// Splits Gemini's `model:method`.
fn gemini_verb(name: &str) -> Option<(&str, CallKind)> {
    let (model, verb) = name.rsplit_once(':')?;
    let verb = match verb {
        "generateContent" => CallKind::Chat,
        "streamGenerateContent" => CallKind::ChatStream,
        "countTokens" => CallKind::CountTokens,
        "embedContent" => CallKind::Embed,
        "batchEmbedContents" => CallKind::EmbedBatch,
        _part_of_a_name => return None,
    };
    (!model.is_empty()).then_some((model, verb))
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::gauge::Gauge;

    use super::*;

    fn ask(method: &Method, target: &str) -> Result<PathMatch, PathError> {
        let connection = ConnectionInfo {
            http: "1.1",
            is_tls: false,
            alt_svc: None,
            metrics: MetricsAccess::Off,
            connections: Gauge::default(),
            location: crate::ingress::ClientLocation::Unknown,
            share: None,
            peer: None,
        };
        let uri = uri(target);
        match_path(method, &uri, form(&uri, &HeaderMap::new()), &connection)
    }

    fn uri(target: &str) -> Uri {
        target.parse().unwrap()
    }

    fn call(target: &str) -> (ClientApi, CallKind, String, ResponseFraming) {
        match ask(&Method::POST, target) {
            Ok(PathMatch::Call(CallTarget { form, verb, model })) => (form.api, verb, model, form.framing),
            other => panic!("{target}: {other:?}"),
        }
    }

    #[test]
    fn paths_lead_to_operations_and_pages_and_wrong_methods_are_told_the_right_one() {
        let get = |path| ask(&Method::GET, path);
        assert_eq!(call("/v1/chat/completions").1, CallKind::Chat);
        assert_eq!(get("/v1/embeddings"), Err(PathError::MethodNotAllowed("POST")));
        assert_eq!(get("/v1/messages"), Err(PathError::MethodNotAllowed("POST")));
        assert_eq!(get("/v1beta/models/m:countTokens"), Err(PathError::MethodNotAllowed("POST")));
        assert_eq!(get("/v1/models/meta/llama:8b"), Ok(PathMatch::Model("meta/llama:8b".to_owned())));
        for path in ["/metrics", "/v1/chat/completions/../../metrics", "/v1/models/", "/v1/messages/batches"]
        {
            assert_eq!(get(path), Err(PathError::NotFound), "{path}");
        }
        assert_eq!(ask(&Method::POST, "/v1beta/models/m:predict"), Err(PathError::NotFound));
        assert_eq!(ask(&Method::POST, "/v1beta/models/:generateContent"), Err(PathError::NotFound));
        assert_eq!(ask(&Method::POST, "/v1/models/m"), Err(PathError::MethodNotAllowed("GET")));
    }

    #[test]
    fn a_model_is_named_in_the_path_however_it_is_spelled() {
        for path in [
            "/v1beta/models/meta/llama-3:8b:generateContent",
            "/v1/models/meta%2Fllama-3%3A8b:generateContent",
            "/v1beta/models/meta%2fllama-3:8b%3AgenerateContent?key=k",
        ] {
            let expected =
                (ClientApi::Gemini, CallKind::Chat, "meta/llama-3:8b".to_owned(), ResponseFraming::Sse);
            assert_eq!(call(path), expected, "{path}");
        }
        let of = |path| (call(path).1, call(path).3);
        assert_eq!(
            of("/v1beta/models/m:streamGenerateContent"),
            (CallKind::ChatStream, ResponseFraming::Array)
        );
        assert_eq!(
            of("/v1/models/m:streamGenerateContent?x=1&alt=sse"),
            (CallKind::ChatStream, ResponseFraming::Sse)
        );
        assert_eq!(of("/v1beta/models/m:embedContent").0, CallKind::Embed);
        assert_eq!(of("/v1beta/models/m:batchEmbedContents").0, CallKind::EmbedBatch);
        assert_eq!(of("/v1/messages/count_tokens?beta=true").0, CallKind::CountTokens);
    }

    #[test]
    fn what_several_apis_share_is_told_by_what_one_of_them_sends() {
        let api = |target: &str, name: &'static str| {
            let headers = [(HeaderName::from_static(name), "x".parse().unwrap())];
            form(&target.parse().unwrap(), &headers.into_iter().collect()).api
        };
        assert_eq!(api("/v1/models", "anthropic-version"), ClientApi::Anthropic);
        assert_eq!(api("/v1/models", "x-goog-api-key"), ClientApi::Gemini);
        assert_eq!(api("/v1/models", "authorization"), ClientApi::Openai);
        assert_eq!(api("/v1/chat/completions", "anthropic-version"), ClientApi::Openai);
        assert_eq!(api("/v1/responses", "anthropic-version"), ClientApi::Responses);
        assert_eq!(api("/v1beta/nothing", "anthropic-version"), ClientApi::Gemini);
        assert_eq!(api("/v1/messages/nothing", "authorization"), ClientApi::Anthropic);
        assert_eq!(api("/v1/messages2", "authorization"), ClientApi::Openai);
    }
}
