//! Puts a stream's chunks in order. quinn would do so, but closes the connection when a stream has more than 1,024 gaps,
//! which heavy loss causes in a window of several megabytes.

use std::collections::BTreeMap;

use bytes::Bytes;

/// The chunks behind a gap, by offset. quinn delivers each byte once, so they do not overlap.
#[derive(Debug, Default)]
pub(super) struct ReorderBuffer {
    offset: u64,
    early: BTreeMap<u64, Bytes>,
}

impl ReorderBuffer {
    /// The number of bytes that have been returned.
    pub(super) const fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns `chunk` if it is the next one, and keeps it otherwise.
    pub(super) fn push(&mut self, offset: u64, chunk: Bytes) -> Option<Bytes> {
        if offset != self.offset {
            self.early.insert(offset, chunk);
            return None;
        }
        self.offset += chunk.len() as u64;
        Some(chunk)
    }

    /// Returns the next chunk, if it arrived early.
    pub(super) fn pop(&mut self) -> Option<Bytes> {
        let chunk = self.early.remove(&self.offset)?;
        self.push(self.offset, chunk)
    }
}
