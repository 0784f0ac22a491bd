//! Answers queries for totals and spend, from the coarsest rows that have the requested dimensions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use base::WallMs;
use usage_store::{
    Dimension, HOUR_MS, MAX_GROUPS, PeriodTotals, SpendGroup, SpendPage, SpendQuery, TotalsPage, UsageFilter,
    UsageQuery, UsageStoreError,
};

use super::rows::{HOURS_PER_DAY, read_total};
use super::schema::Table;
use super::totals::Grain;
use super::{ReadScope, Tables, sql};
use crate::usage::UsageError;

/// More groups than a result can hold, so that no limit overflows at the server.
const MAX_RANK: usize = 1 << 30;
/// Every hour that a time can be in.
const ALL_HOURS: Range<u64> = 0..u64::MAX / HOUR_MS + 1;

impl Tables<'_> {
    pub(in crate::usage) async fn totals(
        &self,
        scope: &ReadScope,
        query: UsageQuery,
    ) -> Result<TotalsPage, UsageError> {
        let filter = &query.filter;
        let by = &query.by;
        let first = filter.since.map_or(0, |since| since.as_millis() / HOUR_MS);
        let end = filter.until.map_or(ALL_HOURS.end, |until| until.as_millis().div_ceil(HOUR_MS));
        let mut source = self.source(by, filter, &[(first..end, Grain::Day)]);
        if filter.is_exact {
            source.extend(filter.since.map(|since| format!(" AND at_ms >= {}", since.as_millis())));
            source.extend(filter.until.map(|until| format!(" AND at_ms < {}", until.as_millis())));
        }
        let values =
            by.iter().enumerate().map(|(at, by)| format!("{} AS v{at}", sql::group_value(*by, filter)));
        let columns = sql::list(values.chain(["count()".to_owned(), sql::sums("")]));
        let keys = sql::list((0..by.len()).map(|at| format!("v{at}")));
        let grouping = if by.is_empty() { "" } else { "GROUP BY" };
        let select = format!("SELECT {columns} {source} {grouping} {keys} LIMIT {}", MAX_GROUPS + 1);
        let mut rows = self.select(select).await?;
        let kept_from = if filter.needs_receipts(by) { self.kept_from(scope).await? } else { None };
        let paging = self.compute(move || {
            let mut groups = BTreeMap::new();
            while rows.has_more() {
                let read = |by: &Dimension| match by.is_time() {
                    true => rows.number().map(|period| format!("{:010}", period.cast_signed())),
                    false => rows.text(),
                };
                let values = query.by.iter().map(read).collect::<Result<Vec<_>, _>>()?;
                let count = rows.number()?;
                let total = read_total(&mut rows)?;
                groups.extend((count > 0).then_some((values, total)));
            }
            if groups.len() > MAX_GROUPS {
                return Err(UsageStoreError::QueryTooLarge { what: "groups", most: MAX_GROUPS }.into());
            }
            Ok(TotalsPage { kept_from, ..usage_store::page(groups, &query) })
        });
        paging.await
    }

    pub(in crate::usage) async fn values(
        &self,
        dimension: Dimension,
        filter: &UsageFilter,
    ) -> Result<BTreeSet<String>, UsageError> {
        let source = self.source(&[dimension], filter, &[(ALL_HOURS, Grain::Day)]);
        let mut rows =
            self.select(format!("SELECT DISTINCT {} {source}", sql::group_value(dimension, filter))).await?;
        let reading = self.compute(move || {
            let mut values = BTreeSet::new();
            while rows.has_more() {
                values.insert(rows.text()?);
            }
            values.remove("");
            Ok(values)
        });
        reading.await
    }

    pub(in crate::usage) async fn spend(
        &self,
        scope: &ReadScope,
        query: &SpendQuery,
    ) -> Result<SpendPage, UsageError> {
        let starts = query.step_starts()?;
        let (steps, (mut groups, group_count)) =
            futures_util::future::try_join(self.spend_steps(query, &starts), self.spend_groups(query))
                .await?;
        let charted = query.charted.min(groups.len());
        self.chart(query, &starts, groups.get_mut(..charted).unwrap_or_default()).await?;
        let mut totals = PeriodTotals::default();
        for step in &steps {
            totals.current.add(&step.current);
            totals.previous.add(&step.previous);
        }
        let kept_from =
            if query.filter.needs_receipts(&[query.by]) { self.kept_from(scope).await? } else { None };
        Ok(SpendPage {
            totals,
            steps: starts.into_iter().zip(steps).collect(),
            groups,
            group_count,
            kept_from,
        })
    }

    async fn spend_steps(
        &self,
        query: &SpendQuery,
        starts: &[WallMs],
    ) -> Result<Vec<PeriodTotals>, UsageError> {
        let length = query.hours.end.saturating_sub(query.hours.start);
        // A day of the period before lies within one step only if the periods are whole days apart.
        let coarsest = if length.is_multiple_of(HOURS_PER_DAY) { step_grain(query) } else { Grain::Hour };
        let periods = [(previous(query), coarsest), (query.hours.clone(), step_grain(query))];
        // A report by end user covers only the receipts that are retained.
        let by = [query.step, if query.by == Dimension::User { query.by } else { query.step }];
        let source = self.source(&by, &query.filter, &periods);
        let mut rows = self.select(format!("SELECT hour, {} {source} GROUP BY hour", sql::sums(""))).await?;
        let mut steps = vec![PeriodTotals::default(); starts.len()];
        while rows.has_more() {
            let hour = rows.number()?;
            let total = read_total(&mut rows)?;
            let is_previous = hour < query.hours.start;
            let hour = if is_previous { hour.saturating_add(length) } else { hour };
            if let Some(step) = steps.get_mut(step_of(starts, hour)) {
                let sum = if is_previous { &mut step.previous } else { &mut step.current };
                sum.add(&total);
            }
        }
        Ok(steps)
    }

    /// The groups of the requested ranks, and the number of all groups.
    async fn spend_groups(&self, query: &SpendQuery) -> Result<(Vec<SpendGroup>, usize), UsageError> {
        let periods = [(previous(query), Grain::Day), (query.hours.clone(), Grain::Day)];
        let value = sql::group_value(query.by, &query.filter);
        let source = self.source(&[query.by], &query.filter, &periods);
        let [now, before] = [">=", "<"].map(|is| format!(" * (hour {is} {})", query.hours.start));
        let order = [format!("cost_nano{now}"), format!("calls{now}"), format!("cost_nano{before}")];
        let skipped = query.ranks.start.min(MAX_RANK);
        let wanted = query.ranks.len().min(MAX_RANK);
        let select = format!(
            "SELECT {value} AS v, {}, {} {source} GROUP BY v ORDER BY {}, v LIMIT {skipped}, {}",
            sql::sums(&now),
            sql::sums(&before),
            sql::list(order.map(|of| sql::sum(&of) + " DESC")),
            wanted.saturating_add(1),
        );
        let mut rows = self.select(select).await?;
        let mut groups = Vec::new();
        while rows.has_more() {
            let value = rows.text()?;
            let totals = PeriodTotals { current: read_total(&mut rows)?, previous: read_total(&mut rows)? };
            groups.push(SpendGroup { value, totals, costs: Vec::new() });
        }
        let mut count = skipped.saturating_add(groups.len());
        if groups.len() > wanted || (groups.is_empty() && skipped > 0) {
            let counted = self.select(format!("SELECT uniqExact({value}) {source}")).await?.number()?;
            count = usize::try_from(counted).unwrap_or(usize::MAX);
        }
        groups.truncate(wanted);
        Ok((groups, count))
    }

    /// Fills in the groups' cost per step.
    async fn chart(
        &self,
        query: &SpendQuery,
        starts: &[WallMs],
        groups: &mut [SpendGroup],
    ) -> Result<(), UsageError> {
        if groups.is_empty() {
            return Ok(());
        }
        let select = format!(
            "SELECT {} AS v, hour, {} {} AND v IN ({}) GROUP BY v, hour",
            sql::group_value(query.by, &query.filter),
            sql::sum("cost_nano"),
            self.source(&[query.by, query.step], &query.filter, &[(query.hours.clone(), step_grain(query))]),
            sql::list(groups.iter().map(|group| sql::quote(&group.value))),
        );
        let mut rows = self.select(select).await?;
        groups.iter_mut().for_each(|group| group.costs = vec![0; starts.len()]);
        while rows.has_more() {
            let value = rows.text()?;
            let hour = rows.number()?;
            let cost = rows.number()?;
            let group = groups.iter_mut().find(|group| group.value == value);
            if let Some(sum) = group.and_then(|group| group.costs.get_mut(step_of(starts, hour))) {
                *sum = sum.saturating_add(cost);
            }
        }
        Ok(())
    }

    /// The `FROM` and `WHERE` clauses for rows that cover some periods once. Each period has its coarsest grain.
    fn source(&self, by: &[Dimension], filter: &UsageFilter, periods: &[(Range<u64>, Grain)]) -> String {
        let within = |hours: &Range<u64>| format!("hour >= {} AND hour < {}", hours.start, hours.end);
        let (table, rows) = if filter.needs_receipts(by) {
            (Table::Receipts, sql::any(periods.iter().map(|(hours, _grain)| within(hours))))
        } else {
            let needed =
                Grain::of(by.iter().copied().chain(filter.equal.iter().map(|(dimension, _)| *dimension)));
            let parts =
                periods.iter().flat_map(|(hours, coarsest)| cover(hours.clone(), needed.min(*coarsest)));
            let rows = parts.map(|(hours, grain)| format!("grain = {} AND {}", grain as u8, within(&hours)));
            (Table::Totals, sql::any(rows))
        };
        format!("FROM {} FINAL WHERE {rows}{}", self.name(table), sql::and_filter(filter))
    }
}

/// Splits a period into whole days, if the grain allows, and the hours around them.
fn cover(hours: Range<u64>, grain: Grain) -> Vec<(Range<u64>, Grain)> {
    let days = hours.start.next_multiple_of(HOURS_PER_DAY)..hours.end - hours.end % HOURS_PER_DAY;
    if grain != Grain::Day || days.is_empty() {
        return vec![(hours, grain.min(Grain::Hour))];
    }
    let mut parts =
        vec![(hours.start..days.start, Grain::Hour), (days.end..hours.end, Grain::Hour), (days, grain)];
    parts.retain(|(hours, _grain)| !hours.is_empty());
    parts
}

/// The coarsest totals that lie within one step. Daily totals follow UTC.
const fn step_grain(query: &SpendQuery) -> Grain {
    if query.zone.is_some() { Grain::Hour } else { Grain::Day }
}

const fn previous(query: &SpendQuery) -> Range<u64> {
    query.hours.start.saturating_sub(query.hours.end.saturating_sub(query.hours.start))..query.hours.start
}

fn step_of(starts: &[WallMs], hour: u64) -> usize {
    starts.partition_point(|start| start.as_millis() / HOUR_MS <= hour).saturating_sub(1)
}
