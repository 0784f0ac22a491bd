//! Response bodies: either buffered bytes or a stream of chunks.
//!
//! A stream is produced by one future that runs inside the body. It is polled only when the connection can take more,
//! which gives backpressure, and it is dropped with the connection, which gives cancellation. No task or channel sits
//! between an upstream's chunk and the client's socket.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body::{Body, Frame, SizeHint};
use hyper::upgrade::Upgraded;
use runtime::Lock;

use super::stalls::{BodyProducer, StallMonitor};

/// The way in which a streaming body ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyEnd {
    Complete,
    /// The body is incomplete. The connection or stream is reset, because the body cannot signal that itself.
    Aborted,
}

/// A response body ended before it was complete.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the response body was aborted")]
pub struct BodyAbortedError;

/// The body of a response to a client.
#[derive(Debug)]
pub struct ResponseBody(BodyKind);

/// The source of a response body's bytes.
#[derive(Debug)]
enum BodyKind {
    Buffered(Option<Bytes>),
    BodyStream(BodyStream),
    /// Messages and trailers; over HTTP/2 only.
    Grpc(Lock<tonic::body::Body>),
    /// No body: another protocol follows. HTTP/1.1 only.
    Upgrade(Lock<Option<UpgradeHandler>>),
}

/// Takes over a connection after `101 Switching Protocols`.
pub(super) struct UpgradeHandler(pub(super) Box<dyn FnOnce(Upgraded) -> BoxFuture<'static, ()> + Send>);

impl std::fmt::Debug for UpgradeHandler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Session")
    }
}

/// The reading end of a streamed response body.
#[derive(Debug)]
struct BodyStream {
    producer: Arc<BodyProducer>,
    slot: ChunkSlot,
    ended: bool,
}

/// Holds one chunk between the producer and the poll that takes it.
type ChunkSlot = Arc<Lock<Option<Bytes>>>;

/// The producing side of a streaming body.
#[derive(Debug)]
pub struct BodySender(ChunkSlot);

impl BodySender {
    /// Sends a chunk; resolves once the connection has taken it. Must be awaited before the next send.
    pub fn send(&self, chunk: Bytes) -> SendFuture<'_> {
        if !chunk.is_empty() {
            *self.0.lock() = Some(chunk);
        }
        SendFuture(&self.0)
    }
}

/// Resolves once a chunk was taken. Needs no waker, because the body polls its producer again after each chunk.
#[derive(Debug)]
pub struct SendFuture<'a>(&'a ChunkSlot);

impl Future for SendFuture<'_> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<()> {
        if self.0.lock().is_some() { Poll::Pending } else { Poll::Ready(()) }
    }
}

impl ResponseBody {
    /// A body that is already in memory.
    pub const fn buffered(bytes: Bytes) -> Self {
        Self(BodyKind::Buffered(Some(bytes)))
    }

    /// A body that `produce` sends chunk by chunk. `stall_monitor` cancels it if the client stops reading.
    pub fn streaming<F>(stall_monitor: &StallMonitor, produce: impl FnOnce(BodySender) -> F) -> Self
    where
        F: Future<Output = BodyEnd> + Send + 'static,
    {
        let slot = ChunkSlot::default();
        let work = produce(BodySender(Arc::clone(&slot)));
        Self(BodyKind::BodyStream(BodyStream {
            producer: stall_monitor.register(Box::pin(work)),
            slot,
            ended: false,
        }))
    }

    /// The body of a gRPC call.
    pub const fn grpc(body: tonic::body::Body) -> Self {
        Self(BodyKind::Grpc(Lock::new(body)))
    }

    /// No body: `session` takes over the connection and runs in its task, so it is counted and drained with the
    /// connection.
    pub fn upgrade<F: Future<Output = ()> + Send + 'static>(
        session: impl FnOnce(Upgraded) -> F + Send + 'static,
    ) -> Self {
        Self(BodyKind::Upgrade(Lock::new(Some(UpgradeHandler(Box::new(|upgraded| {
            Box::pin(session(upgraded))
        }))))))
    }

    pub(super) fn take_upgrade(&self) -> Option<UpgradeHandler> {
        if let BodyKind::Upgrade(session) = &self.0 { session.lock().take() } else { None }
    }

    /// The next chunk; `None` at the end.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>, BodyAbortedError> {
        std::future::poll_fn(|cx| self.poll_chunk(cx)).await.transpose()
    }

    /// Buffers the whole body within `memory`.
    pub async fn read_to_end(mut self, memory: &egress::MemoryBudget) -> Result<Bytes, BodyAbortedError> {
        if let Some(whole) = self.as_buffered() {
            return Ok(whole.clone());
        }
        let mut all = memory.buffer();
        while let Some(chunk) = self.next_chunk().await? {
            all.push(chunk).map_err(|_full| BodyAbortedError)?;
        }
        Ok(all.finish())
    }

    /// The whole body, if it is buffered.
    pub const fn as_buffered(&self) -> Option<&Bytes> {
        match &self.0 {
            BodyKind::Buffered(bytes) => bytes.as_ref(),
            BodyKind::BodyStream(_) | BodyKind::Grpc(_) | BodyKind::Upgrade(_) => None,
        }
    }

    /// Length in bytes, when known.
    pub fn known_len(&self) -> Option<usize> {
        match &self.0 {
            BodyKind::Buffered(bytes) => Some(bytes.as_ref().map_or(0, Bytes::len)),
            BodyKind::BodyStream(_) | BodyKind::Grpc(_) | BodyKind::Upgrade(_) => None,
        }
    }

    /// Polls for the next chunk; `None` at the end.
    pub fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyAbortedError>>> {
        match &mut self.0 {
            BodyKind::Buffered(bytes) => Poll::Ready(bytes.take().filter(|bytes| !bytes.is_empty()).map(Ok)),
            BodyKind::BodyStream(flow) => flow.poll_chunk(cx),
            BodyKind::Grpc(_) | BodyKind::Upgrade(_) => Poll::Ready(None),
        }
    }
}

impl BodyStream {
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyAbortedError>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        let ended = self.producer.poll(cx);
        let chunk = self.slot.lock().take();
        self.ended = ended.is_ready();
        match (ended, chunk) {
            (Poll::Pending, Some(chunk)) => {
                self.producer.delivered();
                Poll::Ready(Some(Ok(chunk)))
            }
            (Poll::Pending, None) => Poll::Pending,
            (Poll::Ready(_end), Some(last)) => Poll::Ready(Some(Ok(last))),
            (Poll::Ready(BodyEnd::Complete), None) => Poll::Ready(None),
            (Poll::Ready(BodyEnd::Aborted), None) => Poll::Ready(Some(Err(BodyAbortedError))),
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyAbortedError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyAbortedError>>> {
        if let BodyKind::Grpc(body) = &self.0 {
            return Pin::new(&mut *body.lock()).poll_frame(cx).map_err(|_status| BodyAbortedError);
        }
        self.poll_chunk(cx).map(|chunk| chunk.map(|result| result.map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            BodyKind::Buffered(bytes) => bytes.as_ref().is_none_or(Bytes::is_empty),
            BodyKind::BodyStream(flow) => flow.ended,
            BodyKind::Grpc(body) => body.lock().is_end_stream(),
            BodyKind::Upgrade(_) => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        self.known_len().map_or_else(SizeHint::default, |len| SizeHint::with_exact(len as u64))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn pieces_come_one_by_one_and_the_producer_waits_for_each() {
        let passed = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&passed);
        let mut body = ResponseBody::streaming(&StallMonitor::default(), |outlet| async move {
            outlet.send(Bytes::from_static(b"one")).await;
            seen.store(true, Ordering::Relaxed);
            outlet.send(Bytes::from_static(b"two")).await;
            BodyEnd::Complete
        });
        let first = body.frame().await.unwrap().unwrap().into_data().unwrap();
        assert_eq!((first.as_ref(), passed.load(Ordering::Relaxed)), (&b"one"[..], false));
        assert_eq!(body.collect().await.unwrap().to_bytes(), "two");
    }

    #[tokio::test]
    async fn a_broken_flow_is_an_error_and_dropping_it_drops_its_producer() {
        let broken = ResponseBody::streaming(&StallMonitor::default(), |_outlet| async { BodyEnd::Aborted });
        assert!(broken.collect().await.is_err());

        let held = Arc::new(());
        let inside = Arc::clone(&held);
        let mut body = ResponseBody::streaming(&StallMonitor::default(), |outlet| async move {
            let _inside = inside;
            outlet.send(Bytes::from_static(b"x")).await;
            std::future::pending().await
        });
        body.frame().await.unwrap().unwrap();
        drop(body);
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
