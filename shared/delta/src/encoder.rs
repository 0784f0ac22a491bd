//! Cuts a body into chunks and blocks. The cuts and ids depend only on the bytes and the scope, so all senders agree.

use std::borrow::Cow;
use std::fmt;

use base::{Name, TenantId};
use bytes::{Buf as _, Bytes};
use fastcdc::v2020::FastCDC;

use crate::block::{Block, ChunkEntry, MAX_BLOCK_BYTES, MAX_CHUNK_BYTES, new_chunks};
use crate::{ChunkId, compress};

/// Chunks average 5.5 KB. Smaller ones save under one percent of an agent's bytes, and take longer to hash and to look up.
const MIN_CHUNK_BYTES: usize = 2 * 1024;
const NORMAL_CHUNK_BYTES: usize = 4 * 1024;

/// The requests that may share chunks: those of one key of one tenant. Equal bytes have other ids in another scope, so a
/// caller cannot tell from its latency what another has sent.
#[derive(Clone, Copy, Debug)]
pub struct ChunkScope([u8; blake3::KEY_LEN]);

impl ChunkScope {
    pub fn new(tenant: &TenantId, key: &Name) -> Self {
        let owner = format!("{} {} {key}", tenant.name, tenant.generation);
        Self(blake3::derive_key("portolan chunk id 1", owner.as_bytes()))
    }

    fn id(&self, chunk: &[u8]) -> ChunkId {
        blake3::keyed_hash(&self.0, chunk).as_bytes().as_slice().get_u64()
    }
}

/// Encodes a body that is in memory, one block at a time.
pub struct BodyEncoder<'a> {
    parts: &'a [Bytes],
    len: usize,
    scope: Option<ChunkScope>,
}

/// A block whose chunks are known, and whose references are still to be chosen.
pub struct PlannedBlock<'a> {
    offset: usize,
    len: usize,
    /// The block's bytes, and perhaps some of the next block's.
    window: Cow<'a, [u8]>,
    chunks: Vec<ChunkEntry>,
}

impl<'a> BodyEncoder<'a> {
    /// The body is the concatenation of `parts`. Without a `scope` it is only compressed, and has no chunks to retain.
    pub fn new(parts: &'a [Bytes], scope: Option<ChunkScope>) -> Self {
        Self { parts, len: parts.iter().map(Bytes::len).sum(), scope }
    }

    /// The block that starts at `offset`; `None` at the end of the body.
    pub fn block_at(&self, offset: usize) -> Option<PlannedBlock<'a>> {
        let remaining = self.len.checked_sub(offset).filter(|remaining| *remaining > 0)?;
        let window = self.window(offset, remaining.min(MAX_BLOCK_BYTES));
        let mut len = window.len();
        let mut chunks = Vec::new();
        if let Some(scope) = &self.scope {
            for cut in FastCDC::new(&window, MIN_CHUNK_BYTES, NORMAL_CHUNK_BYTES, MAX_CHUNK_BYTES) {
                let end = cut.offset + cut.length;
                // The end of the window is no cut by content, so this chunk starts the next block.
                if end == window.len() && end < remaining {
                    len = cut.offset;
                    break;
                }
                let id = scope.id(window.get(cut.offset..end)?);
                chunks.push(ChunkEntry { id, len: cut.length, is_reference: false });
            }
        }
        Some(PlannedBlock { offset, len, window, chunks })
    }

    /// The bytes are copied only if they span several parts.
    fn window(&self, mut offset: usize, len: usize) -> Cow<'a, [u8]> {
        let mut joined = Vec::new();
        for part in self.parts {
            let rest = part.get(offset..).unwrap_or_default();
            offset = offset.saturating_sub(part.len());
            match rest.get(..len - joined.len()) {
                Some(whole) if joined.is_empty() => return Cow::Borrowed(whole),
                Some(last) => {
                    joined.extend_from_slice(last);
                    break;
                }
                None => joined.extend_from_slice(rest),
            }
        }
        Cow::Owned(joined)
    }
}

impl PlannedBlock<'_> {
    /// The offset of the next block.
    pub const fn end(&self) -> usize {
        self.offset + self.len
    }

    pub fn ids(&self) -> impl Iterator<Item = ChunkId> {
        self.chunks.iter().map(|chunk| chunk.id)
    }

    /// Turns each chunk that `is_known` into a reference. Returns their length in bytes.
    pub fn refer_to(&mut self, is_known: impl Fn(ChunkId) -> bool) -> usize {
        let mut bytes = 0;
        for chunk in self.chunks.iter_mut().filter(|chunk| is_known(chunk.id)) {
            chunk.is_reference = true;
            bytes += chunk.len;
        }
        bytes
    }

    /// The block as it is sent.
    pub fn encode(self) -> Bytes {
        let Self { offset, len, window, chunks } = self;
        let bytes = window.get(..len).unwrap_or_default();
        let new = if chunks.iter().any(|chunk| chunk.is_reference) {
            Cow::Owned(new_chunks(&chunks, bytes).map(|(_id, own)| own).collect::<Vec<_>>().concat())
        } else {
            Cow::Borrowed(bytes)
        };
        // If compression fails, so does the digest, and the receiver asks again.
        let compressed = if new.is_empty() { Vec::new() } else { compress(&new).unwrap_or_default() };
        Block { offset, len, digest: blake3::hash(bytes).into(), chunks, compressed: &compressed }
            .to_bytes()
            .into()
    }
}

impl fmt::Debug for BodyEncoder<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BodyEncoder({} bytes)", self.len)
    }
}

impl fmt::Debug for PlannedBlock<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PlannedBlock({}..{})", self.offset, self.end())
    }
}
