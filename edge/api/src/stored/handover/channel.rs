//! The stream of one handover. Each step has a timeout.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use edge_pipeline::services::Edge;
use mesh::{FrameReceiver, FrameSender, MeshError};
use wire::control::{NodeAddr, StreamPurpose};
use wire::frame::FrameKind;
use wire::stored::HandoverMessage;

/// The time for a receiver to say that it is ready.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// Covers the sync of a large file.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);

/// Either end of the stream. Dropping it aborts the handover.
pub(super) struct Channel<'a> {
    pub(super) edge: &'a Edge,
    pub(super) sender: FrameSender,
    pub(super) receiver: FrameReceiver,
}

impl<'a> Channel<'a> {
    /// Fails unless the other edge accepts handovers.
    pub(super) async fn open(edge: &'a Edge, to: &NodeAddr) -> io::Result<Self> {
        let opening = async {
            let connection = edge.responses.peers.connect(to).await?;
            let (sender, receiver) = connection.open(StreamPurpose::Handover(())).await.ok()?;
            let mut channel = Self { edge, sender, receiver };
            channel.wait_for(HandoverMessage::Accepted).await.ok()?;
            Some(channel)
        };
        let opened = edge.host.timeout(OPEN_TIMEOUT, Box::pin(opening)).await;
        Ok(opened.ok().flatten().ok_or(io::ErrorKind::ConnectionRefused)?)
    }

    pub(super) async fn send(&mut self, message: HandoverMessage) -> io::Result<()> {
        step(self.edge, self.sender.send(FrameKind::RPC_REQUEST, &message)).await
    }

    pub(super) async fn send_bytes(
        &mut self,
        message: fn(u64) -> HandoverMessage,
        data: Bytes,
    ) -> io::Result<()> {
        self.send(message(data.len() as u64)).await?;
        step(self.edge, self.sender.send_data(data)).await
    }

    pub(super) async fn receive(&mut self) -> io::Result<HandoverMessage> {
        step(self.edge, self.receiver.expect(FrameKind::RPC_REQUEST)).await
    }

    pub(super) async fn wait_for(&mut self, message: HandoverMessage) -> io::Result<()> {
        if self.receive().await? == message { Ok(()) } else { Err(io::ErrorKind::InvalidData.into()) }
    }

    /// The bytes that a message has announced, within the node's memory for responses.
    pub(super) async fn receive_bytes(&mut self, length: u64) -> io::Result<Bytes> {
        let mut all = self.edge.dispatcher.response_memory().buffer();
        while (all.len() as u64) < length {
            let frame = step(self.edge, self.receiver.recv()).await?;
            let frame =
                frame.filter(|frame| frame.kind == FrameKind::DATA).ok_or(io::ErrorKind::InvalidData)?;
            all.push(frame.payload).map_err(|_full| io::ErrorKind::OutOfMemory)?;
        }
        Ok(all.finish())
    }

    /// Sends the last confirmation, and waits for its delivery.
    pub(super) async fn confirm(mut self) -> io::Result<()> {
        self.send(HandoverMessage::Accepted).await?;
        self.sender.finish().map_err(io::Error::other)?;
        let _delivered_or_not = self.edge.host.timeout(OPEN_TIMEOUT, self.sender.stopped()).await;
        Ok(())
    }
}

async fn step<T>(edge: &Edge, work: impl Future<Output = Result<T, MeshError>>) -> io::Result<T> {
    let result = edge.host.timeout(STEP_TIMEOUT, work).await;
    result.map_err(|_elapsed| io::ErrorKind::TimedOut)?.map_err(io::Error::other)
}
