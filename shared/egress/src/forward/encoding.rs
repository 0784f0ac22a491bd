//! Bodies on distant links: a request travels in blocks (see [`wire::blocks`]), and a response in compressed frames.
//!
//! Each block or frame takes about a millisecond at most, and the task yields between them. Other requests therefore do not
//! wait for a large body, and its first packets travel while the rest is encoded.

use std::collections::BTreeMap;

use base::Name;
use bytes::Bytes;
use delta::{BodyDecoder, BodyEncoder, DecodeError, PlannedBlock};
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError, MeshFrame};
use telemetry::metrics::LinkMetrics;
use wire::blocks::{BlocksAck, ChunkNote, DISTANT_RTT, MIN_ENCODED_BYTES};
use wire::call::CallHead;
use wire::codec::CodecError;
use wire::frame::{FrameKind, MAX_DATA};

use super::chunks::LinkChunks;
use super::unless_stopped;
use crate::pool::EgressState;

/// Whether bodies are encoded on `connection`. A detour counts as distant, because only its first hop is measured.
pub(super) fn is_distant(connection: &MeshConnection) -> bool {
    connection.onward().is_some() || connection.min_rtt() >= DISTANT_RTT
}

/// A request on its way to a distant node.
pub(super) struct BlockSender<'a> {
    shared: &'a EgressState,
    destination: &'a Name,
    call: &'a CallHead,
    encoder: BodyEncoder<'a>,
    len: usize,
    ids: Vec<u64>,
    /// By offset, the blocks that were sent once, and the bytes that their references stand for.
    referenced: BTreeMap<usize, usize>,
    sent_bytes: usize,
}

impl<'a> BlockSender<'a> {
    pub(super) fn new(
        shared: &'a EgressState,
        connection: &'a MeshConnection,
        call: &'a CallHead,
        parts: &'a [Bytes],
    ) -> Self {
        Self {
            shared,
            destination: connection.onward().unwrap_or_else(|| &connection.peer().node),
            call,
            encoder: BodyEncoder::new(parts, shared.chunks.scope(call)),
            len: parts.iter().map(Bytes::len).sum(),
            ids: Vec::new(),
            referenced: BTreeMap::new(),
            sent_bytes: 0,
        }
    }

    /// Sends the request. `sent` is true while the peer may have all of it. If the peer rejects the call instead of
    /// acknowledging the blocks, the first frame of that is returned.
    pub(super) async fn exchange(
        mut self,
        (sender, receiver): &mut (FrameSender, FrameReceiver),
        sent: &mut bool,
    ) -> Result<Option<MeshFrame>, MeshError> {
        unless_stopped(self.send_all(sender).await)?;
        *sent = true;
        let BlocksAck { resend, horizon } = match receiver.recv().await? {
            Some(frame) if frame.kind == FrameKind::BLOCKS_ACK => frame.decode()?,
            rejection => return Ok(rejection),
        };
        if !resend.is_empty() {
            *sent = false;
            unless_stopped(self.send_again(sender, &resend).await)?;
            *sent = true;
        }
        let referenced = self.referenced.values().sum();
        self.shared.options.link.record_request(self.len, referenced, self.sent_bytes, !resend.is_empty());
        if let Some(horizon) = horizon {
            let receiver = self.destination.clone();
            let tenant = self.call.tenant.clone();
            self.shared.chunks.learn_and_share(ChunkNote { receiver, tenant, horizon, ids: self.ids });
        }
        Ok(None)
    }

    async fn send_all(&mut self, sender: &mut FrameSender) -> Result<(), MeshError> {
        sender.send(FrameKind::CALL_HEAD, self.call).await?;
        sender.send(FrameKind::BLOCKS, &self.len).await?;
        let mut offset = 0;
        while let Some(mut block) = self.encoder.block_at(offset) {
            self.ids.extend(block.ids());
            self.referenced
                .insert(offset, self.shared.chunks.refer(&mut block, self.destination, &self.call.tenant));
            offset = block.end();
            self.send_block(sender, block).await?;
        }
        sender.end(FrameKind::MESSAGE_END).await
    }

    async fn send_again(&mut self, sender: &mut FrameSender, offsets: &[usize]) -> Result<(), MeshError> {
        for offset in offsets {
            let block = self.referenced.remove(offset).and_then(|_bytes| self.encoder.block_at(*offset));
            self.send_block(sender, block.ok_or_else(|| violation(DecodeError::Malformed))?).await?;
        }
        sender.end(FrameKind::MESSAGE_END).await
    }

    async fn send_block(
        &mut self,
        sender: &mut FrameSender,
        block: PlannedBlock<'_>,
    ) -> Result<(), MeshError> {
        let is_last = block.end() == self.len;
        let encoded = block.encode();
        self.sent_bytes += encoded.len();
        sender.send_frame(FrameKind::BLOCK, encoded).await?;
        if !is_last {
            runtime::next_round().await;
        }
        Ok(())
    }
}

/// Receives a body of `len` bytes, for which the caller has reserved memory.
pub(super) async fn receive_blocks(
    chunks: &LinkChunks,
    call: &CallHead,
    len: usize,
    sender: &mut FrameSender,
    receiver: &mut FrameReceiver,
) -> Result<Bytes, MeshError> {
    let mut decoder = BodyDecoder::new(len);
    decode_until_end(chunks, call, &mut decoder, receiver).await?;
    let ack = BlocksAck { resend: decoder.failed_offsets(), horizon: chunks.horizon(call) };
    sender.send(FrameKind::BLOCKS_ACK, &ack).await?;
    if !ack.resend.is_empty() {
        decode_until_end(chunks, call, &mut decoder, receiver).await?;
    }
    decoder.finish().map(Bytes::from).ok_or_else(|| violation(DecodeError::Malformed))
}

async fn decode_until_end(
    chunks: &LinkChunks,
    call: &CallHead,
    decoder: &mut BodyDecoder,
    receiver: &mut FrameReceiver,
) -> Result<(), MeshError> {
    let mut is_first = true;
    loop {
        let frame = receiver.recv().await?.ok_or(MeshError::Reset)?;
        match frame.kind {
            FrameKind::BLOCK => {}
            FrameKind::MESSAGE_END => return Ok(()),
            other => return Err(MeshError::Unexpected { expected: FrameKind::BLOCK, found: Some(other) }),
        }
        if !std::mem::take(&mut is_first) {
            runtime::next_round().await;
        }
        chunks.decode(decoder, &frame.payload, call).map_err(violation)?;
    }
}

/// Sends the frames of [`FrameSender::send_data`], each compressed if that makes it smaller.
pub(super) async fn send_compressed(
    sender: &mut FrameSender,
    mut data: Bytes,
    metrics: &LinkMetrics,
) -> Result<(), MeshError> {
    while data.len() >= MIN_ENCODED_BYTES {
        let part = data.split_to(data.len().min(MAX_DATA));
        let compressed = delta::compress(&part).filter(|compressed| compressed.len() < part.len());
        metrics.record_response(part.len(), compressed.as_ref().map_or(part.len(), Vec::len));
        match compressed {
            Some(compressed) => sender.send_frame(FrameKind::COMPRESSED, compressed.into()).await?,
            None => sender.send_frame(FrameKind::DATA, part).await?,
        }
        if !data.is_empty() {
            runtime::next_round().await;
        }
    }
    sender.send_data(data).await
}

fn violation(error: DecodeError) -> MeshError {
    CodecError::Decode(error.to_string()).into()
}
