//! The HTTP router: sends each request to the pipeline or to its endpoint, and adds the headers that every response has.

use std::sync::Arc;

use base::RequestId;
use dialect::Api;
use http::header::{ALT_SVC, CONNECTION, HeaderValue};
use http::{HeaderName, Request, Response};

use crate::api::stored::{self, Kept};
use crate::api::{Door, count_tokens, info};
use crate::identity;
use crate::ingress::{self, Answer, Upload, Verb, Via, Wanted, headers};
use crate::pipeline;
use crate::pipeline::arrival::{self, Arrival};
use crate::pipeline::services::Edge;

const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// As clients of Anthropic's API know it.
const REQUEST_ID: HeaderName = HeaderName::from_static("request-id");

/// Handles one request, a call or a page. Whatever becomes of it, the answer names the request.
pub(crate) async fn handle(
    edge: Arc<Edge>,
    kept: Arc<Kept>,
    request: Request<Upload>,
    via: Arc<Via>,
) -> Response<Answer> {
    let id = RequestId::new(edge.host.wall(), edge.dice.draw_wide());
    let (head, body) = request.into_parts();
    let form = ingress::form(&head.uri, &head.headers);
    let wanted =
        ingress::bounded(&head, edge.guard.header_bytes).and_then(|()| match ingress::entrance(&head) {
            Some(entrance) => Ok(Wanted::Door(entrance)),
            None => ingress::wanted(&head.method, &head.uri, form, &via),
        });
    // Only Gemini's API has keys in its URLs.
    let query = ingress::query(&head.uri).filter(|_pair| form.api == Api::Gemini);
    let key = identity::sent(&head.headers, query);
    let handled = match wanted {
        Ok(Wanted::Call(asks)) => {
            let (debug, verb) = (headers::asks_debug(&head.headers, &head.uri), asks.verb);
            let resumable = key.ok().filter(|_key| stored::is_resumable(&head.headers));
            match arrival::arrive(&edge, id, key, asks, &via, head.headers) {
                Ok(arrival) if verb == Verb::Count => count_tokens::answer(&edge, arrival, body).await,
                Ok(arrival) => pipeline::call(&edge, Arrival { debug, sees_head: true, ..arrival }, body)
                    .await
                    .map(|response| match resumable {
                        Some(key) => stored::resumable(&kept, id, key, response),
                        None => response,
                    }),
                Err(rejection) => Err(rejection),
            }
        }
        Ok(Wanted::Door(entrance)) => {
            let door = Door { edge: Arc::clone(&edge), kept, request: id, key, via: Arc::clone(&via), head };
            Box::pin(door.enter(entrance, body)).await
        }
        Ok(Wanted::Models) => info::models(&edge, key, form.api),
        Ok(Wanted::Model(name)) => info::model(&edge, key, form.api, &name),
        Ok(Wanted::Health) => Ok(info::health()),
        Ok(Wanted::Ready) => Ok(info::ready(&edge)),
        Ok(Wanted::Metrics) => info::metrics(&edge, &head.headers),
        Err(no_call) => Err(no_call.into()),
    };
    let mut response = handled.unwrap_or_else(|rejection| {
        edge.metrics.rejected(rejection.code());
        rejection.response(form.api)
    });
    let headers = response.headers_mut();
    if let Ok(id) = HeaderValue::try_from(id.to_string()) {
        if form.api == Api::Anthropic {
            headers.insert(REQUEST_ID, id.clone());
        }
        headers.insert(X_REQUEST_ID, id);
    }
    if via.must_close() {
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
    }
    if let Some(alt_svc) = &via.alt_svc {
        headers.insert(ALT_SVC, alt_svc.clone());
    }
    response
}
