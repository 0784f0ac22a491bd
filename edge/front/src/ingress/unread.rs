//! Discards the unread rest of a request body before an early response, such as a 401, is sent.
//!
//! Dropping a body that is still arriving resets its HTTP/2 stream or closes its HTTP/1.1 connection. The protocols allow
//! that after a complete response, but many clients then report a failed upload instead of the response: curl 7.88 over
//! HTTP/2, and clients that read nothing until they have written everything.

use std::sync::Arc;
use std::time::Duration;

use ::http::header::{CONNECTION, CONTENT_TYPE, EXPECT};
use ::http::{Request, Response, StatusCode};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use runtime::{Host, Lock};

use super::{RequestBody, ResponseBody};

/// Most bytes that are discarded: twice the default limit of a body, so that most 413 responses arrive too.
const MAX_BYTES: u64 = 64 * 1024 * 1024;
/// Longest delay of a response.
const MAX_TIME: Duration = Duration::from_secs(5);
/// A client that sends nothing for this long gets its response at once. It exceeds an intercontinental round trip.
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// Receives the body of one request at a time, if its handler drops it unfinished. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct UnreadBody(Arc<Lock<Option<Incoming>>>);

/// An HTTP/1.1 or HTTP/2 request body.
#[derive(Debug)]
pub struct IncomingBody {
    /// `None` once the body has ended or broken.
    body: Option<Incoming>,
    unread: Option<UnreadBody>,
}

impl IncomingBody {
    pub(super) fn is_ended(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    /// The next chunk of data; trailers are dropped.
    pub(super) async fn next(&mut self) -> Result<Option<bytes::Bytes>, hyper::Error> {
        let Some(body) = &mut self.body else { return Ok(None) };
        let end = loop {
            match body.frame().await {
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        return Ok(Some(data));
                    }
                }
                Some(Err(error)) => break Err(error),
                None => break Ok(None),
            }
        };
        self.body = None;
        end
    }
}

impl Drop for IncomingBody {
    fn drop(&mut self) {
        if let Some(unread) = &self.unread
            && !self.is_ended()
        {
            *unread.0.lock() = self.body.take();
        }
    }
}

impl UnreadBody {
    /// Prepares a request for its handler.
    pub(super) fn watch(&self, request: Request<Incoming>) -> Request<RequestBody> {
        // Reading would send `100 Continue`, and a gRPC stream stays open until its response has arrived.
        let headers = request.headers();
        let client_waits = headers.contains_key(EXPECT)
            || headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        let unread = (!client_waits).then(|| self.clone());
        request.map(|body| RequestBody::Hyper(IncomingBody { body: Some(body), unread }))
    }

    /// The discarding of the rest of the body, if the handler left some and `response` should wait for it. It is boxed
    /// to keep the future of every request small.
    pub(super) fn discard(
        &self,
        response: &Response<ResponseBody>,
    ) -> Option<std::pin::Pin<Box<impl Future<Output = ()> + Send + use<>>>> {
        let body = self.0.lock().take()?;
        // A response that succeeded, timed out or frees its connection for another tenant does not wait.
        let is_urgent = response.status().is_success()
            || response.status() == StatusCode::REQUEST_TIMEOUT
            || response.headers().contains_key(CONNECTION);
        let host = runtime::current().filter(|_host| !is_urgent && body.size_hint().lower() <= MAX_BYTES)?;
        Some(Box::pin(async move {
            if host.timeout(MAX_TIME, read_to_end(&host, body)).await.is_err() {
                tracing::debug!("a rejected request's body did not end in time");
            }
        }))
    }
}

async fn read_to_end(host: &Host, mut body: Incoming) {
    let mut bytes = 0;
    while bytes <= MAX_BYTES
        && let Ok(Some(Ok(frame))) = host.timeout(MAX_PAUSE, body.frame()).await
    {
        bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
    }
}
