//! Incrementally splits length-prefixed messages into frames. No memory is reserved on the basis of a declared length.

use bytes::{Buf as _, Bytes, BytesMut};
use json::framing::sse::EventTooLongError;

/// The flag of a ZMTP frame whose length takes eight bytes.
const ZMTP_LONG_FLAG: u8 = 2;

/// The format of a message's prefix. Lengths are big-endian.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LengthPrefix {
    /// Four bytes of length.
    Length,
    /// A compression flag byte and four bytes of length ("gRPC over HTTP2").
    Grpc,
    /// A byte of flags, and one or eight of length (ZeroMQ RFC 23).
    Zmtp,
}

/// One length-prefixed message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixedFrame {
    /// 0 if the prefix has no flags.
    pub flags: u8,
    /// The message without its prefix.
    pub payload: Bytes,
}

/// Splits a stream into length-prefixed frames.
#[derive(Debug)]
pub struct PrefixedSplitter {
    prefix: LengthPrefix,
    limit: usize,
    buffer: BytesMut,
}

impl LengthPrefix {
    /// Encodes the prefix for a message of `len` bytes, which must be below 4 GiB.
    pub fn encode(self, len: u64) -> Vec<u8> {
        let all @ [.., a, b, c, d] = len.to_be_bytes();
        match self {
            Self::Length => vec![a, b, c, d],
            Self::Grpc => vec![0, a, b, c, d],
            Self::Zmtp => [&[ZMTP_LONG_FLAG][..], &all].concat(),
        }
    }

    /// Returns the prefix followed by the message.
    pub fn frame(self, payload: &[u8]) -> Bytes {
        [&self.encode(payload.len() as u64), payload].concat().into()
    }
}

impl PrefixedSplitter {
    /// Creates a splitter; `limit` is the maximum message size in bytes.
    pub fn new(prefix: LengthPrefix, limit: usize) -> Self {
        Self { prefix, limit, buffer: BytesMut::new() }
    }

    /// Buffers more input. Call it when [`Self::pop`] returns nothing.
    pub fn push(&mut self, read: &[u8]) {
        self.buffer.extend_from_slice(read);
    }

    /// Returns the next frame, if it is complete.
    ///
    /// # Errors
    /// [`EventTooLongError`] as soon as the declared length exceeds the limit.
    pub fn pop(&mut self) -> Result<Option<PrefixedFrame>, EventTooLongError> {
        let Some(&first) = self.buffer.first() else { return Ok(None) };
        let (flags, length) = match self.prefix {
            LengthPrefix::Length => (0, 0..4),
            LengthPrefix::Grpc => (first, 1..5),
            LengthPrefix::Zmtp => {
                (first & !ZMTP_LONG_FLAG, 1..if first & ZMTP_LONG_FLAG == 0 { 2 } else { 9 })
            }
        };
        let Some(mut digits) = self.buffer.get(length.clone()) else { return Ok(None) };
        let len = usize::try_from(digits.get_uint(length.len())).ok().filter(|len| *len <= self.limit);
        let len = len.ok_or(EventTooLongError { limit: self.limit })?;
        if self.buffer.len() - length.end < len {
            return Ok(None);
        }
        self.buffer.advance(length.end);
        Ok(Some(PrefixedFrame { flags, payload: self.buffer.split_to(len).freeze() }))
    }

    /// Whether no partial frame is buffered.
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }
}
