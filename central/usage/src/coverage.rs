//! Tracks the log entries whose receipts a store has.

use base::Revision;
use serde::{Deserialize, Serialize};

/// The log entries after `after`, up to and including `upto`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RevisionRange {
    /// Exclusive lower bound.
    pub after: Revision,
    /// Inclusive upper bound.
    pub upto: Revision,
}

impl RevisionRange {
    /// Creates the range (`after`, `upto`].
    pub const fn new(after: Revision, upto: Revision) -> Self {
        Self { after, upto }
    }

    /// Whether the range contains the entry.
    pub fn contains(&self, revision: Revision) -> bool {
        self.after < revision && revision <= self.upto
    }

    /// The number of entries.
    pub const fn entries(&self) -> u64 {
        self.upto.0.saturating_sub(self.after.0)
    }

    /// Whether the range contains all of `other`.
    pub fn covers(&self, other: &Self) -> bool {
        self.after <= other.after && other.upto <= self.upto
    }

    fn is_empty(&self) -> bool {
        self.upto <= self.after
    }

    fn intersection(&self, other: &Self) -> Option<Self> {
        let intersection = Self { after: self.after.max(other.after), upto: self.upto.min(other.upto) };
        (!intersection.is_empty()).then_some(intersection)
    }

    /// The parts of this range before and after `taken`.
    pub fn without(&self, taken: &Self) -> impl Iterator<Item = Self> + use<> {
        let before = Self { after: self.after, upto: self.upto.min(taken.after) };
        let behind = Self { after: self.after.max(taken.upto), upto: self.upto };
        [before, behind].into_iter().filter(|part| !part.is_empty())
    }
}

/// All entries up to `head`, except those in `missing`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Coverage {
    pub(crate) head: Revision,
    /// Sorted and non-adjacent.
    pub(crate) missing: Vec<RevisionRange>,
    /// The ranges that no other store can supply.
    pub(crate) lost: Vec<RevisionRange>,
}

impl Coverage {
    /// The parts of `span` that are not covered.
    pub(crate) fn lacking(&self, span: &RevisionRange) -> Vec<RevisionRange> {
        let ahead = RevisionRange { after: self.head, upto: Revision(u64::MAX) };
        self.missing.iter().chain([&ahead]).filter_map(|lacked| lacked.intersection(span)).collect()
    }

    /// This coverage plus `span`. Entries between the head and a span beyond it become missing.
    pub(crate) fn with(&self, span: &RevisionRange) -> Self {
        let mut missing = self.missing.clone();
        if !span.is_empty() {
            missing = self.missing.iter().flat_map(|lacked| lacked.without(span)).collect();
        }
        let skipped = RevisionRange { after: self.head, upto: span.after };
        if !skipped.is_empty() {
            match missing.last_mut().filter(|last| last.upto == skipped.after) {
                Some(last) => last.upto = skipped.upto,
                None => missing.push(skipped),
            }
        }
        Self { head: self.head.max(span.upto).max(span.after), missing, lost: self.lost.clone() }
    }

    /// The last entry up to which no receipts after `after` are still to come.
    pub(crate) fn contiguous_head(&self, after: Revision) -> Revision {
        let is_awaited =
            |gap: &&RevisionRange| gap.upto > after && !self.lost.iter().any(|lost| lost.covers(gap));
        self.missing.iter().find(is_awaited).map_or(self.head, |first| first.after)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn span(after: u64, upto: u64) -> RevisionRange {
        RevisionRange::new(Revision(after), Revision(upto))
    }

    proptest! {
        #[test]
        fn spans_in_any_order_cover_what_a_set_would_hold(
            spans in proptest::collection::vec((0u64..40, 0u64..12), 1..20)
        ) {
            let mut coverage = Coverage::default();
            let mut set = BTreeSet::new();
            let mut head = 0;
            for (after, len) in spans {
                let span = span(after, after + len);
                let lacking: BTreeSet<u64> = coverage
                    .lacking(&span)
                    .iter()
                    .flat_map(|part| part.after.0 + 1..=part.upto.0)
                    .collect();
                let expected: BTreeSet<u64> =
                    (after + 1..=after + len).filter(|one| !set.contains(one)).collect();
                prop_assert_eq!(lacking, expected);
                coverage = coverage.with(&span);
                set.extend(after + 1..=after + len);
                head = head.max(after + len);
                prop_assert_eq!(coverage.head.0, head);
                let missing: Vec<u64> =
                    coverage.missing.iter().flat_map(|part| part.after.0 + 1..=part.upto.0).collect();
                prop_assert_eq!(missing, (1..=head).filter(|one| !set.contains(one)).collect::<Vec<_>>());
                prop_assert!(coverage.missing.windows(2).all(|pair| pair[0].upto < pair[1].after));
            }
        }
    }
}
