//! Informational endpoints: the model list, health checks and metrics.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Code, KeyHash};
use bytes::Bytes;
use dialect::gemini::GeminiModelEntry;
use dialect::openai::{ListedModel, models_list};
use dialect::{ClientApi, anthropic, gemini};
use edge_core::plan::ResolvedRoute;
use http::header::{ACCEPT, CONTENT_TYPE, HeaderValue};
use http::{HeaderMap, Response, StatusCode};
use serde::Serialize;
use wire::catalog::Operation;

use crate::identity::{self, AuthError, Caller};
use crate::ingress::ResponseBody;
use crate::pipeline::services::Edge;
use crate::rejection::Rejection;

/// The key that was sent.
type SentKey = Result<KeyHash, AuthError>;

/// The `owned_by` value of models served by replicas.
const DEFAULT_OWNER: &str = "portolan";

/// One model in the model list, in OpenAI's format.
#[derive(Serialize)]
struct ModelEntry<'a> {
    id: &'a str,
    object: &'static str,
    created: u64,
    owned_by: &'a str,
}

/// Lists the model names that the client may use.
pub(crate) fn models(edge: &Edge, key: SentKey, api: ClientApi) -> Result<Response<ResponseBody>, Rejection> {
    let caller = identity::identify(key, &edge.snapshots, edge.host.now())?;
    let names = caller.snapshot().offers().names().map(|name| name.as_str());
    let names: Vec<_> = names.filter(|name| is_offered(&caller, name)).collect();
    let entry = |id| ListedModel { id, owner: owner(&caller, id), created: 0 };
    Ok(json(match api {
        ClientApi::Openai | ClientApi::Responses => {
            models_list(&names.into_iter().map(entry).collect::<Vec<_>>())
        }
        ClientApi::Anthropic => anthropic::models_list(&names),
        ClientApi::Gemini => gemini::models_list(
            &names.into_iter().map(|name| gemini_entry(&caller, name)).collect::<Vec<_>>(),
        ),
    }))
}

/// Describes one model.
pub(crate) fn model(
    edge: &Edge,
    key: SentKey,
    api: ClientApi,
    name: &str,
) -> Result<Response<ResponseBody>, Rejection> {
    let caller = identity::identify(key, &edge.snapshots, edge.host.now())?;
    let name = caller.snapshot().offers().resolve(name);
    if !is_offered(&caller, name) {
        return Err(crate::pipeline::routing::RouteError::ModelNotFound.into());
    }
    match api {
        ClientApi::Openai | ClientApi::Responses => {}
        ClientApi::Anthropic => return Ok(json(anthropic::model(name))),
        ClientApi::Gemini => return Ok(json(gemini::model(&gemini_entry(&caller, name)))),
    }
    let entry = ModelEntry { id: name, object: "model", created: 0, owned_by: owner(&caller, name) };
    let body = serde_json::to_vec(&entry).map_err(|_no_text| encoding_error())?;
    Ok(json(body.into()))
}

/// Whether a client's key and residency allow a model name.
fn is_offered(caller: &Caller, name: &str) -> bool {
    let residency = caller.residency();
    let is_within = |offer: &Arc<ResolvedRoute>| {
        residency.regions().is_none() || offer.candidates().any(|candidate| candidate.is_within(residency))
    };
    caller.principal().may_use_model(name) && caller.snapshot().offer(name).is_some_and(is_within)
}

/// A model's entry in Gemini's format.
fn gemini_entry<'a>(caller: &Caller, name: &'a str) -> GeminiModelEntry<'a> {
    let offer = caller.snapshot().offer(name);
    let offers = |operation| {
        let mut models = offer.iter().flat_map(|offer| offer.candidates());
        models.any(|candidate| candidate.model.operations.contains(&operation))
    };
    let model = caller.snapshot().catalog().models.get(name);
    GeminiModelEntry {
        name,
        chats: offers(Operation::Chat),
        embeds: offers(Operation::Embeddings),
        input: model.and_then(|model| model.context).map(|tokens| tokens.0),
        output: model.and_then(|model| model.output_cap).map(|tokens| tokens.0),
    }
}

/// The provider of a model that only a provider serves.
fn owner<'a>(caller: &'a Caller, name: &str) -> &'a str {
    let model = caller.snapshot().catalog().models.get(name);
    let provider = model.filter(|model| model.replicas.is_empty()).and_then(|model| model.provider.as_ref());
    provider.map_or(DEFAULT_OWNER, |provider| provider.as_str())
}

/// Liveness check.
pub(crate) fn health() -> Response<ResponseBody> {
    text(StatusCode::OK, "alive\n".to_owned())
}

/// Readiness check; the body gives the reason if the node is not ready.
pub(crate) fn ready(edge: &Edge) -> Response<ResponseBody> {
    let why = if edge.draining.is_requested() || edge.lame_duck.load(Ordering::Relaxed) {
        "draining"
    } else if edge.snapshots.age(edge.host.now()) == Duration::MAX {
        "no configuration yet"
    } else if !edge.warm.load(Ordering::Relaxed) {
        "warming up"
    } else {
        return text(StatusCode::OK, "ready\n".to_owned());
    };
    text(StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n"))
}

/// Metrics for a scraper.
pub(crate) fn metrics(edge: &Edge, headers: &HeaderMap) -> Result<Response<ResponseBody>, Rejection> {
    edge.metrics.update_gauges(edge);
    let accept = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    let page = edge.metrics.edge().exporter().render(accept).map_err(|_no_text| encoding_error())?;
    let mut response = Response::new(ResponseBody::buffered(Bytes::from(page.text)));
    let content_type = HeaderValue::from_static(page.content_type);
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    Ok(response)
}

fn encoding_error() -> Rejection {
    Rejection::new(Code::Internal, "This node could not encode its response.")
}

pub(crate) fn json(body: Bytes) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::buffered(body));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn text(status: StatusCode, body: String) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::buffered(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}
