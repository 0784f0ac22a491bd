//! Finds the positions at which a match can start, for all rules in one pass.
//!
//! A table gives, for each byte at each offset, the rules whose matches can have that byte there. The intersection over
//! a position's offsets is the set of rules to try. It may have too many rules, but never too few.
//!
//! Most positions are ruled out before that by the shift-or algorithm, with one lookup per byte. It tracks eight groups of
//! prefixes, each in one bit per offset. A rule whose matches start in many ways has several prefixes, since their union would
//! allow many ordinary words.

use std::ops::Range;

/// The bytes of a match that the prefilter looks at, besides the byte before it.
pub(crate) const PREFIX_BYTES: usize = 4;

const COLUMNS: usize = PREFIX_BYTES + 1;

/// One for each bit of a byte.
const GROUPS: usize = 8;

/// A set of rules, with one bit for each index.
pub(crate) type RuleMask = u64;

/// The bytes that some matches of one rule allow. Bit 0 stands for the byte before the match, and bit `n + 1` for offset `n`.
#[derive(Clone, Copy)]
pub(crate) struct Prefix([u8; 256]);

pub(crate) struct Prefilter {
    allowed: Box<[[RuleMask; 256]; COLUMNS]>,
    /// For each byte of text, byte `n` of an entry has the groups in which no prefix allows it in column `n`. The entries
    /// of table `k` are shifted by `k` bytes.
    excluded: Box<[[u64; 256]; PREFIX_BYTES]>,
    /// The rules with a prefix in each group.
    members: [RuleMask; GROUPS],
}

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
    /// `prefixes` are those of each rule, in the order of the rules; there are at most as many as a [`RuleMask`] has bits.
    /// The rules of `apart` are not searched together with the others, and get a group to themselves.
    pub(crate) fn new(prefixes: impl Iterator<Item = Vec<Prefix>>, apart: RuleMask) -> Self {
        let mut filter = Self {
            allowed: Box::new([[0; 256]; COLUMNS]),
            excluded: Box::new(std::array::from_fn(|shift| [((1 << (8 * COLUMNS)) - 1) << (8 * shift); 256])),
            members: [0; GROUPS],
        };
        let mut shared_groups = (1..GROUPS).cycle();
        for (index, of_rule) in prefixes.enumerate() {
            let rule = 1 << index;
            for prefix in of_rule {
                let group = if rule & apart == 0 { shared_groups.next().unwrap_or_default() } else { 0 };
                filter.add(rule, group, &prefix);
            }
        }
        filter
    }

    fn add(&mut self, rule: RuleMask, group: usize, prefix: &Prefix) {
        if let Some(members) = self.members.get_mut(group) {
            *members |= rule;
        }
        for (column, masks) in self.allowed.iter_mut().enumerate() {
            let allowed = prefix.0.map(|bits| u64::from((bits >> column) & 1));
            masks.iter_mut().zip(allowed).for_each(|(mask, bit)| *mask |= bit * rule);
            for (shift, table) in self.excluded.iter_mut().enumerate() {
                let place = 8 * (column + shift) + group;
                table.iter_mut().zip(allowed).for_each(|(entry, bit)| *entry &= !(bit << place));
            }
        }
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
            if starts.end - position > PREFIX_BYTES && position > 0 {
                let stop = text.len().min(starts.end + PREFIX_BYTES - 1);
                position += self.excluded_windows(text.get(position - 1..stop)?, rules);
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

    /// A lower bound on the leading windows of `bytes` in which none of `rules` can match. A window has a byte for each
    /// column.
    #[inline(never)]
    fn excluded_windows(&self, bytes: &[u8], rules: RuleMask) -> usize {
        let ([first, chunks @ ..], _tail) = bytes.as_chunks::<PREFIX_BYTES>() else { return 0 };
        let groups = self
            .members
            .iter()
            .rev()
            .fold(0, |groups, members| groups << 1 | u64::from(members & rules != 0));
        let wanted = groups * 0x0101_0101_0000_0000;
        let mut state = self.shift_in(0, first);
        for (index, chunk) in chunks.iter().enumerate() {
            state = self.shift_in(state, chunk);
            let found = !state & wanted;
            if found != 0 {
                return index * PREFIX_BYTES + found.leading_zeros() as usize / 8;
            }
        }
        chunks.len() * PREFIX_BYTES
    }

    /// The upper four bytes of the result have the excluded groups of the windows that end in `chunk`, the first highest.
    #[inline]
    fn shift_in(&self, state: u64, chunk: &[u8; PREFIX_BYTES]) -> u64 {
        let entries =
            self.excluded.iter().rev().zip(chunk).filter_map(|(table, byte)| table.get(usize::from(*byte)));
        entries.fold(state << 32, |state, entry| state | entry)
    }

    #[inline]
    fn intersect(&self, first_column: usize, bytes: &[u8], rules: RuleMask) -> RuleMask {
        let mut columns = self.allowed.get(first_column..).unwrap_or_default().iter().zip(bytes);
        let narrow = |rules, (masks, byte): (&[RuleMask; 256], &u8)| {
            Some(rules & masks.get(usize::from(*byte))?).filter(|rules| *rules != 0)
        };
        columns.try_fold(rules, narrow).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn prefix(bits: &[u8]) -> Prefix {
        let mut prefix = Prefix::default();
        prefix.0.iter_mut().zip(bits).for_each(|(slot, bits)| *slot = *bits);
        prefix
    }

    proptest! {
        #[test]
        fn no_position_that_a_prefix_allows_is_skipped(
            of_rules in vec(vec(vec(0_u8..32, 6), 1..3), 1..=20),
            text in vec(0_u8..7, 0..80),
            (from, to) in (0_usize..20, 0_usize..80),
            masks in any::<[RuleMask; 3]>(),
        ) {
            let prefixes = of_rules.iter().map(|of_rule| of_rule.iter().map(|bits| prefix(bits)).collect());
            let filter = Prefilter::new(prefixes, masks[0]);
            let rules = masks[1] & masks[2];
            let allows = |bits: &Vec<u8>, position: usize| {
                let mut columns = (0..COLUMNS).filter_map(|column| Some((column, text.get((position + column).checked_sub(1)?)?)));
                columns.all(|(column, byte)| bits.get(usize::from(*byte)).is_some_and(|bits| (bits >> column) & 1 != 0))
            };
            let end = to.min(text.len());
            for (rule, of_rule) in of_rules.iter().enumerate().filter(|(rule, _)| (rules >> rule) & 1 != 0) {
                let found = std::iter::successors(filter.find(&text, from..end, rules), |(last, _)| {
                    filter.find(&text, last + 1..end, rules)
                });
                let found: Vec<_> = found.filter(|(_, rules)| (rules >> rule) & 1 != 0).map(|(at, _)| at).collect();
                for position in (from..end).filter(|position| of_rule.iter().any(|bits| allows(bits, *position))) {
                    prop_assert!(found.contains(&position), "rule {} at {}", rule, position);
                }
            }
        }
    }
}
