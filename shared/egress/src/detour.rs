//! The middle node of a detour: it forwards one stream between two nodes that cannot reach each other.
//!
//! Frames, ends, resets and stops are passed on in each direction independently, so both ends behave as on a direct link. One frame
//! is buffered per direction. The onward stream is a plain call or ping, which no node forwards again: a detour has one extra hop.

use std::pin::pin;

use base::{Code, Name};
use mesh::{Connection, Frame, Links, MeshError, Receiver, Sender};
use wire::call::{CallHead, Tail};
use wire::control::{Detour, NodeAddr, Opening};
use wire::frame::Kind;

use crate::Failed;
use crate::forward::progress::gone;

/// Forwards a stream that `origin` opened as a detour. `lookup` finds the nodes that this node may forward to.
///
/// # Errors
/// [`MeshError`] when the origin broke the protocol or is gone.
pub async fn forward_detour(
    links: &Links,
    lookup: impl FnOnce(&Name) -> Option<NodeAddr>,
    origin: &Connection,
    (mut sender, mut receiver): (Sender, Receiver),
) -> Result<(), MeshError> {
    let opened = tokio::select! {
        biased;
        () = sender.stopped() => return Err(MeshError::Stopped),
        opened = open_onward(links, lookup, origin, &mut receiver) => opened,
    };
    match opened {
        Ok(Some((onward, back))) => {
            tokio::join!(copy(receiver, onward), copy(back, sender));
            Ok(())
        }
        Ok(None) => {
            let message = "The node that serves the model cannot be reached at the moment.";
            let failed = Failed::given_up(Code::MeshUnreachable, message, false);
            sender.send(Kind::FAILURE, &failed.failure).await?;
            end_with(sender, &failed.tail).await
        }
        Err(MeshError::Reset) => end_with(sender, &gone(false, Vec::new())).await,
        Err(error) => Err(error),
    }
}

/// Opens the stream to the destination; `None` when that is unknown, unreachable or not allowed.
async fn open_onward(
    links: &Links,
    lookup: impl FnOnce(&Name) -> Option<NodeAddr>,
    origin: &Connection,
    receiver: &mut Receiver,
) -> Result<Option<(Sender, Receiver)>, MeshError> {
    let Detour { to, opening } = receiver.expect(Kind::RPC_REQUEST).await?;
    let Some(destination) = lookup(&to) else { return Ok(None) };
    if matches!(opening, Opening::Ping(_)) {
        let Ok(connection) = links.connect(&destination).await else { return Ok(None) };
        return Ok(connection.open(opening).await.ok());
    }
    if opening != Opening::Call {
        return Ok(None);
    }
    let head = match receiver.recv().await? {
        Some(frame) if frame.kind == Kind::CALL_HEAD => frame,
        other => {
            return Err(MeshError::Unexpected {
                expected: Kind::CALL_HEAD,
                found: other.map(|frame| frame.kind),
            });
        }
    };
    // After a pause of this process the origin has already sent the call elsewhere.
    origin.check_stands()?;
    let (call, own): (CallHead, _) = (head.decode()?, links.endpoint().identity());
    let is_resident = |connection: &Connection| {
        call.residency.allows(&own.region) && call.residency.allows(&connection.peer().region)
    };
    // The origin's pings keep this connection open, so a call never waits for a dial.
    match links.live(&to).filter(is_resident) {
        Some(connection) => Ok(open_call(&connection, head).await.ok()),
        None => Ok(None),
    }
}

async fn open_call(connection: &Connection, head: Frame) -> Result<(Sender, Receiver), MeshError> {
    let (mut sender, receiver) = connection.open(Opening::Call).await?;
    match sender.send_frame(head.kind, head.payload).await {
        // A destination that refuses may stop reading first; its response says why.
        Ok(()) | Err(MeshError::Stopped) => Ok((sender, receiver)),
        Err(error) => Err(error),
    }
}

/// Copies one direction. An early return drops both halves, which stops the source and resets the sink.
async fn copy(mut source: Receiver, mut sink: Sender) {
    let mut stopped = pin!(sink.stopped());
    loop {
        let frame = tokio::select! {
            biased;
            () = &mut stopped => return,
            frame = source.recv() => frame,
        };
        match frame {
            Ok(Some(Frame { kind, payload, .. })) => {
                if sink.send_frame(kind, payload).await.is_err() {
                    return;
                }
            }
            Ok(None) => break,
            Err(_reset_or_lost) => return,
        }
    }
    // A draining node closes its connections once its streams end, so this waits until the peer has every frame.
    if sink.finish().is_ok() {
        stopped.await;
    }
}

async fn end_with(mut sender: Sender, tail: &Tail) -> Result<(), MeshError> {
    sender.send(Kind::TAIL, tail).await?;
    sender.finish()?;
    sender.stopped().await;
    Ok(())
}
