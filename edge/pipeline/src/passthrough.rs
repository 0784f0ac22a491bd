//! A request on a passthrough route. It passes the stages of a model's call that need not read its body, and goes to
//! one upstream with one key. Only a GET is sent again once the upstream may have it.

mod target;

use std::pin::pin;
use std::time::Duration;

use base::Code;
use bytes::Bytes;
use dialect::ClientApi;
use edge_call::admission::AdmissionPermit;
use edge_call::dispatch::{RemainingBody, StartedResponse};
use edge_call::observe::PendingRequest;
use edge_call::settle::CallState;
use edge_core::plan::{ModelRole, TargetAttempt};
use edge_front::identity::Caller;
use edge_front::ingress::RequestBody;
use edge_front::ingress::event_stream::is_event_stream;
use edge_front::rejection::{HandlerResult, Rejection};
use edge_route::arrival::Arrival;
use edge_route::convert::ParsedCall;
use edge_route::convert::mcp::McpSender;
use edge_route::destination::{self, Approach, Clearance, Denial, NameError, Scenario, Sender};
use edge_route::request::CallRequest;
use edge_route::routing::{CallRoute, RouteError};
use edge_route::upload::read_body;
use edge_stages::cache::CachedResponse;
use edge_stages::guardrails::CallPolicy;
use edge_stages::idempotency::{self, ClaimOutcome};
use egress::UpstreamResponse;
use egress::call::passthrough::is_request_header;
use http::Method;
use wire::call::{CallHead, CallPurpose, KeyChoice, RequestLine};
use wire::catalog::{Model, Operation};
use wire::ledger::Outcome;

use super::OptionalStages;
use super::respond::{self, Dispatched, StreamStages};
use super::services::Edge;

/// A longer response is streamed.
const MAX_BUFFERED_BYTES: usize = 128 * 1024;

/// A request that the route's list and the caller's policies allow.
struct ListedRequest {
    name: String,
    line: RequestLine,
    /// The method and the pattern, for receipts.
    label: String,
    keys: KeyChoice,
    route: CallRoute,
}

/// The source of an accepted request's response.
enum Accepted {
    Upstream(Box<(ListedRequest, ParsedCall, AdmissionPermit)>),
    Repeat(Box<CachedResponse>),
}

/// Runs the stages, in order.
pub async fn call(edge: &Edge, arrival: Box<Arrival>, method: &Method, body: RequestBody) -> HandlerResult {
    let mut request = edge.authenticate_call(arrival)?;
    let mut optional = OptionalStages::default();
    edge.pacer.wait(&request).await?;
    request.attribute_to_token_user();
    edge.reporter.sample(&mut request);
    let pending = PendingRequest::new(&edge.reporter, &mut request);
    let accepted = Box::pin(accept(edge, &mut *pending.request, method, body, &mut optional)).await;
    let (mut listed, call, permit) = match pending.decide(accepted) {
        Ok(Accepted::Upstream(admitted)) => *admitted,
        Ok(Accepted::Repeat(first)) => return Ok(idempotency::replay(&edge.reporter, &request, *first)),
        Err(rejection) => return optional.finish(Err(rejection)).await,
    };
    let (mut state, headers) = edge.settlement.open(request, &call, permit, optional.hooks());
    state.set_tool(Some(&listed.label));
    let result = Box::pin(dispatch(edge, &mut listed, call.client_body().clone(), &mut state)).await;
    let stages = StreamStages { guard: None, continuer: None };
    let dispatched = Dispatched { result: result.map_err(Into::into), state, stages };
    let result = respond::start_response(&edge.node, dispatched);
    optional.finish(result.map(|response| headers.add_to(response))).await
}

async fn accept(
    edge: &Edge,
    request: &mut CallRequest,
    method: &Method,
    body: RequestBody,
    optional: &mut OptionalStages,
) -> Result<Accepted, Rejection> {
    request.arrival.share =
        edge_call::admission::shares::count_call(&request.arrival.connection, &request.caller)?;
    request.read_overrides()?;
    let mut listed = resolve(edge, request, method)?;
    optional.policy = CallPolicy::for_log(&edge.guardrails, &request.arrival, &request.caller, &listed.name);
    request.details.policy = optional.policy.clone().map(|policy| policy as _);
    optional.policy.iter().try_for_each(|policy| policy.check_passthrough())?;
    let body = {
        let reading = pin!(read_body(&edge.node, &request.caller, &request.arrival.headers, body));
        edge.admission.read_under_limits(&request.caller, ClientApi::Openai, reading).await?
    };
    if request.arrival.idempotency_key.is_some() {
        let hashed = body.clone();
        let hash = edge.node.host.compute_if_large(hashed.len(), move || blake3::hash(&hashed)).await?;
        let content = format!("{} {method} {} {hash}", listed.name, listed.line.target);
        match edge.idempotency.claim(request, &content.into()).await? {
            ClaimOutcome::NoKey => {}
            ClaimOutcome::First(claim) => optional.claim = Some(claim),
            ClaimOutcome::Repeat(first) => {
                return edge
                    .admission
                    .admit_replay(request)
                    .await
                    .map(|()| Accepted::Repeat(Box::new(first)));
            }
        }
    }
    optional.policy.iter().for_each(|policy| policy.log_passthrough(Some(&body), false));
    optional.clearance = Clearance::if_repeatable(request, &listed.name);
    let mut call = ParsedCall::unread(&request.arrival.target, &listed.name, body);
    let permit = edge.admission.admit(request, &mut call, &mut listed.route).await?;
    Ok(Accepted::Upstream(Box::new((listed, call, permit))))
}

/// Finds the route and its entry, and checks the route as a destination. Another tenant's route does not exist.
fn resolve(edge: &Edge, request: &mut CallRequest, method: &Method) -> Result<ListedRequest, Rejection> {
    let CallRequest { arrival, caller, details } = request;
    let (name, path) = target::split(&arrival.uri).ok_or_else(no_route)?;
    let named = destination::find_name(caller, &name).map_err(|error| match error {
        NameError::NotFound => no_route(),
        NameError::Forbidden => forbidden("is outside the `models` of the key"),
    })?;
    let candidate = caller.routes().model(&name).ok_or_else(no_route)?;
    let settings = candidate.model.policy.passthrough.as_ref().ok_or_else(no_route)?;
    details.requested_model = Some(candidate.model.name.clone());
    let entry = settings
        .find(method.as_str(), &path)
        .ok_or_else(|| forbidden("does not list this method and path"))?;
    let line = RequestLine {
        method: method.to_string(),
        target: target::with_query(path, &arrival.uri)?,
        replica: None,
    };
    let priced = candidate.priced_per_call(entry.price);
    let scenario = Scenario::Named(arrival.attribution.scenario.as_ref());
    let sender = Sender { caller, name: &name, scenario, call: None };
    let upstream = match sender.check(&priced, Approach::new(named, ModelRole::Target, &priced)) {
        Ok(upstream) => upstream,
        Err(Denial::Residency) => return Err(RouteError::OutsideResidency(caller.residency().clone()).into()),
        Err(Denial::NoClientCredential) => return Err(RouteError::NoClientCredential.into()),
        Err(denial) => return Err(forbidden(&denial.to_string())),
    };
    let payers = destination::payers(caller, &arrival.attribution, std::iter::once(upstream));
    let mut route =
        CallRoute::to_server(&edge.node, upstream, Operation::Passthrough, caller.residency(), payers);
    route.pin_to(arrival.overrides.region().cloned());
    let keys = only_key(caller, &candidate.model, settings.key.as_ref());
    Ok(ListedRequest { label: format!("{method} {}", entry.path), name, line, keys, route })
}

/// Excludes all of the provider's keys but the `named` one or else the first.
fn only_key(caller: &Caller, model: &Model, named: Option<&base::Name>) -> KeyChoice {
    let provider = model.provider.as_ref().and_then(|name| caller.snapshot().catalog().providers.get(name));
    let mut excluded: Vec<_> =
        provider.iter().flat_map(|one| &one.keys).map(|key| key.name.clone()).collect();
    let own = named.or_else(|| excluded.first()).cloned();
    excluded.retain(|key| Some(key) != own.as_ref());
    KeyChoice { preferred: Vec::new(), excluded }
}

async fn dispatch(
    edge: &Edge,
    listed: &mut ListedRequest,
    body: Bytes,
    state: &mut CallState,
) -> Result<StartedResponse, Rejection> {
    let ListedRequest { name, line, keys, route, .. } = listed;
    let open = state.view().ok_or_else(no_route)?;
    let principal = open.caller.principal();
    let arrival = &open.arrival;
    let sender = McpSender {
        caller: None,
        request: arrival.request,
        tenant: principal.tenant.clone(),
        key: principal.key.clone(),
        priority: principal.priority.max(arrival.attribution.priority),
        weight: principal.weight,
        residency: open.caller.residency().clone(),
    };
    let mut headers = egress::call::headers::for_upstream(&arrival.headers);
    let of_route = arrival.headers.iter().filter(|(name, _value)| is_request_header(name.as_str()));
    headers.extend(of_route.map(|(name, value)| (name.to_string(), value.as_bytes().to_vec())));
    let overrides = arrival.overrides.clone();
    let started = arrival.started;
    let runs_once = line.method != "GET";
    let may_retain = arrival.allows_retention(&open.caller, body.len() as u64);
    let credential = open.caller.routes().model(name).and_then(|model| open.caller.credential_at(model));
    let head = |attempt: &TargetAttempt, elapsed: Duration, queue_timeout: Duration| {
        let mut head = CallHead {
            operation: Operation::Passthrough,
            headers: headers.clone(),
            keys: keys.clone(),
            may_retain,
            credential: credential.clone(),
            purpose: CallPurpose::Passthrough(Box::new(line.clone())),
            ..sender.head(attempt, attempt.candidate.model.timeouts, elapsed, queue_timeout)?
        };
        overrides.apply_timeouts(&mut head, edge.host.now().since(started)).ok()?;
        Some(head)
    };
    match edge.dispatcher.dispatch_unread(&head, body, runs_once, route, Some(&mut *state)).await {
        Ok((response, _path)) => Ok(read_start(response, state).await),
        Err(failed) => {
            if runs_once && failed.tail.reached_upstream {
                state.on_attempt_failed(&failed);
            }
            Err(failed.failure.into())
        }
    }
}

/// Buffers a short response, so that it has a length and a cost. Events are sent as they arrive.
async fn read_start(response: UpstreamResponse, state: &mut CallState) -> StartedResponse {
    let UpstreamResponse { status, headers, mut body, provider_key, .. } = response;
    state.set_provider_key(provider_key);
    state.waive_if_refused(status);
    let mut start = Vec::new();
    let mut is_complete = false;
    while start.len() < MAX_BUFFERED_BYTES && !is_event_stream(&headers) {
        let Some(chunk) = body.next().await else {
            is_complete = body.tail().outcome == Outcome::Complete;
            break;
        };
        start.extend_from_slice(&chunk);
    }
    let rest = if is_complete { RemainingBody::Ended(body.tail()) } else { RemainingBody::Streaming(body) };
    StartedResponse { status, headers, start: start.into(), rest, translator: None }
}

fn no_route() -> Rejection {
    Rejection::new(
        Code::NotFound,
        "Your tenant has no passthrough route of this name. The path is /passthrough/NAME/PATH.",
    )
}

fn forbidden(reason: &str) -> Rejection {
    Rejection::new(
        Code::Forbidden,
        format!("The passthrough route {reason}. Ask your operator to allow the request."),
    )
}
