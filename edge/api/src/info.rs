//! Informational endpoints: the model list, health checks and metrics.

use base::{Code, KeyHash};
use bytes::Bytes;
use dialect::{ClientApi, ListedModel, anthropic, gemini, openai};
use edge_core::plan::ModelRole;
use edge_front::identity::{AuthError, Caller};
use edge_front::ingress::{ConnectionInfo, ResponseBody};
use edge_front::rejection::Rejection;
use edge_pipeline::services::Edge;
use edge_route::destination::{self, Approach, Scenario, Sender};
use edge_route::routing::last_resort;
use http::header::{ACCEPT, CONTENT_TYPE, HeaderValue, USER_AGENT};
use http::{HeaderMap, Response, StatusCode};
use wire::catalog::policy::lifecycle::ModelStatus;
use wire::catalog::policy::registry::BillingUnit;
use wire::catalog::{Model, Operation};

/// The key that was sent.
type SentKey = Result<KeyHash, AuthError>;

/// The `owned_by` value of models served by replicas.
const DEFAULT_OWNER: &str = "portolan";

/// Lists the model names that the client may use.
pub fn models(
    edge: &Edge,
    key: SentKey,
    connection: &ConnectionInfo,
    api: ClientApi,
    uri: &http::Uri,
) -> Result<Response<ResponseBody>, Rejection> {
    let caller = edge.identify_client(edge.host.now(), key, connection)?;
    let names = caller.routes().names().map(|name| name.as_str());
    let known = caller.routes().known_names();
    let of_wildcards = known.iter().filter_map(|(full, short)| {
        short.and_then(|short| listed(&caller, short)).or_else(|| listed(&caller, full))
    });
    let models: Vec<_> = names.filter_map(|name| listed(&caller, name)).chain(of_wildcards).collect();
    Ok(json(match api {
        ClientApi::Openai | ClientApi::Responses => {
            openai::models_list(&models, edge_front::ingress::parameter(uri, "client_version").is_some())
        }
        ClientApi::Anthropic => anthropic::models_list(&models),
        ClientApi::Gemini => gemini::models_list(&models),
    }))
}

/// Describes one model.
pub fn model(
    edge: &Edge,
    key: SentKey,
    connection: &ConnectionInfo,
    api: ClientApi,
    name: &str,
) -> Result<Response<ResponseBody>, Rejection> {
    let caller = edge.identify_client(edge.host.now(), key, connection)?;
    let name = caller.routes().resolve(name);
    let model = listed(&caller, name).ok_or(edge_route::routing::RouteError::ModelNotFound)?;
    Ok(json(match api {
        ClientApi::Openai | ClientApi::Responses => openai::model(&model),
        ClientApi::Anthropic => anthropic::model(&model),
        ClientApi::Gemini => gemini::model(&model),
    }))
}

/// The entry of a name, if it has a live model and the client's key, scenarios and residency allow it.
/// A route or group has the largest limits of its
/// models, since a request goes to a model that it fits.
fn listed<'a>(caller: &'a Caller, name: &'a str) -> Option<ListedModel<'a>> {
    let resolved_route = caller.routes().filled(name, destination::find_name(caller, name).ok()?).ok()?;
    let sender = Sender { caller, name, scenario: Scenario::Any, call: None };
    let of_rules = caller.rules().find(name).map(|rules| (&*rules.all_targets, ModelRole::RuleTarget));
    let mut models = Vec::new();
    for (route, role) in
        of_rules.into_iter().chain([last_resort::or_own(&resolved_route, ModelRole::Target, caller)])
    {
        models.extend(
            route.candidates().filter(|model| sender.check(model, Approach::new(route, role, model)).is_ok()),
        );
    }
    models.retain(|candidate| candidate.model.policy.is_inference());
    let allowed = || models.iter();
    let offers = |operation| allowed().any(|candidate| candidate.model.operations.contains(&operation));
    allowed().next().is_some().then(|| ListedModel {
        name,
        owner: owner(caller, name),
        details: caller.routes().model(name).map(|candidate| details(&candidate.model)).unwrap_or_default(),
        chats: offers(Operation::Chat),
        embeds: offers(Operation::Embeddings),
        context: allowed().filter_map(|candidate| candidate.model.context).max().map(|tokens| tokens.0),
        output: allowed().filter_map(|candidate| candidate.model.output_cap).max().map(|tokens| tokens.0),
    })
}

/// The registry data that the operator has set.
fn details(model: &Model) -> Vec<(&'static str, &str)> {
    let status = model.policy.lifecycle.status;
    let entry = &model.policy.registry;
    let details = [
        ("status", (status == ModelStatus::Deprecated).then(|| status.as_str())),
        ("build_version", entry.build_version.as_deref()),
        ("billing_unit", entry.billing_unit.map(BillingUnit::as_str)),
    ];
    details.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// The provider of a model that only a provider serves.
fn owner<'a>(caller: &'a Caller, name: &str) -> &'a str {
    let model = caller.routes().model(name).map(|candidate| &candidate.model);
    let provider = model.filter(|model| model.replicas.is_empty()).and_then(|model| model.provider.as_ref());
    provider.map_or(DEFAULT_OWNER, |provider| provider.as_str())
}

/// Liveness check.
pub fn health() -> Response<ResponseBody> {
    text(StatusCode::OK, "alive\n".to_owned())
}

/// Readiness check; the body gives the reason if the node is not ready.
pub fn ready(edge: &Edge) -> Response<ResponseBody> {
    let Some(why) = edge.why_not_ready() else { return text(StatusCode::OK, "ready\n".to_owned()) };
    text(StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n"))
}

/// `/readyz`, which also tells load balancers of a region's drain. An orchestrator would cut off the clients that still
/// arrive, so the kubelet and `portolan nodes probe` are not told.
pub fn probe(edge: &Edge, uri: &http::Uri, headers: &HeaderMap) -> Response<ResponseBody> {
    let agent = headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let ignores_drain = ["kube-probe/", "portolan/"].iter().any(|prefix| agent.starts_with(prefix))
        || edge_front::ingress::query(uri).any(|pair| pair == "exclude=drain");
    if !ignores_drain && edge.dispatcher.regions().is_drained() {
        return text(StatusCode::SERVICE_UNAVAILABLE, "the region is drained\n".to_owned());
    }
    ready(edge)
}

/// Metrics for a scraper.
pub fn metrics(edge: &Edge, headers: &HeaderMap) -> Result<Response<ResponseBody>, Rejection> {
    edge.reporter.metrics.update_gauges(&edge.node, &edge.admission);
    edge.dispatcher.update_gauges(&edge.node.metrics);
    let accept = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    let page = edge.node.metrics.exporter().render(accept).map_err(|_no_text| encoding_error())?;
    let mut response = Response::new(ResponseBody::buffered(Bytes::from(page.text)));
    let content_type = HeaderValue::from_static(page.content_type);
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    Ok(response)
}

fn encoding_error() -> Rejection {
    Rejection::new(Code::Internal, "This node could not encode its response.")
}

pub fn json(body: Bytes) -> Response<ResponseBody> {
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
