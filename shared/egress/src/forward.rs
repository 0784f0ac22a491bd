//! The client side of a call that is forwarded to another node's upstreams over the mesh.

pub(crate) mod chunks;
mod encoding;
pub(crate) mod errors;
pub(crate) mod memory;
pub(crate) mod progress;
pub(crate) mod queue;
pub(crate) mod server;
mod spare;
pub(crate) mod start_window;

use std::future::poll_fn;
use std::mem;
use std::pin::pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use base::Code;
use bytes::{Bytes, BytesMut};
use dialect::UpstreamApi;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryStreamExt as _};
use http::{HeaderMap, HeaderName, HeaderValue};
use json::framing::sse;
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError, MeshFrame};
use runtime::{AbortOnDrop, Host};
use tokio::sync::mpsc;
use wire::blocks::MIN_ENCODED_BYTES;
use wire::call::{AttemptNote, CallFailure, CallHead, CallTail, ReplyHead};
use wire::catalog::Operation;
use wire::control::StreamPurpose;
use wire::frame::{FrameKind, MAX_DATA};
use wire::ledger::Outcome;

use crate::call::source::{AttemptTimeouts, DeadlineTimer};
use crate::forward::encoding::BlockSender;
use crate::forward::progress::{CallProgress, PendingTail, TAIL_TIMEOUT};
use crate::forward::start_window::UnconfirmedBatch;
use crate::pool::EgressState;
use crate::transport::websocket::Uplink;
use crate::{CallError, CallResult, Egress, Payload, UpstreamBody, UpstreamResponse, target_of};

/// The serving node buffers an upload up to this size, so that it can retry it on several instances.
pub(crate) const MAX_REPLAYABLE_BYTES: u64 = 1 << 20;

/// Room for the headers of a response, with those that the edge adds.
const RESPONSE_HEADERS: usize = 24;

/// The time that a finished response has to end by itself after its client has left.
const END_GRACE: Duration = Duration::from_millis(300);

/// The response body of a forwarded call. The serving node enforces the idle timeout; this side enforces the call's
/// deadline and relies on the connection's liveness check.
#[derive(Debug)]
pub(crate) struct ForwardedBody {
    /// Held until the end, because dropping it resets the stream and cancels the call.
    sender: Option<FrameSender>,
    /// In a realtime session, a task owns the sender.
    uplink: Option<(Uplink, AbortOnDrop<FrameSender>)>,
    receiver: FrameReceiver,
    deadline: CallDeadline,
    /// An incomplete event that may continue in the next frame.
    partial: BytesMut,
    /// The last two items yielded. A usage chunk may follow the one with the finish reason.
    last: [Bytes; 2],
    stream: bool,
    target: UpstreamApi,
    end: Option<Result<CallTail, Code>>,
}

/// A forwarded call's timeouts and the timer that enforces its deadline.
struct CallDeadline {
    timer: DeadlineTimer,
    timeouts: AttemptTimeouts,
}

impl std::fmt::Debug for CallDeadline {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.timeouts.deadline)
    }
}

/// The time past a client's own deadline that a forwarded call waits for the serving node's report. The report says
/// whether the upstream was reached, which decides the bill.
pub(crate) const DEADLINE_GRACE: Duration = Duration::from_secs(1);

/// The time to reach another node. A client's lower connect timeout applies only to the upstream, so that it cannot
/// make a node seem unreachable.
pub fn link_timeout(call: &CallHead) -> Duration {
    let least = if call.shortened.connect { wire::catalog::Timeouts::default().connect_ms } else { 0 };
    Duration::from_millis(call.timeouts.connect_ms.max(least).into())
}

/// The time to get a stream to a node that is connected. A burst of calls waits here for further connections and their
/// stream limits, which take a busy node longer than a handshake.
pub fn stream_timeout(call: &CallHead) -> Duration {
    const BUSY_NODE_MS: u32 = 10_000;
    link_timeout(call).max(Duration::from_millis(call.timeouts.total_ms.min(BUSY_NODE_MS).into()))
}

impl Egress {
    /// Forwards `call` to the peer of `connection`. Dropping the response or this future resets the stream, which
    /// cancels the call there. A dropped future records in `progress` how far the call got; if the call was sent, the
    /// peer reports that.
    ///
    /// # Errors
    /// [`CallError`] if no response started: the peer's error, or that the peer was unreachable.
    pub fn forward<'a>(
        &'a self,
        connection: &'a MeshConnection,
        call: CallHead,
        body: Payload,
        progress: Option<&'a mut CallProgress>,
    ) -> BoxFuture<'a, CallResult> {
        self.forward_in_window(connection, call, body, progress, None)
    }

    /// As [`Self::forward`], for a call that has passed [`Self::enter_window`].
    pub fn forward_in_window<'a>(
        &'a self,
        connection: &'a MeshConnection,
        call: CallHead,
        body: Payload,
        progress: Option<&'a mut CallProgress>,
        batch: Option<UnconfirmedBatch>,
    ) -> BoxFuture<'a, CallResult> {
        Box::pin(async move { self.forward_call(connection, &call, body, progress, batch).await })
    }

    async fn forward_call(
        &self,
        connection: &MeshConnection,
        call: &CallHead,
        body: Payload,
        progress: Option<&mut CallProgress>,
        batch: Option<UnconfirmedBatch>,
    ) -> CallResult {
        // Enforce data residency by the peer's certificate, independently of routing.
        if !call.residency.allows(&connection.peer().region) {
            return Err(unreachable(false));
        }
        let host = &self.shared.host;
        let mut ongoing = CancelGuard { host, sent: false, streams: None, progress };
        let timeouts = AttemptTimeouts::new(call, host.now());
        let stream = call.stream && call.operation.uses_sse();
        let target = target_of(call.dialect);
        let opened = host.timeout(stream_timeout(call), connection.open(StreamPurpose::Call)).await;
        let Ok(Ok(streams)) = opened else {
            ongoing.disarm();
            return Err(unreachable(false));
        };
        let grace = if call.shortened.total { DEADLINE_GRACE } else { Duration::ZERO };
        let remaining = timeouts.deadline.since(host.now()) + grace;
        let streams = ongoing.streams.insert(streams);
        let begun = host
            .timeout(
                remaining,
                begin(&self.shared, connection, streams, (call, body), &mut ongoing.sent, batch),
            )
            .await;
        let Some((sender, receiver)) = ongoing.disarm() else {
            return Err(unreachable(true));
        };
        match begun {
            Err(runtime::Elapsed) => {
                Err(CallError::aborted(Code::DeadlineExceeded, "the request timed out", ongoing.sent))
            }
            Ok(Err(error)) => {
                tracing::debug!(peer = %connection.peer(), %error, "a forwarded call failed");
                Err(unreachable(ongoing.sent))
            }
            Ok(Ok(ForwardResult::Failed(failed))) => Err(failed),
            Ok(Ok(ForwardResult::Reply(head, notes))) => {
                let deadline = CallDeadline { timer: DeadlineTimer::new(host.clone()), timeouts };
                let partial = BytesMut::new();
                let last = [Bytes::new(), Bytes::new()];
                let (sender, uplink) = if call.operation == Operation::Realtime {
                    (None, Some(uplink(host, sender)))
                } else {
                    (Some(sender), None)
                };
                let body = ForwardedBody {
                    sender,
                    uplink,
                    receiver,
                    deadline,
                    partial,
                    last,
                    stream,
                    target,
                    end: None,
                };
                let status = head.status;
                let headers = headers(head.headers);
                let provider_key = head.provider_key;
                Ok(UpstreamResponse {
                    status,
                    headers,
                    body: UpstreamBody::forwarded(body),
                    provider_key,
                    replica: head.replica,
                    notes,
                })
            }
        }
    }
}

/// The serving node's response to a forwarded call: a response head or an error.
enum ForwardResult {
    Reply(ReplyHead, Vec<AttemptNote>),
    Failed(Box<CallError>),
}

/// Tracks a forwarded call until its result is known. A drop before that means that the client disconnected.
struct CancelGuard<'a> {
    host: &'a Host,
    /// Whether the whole request was sent. The peer contacts no upstream before that.
    sent: bool,
    streams: Option<(FrameSender, FrameReceiver)>,
    /// Receives the call's progress on cancellation.
    progress: Option<&'a mut CallProgress>,
}

impl CancelGuard<'_> {
    /// From here on, the call's result reports its progress.
    fn disarm(&mut self) -> Option<(FrameSender, FrameReceiver)> {
        if let Some(progress) = self.progress.take() {
            *progress = CallProgress::Unknown;
        }
        self.streams.take()
    }
}

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        let Some(progress) = self.progress.take() else { return };
        *progress = match self.streams.take() {
            // Reset only the sending direction, so that the tail can still arrive.
            Some((_reset, receiver)) if self.sent => {
                CallProgress::Pending(Box::new(PendingTail::new(self.host.clone(), receiver)))
            }
            Some(_) | None => CallProgress::not_started(),
        };
    }
}

async fn begin(
    shared: &EgressState,
    connection: &MeshConnection,
    streams: &mut (FrameSender, FrameReceiver),
    (call, body): (&CallHead, Payload),
    sent: &mut bool,
    batch: Option<UnconfirmedBatch>,
) -> Result<ForwardResult, MeshError> {
    if batch.is_some() {
        unless_stopped(streams.0.end(FrameKind::CONFIRM_START).await)?;
    }
    // The serving node buffers no larger body, so that is streamed like an upload.
    let parts = body.parts().filter(|_parts| body.size() <= shared.options.max_request as u64);
    let mut frame = match parts {
        Some(parts) if body.size() >= MIN_ENCODED_BYTES as u64 && encoding::is_distant(connection) => {
            Box::pin(BlockSender::new(shared, connection, call, parts).exchange(streams, sent)).await?
        }
        Some(_) | None => {
            unless_stopped(match parts {
                Some(parts) => send_parts(&mut streams.0, call, parts).await,
                None => Box::pin(send_upload(&mut streams.0, call, &body)).await,
            })?;
            *sent = true;
            None
        }
    };
    drop(body);
    let (sender, receiver) = streams;
    if frame.is_none() {
        frame = receiver.recv().await?;
    }
    drop(batch);
    if frame.as_ref().is_some_and(|frame| frame.kind == FrameKind::CONFIRM_START) {
        frame = receiver.recv().await?;
    }
    let mut notes: Vec<AttemptNote> = Vec::new();
    if let Some(noted) = frame.take_if(|frame| frame.kind == FrameKind::NOTES) {
        notes = noted.decode()?;
        frame = receiver.recv().await?;
    }
    match frame {
        Some(frame) if frame.kind == FrameKind::REPLY_HEAD => {
            Ok(ForwardResult::Reply(frame.decode()?, notes))
        }
        Some(frame) if frame.kind == FrameKind::FAILURE => {
            let failure: CallFailure = frame.decode()?;
            let tail: CallTail = receiver.expect(FrameKind::TAIL).await?;
            finish(sender, receiver);
            Ok(ForwardResult::Failed(Box::new(CallError { failure, tail, notes })))
        }
        other => Err(MeshError::Unexpected {
            expected: FrameKind::REPLY_HEAD,
            found: other.map(|frame| frame.kind),
        }),
    }
}

/// A node that rejects a call may stop reading early. Its response has the reason.
fn unless_stopped(sent: Result<(), MeshError>) -> Result<(), MeshError> {
    if matches!(sent, Err(MeshError::Stopped)) { Ok(()) } else { sent }
}

async fn send_parts(sender: &mut FrameSender, call: &CallHead, parts: &[Bytes]) -> Result<(), MeshError> {
    if let [whole] = parts
        && whole.len() < MIN_ENCODED_BYTES
    {
        let mut batch = sender.batch(whole.len());
        batch.message(FrameKind::CALL_HEAD, call)?;
        batch.body(whole)?;
        return sender.send_batch(batch).await;
    }
    sender.send(FrameKind::CALL_HEAD, call).await?;
    sender.send_parts(parts).await?;
    sender.end(FrameKind::MESSAGE_END).await
}

async fn send_upload(sender: &mut FrameSender, call: &CallHead, body: &Payload) -> Result<(), MeshError> {
    sender.send(FrameKind::CALL_HEAD, call).await?;
    if body.size() > MAX_REPLAYABLE_BYTES {
        sender.send(FrameKind::LENGTH, &body.size()).await?;
    }
    let mut pieces = body.chunks();
    while let Some(piece) = pieces.try_next().await.map_err(|error| MeshError::Closed(error.to_string()))? {
        sender.send_data(piece).await?;
    }
    sender.end(FrameKind::MESSAGE_END).await
}

/// Spawns a task that sends the client's session messages as data frames after the end of the request.
fn uplink(host: &Host, mut sender: FrameSender) -> (Uplink, AbortOnDrop<FrameSender>) {
    let (uplink, mut messages) = mpsc::channel(1);
    let sending = host.spawn("uplink", async move {
        while let Some(piece) = messages.recv().await
            && sender.send_data(piece).await.is_ok()
        {}
        sender
    });
    (uplink, sending.abort_on_drop())
}

impl ForwardedBody {
    pub(crate) fn uplink(&self) -> Option<Uplink> {
        self.uplink.as_ref().map(|(uplink, _sending)| uplink.clone())
    }

    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        while self.end.is_none() {
            let frame = {
                // The future is recreated for each poll. All state between polls is in the receiver.
                let mut receiving = pin!(self.receiver.recv());
                receiving.as_mut().poll(cx)
            };
            match frame {
                Poll::Ready(Ok(Some(frame))) => {
                    if let Some(item) = self.on_frame(frame) {
                        let [before, last] = &mut self.last;
                        *before = mem::replace(last, item.clone());
                        return Poll::Ready(Some(item));
                    }
                }
                Poll::Ready(Ok(None) | Err(_)) => self.finish(Err(Code::MeshUnreachable)),
                Poll::Pending => {
                    ready!(self.deadline.timer.poll_deadline(self.deadline.timeouts.deadline, cx));
                    self.finish(Err(Code::DeadlineExceeded));
                }
            }
        }
        Poll::Ready(None)
    }

    fn on_frame(&mut self, frame: MeshFrame) -> Option<Bytes> {
        match frame.kind {
            FrameKind::DATA => self.reassemble(frame.payload),
            FrameKind::COMPRESSED => {
                let Some(data) = delta::decompress(&frame.payload, MAX_DATA) else {
                    self.finish(Err(Code::MeshUnreachable));
                    return None;
                };
                self.reassemble(data.into())
            }
            FrameKind::TAIL => {
                let tail = frame.decode().map_err(|_malformed| Code::MeshUnreachable);
                self.finish(tail);
                None
            }
            // The end-of-body frame adds nothing to the tail.
            _end_or_newer => None,
        }
    }

    /// Yields only complete events. An event that fills its frame may continue in the next one.
    fn reassemble(&mut self, payload: Bytes) -> Option<Bytes> {
        let full = payload.len() == MAX_DATA;
        if self.partial.is_empty() && (!self.stream || !full || sse::ends_event(&payload)) {
            return Some(payload);
        }
        self.partial.extend_from_slice(&payload);
        let ended = !full || sse::ends_event(&self.partial);
        ended.then(|| mem::take(&mut self.partial).freeze())
    }

    fn finish(&mut self, end: Result<CallTail, Code>) {
        if let Some(mut sender) = self.sender.take()
            && end.is_ok()
        {
            finish(&mut sender, &mut self.receiver);
        }
        self.end = Some(end);
    }

    pub(crate) const fn has_ended(&self) -> bool {
        self.end.is_some()
    }

    /// Reads until the tail arrives. The call is cancelled by resetting only the sending direction, after which the
    /// serving node sends its tail. A finished response first gets [`END_GRACE`].
    pub(crate) async fn cancel(mut self: Box<Self>, mut unsent: impl FnMut(&Bytes)) -> CallTail {
        let host = self.deadline.timer.host().clone();
        let mut remaining = TAIL_TIMEOUT;
        if self.is_complete() {
            let _elapsed = host.timeout(END_GRACE, self.drain(&mut unsent)).await;
            remaining = remaining.saturating_sub(END_GRACE);
        }
        (self.sender, self.uplink) = (None, None);
        let _elapsed = host.timeout(remaining, self.drain(&mut unsent)).await;
        self.tail()
    }

    /// Waits for the tail, because a reset of the stream could overtake the frame.
    pub(crate) async fn detach(&mut self) {
        let host = self.deadline.timer.host().clone();
        let detaching = async {
            if let Some(sender) = &mut self.sender {
                drop(sender.end(FrameKind::DETACH).await);
            }
            while poll_fn(|cx| self.poll_next(cx)).await.is_some() {}
        };
        let _elapsed = host.timeout(TAIL_TIMEOUT, detaching).await;
    }

    async fn drain(&mut self, unsent: &mut impl FnMut(&Bytes)) {
        while let Some(item) = poll_fn(|cx| self.poll_next(cx)).await {
            unsent(&item);
        }
    }

    fn is_complete(&self) -> bool {
        self.stream && self.last.iter().rev().any(|events| self.target.has_stop_reason(events))
    }

    pub(crate) fn tail(&self) -> CallTail {
        let (outcome, code) = match &self.end {
            Some(Ok(tail)) => return tail.clone(),
            Some(Err(code)) => (Outcome::Cut, Some(*code)),
            None if self.is_complete() => (Outcome::Complete, None),
            None => (Outcome::CallerGone, Some(Code::CallerGone)),
        };
        CallTail::without_usage(outcome, code, true, Vec::new())
    }
}

/// Closes the sending direction cleanly. The error is ignored: it means that the peer already closed the stream.
fn finish(sender: &mut FrameSender, receiver: &mut FrameReceiver) {
    drop(sender.finish());
    read_end(receiver);
}

/// Reads the end of a stream if that has arrived. Otherwise QUIC would ask the peer to stop sending, which costs two packets.
fn read_end(receiver: &mut FrameReceiver) {
    drop(receiver.recv().now_or_never());
}

fn headers(pairs: Vec<(String, Vec<u8>)>) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(pairs.len().max(RESPONSE_HEADERS));
    for (name, value) in pairs {
        if let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), HeaderValue::try_from(value)) {
            headers.append(name, value);
        }
    }
    headers
}

impl CallError {
    /// Builds the error for an attempt aborted with `code`. `reached` is whether an upstream may have started
    /// processing.
    pub fn aborted(code: Code, message: &str, reached: bool) -> Box<Self> {
        let failure = CallFailure {
            code,
            message: message.to_owned(),
            upstream_status: None,
            body: None,
            retry_after_ms: None,
        };
        let tail = CallTail::without_usage(Outcome::Failed, Some(code), reached, Vec::new());
        Box::new(Self { failure, tail, notes: Vec::new() })
    }
}

fn unreachable(reached: bool) -> Box<CallError> {
    CallError::aborted(Code::MeshUnreachable, "the node that serves the model could not be reached", reached)
}
