//! Small frames that are sent in one write.

use serde::Serialize;
use wire::codec;
use wire::frame::{FrameHeader, FrameKind, FrameLengthError};

use crate::MeshError;

/// Room for the messages around a body.
const MESSAGES_BYTES: usize = 768;

/// Encoded frames, from [`crate::FrameSender::batch`].
pub struct FrameBatch {
    pub(crate) bytes: Vec<u8>,
    level: u16,
}

impl FrameBatch {
    pub(crate) fn new(level: u16, data_len: usize) -> Self {
        Self { bytes: Vec::with_capacity(MESSAGES_BYTES + data_len), level }
    }

    /// Adds a message. Fields above the format level in force are left out.
    ///
    /// # Errors
    /// [`MeshError`] when it cannot be encoded.
    pub fn message<T: Serialize + ?Sized>(&mut self, kind: FrameKind, message: &T) -> Result<(), MeshError> {
        self.frame(kind, &codec::encode_at(message, self.level)?)
    }

    /// Adds a whole body and its end.
    ///
    /// # Errors
    /// [`MeshError`] when the body exceeds one frame.
    pub fn body(&mut self, body: &[u8]) -> Result<(), MeshError> {
        if !body.is_empty() {
            self.frame(FrameKind::DATA, body)?;
        }
        self.frame(FrameKind::MESSAGE_END, &[])
    }

    fn frame(&mut self, kind: FrameKind, payload: &[u8]) -> Result<(), MeshError> {
        let len = payload.len();
        if len > kind.limit() {
            return Err(FrameLengthError { kind, len }.into());
        }
        self.bytes.extend_from_slice(&FrameHeader { kind, len }.bytes());
        self.bytes.extend_from_slice(payload);
        Ok(())
    }
}

impl std::fmt::Debug for FrameBatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FrameBatch({} bytes)", self.bytes.len())
    }
}
