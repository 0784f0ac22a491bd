//! Queries spend by one dimension and over time, together with the period before, in one scan.

mod groups;
mod scan;

use std::ops::Range;

use base::WallMs;
use wire::calendar::BudgetTimeZone;
use wire::catalog::Window;

use self::groups::Groups;
use self::scan::SpendScan;
use crate::packs::Source;
use crate::query::kept_from;
use crate::sums::to_sql_int;
use crate::{Dimension, HOUR_MS, ReceiptTotal, UsageFilter, UsageReader, UsageStoreError};

/// Maximum number of steps in a period.
const MAX_STEPS: u16 = 1_000;
/// Hourly totals can be looked up by index if the filter matches at most one in this many combinations of dimensions.
const INDEX_SELECTIVITY: usize = 8;
/// The index is the first choice if it can yield at most this many rows. Beyond that, scanning packs is usually faster.
const MAX_INDEX_ROWS: usize = 50_000;

/// A query for spend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpendQuery {
    /// The dimension to group by, which is not a period.
    pub by: Dimension,
    /// The period, in hours since the Unix epoch.
    pub hours: Range<u64>,
    /// The length of a step, which is a period.
    pub step: Dimension,
    /// The zone in which days, weeks and months begin; `None` for UTC.
    pub zone: Option<BudgetTimeZone>,
    /// The filter of receipts, whose time range is ignored.
    pub filter: UsageFilter,
    /// The groups to return, by rank.
    pub ranks: Range<usize>,
    /// How many of those get their cost per step.
    pub charted: usize,
}

impl SpendQuery {
    /// The start of each step.
    ///
    /// # Errors
    /// [`UsageStoreError::QueryTooLarge`].
    pub fn step_starts(&self) -> Result<Vec<WallMs>, UsageStoreError> {
        Steps::new(self).map(|steps| steps.starts)
    }
}

/// The totals of a period and of the equally long one before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeriodTotals {
    pub current: ReceiptTotal,
    pub previous: ReceiptTotal,
}

/// The spend of one value of the dimension.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpendGroup {
    /// Empty for the requests that have none.
    pub value: String,
    pub totals: PeriodTotals,
    /// The cost in each step in nano-dollars; empty beyond [`SpendQuery::charted`].
    pub costs: Vec<u64>,
}

/// The result of a [`SpendQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpendPage {
    pub totals: PeriodTotals,
    /// Each step with its start. Its previous total is that of the same hours one period earlier.
    pub steps: Vec<(WallMs, PeriodTotals)>,
    /// The requested groups, by descending cost.
    pub groups: Vec<SpendGroup>,
    /// The number of groups with usage in either period.
    pub group_count: usize,
    /// Set if the totals come from receipts, and those proposed before this time have been pruned.
    pub kept_from: Option<WallMs>,
}

impl UsageReader {
    /// Computes spend over the store's contents.
    ///
    /// # Errors
    /// [`UsageStoreError::QueryTooLarge`], or a database failure.
    pub fn spend(&self, query: &SpendQuery) -> Result<SpendPage, UsageStoreError> {
        let transaction = self.0.unchecked_transaction()?;
        let steps = Steps::new(query)?;
        let start = query.hours.start.saturating_sub(query.hours.end.saturating_sub(query.hours.start));
        let hours = to_sql_int(start)..to_sql_int(query.hours.end);
        let has_users = !query.filter.users.is_empty();
        if query.by == Dimension::User || has_users {
            let mut groups = Groups::read(&transaction, query, Source::Receipts)?;
            let mut scan = SpendScan::new(&transaction, Source::Receipts, &steps, &mut groups);
            if has_users {
                scan.read_rows(&hours, &query.filter.user_condition())
            } else {
                scan.read_all(&hours)
            }?;
            return Ok(SpendPage { kept_from: kept_from(&transaction)?, ..scan.finish(query) });
        }
        let mut groups = Groups::read(&transaction, query, Source::Totals)?;
        let matching = groups.matching_ids().count();
        let is_selective = matching.saturating_mul(INDEX_SELECTIVITY) <= groups.id_count();
        if !is_selective || matching.saturating_mul(2 * steps.of_hour.len()) > MAX_INDEX_ROWS {
            let mut scan = SpendScan::new(&transaction, Source::Totals, &steps, &mut groups);
            match scan.read_all(&hours) {
                // With the index, only matching rows count toward the limit.
                Err(UsageStoreError::QueryTooLarge { .. }) if is_selective => {}
                read => return read.map(|()| scan.finish(query)),
            }
        }
        let mut scan = SpendScan::new(&transaction, Source::Totals, &steps, &mut groups);
        scan.read_by_index(&hours)?;
        Ok(scan.finish(query))
    }
}

/// The steps of a period.
struct Steps {
    first_hour: i64,
    /// The index into `starts` of each hour of the period.
    of_hour: Vec<u16>,
    starts: Vec<WallMs>,
}

impl Steps {
    fn new(query: &SpendQuery) -> Result<Self, UsageStoreError> {
        let mut starts = Vec::new();
        let mut of_hour = Vec::new();
        let zone = query.zone.clone().unwrap_or_default();
        let mut next_step = 0;
        for hour in query.hours.clone() {
            if hour >= next_step {
                next_step = step_end(query.step, &zone, hour);
                starts.push(WallMs::from_millis(hour.saturating_mul(HOUR_MS)));
            }
            let step = u16::try_from(starts.len() - 1).ok().filter(|step| *step < MAX_STEPS);
            of_hour.push(
                step.ok_or(UsageStoreError::QueryTooLarge { what: "steps", most: MAX_STEPS as usize })?,
            );
        }
        Ok(Self { first_hour: to_sql_int(query.hours.start), of_hour, starts })
    }

    /// The step of an hour, and whether the hour is in the period before.
    fn of(&self, hour: i64) -> Option<(u16, bool)> {
        let offset = hour - self.first_hour;
        let is_previous = offset < 0;
        let offset = if is_previous { offset + to_sql_int(self.of_hour.len() as u64) } else { offset };
        Some((*self.of_hour.get(usize::try_from(offset).ok()?)?, is_previous))
    }
}

/// The first hour after the step of `hour`. Totals are hourly, so an hour that spans midnight belongs to the new day.
fn step_end(step: Dimension, zone: &BudgetTimeZone, hour: u64) -> u64 {
    let next = hour.saturating_add(1);
    let window = match step {
        Dimension::Day => Window::Day,
        Dimension::Week => Window::Week,
        Dimension::Month => Window::Month,
        _hour => return next,
    };
    let last_instant = WallMs::from_millis(next.saturating_mul(HOUR_MS) - 1);
    window.end(window.at(last_instant, zone), zone).map_or(next, |end| end.as_millis() / HOUR_MS)
}
