//! The format of a block. Integers are big-endian.
//!
//! | Bytes | Field |
//! |---|---|
//! | 8 | The block's offset in the body |
//! | 4 | Its length |
//! | 32 | The BLAKE3 digest of its bytes |
//! | 2 | The number of chunks; 0 if nothing may be retained |
//! | 10 each | A chunk's id, and its length, whose top bit marks a reference |
//! | The rest | A zstd frame of all bytes that no reference stands for; empty if there are none |

use bytes::{Buf as _, BufMut as _};

/// The limit on a block's length. It bounds the work between two yields, and the expansion of one frame.
pub(crate) const MAX_BLOCK_BYTES: usize = 128 * 1024;
pub(crate) const MAX_CHUNK_BYTES: usize = 16 * 1024;
/// Only the last block of a body is shorter.
pub(crate) const MIN_BLOCK_BYTES: usize = MAX_BLOCK_BYTES - MAX_CHUNK_BYTES;

const MAX_CHUNKS: u16 = 1_024;
const HEADER_BYTES: usize = 46;
const ENTRY_BYTES: usize = 10;
const REFERENCE_BIT: u16 = 0x8000;

/// The first 64 bits of a chunk's keyed hash. A collision fails the block's digest, and so costs one round trip.
pub type ChunkId = u64;

/// A chunk's entry in a block.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChunkEntry {
    pub(crate) id: ChunkId,
    pub(crate) len: usize,
    pub(crate) is_reference: bool,
}

/// A part of a body that is decoded and verified on its own.
pub(crate) struct Block<'a> {
    pub(crate) offset: usize,
    pub(crate) len: usize,
    pub(crate) digest: [u8; blake3::OUT_LEN],
    pub(crate) chunks: Vec<ChunkEntry>,
    pub(crate) compressed: &'a [u8],
}

impl<'a> Block<'a> {
    /// Returns `None` if `bytes` are truncated or exceed a limit.
    pub(crate) fn parse(mut bytes: &'a [u8]) -> Option<Self> {
        let offset = usize::try_from(bytes.try_get_u64().ok()?).ok()?;
        let len = usize::try_from(bytes.try_get_u32().ok()?)
            .ok()
            .filter(|len| (1..=MAX_BLOCK_BYTES).contains(len))?;
        let mut digest = [0; blake3::OUT_LEN];
        bytes.try_copy_to_slice(&mut digest).ok()?;
        let count = bytes.try_get_u16().ok().filter(|count| *count <= MAX_CHUNKS)?;
        let mut chunks = Vec::with_capacity(count.into());
        for _chunk in 0..count {
            let id = bytes.try_get_u64().ok()?;
            let marked = bytes.try_get_u16().ok()?;
            chunks.push(ChunkEntry {
                id,
                len: (marked & !REFERENCE_BIT).into(),
                is_reference: marked & REFERENCE_BIT != 0,
            });
        }
        Some(Self { offset, len, digest, chunks, compressed: bytes })
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes =
            Vec::with_capacity(HEADER_BYTES + ENTRY_BYTES * self.chunks.len() + self.compressed.len());
        bytes.put_u64(self.offset as u64);
        bytes.put_uint(self.len as u64, 4);
        bytes.put_slice(&self.digest);
        bytes.put_uint(self.chunks.len() as u64, 2);
        for chunk in &self.chunks {
            let mark = if chunk.is_reference { REFERENCE_BIT } else { 0 };
            bytes.put_u64(chunk.id);
            bytes.put_uint(chunk.len as u64 | u64::from(mark), 2);
        }
        bytes.put_slice(self.compressed);
        bytes
    }
}

/// The ids and bytes of those `chunks` that are no references. `bytes` are those of the whole block.
pub(crate) fn new_chunks<'a>(
    chunks: &[ChunkEntry],
    mut bytes: &'a [u8],
) -> impl Iterator<Item = (ChunkId, &'a [u8])> {
    chunks.iter().filter_map(move |chunk| {
        let own = bytes.split_off(..chunk.len)?;
        (!chunk.is_reference).then_some((chunk.id, own))
    })
}
