//! Finds the positions at which a match can start, for all rules in one pass.
//!
//! A table gives, for each byte at each offset, the rules whose matches can have that byte there. The intersection over
//! a position's offsets is the set of rules to try. It may have too many rules, but never too few.

use std::ops::Range;

/// The bytes of a match that the prefilter looks at, besides the byte before it.
pub(crate) const PREFIX_BYTES: usize = 4;

const COLUMNS: usize = PREFIX_BYTES + 1;

/// A set of rules, with one bit for each index.
pub(crate) type RuleMask = u64;

/// The bytes that one rule allows. Bit 0 stands for the byte before the match, and bit `n + 1` for offset `n`.
#[derive(Clone, Copy)]
pub(crate) struct Prefix([u8; 256]);

pub(crate) struct Prefilter(Box<[[RuleMask; 256]; COLUMNS]>);

impl Default for Prefix {
    fn default() -> Self {
        Self([0; 256])
    }
}

impl Prefix {
    pub(crate) fn allow_before(&mut self, byte: u8) {
        self.set(0, byte);
    }

    pub(crate) fn allow(&mut self, offset: usize, byte: u8) {
        self.set(offset + 1, byte);
    }

    pub(crate) fn allow_all_from(&mut self, offset: usize) {
        for offset in offset..PREFIX_BYTES {
            (0..=u8::MAX).for_each(|byte| self.allow(offset, byte));
        }
    }

    /// Narrows the bytes that may come before a match.
    pub(crate) fn retain_before(&mut self, is_allowed: impl Fn(u8) -> bool) {
        (0..=u8::MAX)
            .zip(&mut self.0)
            .filter(|(byte, _)| !is_allowed(*byte))
            .for_each(|(_, bits)| *bits &= !1);
    }

    fn set(&mut self, column: usize, byte: u8) {
        if let Some(bits) = self.0.get_mut(usize::from(byte)) {
            *bits |= 1 << column;
        }
    }
}

impl Prefilter {
    /// `prefixes` are those of the rules in their order; there are at most as many as a [`RuleMask`] has bits.
    pub(crate) fn new(prefixes: impl Iterator<Item = Prefix>) -> Self {
        let mut table = Box::new([[0; 256]; COLUMNS]);
        for (rule, prefix) in prefixes.enumerate() {
            for (column, masks) in table.iter_mut().enumerate() {
                for (mask, bits) in masks.iter_mut().zip(prefix.0) {
                    *mask |= RuleMask::from((bits >> column) & 1) << rule;
                }
            }
        }
        Self(table)
    }

    /// The first position in `starts` at which some of `rules` can match, and those rules.
    pub(crate) fn find(
        &self,
        text: &[u8],
        starts: Range<usize>,
        rules: RuleMask,
    ) -> Option<(usize, RuleMask)> {
        let mut position = starts.start;
        while position < starts.end {
            let stop = text.len().min(starts.end + PREFIX_BYTES - 1);
            let inner = position.checked_sub(1).and_then(|before| text.get(before..stop)).unwrap_or_default();
            for window in inner.windows(COLUMNS) {
                let found = self.intersect(0, window, rules);
                if found != 0 {
                    return Some((position, found));
                }
                position += 1;
            }
            if position == starts.end {
                break;
            }
            // Near either end of the text, the missing bytes allow every rule.
            let found =
                self.intersect(usize::from(position == 0), text.get(position.saturating_sub(1)..)?, rules);
            if found != 0 {
                return Some((position, found));
            }
            position += 1;
        }
        None
    }

    #[inline]
    fn intersect(&self, first_column: usize, bytes: &[u8], rules: RuleMask) -> RuleMask {
        let columns = self.0.get(first_column..).unwrap_or_default().iter().zip(bytes);
        columns.fold(rules, |rules, (masks, byte)| rules & masks.get(usize::from(*byte)).unwrap_or(&0))
    }
}
