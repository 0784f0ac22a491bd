//! Sums hourly totals or receipts into the groups of a query.
//!
//! Hourly totals are read from packs where possible, and first summed by the index of their group. The text of a group
//! is therefore built once per period, and not once per row.

use std::collections::BTreeMap;
use std::ops::Range;

use rusqlite::Connection;

use super::grouped_dims::GroupedDims;
use super::{HOURS_PER_DAY, MAX_GROUPS, MAX_SUMS, MINUTES_PER_HOUR, value};
use crate::packs::{self, Part, Source, UsageRow};
use crate::sums::{self, to_sql_int};
use crate::{Dimension, Dimensions, MINUTE_MS, ReceiptTotal, TimeRange, UsageStoreError};

/// This many packed rows take about the time of one row of a table, and count as one toward the limit.
const PACKED_PER_ROW: usize = 10;

/// The sums of a scan in progress.
pub(super) struct TotalsScan<'a> {
    connection: &'a Connection,
    by: &'a [Dimension],
    dims: &'a GroupedDims,
    /// The distinct combinations, and their sums in the current period.
    sums: Vec<(&'a Dimensions, Option<ReceiptTotal>)>,
    /// The indexes of the combinations that have a sum.
    used: Vec<usize>,
    /// The number of hours that certainly share their groups, and one hour of the current period.
    period_hours: i64,
    hour: i64,
    rows: usize,
    pub(super) groups: BTreeMap<Vec<String>, ReceiptTotal>,
}

impl<'a> TotalsScan<'a> {
    pub(super) fn new(connection: &'a Connection, by: &'a [Dimension], dims: &'a GroupedDims) -> Self {
        let hours = |period: &Dimension| if *period == Dimension::Hour { 1 } else { HOURS_PER_DAY };
        Self {
            connection,
            by,
            dims,
            sums: dims.distinct.iter().map(|dims| (dims, None)).collect(),
            used: Vec::new(),
            period_hours: by.iter().filter(|by| by.is_time()).map(hours).min().unwrap_or(i64::MAX),
            hour: 0,
            rows: 0,
            groups: BTreeMap::new(),
        }
    }

    /// Reads the receipts of a period, optionally of one end user.
    pub(super) fn read_receipts(&mut self, period: TimeRange, of_user: &str) -> Result<(), UsageStoreError> {
        let mut select = self.connection.prepare(&format!(
            "SELECT at / {MINUTE_MS}, dims, user, 1, {} FROM receipts WHERE {of_user} AND at >= ?1 AND at < ?2",
            sums::OF_RECEIPT
        ))?;
        let since = period.0.map_or(i64::MIN, |since| to_sql_int(since.as_millis()));
        let until = period.1.map_or(i64::MAX, |until| to_sql_int(until.as_millis()));
        let mut rows = select.query((since, until))?;
        while let Some(row) = rows.next()? {
            self.count(1, "receipts")?;
            let id: i64 = row.get(1)?;
            if let Some(&(dims, _)) = self.dims.index_of(id).and_then(|index| self.sums.get(index)) {
                let total =
                    ReceiptTotal { calls: sums::is_call(dims.kind).into(), ..ReceiptTotal::read(row, 3)? };
                self.add_to_groups(dims, row.get(0)?, row.get(2)?, &total)?;
            }
        }
        Ok(())
    }

    /// Reads the totals of some hours.
    pub(super) fn read_hours(&mut self, hours: &Range<i64>) -> Result<(), UsageStoreError> {
        let mut next = hours.start;
        let mut rows = Vec::new();
        for hour in packs::packed_hours(self.connection, Source::Totals, hours)? {
            let blobs = packs::blobs(self.connection, Source::Totals, hour)?;
            let parts: Option<Vec<Part<'_>>> = blobs.iter().map(|blob| Part::parse(blob)).collect();
            let Some(parts) = parts else { continue };
            self.read_rows(&(next..hour))?;
            for part in parts {
                part.decode(&mut rows);
                self.add(hour, &rows)?;
            }
            next = hour + 1;
        }
        self.read_rows(&(next..hours.end))?;
        self.end_period()
    }

    fn read_rows(&mut self, hours: &Range<i64>) -> Result<(), UsageStoreError> {
        let sql = format!("SELECT {} FROM hours WHERE hour >= ? AND hour < ?", Source::Totals.columns());
        let mut select = self.connection.prepare_cached(&sql)?;
        let mut rows = select.query([hours.start, hours.end])?;
        while let Some(row) = rows.next()? {
            self.add(row.get(0)?, &[UsageRow::read(row)?])?;
        }
        Ok(())
    }

    fn add(&mut self, hour: i64, rows: &[UsageRow]) -> Result<(), UsageStoreError> {
        self.count(rows.len().div_ceil(PACKED_PER_ROW), "hourly totals")?;
        if hour / self.period_hours != self.hour / self.period_hours {
            self.end_period()?;
        }
        self.hour = hour;
        for row in rows {
            let Some(index) = self.dims.index_of(row.dims()) else { continue };
            let Some((_dims, sum)) = self.sums.get_mut(index) else { continue };
            if sum.is_none() {
                self.used.push(index);
            }
            sum.get_or_insert_default().add(&row.total());
        }
        Ok(())
    }

    fn end_period(&mut self) -> Result<(), UsageStoreError> {
        while let Some(index) = self.used.pop() {
            if let Some((dims, Some(sum))) = self.sums.get_mut(index).map(|(dims, sum)| (*dims, sum.take())) {
                self.add_to_groups(dims, self.hour.saturating_mul(MINUTES_PER_HOUR), None, &sum)?;
            }
        }
        Ok(())
    }

    /// Grouped by tag, usage counts in the group of each of its tags.
    fn add_to_groups(
        &mut self,
        dims: &Dimensions,
        minute: i64,
        user: Option<i64>,
        total: &ReceiptTotal,
    ) -> Result<(), UsageStoreError> {
        let tags = if self.by.contains(&Dimension::Tag) { usize::MAX } else { 1 };
        for tag in dims.values(Dimension::Tag).take(tags) {
            let values = self.by.iter().map(|by| value(*by, dims, minute, user, tag)).collect();
            self.groups.entry(values).or_default().add(total);
        }
        if self.groups.len() > MAX_GROUPS {
            return Err(UsageStoreError::QueryTooLarge { what: "groups", most: MAX_GROUPS });
        }
        Ok(())
    }

    fn count(&mut self, rows: usize, what: &'static str) -> Result<(), UsageStoreError> {
        self.rows += rows;
        if self.rows > MAX_SUMS {
            Err(UsageStoreError::QueryTooLarge { what, most: MAX_SUMS })
        } else {
            Ok(())
        }
    }
}
