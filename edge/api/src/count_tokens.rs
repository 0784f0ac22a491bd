//! The token counting endpoint: uses the model's tokenizer where it is known, and an estimate otherwise.
//!
//! Nothing is charged and no upstream is called. Each count is one request of zero tokens under the client's rate
//! limits; the model's limits do not apply.

use std::sync::Arc;

use dialect::ClientApi;
use edge_core::plan::ResolvedRoute;
use edge_front::ingress::{RequestBody, ResponseBody, headers};
use edge_front::rejection::{HandlerResult, Rejection};
use edge_front::tokenize::Sampling;
use edge_pipeline as pipeline;
use edge_pipeline::services::Edge;
use edge_route::arrival::Arrival;
use edge_route::convert::ParsedCall;
use edge_route::request::CallRequest;
use edge_route::routing::{self, RoutingContext};
use edge_stages::receive;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};

/// Handles a token count request.
///
/// # Errors
/// [`Rejection`], which is recorded like that of a call.
pub(crate) async fn handle(
    edge: &Arc<Edge>,
    arrival: Box<Arrival>,
    body: RequestBody,
) -> Result<Response<ResponseBody>, Rejection> {
    let mut request = edge.authenticate_call(arrival)?;
    edge.pacer.wait(&request).await?;
    let counted = count(edge, &mut request, body).await;
    counted.map_err(|rejection| edge.reporter.reject(&request, rejection))
}

async fn count(edge: &Arc<Edge>, request: &mut CallRequest, body: RequestBody) -> HandlerResult {
    let host = &edge.host;
    let admission = &edge.admission;
    let api = request.arrival.target.form.api;
    let _share = edge_call::admission::shares::count_call(&request.arrival.connection, &request.caller)?;
    let (_permits, allowance) = admission
        .check_caller_limits(&request.caller)
        .await
        .map_err(|denied| admission.refuse(request, denied))?;
    let CallRequest { arrival, caller, details } = request;
    let mut received =
        receive::read_call(&edge.uploads, &edge.responses, arrival, caller, body, details).await?;
    edge.guardrails.check(&edge.router, request, &mut received, || pipeline::call_runner(edge)).await?;
    let mut call = edge.router.apply_rules(request, received.call).await?;
    received.references.confine(&edge.router, request, &call);
    drop(received.content);
    let CallRequest { arrival, caller, details } = request;
    let first = routing::first_model(&RoutingContext::new(
        &edge.router,
        arrival,
        caller,
        &call,
        &details.route_trace,
    ))?;
    let model = &first.model;
    let counted = Box::new(ResolvedRoute::of_model(Arc::clone(&first)));
    call.count_tokens(&edge.node, caller, &counted, Sampling::Largest).await;
    let exact = edge.node.token_counter.tokenizer(model).is_some() && is_text(&call, model);
    let mut response = count_response(api, call.size(model).likely.0, exact);
    response.headers_mut().extend(allowance.headers(api, host.wall()));
    Ok(response)
}

/// Whether the input consists of text only.
fn is_text(call: &ParsedCall, model: &wire::catalog::Model) -> bool {
    let size = call.size(model);
    size.likely_is_complete && size.images == 0
}

fn count_response(api: ClientApi, tokens: u64, exact: bool) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::buffered(api.write_token_count(tokens).into()));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(headers::COUNT, HeaderValue::from_static(if exact { "counted" } else { "estimated" }));
    response
}
