//! A call from another node, over the mesh: the serving end.

use std::future::poll_fn;
use std::task::Poll;

use base::Code;
use bytes::Bytes;
use mesh::{Connection, MeshError, Receiver, Sender};
use tokio::sync::mpsc;
use wire::call::{CallHead, Failure, Note, ReplyHead, Tail};
use wire::frame::Kind;
use wire::ledger::Outcome;

use crate::forward::progress::{Left, gone};
use crate::spans::Serving;
use crate::{Egress, Failed, Options, Payload, Reply, ReplyBody};

/// When a node that leaves is replaced, nobody here knows; its neighbours take calls at once.
const SOON_MS: u32 = 1_000;

/// Takes data that arrives while its call is served: a large body, or what is said in a session.
type Inlet = mpsc::Sender<Bytes>;

/// Serves one call, forwarded over `connection`, from this node's upstreams. The caller's reset, at any moment, cancels
/// the upstream's work; no upstream is asked for a caller who has given this node up.
/// A call that was reset still gets its tail, in case its sender listens.
///
/// # Errors
/// [`MeshError`] when the other node broke the protocol or is gone; the call is cancelled.
pub async fn answer(
    egress: &Egress,
    connection: &Connection,
    mut sender: Sender,
    mut receiver: Receiver,
) -> Result<(), MeshError> {
    let mut call: CallHead = match receiver.expect(Kind::CALL_HEAD).await {
        Err(MeshError::Reset) => return close(&mut sender, &gone(false, Vec::new())).await,
        read => read?,
    };
    let serving = Serving::begin(egress, &mut call);
    let tail = serve(egress, call, connection, (&mut sender, &mut receiver)).await?;
    if let Some(mut serving) = serving {
        serving.ended(tail.code);
    }
    close(&mut sender, &tail).await
}

async fn serve(
    egress: &Egress,
    call: CallHead,
    connection: &Connection,
    (sender, receiver): (&mut Sender, &mut Receiver),
) -> Result<Tail, MeshError> {
    let (body, inlet) = match body(receiver, &egress.shared.options, &call.tenant).await {
        Ok(Ok(body)) => body,
        Ok(Err(refused)) => return refuse(sender, refused).await,
        Err(error) => return far(error, Left::untouched()),
    };
    let stopped = sender.stopped();
    // Looked at before each step of the call: after a standstill nothing else tells.
    let given_up = poll_fn(|_cx| connection.check_stands().map_or_else(Poll::Ready, |()| Poll::Pending));
    let mut left = Left::untouched();
    let exchange = tokio::select! {
        biased;
        error = given_up => return Err(error),
        () = stopped => return Err(MeshError::Stopped),
        error = reset(receiver, inlet.as_ref()) => return far(error, left),
        exchange = egress.serve(call, body, Some(&mut left)) => exchange,
    };
    match exchange {
        Ok(reply) => {
            let inlet = inlet.or_else(|| reply.body.uplink());
            pass_on(sender, receiver, reply, inlet).await
        }
        Err(failed) => refuse(sender, *failed).await,
    }
}

/// Refuses one forwarded call because this node is leaving: nothing of it was served, and its sender goes elsewhere.
///
/// # Errors
/// [`MeshError`] when the other node is gone.
pub async fn decline(mut sender: Sender) -> Result<(), MeshError> {
    let message = "The node that serves the model is leaving. Send the call again in a moment.";
    let tail = refuse(&mut sender, untouched(Code::Draining, message, Some(SOON_MS))).await?;
    close(&mut sender, &tail).await
}

/// The call's body, or why it is not taken.
async fn body(
    receiver: &mut Receiver,
    options: &Options,
    tenant: &base::TenantName,
) -> Result<Result<(Payload, Option<Inlet>), Failed>, MeshError> {
    let mut body = options.bodies.share(tenant).gather();
    loop {
        let frame = receiver.recv().await?.ok_or(MeshError::Reset)?;
        match frame.kind {
            Kind::DATA if body.len().saturating_add(frame.payload.len()) > options.max_request => {
                let message = "the body is larger than the serving node takes";
                return Ok(Err(untouched(Code::BodyTooLarge, message, None)));
            }
            Kind::DATA => {
                if body.push(frame.payload).is_err() {
                    let message =
                        "the node that serves the model holds as many calls as it can; try again shortly";
                    return Ok(Err(untouched(Code::ModelOverloaded, message, Some(SOON_MS))));
                }
            }
            Kind::LENGTH if body.is_empty() => {
                let (inlet, pieces) = mpsc::channel(1);
                return Ok(Ok((Payload::arriving(frame.decode()?, pieces), Some(inlet))));
            }
            Kind::MESSAGE_END => return Ok(Ok((body.finish().into(), None))),
            other => return Err(MeshError::Unexpected { expected: Kind::DATA, found: Some(other) }),
        }
    }
}

/// Waits until the caller gives the call up, and hands its data to `inlet` as that takes it. An end in good order is none. Cancel
/// safe.
async fn reset(receiver: &mut Receiver, inlet: Option<&Inlet>) -> MeshError {
    loop {
        let place = match inlet {
            Some(inlet) => inlet.reserve().await.ok(),
            None => None,
        };
        match receiver.recv().await {
            Ok(Some(frame)) if frame.kind == Kind::DATA => {
                if let Some(place) = place {
                    place.send(frame.payload);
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
fn far(error: MeshError, left: Left) -> Result<Tail, MeshError> {
    match (error, left) {
        (MeshError::Reset, Left::Told(tail)) => Ok(tail),
        (error, _) => Err(error),
    }
}

async fn pass_on(
    sender: &mut Sender,
    receiver: &mut Receiver,
    reply: Reply,
    inlet: Option<Inlet>,
) -> Result<Tail, MeshError> {
    let Reply { status, headers, mut body, provider_key, notes } = reply;
    note(sender, &notes).await?;
    let headers = headers.iter().map(|(name, value)| (name.as_str().to_owned(), value.as_bytes().to_vec()));
    let head = ReplyHead { status, headers: headers.collect(), provider_key };
    sender.send(Kind::REPLY_HEAD, &head).await?;
    let stopped = sender.stopped();
    let gone = async {
        tokio::select! {
            biased;
            () = stopped => MeshError::Stopped,
            error = reset(receiver, inlet.as_ref()) => error,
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
    sender.end(Kind::MESSAGE_END).await?;
    Ok(body.tail())
}

/// Ends an answer whose caller is gone. One that only reset its own direction waits for the tail.
async fn cancel(body: ReplyBody, error: MeshError) -> Result<Tail, MeshError> {
    if matches!(error, MeshError::Reset) { Ok(body.leave(|_unsent| {}).await) } else { Err(error) }
}

async fn refuse(sender: &mut Sender, failed: Failed) -> Result<Tail, MeshError> {
    note(sender, &failed.notes).await?;
    sender.send(Kind::FAILURE, &failed.failure).await?;
    Ok(failed.tail)
}

/// Tells what upstreams said to failed attempts, if any did.
async fn note(sender: &mut Sender, notes: &[Note]) -> Result<(), MeshError> {
    if notes.is_empty() { Ok(()) } else { sender.send(Kind::NOTES, notes).await }
}

/// A call is over when its sender has all of it: a node that drains closes its connections then, with whatever they still hold.
async fn close(sender: &mut Sender, tail: &Tail) -> Result<(), MeshError> {
    sender.send(Kind::TAIL, tail).await?;
    sender.finish()?;
    sender.stopped().await;
    Ok(())
}

/// A refusal before any upstream was asked.
fn untouched(code: Code, message: &str, retry_after_ms: Option<u32>) -> Failed {
    let failure =
        Failure { code, message: message.to_owned(), upstream_status: None, body: None, retry_after_ms };
    let tail = Tail::without_usage(Outcome::Failed, Some(code), false, Vec::new());
    Failed { failure, tail, notes: Vec::new() }
}
