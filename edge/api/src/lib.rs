//! Endpoints whose protocol is more than one request and response. Each parses its protocol and makes ordinary calls
//! through the whole pipeline; none decides anything about keys, limits or billing.

mod chat_socket;
mod cors;
pub(crate) mod count_tokens;
pub mod feedback;
mod files;
mod grpc;
pub mod info;
mod key_info;
mod kserve;
mod mcp;
mod passthrough;
pub mod playground;
mod realtime;
mod registration;
pub mod responses;
pub mod router;
pub mod stored;
pub mod verification;

use std::sync::Arc;

use base::{KeyHash, RequestId};
use bytes::Bytes;
use edge_front::identity::verifier::SentToken;
use edge_front::identity::{AuthError, Caller};
use edge_front::ingress::idempotency_key::IDEMPOTENCY_KEY;
use edge_front::ingress::{CallTarget, ConnectionInfo, Endpoint, PathError, RequestBody, headers};
use edge_front::rejection::{HandlerResult, Rejection};
use edge_pipeline as pipeline;
use edge_pipeline::services::Edge;
use edge_route::arrival::RequestHead;
use edge_route::arrival::origin::CallOrigin;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::Method;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use http::request::Parts;

use stored::StoredObjects;

/// The HTTP request that opened an endpoint; calls made for it use its key and headers.
#[derive(Debug)]
pub struct EndpointRequest {
    pub edge: Arc<Edge>,
    pub objects: Arc<StoredObjects>,
    pub request: RequestId,
    pub key: Result<KeyHash, AuthError>,
    /// The JWT that `key` came from. A batch has none, and so outlives the token that created it.
    pub token: Option<SentToken>,
    pub connection: Arc<ConnectionInfo>,
    pub(crate) head: Parts,
}

impl EndpointRequest {
    pub async fn handle(self, endpoint: Endpoint, body: RequestBody) -> HandlerResult {
        match endpoint {
            Endpoint::ChatSocket => chat_socket::handle(self.without_idempotency_key()),
            Endpoint::Realtime => realtime::handle(self.without_idempotency_key()).await,
            Endpoint::Kserve => Ok(kserve::handle(&self, body)
                .await
                .unwrap_or_else(|rejection| self.count_rejection(rejection).into_kserve())),
            Endpoint::Grpc => grpc::handle(self, body).await,
            Endpoint::Feedback => feedback::handle(&self, body).await,
            Endpoint::Files => files::files(&self, body).await,
            Endpoint::Batches => files::batches(&self, body).await,
            Endpoint::StoredResponses => responses::handle(&self).await,
            Endpoint::Registration => Box::pin(registration::handle(&self, body)).await,
            Endpoint::Resume => stored::resume(&self).await,
            Endpoint::Mcp => mcp::handle(self, body).await,
            Endpoint::McpMetadata => mcp::metadata(&self),
            Endpoint::Passthrough => Box::pin(passthrough::handle(self, body)).await,
            Endpoint::KeyInfo => key_info::handle(&self).await,
        }
    }

    /// Makes one call with the client's key and headers.
    pub fn call(
        &self,
        request: RequestId,
        target: CallTarget,
        body: Bytes,
    ) -> BoxFuture<'static, HandlerResult> {
        self.call_from(CallOrigin::Endpoint, request, target, body)
    }

    fn call_from(
        &self,
        origin: CallOrigin,
        request: RequestId,
        target: CallTarget,
        body: Bytes,
    ) -> BoxFuture<'static, HandlerResult> {
        let user = origin.batch().and_then(|line| line.user);
        let edge = Arc::clone(&self.edge);
        let mut headers = self.head.headers.clone();
        for framing_header in [CONTENT_TYPE, CONTENT_LENGTH, CONTENT_ENCODING] {
            headers.remove(framing_header);
        }
        let debug = headers::requests_debug(&headers, &self.head.uri);
        let uri = self.head.uri.clone();
        let key = self.current_key();
        let connection = Arc::clone(&self.connection);
        let arrival = edge.arrive(RequestHead { request, key, target, connection, headers }, origin);
        let token = self.token.clone();
        async move {
            let mut arrival = arrival?;
            (arrival.debug, arrival.uri, arrival.token) = (debug, uri, token);
            arrival.attribution.default_user(user);
            pipeline::call_boxed(&edge, arrival, RequestBody::Buffered(Some(body))).await
        }
        .boxed()
    }

    /// Generates the id of another call.
    pub(crate) fn next_request_id(&self) -> RequestId {
        RequestId::new(self.edge.host.wall(), self.edge.node.rng.next_u128())
    }

    /// Authenticates the client against the current configuration.
    pub fn caller(&self) -> Result<Caller, Rejection> {
        let caller = self.edge.authenticate(self.current_key(), &self.connection)?;
        edge_call::admission::shares::count_connection(&self.connection, &caller)?;
        Ok(caller)
    }

    /// The client's key, unless it came from a token that has ended since.
    fn current_key(&self) -> Result<KeyHash, AuthError> {
        self.edge.token_verifier.confirm(self.key, self.token.as_ref())
    }

    /// The tenant's share of the body memory budget, or the whole budget if the client is unknown.
    fn body_memory(&self) -> egress::MemoryBudget {
        let bodies = &self.edge.node.body_memory;
        let caller = self.edge.authenticate(self.key, &self.connection);
        caller.map_or_else(|_unknown| bodies.clone(), |caller| bodies.for_tenant(&caller.principal().tenant))
    }

    /// One idempotency key cannot cover several calls.
    fn without_idempotency_key(mut self) -> Self {
        self.head.headers.remove(IDEMPOTENCY_KEY);
        self
    }

    /// Counts a rejection that the endpoint renders in its own format.
    fn count_rejection(&self, rejection: Rejection) -> Rejection {
        self.edge.node.metrics.record_rejection(rejection.code());
        rejection
    }

    fn require_method(&self, method: &'static Method) -> Result<(), PathError> {
        if self.head.method == method { Ok(()) } else { Err(PathError::MethodNotAllowed(method.as_str())) }
    }
}
