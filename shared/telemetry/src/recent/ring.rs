//! A bounded queue of encoded records.
//!
//! Records outlive their requests by minutes or hours. As values, their many small allocations would lie between those
//! of the requests in flight, and keep the allocator from returning that memory. So they are packed into large blocks.

use std::collections::VecDeque;
use std::sync::Arc;

use base::WallMs;
use wire::catalog::Residency;
use wire::codec;

use super::RequestRow;

/// A full ring has about this many blocks, and evicts a whole one at a time.
const BLOCKS: usize = 64;

/// The records of one class. A clone shares their memory.
#[derive(Clone, Debug)]
pub(super) struct Ring {
    max_bytes: usize,
    /// Oldest first.
    blocks: VecDeque<Arc<Block>>,
    /// The end of the last evicted record, or else the start of the edge.
    kept_from: WallMs,
}

#[derive(Clone, Debug, Default)]
struct Block {
    /// For each record, its three parts, each after its length.
    bytes: Vec<u8>,
    /// The latest end of a record.
    latest: WallMs,
}

/// A record in a ring.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record<'a> {
    /// The result of [`encode_summary`].
    pub(super) summary: &'a [u8],
    /// A [`super::RequestTimeline`] as JSON.
    pub(super) timeline: &'a [u8],
    /// The timeline's routing decision as JSON; empty if there is none.
    pub(super) decision: &'a [u8],
}

/// Encodes the part of a record that a search reads.
pub(super) fn encode_summary(row: &RequestRow, residency: &Residency) -> Option<Vec<u8>> {
    codec::encode(&(row, residency)).ok()
}

impl Ring {
    pub(super) const fn new(max_bytes: usize, kept_from: WallMs) -> Self {
        Self { max_bytes, blocks: VecDeque::new(), kept_from }
    }

    pub(super) const fn kept_from(&self) -> WallMs {
        self.kept_from
    }

    /// Adds the record of a request that ended at `ended`, and evicts the oldest to make room.
    pub(super) fn push(&mut self, ended: WallMs, record: Record<'_>) {
        let parts = [record.summary, record.timeline, record.decision];
        let size: usize = parts.iter().map(|part| size_of::<usize>() + part.len()).sum();
        if self.blocks.back().is_none_or(|last| last.bytes.capacity() - last.bytes.len() < size) {
            self.add_block(size.max(self.max_bytes / BLOCKS));
        }
        // A block is copied if a search is reading it.
        let Some(block) = self.blocks.back_mut().map(Arc::make_mut) else { return };
        block.bytes.reserve_exact(size);
        block.latest = block.latest.max(ended);
        for part in parts {
            block.bytes.extend_from_slice(&part.len().to_ne_bytes());
            block.bytes.extend_from_slice(part);
        }
    }

    fn add_block(&mut self, capacity: usize) {
        let mut bytes = capacity + self.blocks.iter().map(|block| block.bytes.capacity()).sum::<usize>();
        while bytes > self.max_bytes
            && let Some(oldest) = self.blocks.pop_front()
        {
            bytes -= oldest.bytes.capacity();
            self.kept_from = self.kept_from.max(oldest.latest);
        }
        self.blocks.push_back(Arc::new(Block { bytes: Vec::with_capacity(capacity), ..Block::default() }));
    }

    /// Removes the records whose rows `is_removed` selects.
    pub(super) fn remove(&mut self, is_removed: impl Fn(&RequestRow) -> bool) {
        for block in std::mem::take(&mut self.blocks) {
            for (row, _residency, record) in block.records() {
                if !is_removed(&row) {
                    self.push(row.ended, record);
                }
            }
        }
    }

    /// The records that ended at `from` or later, and some earlier ones.
    pub(super) fn since(&self, from: WallMs) -> impl Iterator<Item = (RequestRow, Residency, Record<'_>)> {
        self.blocks.iter().filter(move |block| block.latest >= from).flat_map(|block| block.records())
    }
}

impl Block {
    fn records(&self) -> impl Iterator<Item = (RequestRow, Residency, Record<'_>)> {
        let mut rest = self.bytes.as_slice();
        let mut next_part = move || {
            let (length, after) = rest.split_first_chunk()?;
            let (part, after) = after.split_at_checked(usize::from_ne_bytes(*length))?;
            rest = after;
            Some(part)
        };
        let next_record =
            move || Some(Record { summary: next_part()?, timeline: next_part()?, decision: next_part()? });
        std::iter::from_fn(next_record).filter_map(|record| {
            let (row, residency) = codec::decode(record.summary).ok()?;
            Some((row, residency, record))
        })
    }
}
