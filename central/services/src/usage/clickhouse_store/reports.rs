//! Answers queries for totals, from the coarsest rows that have the requested dimensions.

use std::collections::BTreeSet;
use std::ops::Range;

use base::WallMs;
use usage_store::{
    Dimension, GroupTotal, HOUR_MS, MAX_GROUPS, MERGED_TAG, Totals, UsageFilter, UsageQuery, check_groups,
};

use super::rows::{HOURS_PER_DAY, read_total};
use super::schema::Table;
use super::totals::Grain;
use super::{ReadScope, Tables, sql};
use crate::usage::UsageError;

impl Tables<'_> {
    /// `retained_from` is the start of the retention, which counts only if no receipt is left. The retention may have been
    /// shorter, and the embedded store may have pruned by size before the migration.
    pub(in crate::usage) async fn totals(
        &self,
        scope: &ReadScope,
        query: UsageQuery,
        retained_from: WallMs,
    ) -> Result<Totals, UsageError> {
        let merged = self.merged_hours(&query).await?;
        let mut plan = query.plan(&merged, None);
        if scope.progress.pruned > 0 && !plan.receipts.is_empty() {
            plan = query.plan(&merged, Some(self.kept_from(scope).await?.unwrap_or(retained_from)));
        }
        let grain = coarsest_grain(&query);
        let hours = plan.hours.into_iter().flat_map(|hours| cover(hours, grain));
        let totals = hours.map(|(hours, grain)| format!("grain = {} AND {}", grain as u8, within(&hours)));
        let receipts = plan.receipts.iter().map(|Range { start, end }| {
            format!(
                "{} AND at_ms >= {start} AND at_ms < {end}",
                within(&(start / HOUR_MS..end.div_ceil(HOUR_MS)))
            )
        });
        let mut groups = self.groups(&query, Table::Totals, totals.collect()).await?;
        groups.extend(self.groups(&query, Table::Receipts, receipts.collect()).await?);
        self.compute(move || Ok(Totals::new(groups, plan.kept_from)?)).await
    }

    pub(in crate::usage) async fn values(
        &self,
        dimension: Dimension,
        filter: &UsageFilter,
    ) -> Result<BTreeSet<String>, UsageError> {
        let grain = coarsest_grain(&UsageQuery {
            by: vec![dimension],
            filter: filter.clone(),
            ..UsageQuery::default()
        });
        let select = format!(
            "SELECT DISTINCT {} FROM {} FINAL WHERE grain = {}{}",
            sql::group_value(dimension, filter),
            self.name(Table::Totals),
            grain as u8,
            sql::and_filter(filter)
        );
        let mut rows = self.select(select).await?;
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

    /// The hours whose totals hide tags that the query asks about.
    async fn merged_hours(&self, query: &UsageQuery) -> Result<BTreeSet<u64>, UsageError> {
        let mut hours = BTreeSet::new();
        if !query.uses_tags() || query.whole_hours().is_empty() {
            return Ok(hours);
        }
        let mut filter = query.filter.clone();
        filter.equal.retain(|(dimension, _value)| !dimension.is_tag());
        let select = format!(
            "SELECT DISTINCT hour, arrayJoin(arrayFilter(item -> endsWith(item, {}), tags)), toUInt64(length(tags) = 1) \
             FROM {} WHERE grain = {} AND {}{}",
            sql::quote(MERGED_TAG),
            self.name(Table::Totals),
            Grain::Detail as u8,
            within(&query.whole_hours()),
            sql::and_filter(&filter)
        );
        let mut rows = self.select(select).await?;
        while rows.has_more() {
            let hour = rows.number()?;
            let tag = rows.text()?;
            hours.extend(query.is_hidden_by(&tag, rows.number()? == 1).then_some(hour));
        }
        Ok(hours)
    }

    /// The groups of a table's rows that meet one of the conditions in `parts`.
    async fn groups(
        &self,
        query: &UsageQuery,
        table: Table,
        parts: Vec<String>,
    ) -> Result<Vec<GroupTotal>, UsageError> {
        if parts.is_empty() {
            return Ok(Vec::new());
        }
        let time = if table == Table::Receipts { "at_ms".to_owned() } else { format!("hour * {HOUR_MS}") };
        let values = query.by.iter().enumerate().map(|(at, by)| match by.is_time() {
            true => format!("{} AS v{at}", sql::period_number(*by, query, &time)),
            false => format!("{} AS v{at}", sql::group_value(*by, &query.filter)),
        });
        let failed = if query.counts_failures { "sum(calls * (outcome = 'failed'))" } else { "toUInt64(0)" };
        let columns = sql::list(values.chain(["count()".to_owned(), sql::sums(), failed.to_owned()]));
        let mut conditions = sql::any(parts) + &sql::and_filter(&query.filter);
        if let Some(only) = &query.only {
            conditions
                .extend([" AND ", &sql::any(only.iter().map(|value| format!("v0 = {}", sql::quote(value))))]);
        }
        let grouping = if query.by.is_empty() { "" } else { "GROUP BY" };
        let select = format!(
            "SELECT {columns} FROM {} FINAL WHERE {conditions} {grouping} {} LIMIT {}",
            self.name(table),
            sql::list((0..query.by.len()).map(|at| format!("v{at}"))),
            MAX_GROUPS + 1
        );
        let mut rows = self.select(select).await?;
        let by = query.by.clone();
        let reading = self.compute(move || {
            let mut groups = Vec::new();
            while rows.has_more() {
                let read = |by: &Dimension| match by.is_time() {
                    true => rows.number().map(|period| format!("{:010}", period.cast_signed())),
                    false => rows.text(),
                };
                let values = by.iter().map(read).collect::<Result<Vec<_>, _>>()?;
                let count = rows.number()?;
                let total = read_total(&mut rows)?;
                let failed = rows.number()?;
                groups.extend((count > 0).then_some(GroupTotal { values, total, failed }));
            }
            check_groups(groups.len())?;
            Ok(groups)
        });
        reading.await
    }
}

fn within(hours: &Range<u64>) -> String {
    format!("hour >= {} AND hour < {}", hours.start, hours.end)
}

/// The coarsest totals that can answer a query. Daily totals follow UTC.
fn coarsest_grain(query: &UsageQuery) -> Grain {
    let filtered = query.filter.equal.iter().map(|(dimension, _value)| *dimension);
    let is_zoned = query.offsets().iter().any(|(_from, offset)| *offset != 0);
    let implied = [is_zoned.then_some(Dimension::Hour), query.counts_failures.then_some(Dimension::Outcome)];
    Grain::of(query.by.iter().copied().chain(filtered).chain(implied.into_iter().flatten()))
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
