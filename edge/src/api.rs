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

use crate::identity::{Caller, Unknown};
use crate::ingress::{Asks, Entrance, NoCall, Upload, Via, headers};
use crate::pipeline::arrival::{self, Arrival};
use crate::pipeline::services::Edge;
use crate::pipeline::{self, Handled, idempotency};
use crate::rejection::Rejection;
use stored::Kept;

/// The request by which a caller came.
#[derive(Debug)]
pub(crate) struct Door {
    pub(crate) edge: Arc<Edge>,
    pub(crate) kept: Arc<Kept>,
    pub(crate) request: RequestId,
    pub(crate) key: Result<KeyHash, Unknown>,
    pub(crate) via: Arc<Via>,
    pub(crate) head: Parts,
}

impl Door {
    pub(crate) async fn enter(self, entrance: Entrance, body: Upload) -> Handled {
        match entrance {
            Entrance::ChatSocket => chat_socket::enter(self.of_many()),
            Entrance::Realtime => realtime::enter(self.of_many()).await,
            Entrance::Kserve => Ok(kserve::enter(&self, body)
                .await
                .unwrap_or_else(|rejection| self.counted(rejection).kserve())),
            Entrance::Grpc => grpc::enter(self, body).await,
            Entrance::Files => files::files(&self, body).await,
            Entrance::Batches => files::batches(&self, body).await,
            Entrance::Resume => stored::resume(&self).await,
        }
    }

    /// Makes one call with the caller's key and headers.
    pub(crate) fn call(&self, request: RequestId, asks: Asks, body: Bytes) -> BoxFuture<'static, Handled> {
        let (edge, mut headers) = (Arc::clone(&self.edge), self.head.headers.clone());
        for of_the_door in [CONTENT_TYPE, CONTENT_LENGTH, CONTENT_ENCODING] {
            headers.remove(of_the_door);
        }
        let debug = headers::asks_debug(&headers, &self.head.uri);
        let arrival = arrival::arrive(&edge, request, self.key, asks, &self.via, headers);
        async move { pipeline::call(&edge, Arrival { debug, ..arrival? }, Upload::Whole(Some(body))).await }
            .boxed()
    }

    /// The id of one more call.
    pub(crate) fn next_request(&self) -> RequestId {
        RequestId::new(self.edge.host.wall(), self.edge.dice.draw_wide())
    }

    /// Who calls, by the configuration in force now.
    pub(crate) fn caller(&self) -> Result<Caller, Rejection> {
        let caller = self.edge.caller(self.key, &self.via)?;
        self.via.count_connection(&caller)?;
        Ok(caller)
    }

    /// The share of the caller's tenant in the room for bodies; the whole room while the caller is unknown.
    fn bodies(&self) -> egress::Room {
        let (bodies, caller) = (&self.edge.bodies, self.edge.caller(self.key, &self.via));
        caller.map_or_else(|_unknown| bodies.clone(), |caller| bodies.share(&caller.principal().tenant))
    }

    /// One idempotency key cannot stand for many calls.
    fn of_many(mut self) -> Self {
        self.head.headers.remove(idempotency::HEADER);
        self
    }

    /// Of a rejection that the door tells in its own shape.
    fn counted(&self, rejection: Rejection) -> Rejection {
        self.edge.metrics.rejected(rejection.code());
        rejection
    }

    fn only(&self, method: &'static Method) -> Result<(), NoCall> {
        if self.head.method == method { Ok(()) } else { Err(NoCall::Method(method.as_str())) }
    }
}
