//! The token counting endpoint: uses the model's tokenizer where it is known, and an estimate otherwise.
//!
//! Nothing is charged and no upstream is called. Each count is one request of zero tokens under the client's rate
//! limits; the model's limits do not apply.

use std::sync::Arc;

use dialect::ClientApi;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use wire::catalog::Operation;

use crate::identity::Caller;
use crate::ingress::{RequestBody, ResponseBody, headers};
use crate::pipeline::admission;
use crate::pipeline::arrival::Arrival;
use crate::pipeline::convert::ParsedCall;
use crate::pipeline::observe::{RequestDetails, refusals};
use crate::pipeline::routing::{RouteError, rules};
use crate::pipeline::services::Edge;
use crate::pipeline::upload::body;
use crate::rejection::Rejection;

/// Handles a token count request.
///
/// # Errors
/// [`Rejection`], which is recorded like that of a call.
pub(crate) async fn handle(
    edge: &Arc<Edge>,
    mut arrival: Arrival,
    body: RequestBody,
) -> Result<Response<ResponseBody>, Rejection> {
    let mut details = RequestDetails::default();
    let caller = match edge.authenticate(arrival.key, &arrival.connection) {
        Ok(caller) => caller,
        Err(unknown) => {
            return Err(refusals::record_rejection(edge, &arrival, None, &details, unknown.into()));
        }
    };
    details.identified = Some(edge.host.now());
    let counted = count(edge, &mut arrival, &caller, body, &mut details).await;
    counted
        .map_err(|rejection| refusals::record_rejection(edge, &arrival, Some(&caller), &details, rejection))
}

async fn count(
    edge: &Arc<Edge>,
    arrival: &mut Arrival,
    caller: &Caller,
    body: RequestBody,
    details: &mut RequestDetails,
) -> Result<Response<ResponseBody>, Rejection> {
    let (host, api) = (&edge.host, arrival.target.form.api);
    let _share = arrival.connection.count_call(caller)?;
    let (_permits, allowance) = admission::check_caller_limits(edge, caller).map_err(|denied| {
        edge.metrics.denied(&denied);
        details.limit = denied.limit();
        denied.into_rejection(host.now(), host.wall(), api)
    })?;
    let received = body::read_call(edge, arrival, caller, body, details).await?;
    let (mut call, _references) = body::prepare_call(edge, arrival, caller, received, details).await?;
    let offer = call.offer(caller).cloned().ok_or(RouteError::ModelNotFound)?;
    if !caller.principal().may_use_model(call.model()) {
        return Err(RouteError::Forbidden.into());
    }
    rules::check(&call)?;
    let offer = caller.offers().filled(call.model(), &offer).map_err(RouteError::from)?;
    let offer = crate::pipeline::routing::last_resort::or_own(&offer, caller);
    if offer.candidates().all(|candidate| candidate.not_live.is_some()) {
        return Err(crate::pipeline::routing::access::not_live(offer).into());
    }
    call.count_tokens(&edge.token_counter, host, offer).await;
    let mut models =
        offer.candidates().filter(|candidate| candidate.not_live.is_none()).map(|candidate| &candidate.model);
    let model = models.find(|model| model.operations.contains(&Operation::Chat));
    let model = model.ok_or(RouteError::Unsupported(Operation::Chat))?;
    let exact = edge.token_counter.tokenizer(model).is_some() && is_text(&call, model);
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
