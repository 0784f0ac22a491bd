//! Protocols that are more than one request and its answer. A door reads its protocol and makes ordinary calls, each of which walks
//! the whole path: none decides anything about keys, limits or money.

mod chat_socket;
pub(crate) mod count_tokens;
mod files;
mod grpc;
pub(crate) mod info;
mod kserve;
mod realtime;
pub(crate) mod router;
pub(crate) mod stored;

use std::sync::Arc;

use base::{KeyHash, RequestId};
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::Method;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use http::request::Parts;

use crate::identity::{AuthError, Caller};
use crate::ingress::{CallTarget, ConnectionInfo, Endpoint, PathError, RequestBody, headers};
use crate::pipeline::arrival::{self, Arrival};
use crate::pipeline::services::Edge;
use crate::pipeline::{self, HandlerResult, idempotency};
use crate::rejection::Rejection;
use stored::StoredObjects;

/// The request by which a caller came.
#[derive(Debug)]
pub(crate) struct EndpointRequest {
    pub(crate) edge: Arc<Edge>,
    pub(crate) kept: Arc<StoredObjects>,
    pub(crate) request: RequestId,
    pub(crate) key: Result<KeyHash, AuthError>,
    pub(crate) connection: Arc<ConnectionInfo>,
    pub(crate) head: Parts,
}

impl EndpointRequest {
    pub(crate) async fn handle(self, endpoint: Endpoint, body: RequestBody) -> HandlerResult {
        match endpoint {
            Endpoint::ChatSocket => chat_socket::handle(self.without_idempotency_key()),
            Endpoint::Realtime => realtime::handle(self.without_idempotency_key()).await,
            Endpoint::Kserve => Ok(kserve::handle(&self, body)
                .await
                .unwrap_or_else(|rejection| self.count_rejection(rejection).into_kserve())),
            Endpoint::Grpc => grpc::handle(self, body).await,
            Endpoint::Files => files::files(&self, body).await,
            Endpoint::Batches => files::batches(&self, body).await,
            Endpoint::Resume => stored::resume(&self).await,
        }
    }

    /// Makes one call with the caller's key and headers.
    pub(crate) fn call(
        &self,
        request: RequestId,
        target: CallTarget,
        body: Bytes,
    ) -> BoxFuture<'static, HandlerResult> {
        let (edge, mut headers) = (Arc::clone(&self.edge), self.head.headers.clone());
        for framing_header in [CONTENT_TYPE, CONTENT_LENGTH, CONTENT_ENCODING] {
            headers.remove(framing_header);
        }
        let debug = headers::requests_debug(&headers, &self.head.uri);
        let arrival = arrival::arrive(&edge, request, self.key, target, &self.connection, headers);
        async move {
            pipeline::call(&edge, Arrival { debug, ..arrival? }, RequestBody::Buffered(Some(body))).await
        }
        .boxed()
    }

    /// The id of one more call.
    pub(crate) fn next_request_id(&self) -> RequestId {
        RequestId::new(self.edge.host.wall(), self.edge.rng.next_u128())
    }

    /// Who calls, by the configuration in force now.
    pub(crate) fn caller(&self) -> Result<Caller, Rejection> {
        let caller = self.edge.authenticate(self.key, &self.connection)?;
        self.connection.count_connection(&caller)?;
        Ok(caller)
    }

    /// The share of the caller's tenant in the room for bodies; the whole room while the caller is unknown.
    fn body_memory(&self) -> egress::MemoryBudget {
        let (bodies, caller) = (&self.edge.body_memory, self.edge.authenticate(self.key, &self.connection));
        caller.map_or_else(|_unknown| bodies.clone(), |caller| bodies.for_tenant(&caller.principal().tenant))
    }

    /// One idempotency key cannot stand for many calls.
    fn without_idempotency_key(mut self) -> Self {
        self.head.headers.remove(idempotency::HEADER);
        self
    }

    /// Of a rejection that the door tells in its own shape.
    fn count_rejection(&self, rejection: Rejection) -> Rejection {
        self.edge.metrics.rejected(rejection.code());
        rejection
    }

    fn require_method(&self, method: &'static Method) -> Result<(), PathError> {
        if self.head.method == method { Ok(()) } else { Err(PathError::MethodNotAllowed(method.as_str())) }
    }
}
