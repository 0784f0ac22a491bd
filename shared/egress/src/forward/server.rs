//! The server side of a call that another node forwarded over the mesh.

use std::future::poll_fn;
use std::task::Poll;

use base::Code;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError};
use telemetry::metrics::LinkMetrics;
use tokio::sync::mpsc;
use wire::blocks::MIN_ENCODED_BYTES;
use wire::call::{AttemptNote, CallHead, CallTail, ReplyHead};
use wire::catalog::Operation;
use wire::frame::FrameKind;

use crate::call::background::AccountClient;
use crate::forward::progress::{CallProgress, cancelled_tail};
use crate::forward::{encoding, read_end};
use crate::pool::EgressState;
use crate::spans::ServerSpan;
use crate::{CallError, Egress, Payload, UpstreamBody, UpstreamResponse};

/// The message of a forwarded call that was shed, by its sender or by the serving node.
pub const NO_PROCESSOR_TIME: &str =
    "the node that serves the model has no processor time for more requests; try again shortly";

/// Retry hint. It is short because other nodes can serve at once, and this node cannot know when it will be replaced.
const RETRY_AFTER_MS: u32 = 1_000;

/// Receives data that arrives while the call is being served: a large body, or the client's messages in a realtime
/// session.
type InboundSender = mpsc::Sender<Bytes>;

/// The body of a forwarded call.
struct ReceivedBody {
    payload: Payload,
    inbound: Option<InboundSender>,
    /// Whether it came in blocks. The sender is then distant, even if the last hop of its detour is not.
    was_encoded: bool,
}

/// Serves one call, forwarded over `connection`, from this node's upstreams. A stream reset by the caller cancels the
/// upstream request at any point, and no upstream is contacted once the caller has timed this node out. A reset call
/// still gets its tail, in case the caller is still reading.
///
/// # Errors
/// [`MeshError`] if the peer violated the protocol or disconnected. The call is cancelled.
pub fn serve_forwarded<'a>(
    egress: &'a Egress,
    connection: &'a MeshConnection,
    mut sender: FrameSender,
    mut receiver: FrameReceiver,
) -> BoxFuture<'a, Result<(), MeshError>> {
    Box::pin(async move {
        let (mut call, confirms_start) = match head(&mut receiver).await {
            Err(MeshError::Reset) => return close(&mut sender, &cancelled_tail(false, Vec::new())).await,
            read => read?,
        };
        let server_span = ServerSpan::begin(egress, &mut call);
        let tail = serve(egress, call, confirms_start, connection, (&mut sender, &mut receiver)).await?;
        if let Some(mut server_span) = server_span {
            server_span.set_result(tail.code);
        }
        close(&mut sender, &tail).await?;
        read_end(&mut receiver);
        Ok(())
    })
}

/// Reads a call's head, and whether its sender wants to know when it starts.
async fn head(receiver: &mut FrameReceiver) -> Result<(Box<CallHead>, bool), MeshError> {
    match receiver.recv().await? {
        Some(frame) if frame.kind == FrameKind::CALL_HEAD => Ok((frame.decode()?, false)),
        Some(frame) if frame.kind == FrameKind::CONFIRM_START => {
            Ok((receiver.expect(FrameKind::CALL_HEAD).await?, true))
        }
        other => Err(MeshError::Unexpected {
            expected: FrameKind::CALL_HEAD,
            found: other.map(|frame| frame.kind),
        }),
    }
}

async fn serve(
    egress: &Egress,
    call: Box<CallHead>,
    confirms_start: bool,
    connection: &MeshConnection,
    (sender, receiver): (&mut FrameSender, &mut FrameReceiver),
) -> Result<CallTail, MeshError> {
    let shared = &*egress.shared;
    let ReceivedBody { payload: body, inbound, was_encoded } =
        match body(shared, &call, sender, receiver).await {
            Ok(Ok(received)) => received,
            Ok(Err(refused)) => return send_failure(sender, refused).await,
            Err(error) => return tail_after_reset(error, CallProgress::not_started()).await,
        };
    let is_audio = matches!(call.operation, Operation::Realtime | Operation::Speech);
    // Flow control counts compressed bytes, so a compressed stream would run far ahead of a stalled client.
    let compresses = !is_audio && !call.stream && (was_encoded || encoding::is_distant(connection));
    let stopped = sender.stopped();
    // Checked before each step of the call: after a process stall, nothing else reveals that the caller timed out.
    let given_up = poll_fn(|_cx| connection.check_alive().map_or_else(Poll::Ready, |()| Poll::Pending));
    let mut progress = CallProgress::not_started();
    let exchange = tokio::select! {
        biased;
        error = given_up => return Err(error),
        () = stopped => return Err(MeshError::Stopped),
        error = wait_for_reset(receiver, inbound.as_ref(), None) => return tail_after_reset(error, progress).await,
        exchange = async {
            connection.wait_for_cancellations().await;
            serve_in_turn(egress, call, body, &mut progress, confirms_start.then_some(&mut *sender)).await
        } => exchange,
    };
    match exchange {
        Ok(reply) => {
            let inbound = inbound.or_else(|| reply.body.uplink());
            relay_response(sender, receiver, reply, inbound, compresses.then_some(&shared.options.link)).await
        }
        Err(failed) => send_failure(sender, failed).await,
    }
}

/// Serves a call when the node has processor time for it. Its body is read before that, because unread data would use up the
/// flow control window that it shares with control traffic.
async fn serve_in_turn(
    egress: &Egress,
    call: Box<CallHead>,
    body: Payload,
    progress: &mut CallProgress,
    confirm_to: Option<&mut FrameSender>,
) -> crate::CallResult {
    let gate = &egress.shared.options.cpu_gate;
    if !(gate.try_pass() || gate.wait(&call.tenant, call.weight, call.priority).await) {
        return Err(no_processor_time());
    }
    if let Some(sender) = confirm_to
        && let Err(error) = sender.end(FrameKind::CONFIRM_START).await
    {
        return Err(rejection(Code::MeshUnreachable, &error.to_string(), None));
    }
    egress.serve(*call, body, Some(progress)).await
}

/// Rejects a forwarded call because this node is draining. Nothing was served, so the sender can retry elsewhere.
///
/// # Errors
/// [`MeshError`] if the peer disconnected.
pub async fn reject_draining(mut sender: FrameSender) -> Result<(), MeshError> {
    let message = "The node that serves the model is shutting down. Retry the request shortly.";
    let tail = send_failure(&mut sender, rejection(Code::Draining, message, Some(RETRY_AFTER_MS))).await?;
    close(&mut sender, &tail).await
}

/// Reads the request body, or returns the reason to reject it.
async fn body(
    shared: &EgressState,
    call: &CallHead,
    sender: &mut FrameSender,
    receiver: &mut FrameReceiver,
) -> Result<Result<ReceivedBody, Box<CallError>>, MeshError> {
    let mut body = shared.options.bodies.for_tenant(&call.tenant).buffer();
    let max_len = shared.options.max_request;
    let was_encoded = loop {
        let frame = receiver.recv().await?.ok_or(MeshError::Reset)?;
        let data = match frame.kind {
            FrameKind::DATA if body.len().saturating_add(frame.payload.len()) > max_len => {
                return Ok(Err(too_large()));
            }
            FrameKind::DATA => frame.payload,
            FrameKind::BLOCKS if body.is_empty() => {
                let len: usize = frame.decode()?;
                if len > max_len {
                    return Ok(Err(too_large()));
                }
                if body.reserve(len).is_err() {
                    return Ok(Err(no_memory()));
                }
                Box::pin(encoding::receive_blocks(&shared.chunks, call, len, sender, receiver)).await?
            }
            FrameKind::LENGTH if body.is_empty() => {
                let (inbound, pieces) = mpsc::channel(1);
                let payload = Payload::incoming(frame.decode()?, pieces);
                return Ok(Ok(ReceivedBody { payload, inbound: Some(inbound), was_encoded: false }));
            }
            FrameKind::MESSAGE_END => break false,
            other => return Err(MeshError::Unexpected { expected: FrameKind::DATA, found: Some(other) }),
        };
        if body.push(data).is_err() {
            return Ok(Err(no_memory()));
        }
        if frame.kind == FrameKind::BLOCKS {
            break true;
        }
    };
    Ok(Ok(ReceivedBody { payload: body.finish().into(), inbound: None, was_encoded }))
}

/// Waits until the caller cancels the call, and meanwhile passes its data to `inbound` with backpressure. A clean end
/// of the stream is not a cancellation. Cancel safe.
async fn wait_for_reset(
    receiver: &mut FrameReceiver,
    inbound: Option<&InboundSender>,
    background: Option<&AccountClient>,
) -> MeshError {
    loop {
        let permit = match inbound {
            Some(inbound) => inbound.reserve().await.ok(),
            None => None,
        };
        match receiver.recv().await {
            Ok(Some(frame)) if frame.kind == FrameKind::DATA => {
                if let Some(permit) = permit {
                    permit.send(frame.payload);
                }
            }
            Ok(Some(frame)) if frame.kind == FrameKind::DETACH => {
                if let Some(client) = background {
                    client.detach();
                }
                return MeshError::Reset;
            }
            // A newer caller may send other frames. None of them cancels the call.
            Ok(Some(_frame)) => {}
            Ok(None) => std::future::pending().await,
            Err(error) => {
                background
                    .filter(|_client| !matches!(error, MeshError::Reset))
                    .inspect(|client| client.on_link_lost());
                return error;
            }
        }
    }
}

/// Returns the tail of a call that its caller reset before the response started.
async fn tail_after_reset(error: MeshError, progress: CallProgress) -> Result<CallTail, MeshError> {
    match (error, progress) {
        (MeshError::Reset, CallProgress::Known(tail)) => Ok(tail),
        (MeshError::Reset, CallProgress::Pending(batch)) => {
            Ok(Box::pin(batch.wait()).await.unwrap_or_else(|| cancelled_tail(true, Vec::new())))
        }
        (error, _) => Err(error),
    }
}

/// Sends a response up to its tail. With `compression`, large items are compressed and counted there.
async fn relay_response(
    sender: &mut FrameSender,
    receiver: &mut FrameReceiver,
    reply: UpstreamResponse,
    inbound: Option<InboundSender>,
    compression: Option<&LinkMetrics>,
) -> Result<CallTail, MeshError> {
    let UpstreamResponse { status, headers, mut body, provider_key, replica, notes } = reply;
    send_notes(sender, &notes).await?;
    let headers = headers.iter().map(|(name, value)| (name.as_str().to_owned(), value.as_bytes().to_vec()));
    let head = ReplyHead { status, headers: headers.collect(), provider_key, replica };
    let mut buffered = body.take_buffered();
    if let Some(whole) = buffered.take_if(|whole| whole.len() < MIN_ENCODED_BYTES) {
        let mut batch = sender.batch(whole.len());
        batch.message(FrameKind::REPLY_HEAD, &head)?;
        batch.body(&whole)?;
        sender.send_batch(batch).await?;
        return Ok(body.tail());
    }
    sender.send(FrameKind::REPLY_HEAD, &head).await?;
    let stopped = sender.stopped();
    let background = body.account_client();
    let gone = async {
        let mut reset = std::pin::pin!(wait_for_reset(receiver, inbound.as_ref(), background.as_deref()));
        tokio::select! {
            biased;
            () = stopped => {}
            error = &mut reset => return error,
        }
        // Only the receiving direction tells a caller that has left from a lost link.
        let _cause = reset.now_or_never();
        MeshError::Stopped
    };
    let mut gone = std::pin::pin!(gone);
    loop {
        let item = tokio::select! {
            biased;
            error = &mut gone => return cancel(body, error).await,
            item = async { if buffered.is_some() { buffered.take() } else { body.next().await } } => item,
        };
        let Some(item) = item else { break };
        // A slow reader applies backpressure to the upstream here.
        let mut sending = std::pin::pin!(send_item(sender, item, compression));
        tokio::select! {
            biased;
            error = &mut gone => {
                let tail = cancel(body, error).await?;
                // The partly written frame must be completed before the tail.
                return sending.await.map(|()| tail);
            }
            sent = &mut sending => sent?,
        }
    }
    sender.end(FrameKind::MESSAGE_END).await?;
    Ok(body.tail())
}

async fn send_item(
    sender: &mut FrameSender,
    item: Bytes,
    compression: Option<&LinkMetrics>,
) -> Result<(), MeshError> {
    match compression {
        Some(metrics) if item.len() >= MIN_ENCODED_BYTES => {
            Box::pin(encoding::send_compressed(sender, item, metrics)).await
        }
        Some(_) | None => sender.send_data(item).await,
    }
}

/// Cancels a response whose caller is gone. A caller that reset only its sending direction still waits for the tail.
async fn cancel(body: UpstreamBody, error: MeshError) -> Result<CallTail, MeshError> {
    if matches!(error, MeshError::Reset) { Ok(body.cancel(|_unsent| {}).await) } else { Err(error) }
}

async fn send_failure(sender: &mut FrameSender, failed: Box<CallError>) -> Result<CallTail, MeshError> {
    send_notes(sender, &failed.notes).await?;
    sender.send(FrameKind::FAILURE, &failed.failure).await?;
    Ok(failed.tail)
}

/// Sends the upstream error messages of failed attempts, if there are any.
async fn send_notes(sender: &mut FrameSender, notes: &[AttemptNote]) -> Result<(), MeshError> {
    if notes.is_empty() { Ok(()) } else { sender.send(FrameKind::NOTES, notes).await }
}

/// Sends the tail and waits until the peer has received everything. A draining node closes its connections when its
/// calls end, which discards unsent data.
async fn close(sender: &mut FrameSender, tail: &CallTail) -> Result<(), MeshError> {
    sender.send(FrameKind::TAIL, tail).await?;
    sender.finish()?;
    sender.stopped().await;
    Ok(())
}

/// Builds a failure for a call that reached no upstream.
fn rejection(code: Code, message: &str, retry_after_ms: Option<u32>) -> Box<CallError> {
    let mut error = CallError::aborted(code, message, false);
    error.failure.retry_after_ms = retry_after_ms;
    error
}

pub(super) fn no_processor_time() -> Box<CallError> {
    rejection(Code::Overloaded, NO_PROCESSOR_TIME, Some(RETRY_AFTER_MS))
}

fn too_large() -> Box<CallError> {
    rejection(Code::BodyTooLarge, "the request body exceeds the serving node's size limit", None)
}

fn no_memory() -> Box<CallError> {
    let message = "the node that serves the model has no memory for more requests; try again shortly";
    rejection(Code::ModelOverloaded, message, Some(RETRY_AFTER_MS))
}
