//! Builds the request that a route query describes, with a default for each part that it leaves out.

use std::sync::Arc;

use base::RequestId;
use bytes::Bytes;
use dialect::ClientApi;
use edge_front::ingress::idempotency_key::IDEMPOTENCY_KEY;
use edge_front::ingress::{
    self, CallKind, CallTarget, ClientLocation, ConnectionInfo, PathMatch, RequestBody,
};
use edge_front::rejection::Rejection;
use edge_route::arrival::origin::{CallOrigin, DryRun};
use edge_route::arrival::{Arrival, RequestHead};
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use prometheus_client::metrics::gauge::Gauge;
use serde_json::json;
use wire::catalog::Operation;
use wire::explain::RouteQuery;

use crate::services::Edge;

/// The text of a default body.
const PROMPT: &str = "Hello";
/// The multipart boundary of a default upload.
const BOUNDARY: &str = "portolan-route-explain";

/// A request that no client sent.
#[derive(Debug)]
pub(super) struct ExplainedRequest {
    query: RouteQuery,
    uri: Uri,
    target: CallTarget,
    headers: HeaderMap,
    connection: Arc<ConnectionInfo>,
    body: Bytes,
}

impl ExplainedRequest {
    /// # Errors
    /// A message for the operator if the query describes no call to a model.
    pub(super) fn new(edge: &Edge, mut query: RouteQuery) -> Result<Self, String> {
        let mut headers = headers(&query.headers)?;
        let connection = Arc::new(connection(query.country.as_deref())?);
        let path = query.path.take().unwrap_or_else(|| default_path(edge, &query).to_owned());
        let mut uri: Uri =
            path.parse().map_err(|error| format!("the path {path:?} is not valid: {error}"))?;
        ingress::resolve_alias(&mut uri);
        let target = target(&uri, &headers, &connection, &query.model)?;
        let body = match (query.body.take(), target.verb.operation()) {
            (_, Operation::ImageEdits | Operation::Realtime) => {
                return Err(
                    "image edits and realtime sessions cannot be explained; use the debug header".to_owned()
                );
            }
            (None, Operation::Transcriptions | Operation::Translations) => {
                let media_type = format!("multipart/form-data; boundary={BOUNDARY}");
                headers.extend(HeaderValue::try_from(media_type).map(|value| (CONTENT_TYPE, value)));
                audio_upload(&query.model)
            }
            (None, Operation::Infer) => {
                return Err("tensor inference has no default body; give one".to_owned());
            }
            (given, _) => json_body(given, &target, &query.model),
        };
        Ok(Self { query, uri, target, headers, connection, body })
    }

    pub(super) fn path(&self) -> String {
        self.uri.to_string()
    }

    /// Starts the call as a dry run, without a slot in the node's limiter.
    pub(super) fn arrive(
        self,
        edge: &Edge,
        dry_run: &Arc<DryRun>,
    ) -> Result<(Box<Arrival>, RequestBody), Rejection> {
        let Self { query, uri, target, headers, connection, body } = self;
        let request = RequestId::new(edge.host.wall(), edge.node.rng.next_u128());
        let head = RequestHead { request, key: Ok(query.key), target, connection, headers };
        let mut arrival = Arrival::new(&edge.node, head, CallOrigin::DryRun(Arc::clone(dry_run)))?;
        (arrival.uri, arrival.at) = (uri, query.at.unwrap_or(arrival.at));
        Ok((arrival, RequestBody::Buffered(Some(body))))
    }
}

fn headers(given: &[(String, String)]) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (name, value) in given {
        let invalid = |error: &dyn std::fmt::Display| format!("the header {name:?} is not valid: {error}");
        let parsed = HeaderName::try_from(name).map_err(|error| invalid(&error))?;
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|error| invalid(&error))?;
        headers.try_append(parsed, value).map_err(|error| invalid(&error))?;
    }
    // A claim on an idempotency key would outlive the explanation.
    headers.remove(IDEMPOTENCY_KEY);
    headers.remove(CONTENT_LENGTH);
    headers.remove(CONTENT_ENCODING);
    Ok(headers)
}

fn connection(country: Option<&str>) -> Result<ConnectionInfo, String> {
    let location = match country {
        Some(code) => ClientLocation::Country(
            geo::Country::new(code)
                .ok_or_else(|| format!("the country {code:?} is not a two-letter code, such as DE"))?,
        ),
        None => ClientLocation::Unknown,
    };
    Ok(ConnectionInfo {
        http: "1.1",
        is_tls: false,
        alt_svc: None,
        metrics: edge_front::config::MetricsAccess::Off,
        connections: Gauge::default(),
        location,
        share: None,
        peer: None,
    })
}

/// The path of chat, or else of the first operation that the name offers.
fn default_path(edge: &Edge, query: &RouteQuery) -> &'static str {
    let snapshot = edge.snapshots.load();
    let routes = snapshot.principal(&query.key).map(|principal| &snapshot.view(&principal.tenant).routes);
    let resolved_route = routes.and_then(|routes| routes.find(routes.resolve(&query.model)));
    let models = resolved_route.iter().flat_map(|resolved_route| resolved_route.candidates());
    let operations = models.flat_map(|candidate| candidate.model.operations.iter().copied());
    let operation =
        operations.min_by_key(|operation| *operation != Operation::Chat).unwrap_or(Operation::Chat);
    operation.openai_path().unwrap_or("/v2/models/-/infer")
}

/// The call at `uri`. In APIs whose paths name the model, `model` replaces that name.
fn target(
    uri: &Uri,
    headers: &HeaderMap,
    connection: &ConnectionInfo,
    model: &str,
) -> Result<CallTarget, String> {
    let form = ingress::form(uri, headers);
    if uri.path().starts_with("/v2/models/") && uri.path().ends_with("/infer") {
        return Ok(CallTarget { form, verb: CallKind::Other(Operation::Infer), model: model.to_owned() });
    }
    match ingress::match_path(&Method::POST, uri, form, connection) {
        Ok(PathMatch::Call(target)) if target.verb != CallKind::CountTokens => {
            Ok(if target.model.is_empty() {
                target
            } else {
                CallTarget { model: model.to_owned(), ..target }
            })
        }
        Ok(_) | Err(_) => {
            Err(format!("{uri} is not the path of a request to a model, such as /v1/chat/completions"))
        }
    }
}

/// The `given` body or a minimal one, for `model`. The pipeline reports what is wrong with a malformed one.
fn json_body(given: Option<String>, target: &CallTarget, model: &str) -> Bytes {
    let body = Bytes::from(given.unwrap_or_else(|| minimal_body(target).to_string()));
    if target.model.is_empty() {
        dialect::openai::with_model(&body.clone().into(), model).unwrap_or(body)
    } else {
        body
    }
}

fn minimal_body(target: &CallTarget) -> serde_json::Value {
    let messages = json!([{"role": "user", "content": PROMPT}]);
    let content = json!({"parts": [{"text": PROMPT}]});
    match (target.form.api, target.verb.operation()) {
        (ClientApi::Gemini, _) if target.verb == CallKind::EmbedBatch => {
            json!({"requests": [{"content": content}]})
        }
        (ClientApi::Gemini, Operation::Embeddings) => json!({"content": content}),
        (ClientApi::Gemini, _) => json!({"contents": [content]}),
        (ClientApi::Anthropic, _) => json!({"messages": messages, "max_tokens": 1_024}),
        (ClientApi::Openai, Operation::Chat) => json!({"messages": messages}),
        (_, Operation::Completions | Operation::Images) => json!({"prompt": PROMPT}),
        (_, Operation::Rerank) => json!({"query": PROMPT, "documents": [PROMPT]}),
        (_, Operation::Speech) => json!({"input": PROMPT, "voice": "alloy"}),
        (_, _) => json!({"input": PROMPT}),
    }
}

/// A form with one second of silence, as 16-bit mono WAV at 16 kHz.
fn audio_upload(model: &str) -> Bytes {
    const RATE: u32 = 16_000;
    const BYTES: u32 = 2 * RATE;
    let part = |name: &str| format!("--{BOUNDARY}\r\ncontent-disposition: form-data; name={name}\r\n\r\n");
    let head = format!("{}{model}\r\n{}", part("\"model\""), part("\"file\"; filename=\"silence.wav\""));
    let end = format!("\r\n--{BOUNDARY}--\r\n");
    let pieces: [&[u8]; 10] = [
        head.as_bytes(),
        b"RIFF",
        &(36 + BYTES).to_le_bytes(),
        b"WAVEfmt \x10\0\0\0\x01\0\x01\0",
        &RATE.to_le_bytes(),
        &BYTES.to_le_bytes(),
        b"\x02\0\x10\0data",
        &BYTES.to_le_bytes(),
        &vec![0; BYTES as usize],
        end.as_bytes(),
    ];
    pieces.concat().into()
}
