//! Several buffers as one frame of a request's body. hyper flushes after each large frame, so a body of several frames
//! would take several writes.

use std::io::IoSlice;

use bytes::{Buf, Bytes};

/// The unwritten bytes of a frame. A frame of one buffer allocates nothing.
#[derive(Default)]
pub(crate) struct BodyPieces {
    /// Empty only at the end.
    current: Bytes,
    /// The other pieces, last first. None is empty.
    later: Vec<Bytes>,
    remaining: usize,
}

impl BodyPieces {
    pub(crate) fn new(parts: &[Bytes]) -> Self {
        let mut filled = parts.iter().filter(|part| !part.is_empty()).cloned();
        let current = filled.next().unwrap_or_default();
        Self { current, later: filled.rev().collect(), remaining: parts.iter().map(Bytes::len).sum() }
    }
}

impl From<Bytes> for BodyPieces {
    fn from(current: Bytes) -> Self {
        Self { remaining: current.len(), current, later: Vec::new() }
    }
}

impl Buf for BodyPieces {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        &self.current
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let pieces = std::iter::once(&self.current).chain(self.later.iter().rev());
        let mut count = 0;
        for (slice, piece) in slices.iter_mut().zip(pieces.filter(|piece| !piece.is_empty())) {
            *slice = IoSlice::new(piece);
            count += 1;
        }
        count
    }

    fn advance(&mut self, mut count: usize) {
        self.remaining = self.remaining.saturating_sub(count);
        while count >= self.current.len()
            && let Some(next) = self.later.pop()
        {
            count -= std::mem::replace(&mut self.current, next).len();
        }
        self.current.advance(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_write_has_all_that_is_left_after_any_earlier_write() {
        for written in 0..=6 {
            let mut pieces = BodyPieces::new(&["", "ab", "", "c", "def", ""].map(Bytes::from));
            pieces.advance(written);
            let mut slices = [IoSlice::new(&[]); 4];
            let count = pieces.chunks_vectored(&mut slices);
            let left: Vec<u8> = slices[..count].iter().flat_map(|slice| slice.iter().copied()).collect();
            assert_eq!(left, b"abcdef"[written..]);
            assert_eq!(pieces.copy_to_bytes(pieces.remaining()), left);
        }
    }
}
