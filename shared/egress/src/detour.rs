//! The middle node of a detour: it forwards one stream between two nodes that cannot reach each other.
//!
//! Frames, ends, resets and stops are passed on in each direction independently, so both ends behave as on a direct link. One frame
//! is buffered per direction. The onward stream is a plain call or ping, which no node forwards again: a detour has one extra hop.

use std::pin::pin;

use base::{Code, Name};
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError, MeshFrame, PeerLinks};
use wire::call::{CallHead, CallTail};
use wire::control::{Detour, NodeAddr, StreamPurpose};
use wire::frame::FrameKind;

use crate::CallError;
use crate::forward::progress::cancelled_tail;

/// Forwards a stream that `origin` opened as a detour. `lookup` finds the nodes that this node may forward to.
///
/// # Errors
/// [`MeshError`] if the origin violated the protocol or disconnected.
pub async fn forward_detour(
    links: &PeerLinks,
    lookup: impl FnOnce(&Name) -> Option<NodeAddr>,
    origin: &MeshConnection,
    (mut sender, mut receiver): (FrameSender, FrameReceiver),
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
            let failed = CallError::aborted(Code::MeshUnreachable, message, false);
            sender.send(FrameKind::FAILURE, &failed.failure).await?;
            end_with(sender, &failed.tail).await
        }
        Err(MeshError::Reset) => end_with(sender, &cancelled_tail(false, Vec::new())).await,
        Err(error) => Err(error),
    }
}

/// Opens the stream to the destination; `None` when that is unknown, unreachable or not allowed.
async fn open_onward(
    links: &PeerLinks,
    lookup: impl FnOnce(&Name) -> Option<NodeAddr>,
    origin: &MeshConnection,
    receiver: &mut FrameReceiver,
) -> Result<Option<(FrameSender, FrameReceiver)>, MeshError> {
    let Detour { to, opening } = receiver.expect(FrameKind::RPC_REQUEST).await?;
    let Some(destination) = lookup(&to) else { return Ok(None) };
    if matches!(opening, StreamPurpose::Ping(())) {
        let Ok(connection) = links.connect(&destination).await else { return Ok(None) };
        return Ok(connection.open(opening).await.ok());
    }
    if opening != StreamPurpose::Call {
        return Ok(None);
    }
    let head = match receiver.recv().await? {
        Some(frame) if frame.kind == FrameKind::CALL_HEAD => frame,
        other => {
            return Err(MeshError::Unexpected {
                expected: FrameKind::CALL_HEAD,
                found: other.map(|frame| frame.kind),
            });
        }
    };
    // After a pause of this process the origin may have sent the call elsewhere.
    origin.wait_for_cancellations().await;
    origin.check_alive()?;
    let call: CallHead = head.decode()?;
    let own = links.endpoint().identity();
    let is_resident = |connection: &MeshConnection| {
        call.residency.allows(&own.region) && call.residency.allows(&connection.peer().region)
    };
    // The origin's pings keep this connection open, so a call waits for a dial only if it is full.
    match links.live(&to).filter(is_resident) {
        Some(connection) => Ok(open_call(&links.with_room(connection).await, head).await.ok()),
        None => Ok(None),
    }
}

async fn open_call(
    connection: &MeshConnection,
    head: MeshFrame,
) -> Result<(FrameSender, FrameReceiver), MeshError> {
    let (mut sender, receiver) = connection.open(StreamPurpose::Call).await?;
    match sender.send_frame(head.kind, head.payload).await {
        // A destination that refuses may stop reading first; its response says why.
        Ok(()) | Err(MeshError::Stopped) => Ok((sender, receiver)),
        Err(error) => Err(error),
    }
}

/// Copies one direction. An early return drops both halves, which stops the source and resets the sink.
async fn copy(mut source: FrameReceiver, mut sink: FrameSender) {
    let mut stopped = pin!(sink.stopped());
    loop {
        let frame = tokio::select! {
            biased;
            () = &mut stopped => return,
            frame = source.recv() => frame,
        };
        match frame {
            Ok(Some(MeshFrame { kind, payload, .. })) => {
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

async fn end_with(mut sender: FrameSender, tail: &CallTail) -> Result<(), MeshError> {
    sender.send(FrameKind::TAIL, tail).await?;
    sender.finish()?;
    sender.stopped().await;
    Ok(())
}
