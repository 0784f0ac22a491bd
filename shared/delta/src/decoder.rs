//! Rebuilds a body from its blocks: first all in order, and then again those that failed.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use crate::block::{Block, MIN_BLOCK_BYTES, new_chunks};
use crate::{ChunkId, decompress};

/// The chunks that a block has brought, for the store.
pub type NewChunks = Vec<(ChunkId, Arc<[u8]>)>;

/// The sender violated the protocol. No state of the store or the index causes this.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("a block of the body is malformed or out of order")]
    Malformed,
    #[error("a block that was sent again does not match its digest")]
    Mismatch,
}

/// The body that is being received. It never holds more than its announced length and one block.
pub struct BodyDecoder {
    len: usize,
    body: Vec<u8>,
    failed: VecDeque<Range<usize>>,
}

impl BodyDecoder {
    /// Allocates `len` bytes, which the caller has checked against its limits.
    pub fn new(len: usize) -> Self {
        Self { len, body: Vec::with_capacity(len), failed: VecDeque::new() }
    }

    /// Decodes the next block, and returns its new chunks if it has its digest. `lookup` finds the chunks of its
    /// references, unless one is missing.
    ///
    /// # Errors
    /// [`DecodeError`] if the block is not the expected one, or fails for the second time.
    pub fn push(
        &mut self,
        block: &[u8],
        lookup: impl FnOnce(&[ChunkId]) -> Option<Vec<Arc<[u8]>>>,
    ) -> Result<NewChunks, DecodeError> {
        let block = Block::parse(block).ok_or(DecodeError::Malformed)?;
        let references: Vec<_> =
            block.chunks.iter().filter(|chunk| chunk.is_reference).map(|chunk| chunk.id).collect();
        let known = if references.is_empty() { Some(Vec::new()) } else { lookup(&references) };
        self.place(&block, known.as_deref())
    }

    fn place(&mut self, block: &Block<'_>, known: Option<&[Arc<[u8]>]>) -> Result<NewChunks, DecodeError> {
        let range = block.offset..block.offset.saturating_add(block.len);
        let is_repeat = self.has_every_block();
        let is_expected = if is_repeat {
            self.failed.front() == Some(&range)
        } else {
            let fits = range.end == self.len || (range.end < self.len && block.len >= MIN_BLOCK_BYTES);
            range.start == self.body.len() && fits
        };
        if !is_expected {
            return Err(DecodeError::Malformed);
        }
        self.body.resize(self.body.len().max(range.end), 0);
        let bytes = self.body.get_mut(range.clone()).ok_or(DecodeError::Malformed)?;
        let is_verified = known.and_then(|known| expand(block, known, bytes)).is_some()
            && (blake3::hash(bytes) == block.digest || base::mutant!(BlockUnverified));
        match (is_verified, is_repeat) {
            (false, true) => return Err(DecodeError::Mismatch),
            (false, false) => {
                self.failed.push_back(range);
                return Ok(Vec::new());
            }
            (true, true) => drop(self.failed.pop_front()),
            (true, false) => {}
        }
        Ok(new_chunks(&block.chunks, bytes).map(|(id, own)| (id, own.into())).collect())
    }

    /// Whether each block has arrived at least once.
    pub const fn has_every_block(&self) -> bool {
        self.body.len() == self.len
    }

    /// The offsets of the blocks that must be sent again, in this order and without references.
    pub fn failed_offsets(&self) -> Vec<usize> {
        self.failed.iter().map(|range| range.start).collect()
    }

    /// The body, if every block of it has been verified.
    pub fn finish(self) -> Option<Vec<u8>> {
        (self.has_every_block() && self.failed.is_empty()).then_some(self.body)
    }
}

/// Fills `output` from the `known` chunks and the compressed bytes. Returns `None` if their lengths do not agree.
fn expand(block: &Block<'_>, known: &[Arc<[u8]>], mut output: &mut [u8]) -> Option<()> {
    let new = if block.compressed.is_empty() { Vec::new() } else { decompress(block.compressed, block.len)? };
    let mut new = new.as_slice();
    let mut known = known.iter();
    for chunk in &block.chunks {
        let bytes = if chunk.is_reference { known.next()? } else { new.split_off(..chunk.len)? };
        output.split_off_mut(..chunk.len).filter(|own| own.len() == bytes.len())?.copy_from_slice(bytes);
    }
    (output.len() == new.len()).then(|| output.copy_from_slice(new))
}

impl fmt::Debug for BodyDecoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BodyDecoder({} of {} bytes)", self.body.len(), self.len)
    }
}
