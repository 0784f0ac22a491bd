//! A map from address blocks to numbers: a prefix trie with equal siblings merged, flattened into sorted ranges.
//!
//! A block's trie leaf is the widest enclosing prefix within its range, so leaves never overlap.

use crate::AddressBlock;

/// Ranges per index entry: a few cache lines, which are fetched together.
const STRIDE: usize = 32;

/// Maps every address block to a number, 0 by default. Uses twelve bytes per range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlockRanges {
    /// The first block of each range, ascending.
    starts: Vec<u64>,
    /// The value of each range. Adjacent values differ.
    values: Vec<u32>,
    /// The last start of each full stride. A binary search over all starts would miss the cache at most steps.
    sparse_index: Vec<u64>,
}

impl BlockRanges {
    /// Returns a block's value, and the length of the widest enclosing prefix that has this value throughout.
    pub fn find(&self, block: AddressBlock) -> (u32, u8) {
        let passed = self.sparse_index.partition_point(|mark| *mark <= block.0) * STRIDE;
        let next = passed + self.starts.iter().skip(passed).take_while(|start| **start <= block.0).count();
        let own = next.checked_sub(1);
        let before = own.and_then(|own| self.starts.get(own)?.checked_sub(1));
        let outside = before.into_iter().chain(self.starts.get(next).copied());
        let free = outside.filter_map(|other| (other ^ block.0).checked_ilog2()).min();
        let bits = free.and_then(|free| block.bits().checked_sub(u8::try_from(free).ok()?));
        (own.and_then(|own| self.values.get(own)).copied().unwrap_or(0), bits.unwrap_or(0))
    }

    /// Maps the values and merges adjacent equal ranges. `to` must map 0 to 0.
    pub fn map(&self, to: impl Fn(u32) -> u32) -> Self {
        let mut mapped = Self::default();
        self.iter().for_each(|(start, value)| mapped.set_from(start, to(value)));
        mapped
    }

    /// Combines the two maps' values for each block with `join`.
    pub(crate) fn zip(&self, other: &Self, mut join: impl FnMut(u32, u32) -> u32) -> Self {
        let mut left = self.iter().peekable();
        let mut right = other.iter().peekable();
        let mut joined = Self::default();
        let mut ours = 0;
        let mut theirs = 0;
        while let Some(start) = left.peek().into_iter().chain(right.peek()).map(|run| run.0).min() {
            ours = left.next_if(|run| run.0 == start).map_or(ours, |run| run.1);
            theirs = right.next_if(|run| run.0 == start).map_or(theirs, |run| run.1);
            joined.set_from(start, join(ours, theirs));
        }
        joined
    }

    /// Assigns `value` to the prefix of length `bits` that starts at `first`, and 0 to all later blocks.
    pub(crate) fn append(&mut self, first: AddressBlock, bits: u8, value: u32) {
        self.set_from(first.0, value);
        self.set_from(first.0 + first.span(bits), 0);
    }

    /// Assigns `value` to all blocks from `start` on.
    fn set_from(&mut self, start: u64, value: u32) {
        while self.starts.pop_if(|last| *last >= start).is_some() {
            self.values.pop();
        }
        self.sparse_index.truncate(self.starts.len() / STRIDE);
        if self.values.last().copied().unwrap_or(0) != value {
            self.starts.push(start);
            self.values.push(value);
            self.sparse_index.extend(self.starts.len().is_multiple_of(STRIDE).then_some(start));
        }
    }

    fn iter(&self) -> impl Iterator<Item = (u64, u32)> {
        self.starts.iter().copied().zip(self.values.iter().copied())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_leaf_is_the_widest_prefix_of_one_number(values in prop::collection::vec(0..2_u32, 256)) {
            let mut runs = BlockRanges::default();
            (0..).zip(&values).for_each(|(start, value)| runs.append(AddressBlock(start), 24, *value));
            runs.set_from(256, 7);
            let at = |number: u64| values.get(usize::try_from(number).unwrap()).copied();
            for block in (0..256).map(AddressBlock) {
                let is_even = |bits: &u8| (0..block.span(*bits)).all(|n| at(block.prefix(*bits) + n) == at(block.0));
                prop_assert_eq!(runs.find(block), (at(block.0).unwrap(), (0..=24).find(is_even).unwrap()));
            }
        }
    }
}
