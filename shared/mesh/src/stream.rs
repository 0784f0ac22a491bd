//! The framed send and receive halves of a stream. Dropping an unfinished half resets it, which cancels its call.

use std::fmt;
use std::future::{Future, poll_fn};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{BufMut as _, Bytes, BytesMut};
use runtime::FormatLevels;
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::codec;
use wire::frame::{self, FrameHeader, FrameKind, HEADER_LEN, MAX_DATA};

use crate::MeshError;
use crate::assembler::{FrameAssembler, FrameError};
use crate::flow::{FlowControl, GrantingReader, SendCredit};
use crate::liveness::{CallGuard, Liveness};
use crate::transport::{CANCELLED, PROTOCOL};

/// A smaller payload is copied behind its header, because one chunk is cheaper than two.
const COPY_BELOW: usize = 2048;

/// A received frame.
#[derive(Clone, PartialEq, Eq)]
pub struct MeshFrame {
    pub kind: FrameKind,
    pub payload: Bytes,
    /// Newest format level that the receiving process supports.
    pub(crate) supported: u16,
}

impl MeshFrame {
    /// Decodes the payload.
    ///
    /// # Errors
    /// [`MeshError::Codec`] unless the payload is exactly one `T`.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, MeshError> {
        Ok(codec::decode_at(&self.payload, self.supported)?)
    }
}

impl fmt::Debug for MeshFrame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Frame({:#06x}, {} bytes)", self.kind.0, self.payload.len())
    }
}

/// The sending half of a stream. Sends block once the receiver has a full flow-control window unread.
///
/// Not cancel safe: dropping a send midway makes all later sends fail with [`MeshError::HalfSent`].
#[derive(Debug)]
pub struct FrameSender {
    stream: quinn::SendStream,
    credit: Option<SendCredit>,
    /// Whether a send has started and not finished.
    sending: bool,
    finished: bool,
    formats: FormatLevels,
}

impl FrameSender {
    pub(crate) fn new(stream: quinn::SendStream, formats: FormatLevels, flow: Arc<FlowControl>) -> Self {
        let credit = Some(SendCredit::new(flow, &stream));
        Self { stream, credit, sending: false, finished: false, formats }
    }

    /// Sends a message. Fields above the format level in force are left out.
    ///
    /// # Errors
    /// [`MeshError`] when it cannot be encoded or the stream or connection ended.
    pub async fn send<T: Serialize + ?Sized>(
        &mut self,
        kind: FrameKind,
        message: &T,
    ) -> Result<(), MeshError> {
        self.write(&mut [frame::message(kind, message, self.formats.in_force())?]).await
    }

    /// Sends body bytes in frames of at most [`MAX_DATA`]. Empty data sends nothing.
    ///
    /// # Errors
    /// [`MeshError`] when the stream or connection ended.
    pub async fn send_data(&mut self, mut data: Bytes) -> Result<(), MeshError> {
        while !data.is_empty() {
            let part = data.split_to(data.len().min(MAX_DATA));
            self.send_frame(FrameKind::DATA, part).await?;
        }
        Ok(())
    }

    /// As [`Self::send_data`], for the concatenation of `parts`. Frames span the parts, so the receiver need not join them.
    ///
    /// # Errors
    /// [`MeshError`] when the stream or connection ended.
    pub async fn send_parts(&mut self, parts: &[Bytes]) -> Result<(), MeshError> {
        let mut unframed: usize = parts.iter().map(Bytes::len).sum();
        let mut room = 0;
        let mut chunks = Vec::new();
        for mut part in parts.iter().cloned() {
            while !part.is_empty() {
                if room == 0 {
                    room = unframed.min(MAX_DATA);
                    unframed -= room;
                    let header = FrameHeader { kind: FrameKind::DATA, len: room };
                    chunks.push(Bytes::copy_from_slice(&header.bytes()));
                }
                let piece = part.split_to(part.len().min(room));
                room -= piece.len();
                chunks.push(piece);
            }
        }
        self.write(&mut chunks).await
    }

    /// Sends a frame with a payload that is already encoded.
    ///
    /// # Errors
    /// [`MeshError`] when the payload is too long or the stream or connection ended.
    pub async fn send_frame(&mut self, kind: FrameKind, payload: Bytes) -> Result<(), MeshError> {
        let header = FrameHeader { kind, len: payload.len() };
        if payload.len() > kind.limit() {
            return Err(frame::FrameLengthError { kind, len: payload.len() }.into());
        }
        let mut head = BytesMut::with_capacity(HEADER_LEN + payload.len().min(COPY_BELOW));
        head.put_slice(&header.bytes());
        if payload.len() < COPY_BELOW {
            head.put_slice(&payload);
            self.write(&mut [head.freeze()]).await
        } else {
            self.write(&mut [head.freeze(), payload]).await
        }
    }

    /// An empty batch with room for `data_len` bytes of a body and the messages around it.
    pub fn batch(&self, data_len: usize) -> crate::FrameBatch {
        crate::FrameBatch::new(self.formats.in_force(), data_len)
    }

    /// Sends the frames of a batch.
    ///
    /// # Errors
    /// [`MeshError`] when the stream or connection ended.
    pub async fn send_batch(&mut self, batch: crate::FrameBatch) -> Result<(), MeshError> {
        self.write(&mut [batch.bytes.into()]).await
    }

    /// Sends a frame without payload.
    ///
    /// # Errors
    /// [`MeshError`] when the stream or connection ended.
    pub async fn end(&mut self, kind: FrameKind) -> Result<(), MeshError> {
        self.send_frame(kind, Bytes::new()).await
    }

    /// Closes this half cleanly. The peer reads all sent data, then the end of the stream.
    ///
    /// # Errors
    /// [`MeshError`] if a send was cancelled midway or the stream is closed.
    pub fn finish(&mut self) -> Result<(), MeshError> {
        if self.sending {
            return Err(MeshError::HalfSent);
        }
        self.finished = true;
        if let Some(credit) = self.credit.take() {
            credit.finish(&self.stream);
        }
        self.stream.finish().map_err(|_closed| MeshError::Closed("the stream is closed".to_owned()))
    }

    /// Resets this half: discards unsent data and notifies the peer.
    pub fn reset(&mut self) {
        self.credit = None;
        self.finished = true;
        // Fails only if the stream is already closed.
        drop(self.stream.reset(CANCELLED));
    }

    /// Completes when the peer stops the stream, has received all of a finished stream, or disconnects.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + Sync + 'static {
        let stopped = self.stream.stopped();
        async move { drop(stopped.await) }
    }

    /// Sets the stream's priority within its connection. Higher is sent first; the default is 0.
    pub fn set_priority(&self, priority: i32) {
        // Fails only if the stream is already closed.
        drop(self.stream.set_priority(priority));
    }

    /// Writes bytes without framing.
    #[cfg(test)]
    pub(crate) async fn write_raw(&mut self, bytes: Bytes) -> Result<(), MeshError> {
        self.write(&mut [bytes]).await
    }

    async fn write(&mut self, chunks: &mut [Bytes]) -> Result<(), MeshError> {
        if self.sending {
            return Err(MeshError::HalfSent);
        }
        self.sending = true;
        let lacking = self.credit.as_mut().and_then(|credit| (!credit.try_take(chunks)).then_some(credit));
        let written = match lacking {
            Some(credit) => Box::pin(credit.write_in_parts(&mut self.stream, chunks)).await,
            None => self.stream.write_all_chunks(chunks).await,
        };
        self.sending = false;
        Ok(written?)
    }
}

impl Drop for FrameSender {
    fn drop(&mut self) {
        if !self.finished {
            self.reset();
        }
    }
}

/// The receiving half of a stream. Dropping it asks the peer to stop sending.
#[derive(Debug)]
pub struct FrameReceiver {
    stream: quinn::RecvStream,
    reader: GrantingReader,
    assembler: FrameAssembler,
    connection: quinn::Connection,
    supported: u16,
    liveness: Arc<Liveness>,
    /// Set for a call, which outlasts a stale connection.
    pub(crate) call: Option<CallGuard>,
}

impl FrameReceiver {
    pub(crate) fn new(
        stream: quinn::RecvStream,
        connection: quinn::Connection,
        formats: &FormatLevels,
        liveness: Arc<Liveness>,
        flow: Arc<FlowControl>,
    ) -> Self {
        Self {
            reader: GrantingReader::new(flow, &stream),
            stream,
            assembler: FrameAssembler::default(),
            connection,
            supported: formats.supported(),
            liveness,
            call: None,
        }
    }

    /// Receives the next frame, or `None` at a clean end. Cancel safe.
    ///
    /// # Errors
    /// [`MeshError`] if the peer reset the stream, disconnected or violated the protocol. A violation closes the
    /// connection.
    pub async fn recv(&mut self) -> Result<Option<MeshFrame>, MeshError> {
        if self.call.is_some() {
            return poll_fn(|cx| self.poll_frame(cx)).await;
        }
        let liveness = Arc::clone(&self.liveness);
        tokio::select! {
            biased;
            frame = poll_fn(|cx| self.poll_frame(cx)) => frame,
            () = liveness.stale() => Err(MeshError::Closed("timed out".to_owned())),
        }
    }

    /// Receives and decodes the next frame, which must be of `kind`.
    ///
    /// # Errors
    /// [`MeshError`] as [`Self::recv`], or when the frame is of another kind or malformed.
    pub async fn expect<T: DeserializeOwned>(&mut self, kind: FrameKind) -> Result<T, MeshError> {
        match self.recv().await? {
            Some(frame) if frame.kind == kind => frame.decode(),
            other => Err(MeshError::Unexpected { expected: kind, found: other.map(|frame| frame.kind) }),
        }
    }

    /// Asks the peer to stop sending, and discards further data.
    pub fn stop(&mut self) {
        // Fails only if the stream has already ended.
        drop(self.stream.stop(CANCELLED));
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<MeshFrame>, MeshError>> {
        loop {
            if let Some(frame) = self.assembler.next().map_err(|violation| self.close_session(violation))? {
                if frame.kind == FrameKind::MESSAGE_END {
                    self.reader.shrink();
                }
                return Poll::Ready(Ok(Some(MeshFrame { supported: self.supported, ..frame })));
            }
            match ready!(self.reader.poll_read(cx, &mut self.stream))? {
                Some(chunk) => self.assembler.push(chunk),
                None if self.assembler.is_at_boundary() => return Poll::Ready(Ok(None)),
                None => return Poll::Ready(Err(MeshError::Truncated)),
            }
        }
    }

    fn close_session(&self, violation: FrameError) -> MeshError {
        let error = match violation {
            FrameError::TooLong(too_long) => MeshError::TooLong(too_long),
            FrameError::Unknown(kind) => MeshError::UnknownKind(kind),
        };
        tracing::warn!(remote = %self.connection.remote_address(), %error, "closing a mesh session");
        self.connection.close(PROTOCOL, error.to_string().as_bytes());
        error
    }
}
