//! Queries totals of any period, grouped by any dimensions.

mod combinations;
mod groups;
mod plan;
mod scan;

use std::collections::{BTreeMap, BTreeSet};

use base::{RegionName, TenantId, UserHash, WallMs};
use rusqlite::Connection;
use wire::calendar::BudgetTimeZone;
use wire::catalog::Window;

use crate::store::user_number;
use crate::{DAY_MS, Dimension, HOUR_MS, MINUTE_MS, ReceiptTotal, TimeRange, UsageReader, UsageStoreError};
use scan::TotalsScan;

pub(crate) use combinations::visit_combinations;
pub use plan::{MERGED_TAG, QueryPlan};

/// Maximum number of groups in one query.
pub const MAX_GROUPS: usize = 1_000_000;

/// A query for totals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageQuery {
    /// The dimensions to group by; empty for a single total.
    pub by: Vec<Dimension>,
    pub filter: UsageFilter,
    /// The zone in which days, weeks and months begin.
    pub zone: BudgetTimeZone,
    /// Only the groups that have one of these values of the first dimension, which is not a period; `None` for all.
    pub only: Option<BTreeSet<String>>,
    /// Whether to count [`GroupTotal::failed`], which ClickHouse's summary totals cannot do.
    pub counts_failures: bool,
}

/// The result of a [`UsageQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Sorted by their values.
    pub groups: Vec<GroupTotal>,
    /// Set if the totals may be too low, because they need receipts from before this time, and those are pruned.
    pub kept_from: Option<WallMs>,
}

/// The total of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupTotal {
    /// The group's value for each requested dimension, empty if absent. A period is its [`UsageQuery::period_number`],
    /// padded to ten digits.
    pub values: Vec<String>,
    pub total: ReceiptTotal,
    /// The calls with the outcome `failed`.
    pub failed: u64,
}

impl UsageQuery {
    /// The number of a minute, hour or local day since the Unix epoch. A week or month has that of its first day.
    pub fn period_number(&self, period: Dimension, at_ms: u64) -> u64 {
        let start = |window: Window| {
            let local = WallMs::from_millis(self.zone.local(at_ms));
            window.at(local, &BudgetTimeZone::default()).0 / DAY_MS
        };
        match period {
            Dimension::Minute => at_ms / MINUTE_MS,
            Dimension::Hour => at_ms / HOUR_MS,
            Dimension::Week => start(Window::Week),
            Dimension::Month => start(Window::Month),
            _day => start(Window::Day),
        }
    }

    /// Whether tags decide the groups or what counts.
    pub fn uses_tags(&self) -> bool {
        self.by.iter().any(|by| by.is_tag()) || self.filter.uses_tags()
    }
}

impl Totals {
    /// Sorts groups, and sums those with equal values.
    ///
    /// # Errors
    /// [`UsageStoreError::QueryTooLarge`].
    pub fn new(mut groups: Vec<GroupTotal>, kept_from: Option<WallMs>) -> Result<Self, UsageStoreError> {
        groups.sort_by(|one, other| one.values.cmp(&other.values));
        groups.dedup_by(|next, kept| {
            let is_same = next.values == kept.values;
            if is_same {
                kept.total.add(&next.total);
                kept.failed = kept.failed.saturating_add(next.failed);
            }
            is_same
        });
        check_groups(groups.len())?;
        Ok(Self { groups, kept_from })
    }
}

/// Refuses more than [`MAX_GROUPS`].
///
/// # Errors
/// [`UsageStoreError::QueryTooLarge`].
pub const fn check_groups(count: usize) -> Result<(), UsageStoreError> {
    if count > MAX_GROUPS {
        return Err(UsageStoreError::QueryTooLarge { what: "groups", most: MAX_GROUPS });
    }
    Ok(())
}

impl UsageReader {
    /// Computes totals over the store's contents.
    ///
    /// # Errors
    /// [`UsageStoreError::QueryTooLarge`], or a database failure.
    pub fn totals(&self, query: &UsageQuery) -> Result<Totals, UsageStoreError> {
        let transaction = self.0.unchecked_transaction()?;
        let mut scan = TotalsScan::new(&transaction, query)?;
        let plan = query.plan(&scan.merged_hours()?, complete_from(&transaction)?);
        plan.hours.iter().try_for_each(|hours| scan.read_totals(hours))?;
        plan.receipts.iter().try_for_each(|times| scan.read_receipts(times))?;
        Totals::new(scan.finish()?, plan.kept_from)
    }

    /// The values that a dimension has in the retained totals that match `filter`.
    ///
    /// # Errors
    /// If the database fails.
    pub fn values(
        &self,
        dimension: Dimension,
        filter: &UsageFilter,
    ) -> Result<BTreeSet<String>, UsageStoreError> {
        let mut values = BTreeSet::new();
        visit_combinations(&self.0, filter, &[dimension], |found| {
            if filter.matches_tags(found.tags) {
                let all = found.values.iter().flat_map(|value| groups::split(dimension, value));
                values.extend(all.filter(|value| !value.is_empty()).map(str::to_owned));
            }
            Ok(())
        })?;
        Ok(values)
    }
}

/// With `pruned` in a condition on `receipts`, SQLite would read every receipt until the first is pruned.
pub(crate) const KEPT_FROM: &str =
    "SELECT CASE WHEN pruned > 0 THEN (SELECT taken FROM receipts ORDER BY place LIMIT 1) END FROM meta";

/// The proposal time of the oldest retained receipt, if any receipts were pruned.
pub(crate) fn kept_from(connection: &Connection) -> Result<Option<WallMs>, UsageStoreError> {
    let first = connection.query_row(KEPT_FROM, (), |row| row.get::<_, Option<i64>>(0))?;
    Ok(first.map(|taken| WallMs::from_millis(taken.unsigned_abs())))
}

/// A time from which no receipt is pruned; `None` if none is.
fn complete_from(connection: &Connection) -> Result<Option<WallMs>, UsageStoreError> {
    let last: Option<i64> = connection.query_row("SELECT max(hour) FROM base", (), |row| row.get(0))?;
    let end = last.map(|hour| WallMs::from_millis((hour.unsigned_abs() + 1).saturating_mul(HOUR_MS)));
    // An edge's clock may be a little ahead. If it was far ahead, its receipts must not mark all later hours.
    let by_log = kept_from(connection)?.map(|taken| WallMs::from_millis(taken.as_millis() + HOUR_MS));
    Ok(end.into_iter().chain(by_log).min())
}

/// Selects receipts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageFilter {
    /// Calls that ended at this time or later.
    pub since: Option<WallMs>,
    /// Calls that ended before this time.
    pub until: Option<WallMs>,
    /// Required values, none for time. An empty string matches an absent value.
    pub equal: Vec<(Dimension, String)>,
    /// Calls of a model with one of these names; `None` for all calls.
    pub models: Option<BTreeSet<String>>,
    /// Calls of one of these end users; empty for all calls.
    pub users: BTreeSet<UserHash>,
    /// The tenants whose calls the reader may see; `None` for all.
    pub tenants: Option<BTreeSet<TenantId>>,
    /// The present name for each former name of a region. Filters and groups see only the present one.
    pub renamed_regions: BTreeMap<RegionName, RegionName>,
}

impl UsageFilter {
    /// The period that the filter selects.
    pub const fn period(&self) -> TimeRange {
        (self.since, self.until)
    }

    pub(crate) fn uses_tags(&self) -> bool {
        self.equal.iter().any(|(dimension, _value)| dimension.is_tag())
    }

    /// Whether a set of tags, with one on each line, meets the conditions on tags.
    pub(crate) fn matches_tags(&self, tags: &str) -> bool {
        let mut required = self.equal.iter().filter(|(dimension, _value)| dimension.is_tag());
        required.all(|(dimension, value)| dimension.values_in(tags).any(|one| one == value))
    }

    /// The SQL condition for `users` in the table of receipts.
    pub(crate) fn user_condition(&self) -> String {
        let numbers: Vec<_> = self.users.iter().map(|user| user_number(*user).to_string()).collect();
        if numbers.is_empty() { "TRUE".to_owned() } else { format!("user IN ({})", numbers.join(", ")) }
    }
}
