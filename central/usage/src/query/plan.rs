//! Decides which parts of a query's period hourly totals answer, and which need receipts. Both stores follow it.

use std::collections::BTreeSet;
use std::ops::Range;

use base::WallMs;

use super::UsageQuery;
use crate::{Dimension, HOUR_MS};

/// In totals, this replaces the tags beyond an edge's limits: the value of a name, a tag without a name, or a whole set.
pub const MERGED_TAG: &str = "_more";
/// The last whole hour that the databases can compare.
const END_MS: u64 = i64::MAX.unsigned_abs() / HOUR_MS * HOUR_MS;

/// Ranges that together cover a period exactly once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryPlan {
    /// The hours to read from totals, counted from the Unix epoch.
    pub hours: Vec<Range<u64>>,
    /// The times to read from receipts, in milliseconds.
    pub receipts: Vec<Range<u64>>,
    /// As in [`super::Totals`].
    pub kept_from: Option<WallMs>,
}

impl UsageQuery {
    /// The period in milliseconds.
    fn times(&self) -> Range<u64> {
        let bound = |at: WallMs| at.as_millis().min(END_MS);
        self.filter.since.map_or(0, bound)..self.filter.until.map_or(END_MS, bound)
    }

    /// The hours that totals can answer, unless they have merged tags.
    pub fn whole_hours(&self) -> Range<u64> {
        if self.by.contains(&Dimension::User) || !self.filter.users.is_empty() || self.splits_hours() {
            return 0..0;
        }
        let Range { start, end } = self.times();
        start.div_ceil(HOUR_MS)..end / HOUR_MS
    }

    /// The zone's offsets that the groups depend on: each one's start, and its milliseconds ahead of UTC. The first starts
    /// at 0.
    pub fn offsets(&self) -> Vec<(u64, i64)> {
        if !self.by.iter().any(|by| matches!(by, Dimension::Day | Dimension::Week | Dimension::Month)) {
            return Vec::new();
        }
        let times = self.times();
        let all =
            self.zone.offsets.iter().map(|(from, offset)| (from.as_millis(), i64::from(*offset) * 1_000));
        let first = all.clone().rfind(|(from, _offset)| *from <= times.start).or_else(|| all.clone().next());
        let later = all.filter(|(from, _offset)| *from > times.start && *from < times.end);
        first.map(|(_from, offset)| (0, offset)).into_iter().chain(later).collect()
    }

    /// Whether a group's period can begin within an hour.
    pub(super) fn splits_hours(&self) -> bool {
        let is_split = |(from, offset): &(u64, i64)| {
            !from.is_multiple_of(HOUR_MS) || !offset.unsigned_abs().is_multiple_of(HOUR_MS)
        };
        self.by.contains(&Dimension::Minute) || self.offsets().iter().any(is_split)
    }

    /// Whether a tag of a total may stand for one that this query asks about. `is_alone` if the total has no other.
    pub fn is_hidden_by(&self, tag: &str, is_alone: bool) -> bool {
        let Some(merged) = tag.strip_suffix(MERGED_TAG).filter(|name| name.is_empty() || name.ends_with(':'))
        else {
            return false;
        };
        let hides_all = merged.is_empty() && is_alone;
        let hides = |dimension: Dimension, value: Option<&str>| match (dimension, value) {
            (Dimension::NamedTag(name), _any) => hides_all || merged.strip_suffix(':') == Some(name.as_str()),
            (Dimension::Tag, None) => true,
            (Dimension::Tag, Some(asked)) => {
                let name = asked.find(':').and_then(|colon| asked.get(..=colon)).unwrap_or_default();
                !asked.is_empty() && (hides_all || name == merged)
            }
            _other => false,
        };
        self.by.iter().any(|by| hides(*by, None))
            || self.filter.equal.iter().any(|(dimension, value)| hides(*dimension, Some(value)))
    }

    /// Plans the query for a store that has all receipts from `kept_from`. The totals of `merged_hours` hide tags that the
    /// query asks about, so they are used only if their receipts are pruned.
    pub fn plan(&self, merged_hours: &BTreeSet<u64>, kept_from: Option<WallMs>) -> QueryPlan {
        let times = self.times();
        let whole = self.whole_hours();
        let is_pruned = |at: u64| kept_from.is_some_and(|from| at < from.as_millis());
        let mut plan = QueryPlan::default();
        let mut next = times.start;
        if !whole.is_empty() {
            let skipped = merged_hours.range(whole.clone()).filter(|hour| !is_pruned(**hour * HOUR_MS));
            let mut first = whole.start;
            for end in skipped.copied().chain([whole.end]) {
                if first < end {
                    plan.receipts.push(next..first * HOUR_MS);
                    plan.hours.push(first..end);
                    next = end * HOUR_MS;
                }
                first = end + 1;
            }
        }
        plan.receipts.push(next..times.end);
        plan.receipts.retain(|part| !part.is_empty());
        let merged = merged_hours.iter().filter(|hour| whole.contains(*hour)).map(|hour| hour * HOUR_MS);
        let mut needed = plan.receipts.iter().map(|part| part.start).chain(merged);
        plan.kept_from = kept_from.filter(|_from| needed.any(is_pruned));
        plan
    }
}
