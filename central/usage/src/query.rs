//! Queries totals, grouped by any dimensions.

pub(crate) mod grouped_dims;
mod scan;

use std::collections::{BTreeMap, BTreeSet};

use base::{RegionName, TenantId, UserHash, WallMs};
use rusqlite::{Connection, params_from_iter};
use serde::{Deserialize, Serialize};
use wire::calendar::BudgetTimeZone;
use wire::catalog::Window;

use self::grouped_dims::GroupedDims;
use self::scan::TotalsScan;
use crate::dimensions::{self, Dimensions};
use crate::store::user_number;
use crate::sums::to_sql_int;
use crate::{Dimension, HOUR_MS, ReceiptTotal, UsageReader, UsageStoreError};

/// Maximum number of groups in one query.
pub const MAX_GROUPS: usize = 100_000;
/// Maximum number of sums that one query scans, which takes a few seconds.
pub(crate) const MAX_SUMS: usize = 5_000_000;
const HOURS_PER_DAY: i64 = 24;
const MINUTES_PER_HOUR: i64 = 60;

/// Selects receipts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageFilter {
    /// Calls that ended at this time or later.
    pub since: Option<WallMs>,
    /// Calls that ended before this time.
    pub until: Option<WallMs>,
    /// Whether totals cover exactly this period, which needs receipts, instead of its whole hours.
    pub is_exact: bool,
    /// Required values, none for time. An empty string matches an absent value.
    pub equal: Vec<(Dimension, String)>,
    /// Calls of one of these end users; empty for all calls.
    pub users: BTreeSet<UserHash>,
    /// The tenants whose calls the reader may see; `None` for all.
    pub tenants: Option<BTreeSet<TenantId>>,
    /// The present name for each former name of a region. Filters and groups see only the present one.
    pub renamed_regions: BTreeMap<RegionName, RegionName>,
}

impl UsageFilter {
    /// The period that the filter selects.
    #[must_use]
    pub const fn period(&self) -> crate::TimeRange {
        (self.since, self.until)
    }

    /// The period that totals cover.
    #[must_use]
    pub fn covered_period(&self) -> crate::TimeRange {
        let unit = if self.is_exact { 1 } else { HOUR_MS };
        let since = self.since.map(|since| since.as_millis() / unit * unit);
        let until = self.until.map(|until| until.as_millis().div_ceil(unit).saturating_mul(unit));
        (since.map(WallMs::from_millis), until.map(WallMs::from_millis))
    }

    /// Whether hourly totals lack what this filter or a grouping needs.
    #[must_use]
    pub fn needs_receipts(&self, by: &[Dimension]) -> bool {
        self.is_exact
            || !self.users.is_empty()
            || by.contains(&Dimension::User)
            || by.contains(&Dimension::Minute)
    }

    /// The SQL condition for `users` in the table of receipts.
    pub(crate) fn user_condition(&self) -> String {
        let numbers: Vec<_> = self.users.iter().map(|user| user_number(*user).to_string()).collect();
        if numbers.is_empty() { "TRUE".to_owned() } else { format!("user IN ({})", numbers.join(", ")) }
    }

    pub(crate) fn matches(&self, dims: &Dimensions) -> bool {
        self.equal.iter().all(|(dimension, value)| dims.has(*dimension, value))
            && self.tenants.as_ref().is_none_or(|tenants| tenants.contains(&dims.tenant))
    }
}

/// A query for totals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageQuery {
    /// The dimensions to group by; empty for a single total.
    pub by: Vec<Dimension>,
    /// The totals are those of [`UsageFilter::covered_period`].
    pub filter: UsageFilter,
    /// Continue after this group; `None` starts at the first.
    pub after: Option<Vec<String>>,
    /// Maximum number of groups.
    pub limit: usize,
}

/// A page of totals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TotalsPage {
    /// Groups, sorted by their values.
    pub groups: Vec<GroupTotal>,
    /// Whether more groups follow.
    pub more: bool,
    /// Set if the totals come from receipts, and those proposed before this time have been pruned.
    pub kept_from: Option<WallMs>,
}

/// The total of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupTotal {
    /// The group's value for each requested dimension, empty if absent. A minute, hour or day is its index since the Unix
    /// epoch, padded to ten digits. A week or month is the index of its first day.
    pub values: Vec<String>,
    pub total: ReceiptTotal,
}

impl UsageReader {
    /// Computes totals over the store's contents.
    ///
    /// # Errors
    /// [`UsageStoreError::QueryTooLarge`], or a database failure.
    pub fn totals(&self, query: &UsageQuery) -> Result<TotalsPage, UsageStoreError> {
        let transaction = self.0.unchecked_transaction()?;
        let dims = GroupedDims::read(&transaction, query)?;
        let first = query.filter.since.map_or(i64::MIN, |since| to_sql_int(since.as_millis() / HOUR_MS));
        let end =
            query.filter.until.map_or(i64::MAX, |until| to_sql_int(until.as_millis().div_ceil(HOUR_MS)));
        let mut scan = TotalsScan::new(&transaction, &query.by, &dims);
        if !query.filter.needs_receipts(&query.by) {
            scan.read_hours(&(first..end))?;
            return Ok(page(scan.groups, query));
        }
        scan.read_receipts(query.filter.covered_period(), &query.filter.user_condition())?;
        Ok(TotalsPage { kept_from: kept_from(&transaction)?, ..page(scan.groups, query) })
    }

    /// The values that a dimension has in the retained usage that matches `filter`.
    ///
    /// # Errors
    /// If the database fails.
    pub fn values(
        &self,
        dimension: Dimension,
        filter: &UsageFilter,
    ) -> Result<BTreeSet<String>, UsageStoreError> {
        let mut values = BTreeSet::new();
        visit_matching_dims(&self.0, filter, |_id, dims| {
            values.extend(dims.values(dimension).filter(|value| !value.is_empty()).map(str::to_owned));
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

/// The page of all `groups` that a query asks for.
#[must_use]
pub fn page(groups: BTreeMap<Vec<String>, ReceiptTotal>, query: &UsageQuery) -> TotalsPage {
    let remaining = groups.into_iter().filter(|(values, _total)| Some(values) > query.after.as_ref());
    let mut groups: Vec<GroupTotal> = remaining
        .take(query.limit.saturating_add(1))
        .map(|(values, total)| GroupTotal { values, total })
        .collect();
    let more = groups.len() > query.limit;
    groups.truncate(query.limit);
    TotalsPage { groups, more, kept_from: None }
}

fn value(by: Dimension, dims: &Dimensions, minute: i64, user: Option<i64>, tag: &str) -> String {
    let hour = minute.div_euclid(MINUTES_PER_HOUR);
    let day = hour.div_euclid(HOURS_PER_DAY);
    match by {
        Dimension::Minute => format!("{minute:010}"),
        Dimension::Hour => format!("{hour:010}"),
        Dimension::Day => format!("{day:010}"),
        // Day 0 was a Thursday.
        Dimension::Week => format!("{:010}", day - (day + 3).rem_euclid(7)),
        Dimension::Month => {
            let at = WallMs::from_millis(hour.unsigned_abs().saturating_mul(HOUR_MS));
            let start = Window::Month.at(at, &BudgetTimeZone::default());
            format!("{:010}", start.0 / HOUR_MS / HOURS_PER_DAY.unsigned_abs())
        }
        Dimension::User => user.map(|user| UserHash(user.cast_unsigned()).to_string()).unwrap_or_default(),
        Dimension::Tag => tag.to_owned(),
        other => dims.text(other).to_owned(),
    }
}

/// Visits the dimension combinations that match the filter, with their ids, in any order. They are not collected,
/// because the store has those of every key that was ever used.
pub(crate) fn visit_matching_dims(
    connection: &Connection,
    filter: &UsageFilter,
    mut visit: impl FnMut(i64, Dimensions),
) -> Result<(), UsageStoreError> {
    let mut sql = format!("SELECT id, {} FROM dims", dimensions::COLUMNS);
    // The table's unique index begins with the tenant.
    sql.extend(
        filter.tenants.iter().map(|all| format!(" WHERE tenant IN ({})", vec!["?"; all.len()].join(","))),
    );
    let mut select = connection.prepare(&sql)?;
    let mut rows =
        select.query(params_from_iter(filter.tenants.iter().flatten().map(ToString::to_string)))?;
    while let Some(row) = rows.next()? {
        let mut dims = Dimensions::read(row, 1)?;
        if let Some(present) = filter.renamed_regions.get(&dims.region) {
            dims.region.clone_from(present);
        }
        if filter.matches(&dims) {
            visit(row.get(0)?, dims);
        }
    }
    Ok(())
}
