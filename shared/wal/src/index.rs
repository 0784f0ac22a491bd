//! A sparse index from sequence numbers to places on disk, for reading records back.

use std::collections::VecDeque;
use std::ops::Range;

/// A block takes no further record once it has this many bytes.
const BLOCK_BYTES: usize = 64 * 1024;

/// Consecutive records of one segment, which are read together.
#[derive(Clone, Debug)]
pub(crate) struct RecordBlock {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    pub(crate) len: usize,
    pub(crate) seqs: Range<u64>,
}

/// The blocks that have unpurged records, oldest first.
#[derive(Debug, Default)]
pub(crate) struct RecordIndex(VecDeque<RecordBlock>);

impl RecordIndex {
    /// Adds the next record, whose frame has `len` bytes.
    pub(crate) fn add(&mut self, seq: u64, segment: u64, offset: u64, len: usize) {
        match self.0.back_mut() {
            Some(last) if last.segment == segment && last.len < BLOCK_BYTES => {
                last.len += len;
                last.seqs.end = seq + 1;
            }
            _full => self.0.push_back(RecordBlock { segment, offset, len, seqs: seq..seq + 1 }),
        }
    }

    /// Drops the blocks that only have records below `before`.
    pub(crate) fn purge(&mut self, before: u64) {
        self.0.drain(..self.blocks_below(before));
    }

    /// The block of a record.
    pub(crate) fn find(&self, seq: u64) -> Option<RecordBlock> {
        self.0.get(self.blocks_below(seq)).filter(|block| block.seqs.contains(&seq)).cloned()
    }

    fn blocks_below(&self, seq: u64) -> usize {
        self.0.partition_point(|block| block.seqs.end <= seq)
    }
}
