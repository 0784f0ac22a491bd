//! How many tokens a call has, without making it: by the model's tokenizer where that is known, else an estimate.
//!
//! Nothing is charged, and no upstream is asked. The limits of rate of whoever asks apply, each count one request of no
//! tokens; the model's do not.

use std::sync::Arc;

use dialect::Api;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use wire::catalog::Operation;

use crate::identity::Caller;
use crate::ingress::{Answer, Upload, headers};
use crate::pipeline::admission;
use crate::pipeline::arrival::Arrival;
use crate::pipeline::convert::Call;
use crate::pipeline::observe::{Known, refusals};
use crate::pipeline::routing::NoRoute;
use crate::pipeline::services::Edge;
use crate::pipeline::upload::body;
use crate::rejection::Rejection;

/// The answer to a question for a count.
///
/// # Errors
/// [`Rejection`]: it is recorded as one of a call.
pub(crate) async fn answer(
    edge: &Arc<Edge>,
    arrival: Arrival,
    body: Upload,
) -> Result<Response<Answer>, Rejection> {
    let mut known = Known::default();
    let caller = match edge.caller(arrival.key, &arrival.via) {
        Ok(caller) => caller,
        Err(unknown) => return Err(refusals::refused(edge, &arrival, None, &known, unknown.into())),
    };
    known.identified = Some(edge.host.now());
    let counted = count(edge, &arrival, &caller, body, &mut known).await;
    counted.map_err(|rejection| refusals::refused(edge, &arrival, Some(&caller), &known, rejection))
}

async fn count(
    edge: &Arc<Edge>,
    arrival: &Arrival,
    caller: &Caller,
    body: Upload,
    known: &mut Known,
) -> Result<Response<Answer>, Rejection> {
    let (host, api) = (&edge.host, arrival.asks.form.api);
    let _share = arrival.via.count_call(caller)?;
    let (_passes, allowance) = admission::look(edge, caller).map_err(|denied| {
        edge.metrics.denied(&denied);
        known.limit = denied.limit();
        denied.told(host.now(), host.wall(), api)
    })?;
    let mut call = body::read(edge, arrival, caller, body, known).await?;
    let offer = caller.snapshot().offer(call.model()).cloned().ok_or(NoRoute::Unknown)?;
    if !caller.principal().may_ask(call.model()) {
        return Err(NoRoute::Forbidden.into());
    }
    call.count(&edge.counting, host, &offer).await;
    let mut models = offer.candidates().map(|candidate| &candidate.model);
    let model = models.find(|model| model.operations.contains(&Operation::Chat));
    let model = model.ok_or(NoRoute::Unsupported(Operation::Chat))?;
    let exact = edge.counting.tokenizer(model).is_some() && is_text(&call, model);
    let mut response = told(api, call.size(model).likely.0, exact);
    response.headers_mut().extend(allowance.headers(api, host.wall()));
    Ok(response)
}

/// Whether all of it is text.
fn is_text(call: &Call, model: &wire::catalog::Model) -> bool {
    let size = call.size(model);
    size.likely_is_whole && size.images == 0
}

fn told(api: Api, tokens: u64, exact: bool) -> Response<Answer> {
    let mut response = Response::new(Answer::whole(api.write_counted(tokens).into()));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(headers::COUNT, HeaderValue::from_static(if exact { "counted" } else { "estimated" }));
    response
}
