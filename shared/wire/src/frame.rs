//! Frames on a stream: kind (u16, big-endian), payload length (u32, big-endian), payload.
//!
//! The top bit of a kind means "must understand": a receiver that does not know such a kind closes the session; other
//! unknown kinds are skipped. A length is checked against its kind's limit before anything is allocated.

use bytes::{BufMut, Bytes, BytesMut};

use crate::codec::{self, CodecError, MAX_MESSAGE};

/// Length of a frame's header in bytes.
pub const HEADER_LEN: usize = 6;

/// Largest payload of a data frame, in bytes.
pub const MAX_DATA: usize = 256 * 1024;

const MUST_UNDERSTAND: u16 = 0x8000;

/// The type of a frame's payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FrameKind(pub u16);

impl FrameKind {
    /// First frame of a stream that either side opens: a [`crate::control::StreamPurpose`].
    pub const OPENING: Self = Self(0x8001);
    /// A [`crate::control::ToCentral`].
    pub const TO_CENTRAL: Self = Self(0x8010);
    /// A [`crate::control::ToEdge`].
    pub const TO_EDGE: Self = Self(0x8011);
    /// A list of [`crate::control::MissingTokenizer`], all that an edge lacks; nodes that do not know it skip it.
    pub const MISSING_TOKENIZERS: Self = Self(0x0012);
    /// A [`crate::call::CallHead`].
    pub const CALL_HEAD: Self = Self(0x8020);
    /// Bytes of a body, at most [`MAX_DATA`].
    pub const DATA: Self = Self(0x8021);
    /// End of one direction's body; no payload.
    pub const MESSAGE_END: Self = Self(0x8022);
    /// A [`crate::call::ReplyHead`].
    pub const REPLY_HEAD: Self = Self(0x8023);
    /// A [`crate::call::CallFailure`], instead of a reply.
    pub const FAILURE: Self = Self(0x8024);
    /// A [`crate::call::CallTail`]; last frame of a call.
    pub const TAIL: Self = Self(0x8025);
    /// A list of [`crate::call::AttemptNote`], before a reply or a failure; nodes that do not know it skip it.
    pub const NOTES: Self = Self(0x0026);
    /// The length in bytes of a large body, as a `u64` before its data, so that the receiver can stream it on.
    pub const LENGTH: Self = Self(0x0027);
    /// The length in bytes of a request body that follows in blocks; see [`crate::blocks`].
    pub const BLOCKS: Self = Self(0x8028);
    /// One block of a request body.
    pub const BLOCK: Self = Self(0x8029);
    /// A [`crate::blocks::BlocksAck`].
    pub const BLOCKS_ACK: Self = Self(0x802a);
    /// The payload of a response's [`FrameKind::DATA`] frame, as a zstd frame.
    pub const COMPRESSED: Self = Self(0x802b);
    /// Before a call's head, asks for the same frame in return when the call starts; no payload.
    pub const CONFIRM_START: Self = Self(0x002c);
    /// Ends a call, and leaves its background response running at the provider; no payload.
    pub const DETACH: Self = Self(0x002d);
    /// A request whose type follows from the stream's purpose; see [`crate::exchange`].
    pub const RPC_REQUEST: Self = Self(0x8030);
    /// The response to [`FrameKind::RPC_REQUEST`].
    pub const RPC_REPLY: Self = Self(0x8031);
    /// The state of a central node's usage store, in place of a reply; nodes that do not know it skip it.
    pub const STORE_REPORT: Self = Self(0x0032);

    /// Whether this build knows the kind.
    pub const fn is_known(self) -> bool {
        matches!(
            self,
            Self::OPENING
                | Self::TO_CENTRAL
                | Self::TO_EDGE
                | Self::MISSING_TOKENIZERS
                | Self::CALL_HEAD
                | Self::DATA
                | Self::MESSAGE_END
                | Self::REPLY_HEAD
                | Self::FAILURE
                | Self::TAIL
                | Self::NOTES
                | Self::LENGTH
                | Self::BLOCKS
                | Self::BLOCK
                | Self::BLOCKS_ACK
                | Self::COMPRESSED
                | Self::CONFIRM_START
                | Self::DETACH
                | Self::RPC_REQUEST
                | Self::RPC_REPLY
                | Self::STORE_REPORT
        )
    }

    /// Whether a receiver that does not know this kind must close the session.
    pub const fn must_understand(self) -> bool {
        self.0 & MUST_UNDERSTAND != 0
    }

    /// Largest payload of a frame of this kind, in bytes.
    pub const fn limit(self) -> usize {
        match self {
            Self::DATA | Self::BLOCK | Self::COMPRESSED => MAX_DATA,
            Self::MESSAGE_END | Self::CONFIRM_START | Self::DETACH => 0,
            _other => MAX_MESSAGE,
        }
    }
}

/// A frame's header, its length already checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    pub kind: FrameKind,
    /// Payload length in bytes.
    pub len: usize,
}

/// A frame's declared length exceeds the limit of its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a frame of kind {:#06x} claims {len} bytes, at most {} are allowed", kind.0, kind.limit())]
pub struct FrameLengthError {
    pub kind: FrameKind,
    /// The declared length.
    pub len: usize,
}

impl FrameHeader {
    /// Reads a header.
    ///
    /// # Errors
    /// [`FrameLengthError`] when the length exceeds the kind's limit.
    pub const fn parse(bytes: [u8; HEADER_LEN]) -> Result<Self, FrameLengthError> {
        let [k0, k1, l0, l1, l2, l3] = bytes;
        let kind = FrameKind(u16::from_be_bytes([k0, k1]));
        let len = u32::from_be_bytes([l0, l1, l2, l3]) as usize;
        if len > kind.limit() { Err(FrameLengthError { kind, len }) } else { Ok(Self { kind, len }) }
    }

    /// The header's bytes. A payload never exceeds [`MAX_MESSAGE`], so that its length fits.
    pub fn bytes(self) -> [u8; HEADER_LEN] {
        let [k0, k1] = self.kind.0.to_be_bytes();
        let [l0, l1, l2, l3] = u32::try_from(self.len).unwrap_or(u32::MAX).to_be_bytes();
        [k0, k1, l0, l1, l2, l3]
    }
}

/// A whole frame that holds `message`, without its fields above the format level `ceiling`.
///
/// # Errors
/// [`CodecError`] when the message cannot be encoded or is too large.
pub fn message<T: serde::Serialize + ?Sized>(
    kind: FrameKind,
    message: &T,
    ceiling: u16,
) -> Result<Bytes, CodecError> {
    let payload = codec::encode_at(message, ceiling)?;
    let mut frame = BytesMut::with_capacity(HEADER_LEN + payload.len());
    frame.put_slice(&FrameHeader { kind, len: payload.len() }.bytes());
    frame.put_slice(&payload);
    Ok(frame.freeze())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_reads_back_and_a_lie_is_refused() {
        let header = FrameHeader { kind: FrameKind::DATA, len: 17 };
        assert_eq!(FrameHeader::parse(header.bytes()), Ok(header));
        let lie = FrameHeader { kind: FrameKind::DATA, len: MAX_DATA + 1 };
        assert_eq!(
            FrameHeader::parse(lie.bytes()),
            Err(FrameLengthError { kind: FrameKind::DATA, len: MAX_DATA + 1 })
        );
    }
}
