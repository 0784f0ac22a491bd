//! A bounded queue of encoded records.
//!
//! Records outlive their requests by minutes or hours. As values, their many small allocations would lie between those
//! of the requests in flight, and keep the allocator from returning that memory. So they are packed into large blocks.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use base::WallMs;
use runtime::Lock;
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
    /// The earliest and the latest end of a record.
    ends: Option<(WallMs, WallMs)>,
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
        let size = record.size();
        if self.blocks.back().is_none_or(|last| last.bytes.capacity() - last.bytes.len() < size) {
            self.add_block(size.max(self.max_bytes / BLOCKS));
        }
        // A block is copied if a search is reading it.
        if let Some(block) = self.blocks.back_mut().map(Arc::make_mut) {
            block.bytes.reserve_exact(size);
            block.push(ended, record);
        }
    }

    /// Adds an empty block. It reuses an evicted one, because a freed block leaves a hole in the allocator's page.
    fn add_block(&mut self, capacity: usize) {
        let mut total = capacity + self.blocks.iter().map(|block| block.bytes.capacity()).sum::<usize>();
        let mut reusable = None;
        while total > self.max_bytes
            && let Some(oldest) = self.blocks.pop_front()
        {
            total -= oldest.bytes.capacity();
            self.kept_from =
                oldest.ends.map_or(self.kept_from, |(_earliest, latest)| latest.max(self.kept_from));
            reusable = Arc::into_inner(oldest).filter(|block| block.bytes.capacity() == capacity);
        }
        let mut bytes = reusable.map_or_else(|| Vec::with_capacity(capacity), |block| block.bytes);
        bytes.clear();
        self.blocks.push_back(Arc::new(Block { bytes, ends: None }));
    }

    /// Removes the records whose rows `is_removed` selects. It holds the lock only to replace a block.
    pub(super) fn remove(ring: &Lock<Self>, is_removed: impl Fn(&RequestRow) -> bool) {
        let mut locked = ring.lock();
        let blocks = locked.blocks.clone();
        // A block without room makes the next record start a new one, so the others no longer change.
        locked.blocks.push_back(Arc::default());
        drop(locked);
        for block in blocks {
            let mut kept = Block::default();
            for (row, _residency, record) in block.records().filter(|(row, ..)| !is_removed(row)) {
                kept.push(row.ended, record);
            }
            kept.bytes.shrink_to_fit();
            if let Some(current) = ring.lock().blocks.iter_mut().find(|other| Arc::ptr_eq(other, &block)) {
                *current = Arc::new(kept);
            }
        }
        ring.lock().blocks.retain(|block| !block.bytes.is_empty());
    }

    /// The records that ended in `period`.
    pub(super) fn ended_in(
        &self,
        period: RangeInclusive<WallMs>,
    ) -> impl Iterator<Item = (RequestRow, Residency, Record<'_>)> {
        let from = *period.start();
        let to = *period.end();
        self.blocks
            .iter()
            .filter(move |block| {
                block.ends.is_some_and(|(earliest, latest)| earliest <= to && from <= latest)
            })
            .flat_map(|block| block.records())
            .filter(move |(row, ..)| period.contains(&row.ended))
    }
}

impl Record<'_> {
    const fn parts(&self) -> [&[u8]; 3] {
        [self.summary, self.timeline, self.decision]
    }

    fn size(&self) -> usize {
        self.parts().iter().map(|part| size_of::<usize>() + part.len()).sum()
    }
}

impl Block {
    fn push(&mut self, ended: WallMs, record: Record<'_>) {
        let (earliest, latest) = self.ends.unwrap_or((ended, ended));
        self.ends = Some((earliest.min(ended), latest.max(ended)));
        for part in record.parts() {
            self.bytes.extend_from_slice(&part.len().to_ne_bytes());
            self.bytes.extend_from_slice(part);
        }
    }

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
