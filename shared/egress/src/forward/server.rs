//! A call from another node, over the mesh: the serving end.

use std::future::poll_fn;
use std::task::Poll;

use base::Code;
use bytes::Bytes;
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError};
use tokio::sync::mpsc;
use wire::call::{AttemptNote, CallFailure, CallHead, CallTail, ReplyHead};
use wire::frame::FrameKind;
use wire::ledger::Outcome;

use crate::forward::progress::{CallProgress, cancelled_tail};
use crate::spans::ServerSpan;
use crate::{CallError, Egress, EgressOptions, Payload, UpstreamBody, UpstreamResponse};

/// When a node that leaves is replaced, nobody here knows; its neighbours take calls at once.
const RETRY_AFTER_MS: u32 = 1_000;

/// Takes data that arrives while its call is served: a large body, or what is said in a session.
type InboundSender = mpsc::Sender<Bytes>;

/// Serves one call, forwarded over `connection`, from this node's upstreams. The caller's reset, at any moment, cancels
/// the upstream's work; no upstream is asked for a caller who has given this node up.
/// A call that was reset still gets its tail, in case its sender listens.
///
/// # Errors
/// [`MeshError`] when the other node broke the protocol or is gone; the call is cancelled.
pub async fn serve_forwarded(
    egress: &Egress,
    connection: &MeshConnection,
    mut sender: FrameSender,
    mut receiver: FrameReceiver,
) -> Result<(), MeshError> {
    let mut call: CallHead = match receiver.expect(FrameKind::CALL_HEAD).await {
        Err(MeshError::Reset) => return close(&mut sender, &cancelled_tail(false, Vec::new())).await,
        read => read?,
    };
    let server_span = ServerSpan::begin(egress, &mut call);
    let tail = serve(egress, call, connection, (&mut sender, &mut receiver)).await?;
    if let Some(mut server_span) = server_span {
        server_span.set_result(tail.code);
    }
    close(&mut sender, &tail).await
}

async fn serve(
    egress: &Egress,
    call: CallHead,
    connection: &MeshConnection,
    (sender, receiver): (&mut FrameSender, &mut FrameReceiver),
) -> Result<CallTail, MeshError> {
    let (body, inbound) = match body(receiver, &egress.shared.options, &call.tenant).await {
        Ok(Ok(body)) => body,
        Ok(Err(refused)) => return send_failure(sender, refused).await,
        Err(error) => return tail_after_reset(error, CallProgress::not_started()),
    };
    let stopped = sender.stopped();
    // Looked at before each step of the call: after a standstill nothing else tells.
    let given_up = poll_fn(|_cx| connection.check_alive().map_or_else(Poll::Ready, |()| Poll::Pending));
    let mut progress = CallProgress::not_started();
    let exchange = tokio::select! {
        biased;
        error = given_up => return Err(error),
        () = stopped => return Err(MeshError::Stopped),
        error = wait_for_reset(receiver, inbound.as_ref()) => return tail_after_reset(error, progress),
        exchange = egress.serve(call, body, Some(&mut progress)) => exchange,
    };
    match exchange {
        Ok(reply) => {
            let inbound = inbound.or_else(|| reply.body.uplink());
            relay_response(sender, receiver, reply, inbound).await
        }
        Err(failed) => send_failure(sender, *failed).await,
    }
}

/// Refuses one forwarded call because this node is leaving: nothing of it was served, and its sender goes elsewhere.
///
/// # Errors
/// [`MeshError`] when the other node is gone.
pub async fn reject_draining(mut sender: FrameSender) -> Result<(), MeshError> {
    let message = "The node that serves the model is leaving. Send the call again in a moment.";
    let tail = send_failure(&mut sender, rejection(Code::Draining, message, Some(RETRY_AFTER_MS))).await?;
    close(&mut sender, &tail).await
}

/// The call's body, or why it is not taken.
async fn body(
    receiver: &mut FrameReceiver,
    options: &EgressOptions,
    tenant: &base::TenantName,
) -> Result<Result<(Payload, Option<InboundSender>), CallError>, MeshError> {
    let mut body = options.bodies.for_tenant(tenant).buffer();
    loop {
        let frame = receiver.recv().await?.ok_or(MeshError::Reset)?;
        match frame.kind {
            FrameKind::DATA if body.len().saturating_add(frame.payload.len()) > options.max_request => {
                let message = "the body is larger than the serving node takes";
                return Ok(Err(rejection(Code::BodyTooLarge, message, None)));
            }
            FrameKind::DATA => {
                if body.push(frame.payload).is_err() {
                    let message =
                        "the node that serves the model holds as many calls as it can; try again shortly";
                    return Ok(Err(rejection(Code::ModelOverloaded, message, Some(RETRY_AFTER_MS))));
                }
            }
            FrameKind::LENGTH if body.is_empty() => {
                let (inbound, pieces) = mpsc::channel(1);
                return Ok(Ok((Payload::incoming(frame.decode()?, pieces), Some(inbound))));
            }
            FrameKind::MESSAGE_END => return Ok(Ok((body.finish().into(), None))),
            other => return Err(MeshError::Unexpected { expected: FrameKind::DATA, found: Some(other) }),
        }
    }
}

/// Waits until the caller gives the call up, and hands its data to `inlet` as that takes it. An end in good order is none. Cancel
/// safe.
async fn wait_for_reset(receiver: &mut FrameReceiver, inbound: Option<&InboundSender>) -> MeshError {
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
            // A newer caller may say more; nothing of it cancels.
            Ok(Some(_frame)) => {}
            Ok(None) => std::future::pending().await,
            Err(error) => return error,
        }
    }
}

/// How far a call came whose caller reset it before an answer began.
fn tail_after_reset(error: MeshError, progress: CallProgress) -> Result<CallTail, MeshError> {
    match (error, progress) {
        (MeshError::Reset, CallProgress::Known(tail)) => Ok(tail),
        (error, _) => Err(error),
    }
}

async fn relay_response(
    sender: &mut FrameSender,
    receiver: &mut FrameReceiver,
    reply: UpstreamResponse,
    inbound: Option<InboundSender>,
) -> Result<CallTail, MeshError> {
    let UpstreamResponse { status, headers, mut body, provider_key, notes } = reply;
    send_notes(sender, &notes).await?;
    let headers = headers.iter().map(|(name, value)| (name.as_str().to_owned(), value.as_bytes().to_vec()));
    let head = ReplyHead { status, headers: headers.collect(), provider_key };
    sender.send(FrameKind::REPLY_HEAD, &head).await?;
    let stopped = sender.stopped();
    let gone = async {
        tokio::select! {
            biased;
            () = stopped => MeshError::Stopped,
            error = wait_for_reset(receiver, inbound.as_ref()) => error,
        }
    };
    let mut gone = std::pin::pin!(gone);
    loop {
        let item = tokio::select! {
            biased;
            error = &mut gone => return cancel(body, error).await,
            item = body.next() => item,
        };
        let Some(item) = item else { break };
        // A caller that reads slowly holds the upstream back here.
        let mut sending = std::pin::pin!(sender.send_data(item));
        tokio::select! {
            biased;
            error = &mut gone => {
                let tail = cancel(body, error).await?;
                // The tail cannot follow half a frame.
                return sending.await.map(|()| tail);
            }
            sent = &mut sending => sent?,
        }
    }
    sender.end(FrameKind::MESSAGE_END).await?;
    Ok(body.tail())
}

/// Ends an answer whose caller is gone. One that only reset its own direction waits for the tail.
async fn cancel(body: UpstreamBody, error: MeshError) -> Result<CallTail, MeshError> {
    if matches!(error, MeshError::Reset) { Ok(body.cancel(|_unsent| {}).await) } else { Err(error) }
}

async fn send_failure(sender: &mut FrameSender, failed: CallError) -> Result<CallTail, MeshError> {
    send_notes(sender, &failed.notes).await?;
    sender.send(FrameKind::FAILURE, &failed.failure).await?;
    Ok(failed.tail)
}

/// Tells what upstreams said to failed attempts, if any did.
async fn send_notes(sender: &mut FrameSender, notes: &[AttemptNote]) -> Result<(), MeshError> {
    if notes.is_empty() { Ok(()) } else { sender.send(FrameKind::NOTES, notes).await }
}

/// A call is over when its sender has all of it: a node that drains closes its connections then, with whatever they still hold.
async fn close(sender: &mut FrameSender, tail: &CallTail) -> Result<(), MeshError> {
    sender.send(FrameKind::TAIL, tail).await?;
    sender.finish()?;
    sender.stopped().await;
    Ok(())
}

/// A refusal before any upstream was asked.
fn rejection(code: Code, message: &str, retry_after_ms: Option<u32>) -> CallError {
    let failure =
        CallFailure { code, message: message.to_owned(), upstream_status: None, body: None, retry_after_ms };
    let tail = CallTail::without_usage(Outcome::Failed, Some(code), false, Vec::new());
    CallError { failure, tail, notes: Vec::new() }
}
