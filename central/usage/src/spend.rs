//! Queries spend by one dimension and over time, together with the period before, in one scan.

use std::collections::BTreeMap;
use std::ops::Range;

use base::{UserHash, WallMs};
use rusqlite::{Connection, Row, params_from_iter};
use wire::calendar::BudgetTimeZone;
use wire::catalog::Window;

use crate::query::{MAX_SUMS, kept_from};
use crate::store::user_number;
use crate::sums::{self, to_sql_int};
use crate::{Dimension, HOUR_MS, ReceiptTotal, UsageFilter, UsageReader, UsageStoreError};

/// Maximum number of steps in a period.
const MAX_STEPS: usize = 1_000;
/// Maximum number of values of the dimension.
const MAX_VALUES: usize = 1_000_000;
/// Hourly totals are looked up by index if the filter matches at most one in this many combinations of dimensions.
const INDEX_SELECTIVITY: usize = 8;

/// A query for spend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpendQuery {
    /// The dimension to group by, which is not a period.
    pub by: Dimension,
    /// The period, in hours since the Unix epoch.
    pub hours: Range<u64>,
    /// The length of a step, which is a period.
    pub step: Dimension,
    /// The filter of receipts, whose time range is ignored.
    pub filter: UsageFilter,
    /// The groups to return, by rank.
    pub ranks: Range<usize>,
    /// How many of those get their cost per step.
    pub charted: usize,
}

/// The totals of a period and of the equally long one before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "self-explanatory names")]
pub struct PeriodTotals {
    pub current: ReceiptTotal,
    pub previous: ReceiptTotal,
}

/// The spend of one value of the dimension.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "self-explanatory names")]
pub struct SpendGroup {
    /// Empty for the requests that have none.
    pub value: String,
    pub totals: PeriodTotals,
    /// The cost in each step in nano-dollars; empty beyond [`SpendQuery::charted`].
    pub costs: Vec<u64>,
}

/// The result of a [`SpendQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "self-explanatory names")]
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

/// The sums of a scan in progress.
struct SpendScan {
    /// The first hour of the period, and the step of each hour.
    first_hour: i64,
    step_of_hour: Vec<usize>,
    steps: Vec<(WallMs, PeriodTotals)>,
    /// The index into `groups` of each value.
    values: BTreeMap<String, usize>,
    /// `None` for a value without usage in either period.
    groups: Vec<Option<PeriodTotals>>,
    /// The group, step and cost of each row of the period.
    costs: Vec<(usize, usize, u64)>,
    rows: usize,
}

impl UsageReader {
    /// Computes spend over the store's contents.
    ///
    /// # Errors
    /// [`UsageStoreError::QueryTooLarge`], or a database failure.
    pub fn spend(&self, query: &SpendQuery) -> Result<SpendPage, UsageStoreError> {
        let transaction = self.0.unchecked_transaction()?;
        let mut scan = SpendScan::new(query)?;
        let group_of_dims = scan.read_dims(&transaction, query)?;
        let start = query.hours.start.saturating_sub(query.hours.end.saturating_sub(query.hours.start));
        let hours = to_sql_int(start)..to_sql_int(query.hours.end);
        if query.by != Dimension::User && query.filter.user.is_none() {
            scan.read_hours(&transaction, &hours, &group_of_dims)?;
            return Ok(scan.finish(query));
        }
        scan.read_receipts(&transaction, query, &hours, &group_of_dims)?;
        Ok(SpendPage { kept_from: kept_from(&transaction)?, ..scan.finish(query) })
    }
}

impl SpendScan {
    fn new(query: &SpendQuery) -> Result<Self, UsageStoreError> {
        let (mut steps, mut step_of_hour) = (Vec::new(), Vec::new());
        for hour in query.hours.clone() {
            if steps.is_empty() || begins_step(query.step, hour) {
                steps.push((WallMs::from_millis(hour.saturating_mul(HOUR_MS)), PeriodTotals::default()));
            }
            if steps.len() > MAX_STEPS {
                return Err(UsageStoreError::QueryTooLarge { what: "steps", most: MAX_STEPS });
            }
            step_of_hour.push(steps.len() - 1);
        }
        Ok(Self {
            first_hour: to_sql_int(query.hours.start),
            step_of_hour,
            steps,
            values: BTreeMap::new(),
            groups: Vec::new(),
            costs: Vec::new(),
            rows: 0,
        })
    }

    fn group_of(&mut self, value: String) -> Result<usize, UsageStoreError> {
        let next = self.groups.len();
        let group = *self.values.entry(value).or_insert(next);
        if group == next {
            self.groups.push(None);
        }
        if self.groups.len() > MAX_VALUES {
            return Err(UsageStoreError::QueryTooLarge { what: "groups", most: MAX_VALUES });
        }
        Ok(group)
    }

    /// The group of each combination of dimensions that matches the filter, indexed by its id less the lowest id.
    fn read_dims(
        &mut self,
        connection: &Connection,
        query: &SpendQuery,
    ) -> Result<DimsIndex, UsageStoreError> {
        let filter = &query.filter;
        // Every dimension but time and the end user is a column of the same name.
        let column = |dimension: Dimension| match dimension {
            stored if !stored.is_time() && stored != Dimension::User => stored.as_str(),
            _absent => "''",
        };
        let mut sql = format!("SELECT id, {} FROM dims WHERE 1", column(query.by));
        sql.extend(filter.equal.iter().map(|(dimension, _value)| format!(" AND {} = ?", column(*dimension))));
        sql.extend(
            filter.tenants.iter().map(|all| format!(" AND tenant IN ({})", vec!["?"; all.len()].join(","))),
        );
        let values = filter.equal.iter().map(|(_dimension, value)| value.as_str());
        let tenants = filter.tenants.iter().flatten().map(base::TenantName::as_str);
        let lowest: Option<i64> = connection.query_row("SELECT min(id) FROM dims", (), |row| row.get(0))?;
        let highest: Option<i64> = connection.query_row("SELECT max(id) FROM dims", (), |row| row.get(0))?;
        let lowest = lowest.unwrap_or_default();
        let span = usize::try_from(highest.unwrap_or_default() - lowest).unwrap_or_default();
        let mut index = DimsIndex { lowest, groups: vec![None; span + 1] };
        let mut select = connection.prepare(&sql)?;
        let mut rows = select.query(params_from_iter(values.chain(tenants)))?;
        while let Some(row) = rows.next()? {
            let (slot, group) = (index.slot(row.get(0)?), self.group_of(row.get(1)?)?);
            if let Some(entry) = index.groups.get_mut(slot) {
                *entry = Some(group);
            }
        }
        Ok(index)
    }

    fn read_hours(
        &mut self,
        connection: &Connection,
        hours: &Range<i64>,
        index: &DimsIndex,
    ) -> Result<(), UsageStoreError> {
        let columns = sums::COLUMNS;
        let matching = (index.lowest..).zip(&index.groups).filter(|(_id, group)| group.is_some());
        let (sql, passes): (_, Vec<Option<i64>>) =
            if matching.clone().count().saturating_mul(INDEX_SELECTIVITY) <= index.groups.len() {
                ("INDEXED BY hours_dims WHERE dims = ?3", matching.map(|(id, _group)| Some(id)).collect())
            } else {
                ("WHERE ?3 IS NULL", vec![None])
            };
        let mut select = connection.prepare(&format!(
            "SELECT hour, dims, {columns} FROM hours {sql} AND hour >= ?1 AND hour < ?2"
        ))?;
        for dims in passes {
            let mut rows = select.query((hours.start, hours.end, dims))?;
            while let Some(row) = rows.next()? {
                self.count_row("hourly totals")?;
                if let Some(group) = index.group(row.get(1)?) {
                    self.add(group, row)?;
                }
            }
        }
        Ok(())
    }

    fn read_receipts(
        &mut self,
        connection: &Connection,
        query: &SpendQuery,
        hours: &Range<i64>,
        index: &DimsIndex,
    ) -> Result<(), UsageStoreError> {
        let user = query.filter.user.map(user_number);
        let of_user = user.map_or("?3 IS NULL", |_user| "user = ?3");
        let mut select = connection.prepare(&format!(
            "SELECT at / {HOUR_MS}, dims, {}, user FROM receipts JOIN dims ON dims.id = receipts.dims
             WHERE {of_user} AND at >= ?1 AND at < ?2",
            sums::OF_RECEIPT
        ))?;
        let ms = |hour: i64| hour.saturating_mul(to_sql_int(HOUR_MS));
        let mut rows = select.query((ms(hours.start), ms(hours.end), user))?;
        while let Some(row) = rows.next()? {
            self.count_row("receipts")?;
            let Some(mut group) = index.group(row.get(1)?) else { continue };
            if query.by == Dimension::User {
                let user = row.get::<_, Option<i64>>("user")?.map(|user| UserHash(user.cast_unsigned()));
                group = self.group_of(user.map(|user| user.to_string()).unwrap_or_default())?;
            }
            self.add(group, row)?;
        }
        Ok(())
    }

    const fn count_row(&mut self, what: &'static str) -> Result<(), UsageStoreError> {
        self.rows += 1;
        if self.rows > MAX_SUMS {
            Err(UsageStoreError::QueryTooLarge { what, most: MAX_SUMS })
        } else {
            Ok(())
        }
    }

    /// Adds a row that has its hour in the first column, and its sums from the third on.
    fn add(&mut self, group: usize, row: &Row<'_>) -> Result<(), UsageStoreError> {
        let (offset, total) = (row.get::<_, i64>(0)? - self.first_hour, ReceiptTotal::read(row, 2)?);
        let is_previous = offset < 0;
        let offset = if is_previous { offset + to_sql_int(self.step_of_hour.len() as u64) } else { offset };
        let step = usize::try_from(offset).ok().and_then(|offset| self.step_of_hour.get(offset).copied());
        let Some(step) = step else { return Ok(()) };
        let of_group = self.groups.get_mut(group).map(Option::get_or_insert_default);
        for totals in of_group.into_iter().chain(self.steps.get_mut(step).map(|(_start, totals)| totals)) {
            let sum = if is_previous { &mut totals.previous } else { &mut totals.current };
            sum.add(&total);
        }
        if !is_previous {
            self.costs.push((group, step, total.cost));
        }
        Ok(())
    }

    fn finish(self, query: &SpendQuery) -> SpendPage {
        let Self { steps, values, groups: sums, costs, .. } = self;
        let used = |(value, group): (String, usize)| Some((group, value, sums.get(group)?.as_ref()?));
        let mut ranked: Vec<(usize, String, &PeriodTotals)> = values.into_iter().filter_map(used).collect();
        // The sort is stable, so ties stay in the order of their values.
        ranked.sort_by_key(|(_group, _value, of)| {
            std::cmp::Reverse((of.current.cost, of.current.calls, of.previous.cost))
        });
        let group_count = ranked.len();
        let (mut groups, mut rank_of_group) = (Vec::new(), vec![usize::MAX; sums.len()]);
        for (group, value, totals) in ranked.into_iter().take(query.ranks.end).skip(query.ranks.start) {
            let mut costs = Vec::new();
            if let Some(rank) = rank_of_group.get_mut(group).filter(|_rank| groups.len() < query.charted) {
                (*rank, costs) = (groups.len(), vec![0_u64; steps.len()]);
            }
            groups.push(SpendGroup { value, totals: *totals, costs });
        }
        for (group, step, cost) in costs {
            let charted = rank_of_group.get(group).and_then(|rank| groups.get_mut(*rank));
            if let Some(sum) = charted.and_then(|charted| charted.costs.get_mut(step)) {
                *sum = sum.saturating_add(cost);
            }
        }
        let mut totals = PeriodTotals::default();
        for (_start, of_step) in &steps {
            totals.current.add(&of_step.current);
            totals.previous.add(&of_step.previous);
        }
        SpendPage { totals, steps, groups, group_count, kept_from: None }
    }
}

/// The group of each combination of dimensions, by id; `None` for one that the filter excludes.
struct DimsIndex {
    lowest: i64,
    groups: Vec<Option<usize>>,
}

impl DimsIndex {
    fn slot(&self, id: i64) -> usize {
        usize::try_from(id - self.lowest).unwrap_or(usize::MAX)
    }

    fn group(&self, id: i64) -> Option<usize> {
        self.groups.get(self.slot(id)).copied().flatten()
    }
}

/// Whether a step begins at this hour since the Unix epoch, in UTC.
fn begins_step(step: Dimension, hour: u64) -> bool {
    let (is_midnight, at) = (hour.is_multiple_of(24), WallMs::from_millis(hour.saturating_mul(HOUR_MS)));
    match step {
        Dimension::Day => is_midnight,
        // Day 0 was a Thursday.
        Dimension::Week => is_midnight && (hour / 24 + 3).is_multiple_of(7),
        Dimension::Month => {
            is_midnight && Window::Month.at(at, &BudgetTimeZone::default()).0 == at.as_millis()
        }
        _hour => true,
    }
}
