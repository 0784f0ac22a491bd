//! Sums packs and rows into the groups and steps of a spend report.

use std::cmp::Reverse;
use std::ops::Range;

use base::WallMs;
use rusqlite::{Connection, Rows};

use super::groups::{Groups, Membership};
use super::{PeriodTotals, SpendGroup, SpendPage, SpendQuery, Steps};
use crate::packs::{self, Part, Source, UsageRow};
use crate::query::MAX_SUMS;
use crate::sums::to_sql_int;
use crate::{Dimension, HOUR_MS, ReceiptTotal, UsageStoreError};

/// The sums of a scan in progress.
pub(super) struct SpendScan<'a> {
    connection: &'a Connection,
    source: Source,
    steps: &'a Steps,
    groups: &'a mut Groups,
    of_steps: Vec<PeriodTotals>,
    /// The totals of each group in the period and in the one before; `None` for a group without usage in it.
    current: Vec<Option<ReceiptTotal>>,
    previous: Vec<Option<ReceiptTotal>>,
    /// The group, step and cost of each row of the period.
    costs: Vec<(u32, u16, u64)>,
    /// The groups of the rows that are being added.
    memberships: Vec<Option<Membership>>,
    rows: usize,
}

impl<'a> SpendScan<'a> {
    pub(super) fn new(
        connection: &'a Connection,
        source: Source,
        steps: &'a Steps,
        groups: &'a mut Groups,
    ) -> Self {
        Self {
            connection,
            source,
            steps,
            groups,
            of_steps: vec![PeriodTotals::default(); steps.starts.len()],
            current: Vec::new(),
            previous: Vec::new(),
            costs: Vec::new(),
            memberships: Vec::new(),
            rows: 0,
        }
    }

    /// Reads every hour in order: from its pack if that is valid, and otherwise from its rows. Both have the same
    /// contents and order, so neither the sums nor the limits depend on what is packed.
    pub(super) fn read_all(&mut self, hours: &Range<i64>) -> Result<(), UsageStoreError> {
        let mut next = hours.start;
        let mut rows = Vec::new();
        for hour in packs::packed_hours(self.connection, self.source, hours)? {
            let blobs = packs::blobs(self.connection, self.source, hour)?;
            let parts: Option<Vec<Part<'_>>> = blobs.iter().map(|blob| Part::parse(blob)).collect();
            let Some(parts) = parts else { continue };
            self.read_rows(&(next..hour), "TRUE")?;
            for part in parts {
                part.decode(&mut rows);
                self.add(hour, &rows)?;
            }
            next = hour + 1;
        }
        self.read_rows(&(next..hours.end), "TRUE")
    }

    /// Reads the rows of some hours. Receipts can be limited to one end user.
    pub(super) fn read_rows(&mut self, hours: &Range<i64>, of_user: &str) -> Result<(), UsageStoreError> {
        if hours.is_empty() {
            return Ok(());
        }
        let (table, time, unit) = match self.source {
            Source::Totals => ("hours", "hour", 1),
            Source::Receipts => ("receipts", "at", to_sql_int(HOUR_MS)),
        };
        let mut select = self.connection.prepare_cached(&format!(
            "SELECT {} FROM {table} WHERE {of_user} AND {time} >= ?1 AND {time} < ?2",
            self.source.columns()
        ))?;
        let rows = select.query((hours.start.saturating_mul(unit), hours.end.saturating_mul(unit)))?;
        self.add_selected(rows)
    }

    /// Looks up the hourly totals of each matching combination of dimensions.
    pub(super) fn read_by_index(&mut self, hours: &Range<i64>) -> Result<(), UsageStoreError> {
        let mut select = self.connection.prepare(&format!(
            "SELECT {} FROM hours INDEXED BY hours_dims WHERE dims = ? AND hour >= ? AND hour < ?",
            Source::Totals.columns()
        ))?;
        let ids: Vec<i64> = self.groups.matching_ids().collect();
        ids.into_iter()
            .try_for_each(|dims| self.add_selected(select.query((dims, hours.start, hours.end))?))
    }

    fn add_selected(&mut self, mut rows: Rows<'_>) -> Result<(), UsageStoreError> {
        while let Some(row) = rows.next()? {
            self.add(row.get(0)?, &[UsageRow::read(row)?])?;
        }
        Ok(())
    }

    /// Adds rows of one hour. Their groups are looked up first, so that the cache misses of each loop overlap.
    fn add(&mut self, hour: i64, rows: &[UsageRow]) -> Result<(), UsageStoreError> {
        self.memberships.clear();
        for row in rows.iter().take(MAX_SUMS.saturating_sub(self.rows)) {
            self.memberships.push(self.groups.of(row)?);
        }
        self.rows += rows.len();
        if self.rows > MAX_SUMS {
            let what = if self.source == Source::Totals { "hourly totals" } else { "receipts" };
            return Err(UsageStoreError::QueryTooLarge { what, most: MAX_SUMS });
        }
        let Some((step, is_previous)) = self.steps.of(hour) else { return Ok(()) };
        let of_groups = if is_previous { &mut self.previous } else { &mut self.current };
        of_groups.resize(self.groups.values.len(), None);
        let mut of_hour = ReceiptTotal::default();
        for (row, membership) in rows.iter().zip(&self.memberships) {
            let Some(Membership { group, counts_calls }) = *membership else { continue };
            let mut total = row.total();
            total.calls *= u64::from(counts_calls);
            of_hour.add(&total);
            if let Some(sum) = of_groups.get_mut(group as usize) {
                sum.get_or_insert_default().add(&total);
            }
            if !is_previous {
                self.costs.push((group, step, total.cost));
            }
        }
        if let Some(totals) = self.of_steps.get_mut(usize::from(step)) {
            let sum = if is_previous { &mut totals.previous } else { &mut totals.current };
            sum.add(&of_hour);
        }
        Ok(())
    }

    /// `None` for a group without usage in either period.
    fn totals_of(&self, group: usize) -> Option<PeriodTotals> {
        let [current, previous] = [&self.current, &self.previous].map(|of| of.get(group).copied().flatten());
        current.or(previous)?;
        Some(PeriodTotals { current: current.unwrap_or_default(), previous: previous.unwrap_or_default() })
    }

    /// Turns the totals of sets of tags into those of single tags. Returns the groups of each set.
    fn split_tags(&mut self) -> Vec<Vec<usize>> {
        let of_sets = self.groups.split_tags();
        for totals in [&mut self.current, &mut self.previous] {
            let whole = std::mem::replace(totals, vec![None; self.groups.values.len()]);
            for (total, tags) in whole.iter().zip(&of_sets) {
                for tag in tags {
                    if let (Some(total), Some(sum)) = (total, totals.get_mut(*tag)) {
                        sum.get_or_insert_default().add(total);
                    }
                }
            }
        }
        of_sets
    }

    pub(super) fn finish(mut self, query: &SpendQuery) -> SpendPage {
        let of_sets = if query.by == Dimension::Tag { self.split_tags() } else { Vec::new() };
        // Ties are in the order of their values.
        let sort_key = |(group, value)| {
            let PeriodTotals { current, previous } = self.totals_of(group)?;
            Some((Reverse((current.cost, current.calls, previous.cost)), value, group))
        };
        let mut ranked: Vec<_> = self.groups.values.iter().enumerate().filter_map(sort_key).collect();
        let group_count = ranked.len();
        if query.ranks.end < group_count {
            ranked.select_nth_unstable(query.ranks.end);
            ranked.truncate(query.ranks.end);
        }
        ranked.sort_unstable();
        let mut groups = Vec::new();
        let mut rank_of_group = vec![usize::MAX; self.groups.values.len()];
        for (_cost, value, group) in ranked.into_iter().skip(query.ranks.start) {
            let mut costs = Vec::new();
            if let Some(rank) = rank_of_group.get_mut(group).filter(|_rank| groups.len() < query.charted) {
                (*rank, costs) = (groups.len(), vec![0_u64; self.of_steps.len()]);
            }
            let totals = self.totals_of(group).unwrap_or_default();
            groups.push(SpendGroup { value: value.text(), totals, costs });
        }
        for (group, step, cost) in self.costs {
            let own = [group as usize];
            for group in of_sets.get(group as usize).map_or(&own[..], Vec::as_slice) {
                let charted = rank_of_group.get(*group).and_then(|rank| groups.get_mut(*rank));
                if let Some(sum) = charted.and_then(|charted| charted.costs.get_mut(usize::from(step))) {
                    *sum = sum.saturating_add(cost);
                }
            }
        }
        let mut totals = PeriodTotals::default();
        for of_step in &self.of_steps {
            totals.current.add(&of_step.current);
            totals.previous.add(&of_step.previous);
        }
        let steps: Vec<(WallMs, PeriodTotals)> =
            self.steps.starts.iter().copied().zip(self.of_steps).collect();
        SpendPage { totals, steps, groups, group_count, kept_from: None }
    }
}
