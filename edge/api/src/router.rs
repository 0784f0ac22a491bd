//! The HTTP router: sends each request to the pipeline or to its endpoint, and adds the headers that every response has.

use std::future::ready;
use std::sync::Arc;

use base::{KeyHash, RequestId};
use dialect::ClientApi;
use edge_front::identity::verifier::SentToken;
use edge_front::identity::{self, AuthError, Credential};
use edge_front::ingress::{
    self, CallKind, ConnectionInfo, Endpoint, PathError, PathMatch, RequestBody, ResponseBody,
    ResponseFuture, headers,
};
use edge_front::rejection::HandlerResult;
use edge_pipeline as pipeline;
use edge_pipeline::services::Edge;
use edge_route::arrival::origin::CallOrigin;
use edge_route::arrival::{Arrival, RequestHead};
use futures_util::FutureExt as _;
use http::header::{ALT_SVC, CONNECTION, HeaderValue};
use http::request::Parts;
use http::{HeaderName, Request, Response};

use crate::stored::{self, StoredObjects};
use crate::{EndpointRequest, cors, count_tokens, info};

const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// The request id header that clients of Anthropic's API read.
const REQUEST_ID: HeaderName = HeaderName::from_static("request-id");

/// One request's services, and the inputs of the headers that every response has.
struct Exchange {
    edge: Arc<Edge>,
    connection: Arc<ConnectionInfo>,
    id: RequestId,
    api: ClientApi,
    /// The value of `Access-Control-Allow-Origin`.
    origin: Option<HeaderValue>,
}

/// A request whose path has been matched.
struct MatchedRequest {
    head: Parts,
    body: RequestBody,
    path: Result<PathMatch, PathError>,
}

/// Routes one HTTP request to its endpoint. Every response, including an error, carries the request id.
///
/// Each kind of request gets a future of its own, so that a call does not allocate and copy the state of the others.
pub fn handle(
    edge: &Arc<Edge>,
    objects: &Arc<StoredObjects>,
    request: Request<RequestBody>,
    connection: &Arc<ConnectionInfo>,
) -> ResponseFuture {
    let id = RequestId::new(edge.host.wall(), edge.node.rng.next_u128());
    let (mut head, body) = request.into_parts();
    let deployment = ingress::resolve_alias(&mut head.uri);
    let origin = cors::allowed_origin(&edge.cors, &head);
    let form = ingress::form(&head.uri, &head.headers);
    let exchange =
        Exchange { edge: Arc::clone(edge), connection: Arc::clone(connection), id, api: form.api, origin };
    if let Some(response) = cors::preflight(&head, exchange.origin.is_some()) {
        return Box::pin(ready(Exchange { api: ClientApi::Openai, ..exchange }.finish(Ok(response))));
    }
    let mut path = ingress::check_header_size(&head, edge.node.limits.header_bytes).and_then(|()| {
        if edge.dispatcher.egress().has_sent(&head.headers) {
            return Err(PathError::Loop);
        }
        match ingress::match_endpoint(&head) {
            Some(endpoint) => Ok(PathMatch::Endpoint(endpoint)),
            None => ingress::match_path(&head.method, &head.uri, form, connection),
        }
    });
    if let (Ok(PathMatch::Call(target)), Some(model)) = (&mut path, deployment) {
        target.model = model;
    }
    // Only Gemini's API has keys in its URLs.
    let query = (form.api == ClientApi::Gemini).then(|| ingress::query(&head.uri)).into_iter().flatten();
    let credential = identity::extract_credential(&head.headers, query);
    let request = MatchedRequest { head, body, path };
    match credential {
        Ok(Credential::Key(key)) => exchange.route(objects, request, Ok(key), None),
        Ok(Credential::Token(token)) => {
            Box::pin(exchange.route_with_token(Arc::clone(objects), request, token))
        }
        Err(error) => exchange.route(objects, request, Err(error), None),
    }
}

impl Exchange {
    async fn route_with_token(
        self,
        objects: Arc<StoredObjects>,
        request: MatchedRequest,
        token: SentToken,
    ) -> Response<ResponseBody> {
        let client = self.connection.peer.as_ref().and_then(|peer| peer.address);
        let key = self.edge.token_verifier.resolve(&token, client, &self.edge.node.metrics).await;
        self.route(&objects, request, key, Some(token)).await
    }

    /// Routes a request whose credential stands for `key`.
    fn route(
        self,
        objects: &Arc<StoredObjects>,
        MatchedRequest { head, body, path }: MatchedRequest,
        mut key: Result<KeyHash, AuthError>,
        token: Option<SentToken>,
    ) -> ResponseFuture {
        let request = self.id;
        let connection = Arc::clone(&self.connection);
        let has_certificate = connection.peer.as_ref().is_some_and(|peer| peer.certificate.is_some());
        if has_certificate && cors::may_use_certificate(&self.edge.cors, &head) {
            key = self.edge.key_or_certificate(key, &connection);
        }
        let edge = &self.edge;
        let api = self.api;
        let handled = match path {
            Ok(PathMatch::Call(target)) => {
                let call = RequestHead { request, key, target, connection, headers: head.headers };
                match edge.arrive(call, CallOrigin::Client) {
                    Ok(mut arrival) => {
                        arrival.uri = head.uri;
                        return self.call(objects, arrival, body);
                    }
                    Err(rejection) => Err(rejection),
                }
            }
            Ok(PathMatch::Endpoint(endpoint)) => {
                let edge = Arc::clone(edge);
                let objects = Arc::clone(objects);
                let request = EndpointRequest { edge, objects, request, key, token, connection, head };
                return self.serve_endpoint(request, endpoint, body);
            }
            Ok(PathMatch::Models) => {
                return self.defer(move |edge| info::models(edge, key, &connection, api, &head.uri));
            }
            Ok(PathMatch::Metrics)
                if connection.metrics == edge_front::config::MetricsAccess::Direct
                    && ingress::is_forwarded(&head) =>
            {
                Err(PathError::NotFound.into())
            }
            Ok(PathMatch::Metrics) => return self.defer(move |edge| info::metrics(edge, &head.headers)),
            Ok(PathMatch::Model(name)) => info::model(edge, key, &connection, api, &name),
            Ok(PathMatch::Health) => Ok(info::health()),
            Ok(PathMatch::Ready) => Ok(info::probe(edge, &head.uri, &head.headers)),
            // An oversized token gets the response of every other bad token.
            Err(PathError::HeadersTooLarge { .. }) if matches!(key, Err(AuthError::InvalidToken(_))) => {
                Err(key.err().unwrap_or(AuthError::InvalidToken(None)).into())
            }
            Err(no_call) => Err(no_call.into()),
        };
        Box::pin(ready(self.log_and_finish(handled)))
    }

    fn call(
        self,
        objects: &Arc<StoredObjects>,
        mut arrival: Box<Arrival>,
        body: RequestBody,
    ) -> ResponseFuture {
        if arrival.target.verb == CallKind::CountTokens {
            return self.count_tokens(arrival, body);
        }
        let mut resumable = None;
        if arrival.has_options || arrival.uri.query().is_some() {
            arrival.debug = headers::requests_debug(&arrival.headers, &arrival.uri);
            let key = arrival.key.ok().filter(|_key| stored::is_resumable(&arrival.headers));
            resumable = key.map(|key| (Arc::clone(objects), key));
        }
        Box::pin(async move {
            let mut handled = pipeline::call(&self.edge, arrival, body).await;
            if let Some((objects, key)) = resumable {
                handled = handled.map(|response| stored::resumable(&objects, self.id, key, response));
            }
            // The pipeline records its own failures.
            self.finish(handled)
        })
    }

    #[inline(never)]
    fn count_tokens(self, arrival: Box<Arrival>, body: RequestBody) -> ResponseFuture {
        Box::pin(async move {
            let handled = count_tokens::handle(&self.edge, arrival, body).await;
            self.log_and_finish(handled)
        })
    }

    #[inline(never)]
    fn serve_endpoint(
        self,
        request: EndpointRequest,
        endpoint: Endpoint,
        body: RequestBody,
    ) -> ResponseFuture {
        Box::pin(request.handle(endpoint, body).map(move |handled| self.log_and_finish(handled)))
    }

    /// Builds a large response in the request's own task, so that the other streams of its connection do not wait.
    fn defer(self, respond: impl FnOnce(&Edge) -> HandlerResult + Send + 'static) -> ResponseFuture {
        Box::pin(async move {
            let handled = respond(&self.edge);
            self.log_and_finish(handled)
        })
    }

    #[inline(never)]
    fn log_and_finish(self, handled: HandlerResult) -> Response<ResponseBody> {
        if let Err(rejection) = &handled {
            self.edge.reporter.log_failure(self.id, rejection);
        }
        self.finish(handled)
    }

    /// Renders a rejection, and adds the common headers.
    fn finish(self, handled: HandlerResult) -> Response<ResponseBody> {
        let Self { edge, connection, id, api, origin } = self;
        let mut response = handled.unwrap_or_else(|rejection| {
            edge.node.metrics.record_rejection(rejection.code());
            rejection.response(api)
        });
        let headers = response.headers_mut();
        if let Some(origin) = origin {
            cors::allow(headers, origin);
        }
        if let Ok(id) = HeaderValue::from_bytes(&id.to_ascii()) {
            if api == ClientApi::Anthropic {
                headers.insert(REQUEST_ID, id.clone());
            }
            headers.insert(X_REQUEST_ID, id);
        }
        if connection.must_close() {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if let Some(alt_svc) = &connection.alt_svc {
            headers.insert(ALT_SVC, alt_svc.clone());
        }
        response
    }
}
