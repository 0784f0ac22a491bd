//! Queries totals, grouped by any dimensions.

use std::collections::{BTreeMap, BTreeSet};

use base::{TenantId, UserHash, WallMs};
use rusqlite::Connection;
use serde::{Deserialize, Serialize};
use wire::calendar::BudgetTimeZone;
use wire::catalog::Window;

use crate::dimensions::{self, Dimensions};
use crate::store::user_number;
use crate::sums::{self, to_sql_int};
use crate::{Dimension, HOUR_MS, ReceiptTotal, UsageReader, UsageStoreError};

/// Maximum number of groups in one query.
pub const MAX_GROUPS: usize = 100_000;
/// Maximum number of sums that one query scans, which takes a few seconds.
pub(crate) const MAX_SUMS: usize = 5_000_000;
const HOURS_PER_DAY: i64 = 24;

/// Selects receipts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageFilter {
    /// Calls that ended at this time or later.
    pub since: Option<WallMs>,
    /// Calls that ended before this time.
    pub until: Option<WallMs>,
    /// Required values, none for time. An empty string matches an absent value.
    pub equal: Vec<(Dimension, String)>,
    /// Calls of this end user.
    pub user: Option<UserHash>,
    /// The tenants whose calls the reader may see; `None` for all.
    pub tenants: Option<BTreeSet<TenantId>>,
}

impl UsageFilter {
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
    /// Times are widened to whole hours: `since` is rounded down and `until` up.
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
    /// The group's value for each requested dimension, empty if absent. An hour or day is its index since the Unix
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
        let dims = matching_dims(&self.0, &query.filter)?;
        let mut groups: BTreeMap<Vec<String>, ReceiptTotal> = BTreeMap::new();
        let first = query.filter.since.map_or(i64::MIN, |since| to_sql_int(since.as_millis() / HOUR_MS));
        let end =
            query.filter.until.map_or(i64::MAX, |until| to_sql_int(until.as_millis().div_ceil(HOUR_MS)));
        let user = query.filter.user.map(user_number);
        let of_receipts = user.is_some() || query.by.contains(&Dimension::User);
        let (unit, what) = if of_receipts { (to_sql_int(HOUR_MS), "receipts") } else { (1, "hourly totals") };
        let (first, end) = (first.saturating_mul(unit), end.saturating_mul(unit));
        let of_user = user.map_or("?4 IS NULL", |_user| "user = ?4");
        let mut select = self.0.prepare(&if of_receipts {
            format!(
                "SELECT at / {HOUR_MS}, dims, user, {} FROM receipts JOIN dims ON dims.id = receipts.dims
                 WHERE {of_user} AND at >= ?1 AND at < ?2 LIMIT ?3",
                sums::OF_RECEIPT
            )
        } else {
            format!(
                "SELECT hour, dims, NULL, {} FROM hours WHERE hour >= ?1 AND hour < ?2 AND {of_user} LIMIT ?3",
                sums::COLUMNS
            )
        })?;
        let rows_per_sum = if query.by.contains(&Dimension::Tag) { usize::MAX } else { 1 };
        let (mut rows, mut seen) = (select.query((first, end, to_sql_int(MAX_SUMS as u64 + 1), user))?, 0);
        while let Some(row) = rows.next()? {
            seen += 1;
            if seen > MAX_SUMS {
                return Err(UsageStoreError::QueryTooLarge { what, most: MAX_SUMS });
            }
            let Some(dims) = dims.get(&row.get(1)?) else { continue };
            let (hour, user): (i64, Option<i64>) = (row.get(0)?, row.get(2)?);
            let total = ReceiptTotal::read(row, 3)?;
            for tag in dims.values(Dimension::Tag).take(rows_per_sum) {
                let values = query.by.iter().map(|by| value(*by, dims, hour, user, tag)).collect();
                groups.entry(values).or_default().add(&total);
            }
            if groups.len() > MAX_GROUPS {
                return Err(UsageStoreError::QueryTooLarge { what: "groups", most: MAX_GROUPS });
            }
        }
        let mut totals = page(groups, query);
        if of_receipts {
            totals.kept_from = kept_from(&self.0)?;
        }
        Ok(totals)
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
        let all = matching_dims(&self.0, filter)?;
        let values = all.values().flat_map(|dims| dims.values(dimension));
        Ok(values.filter(|value| !value.is_empty()).map(str::to_owned).collect())
    }
}

/// The proposal time of the oldest retained receipt, if any receipts were pruned.
pub(crate) fn kept_from(connection: &Connection) -> Result<Option<WallMs>, UsageStoreError> {
    let first = connection.query_row(
        "SELECT min(place), taken FROM receipts WHERE (SELECT pruned FROM meta) > 0",
        (),
        |row| row.get::<_, Option<i64>>(1),
    )?;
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

fn value(by: Dimension, dims: &Dimensions, hour: i64, user: Option<i64>, tag: &str) -> String {
    let day = hour.div_euclid(HOURS_PER_DAY);
    match by {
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

/// The dimension combinations that match the filter, by id.
pub(crate) fn matching_dims(
    connection: &Connection,
    filter: &UsageFilter,
) -> Result<BTreeMap<i64, Dimensions>, UsageStoreError> {
    let mut select = connection.prepare(&format!("SELECT id, {} FROM dims", dimensions::COLUMNS))?;
    let (mut rows, mut matching_dims) = (select.query(())?, BTreeMap::new());
    while let Some(row) = rows.next()? {
        let dims = Dimensions::read(row, 1)?;
        if filter.matches(&dims) {
            matching_dims.insert(row.get(0)?, dims);
        }
    }
    Ok(matching_dims)
}
