//! Reads staged receipts back from the inbox, and decides when those that it lacks are lost.

use std::collections::BTreeMap;
use std::time::Duration;

use base::Mono;
use central_core::usage_store::{SpoolRange, StagedRange};
use usage_store::PositionedReceipt;

use super::Publisher;
use crate::usage::UsageError;
use crate::usage::clickhouse_store::row_binary::{RowReader, malformed};
use crate::usage::clickhouse_store::rows::read_encoded;
use crate::usage::clickhouse_store::schema::Table;
use crate::usage::clickhouse_store::{ReadScope, Tables, sql};

/// How long a replica may take to get acknowledged rows. After that they count as lost, and publishing goes on.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(600);

/// All receipts of some ranges, read before their step. A step uses them only if it begins with exactly these ranges.
#[derive(Default)]
pub(super) struct ReadAhead {
    ranges: Vec<StagedRange>,
    receipts: Vec<PositionedReceipt>,
}

impl Tables<'_> {
    /// Reads `ranges` early. Errors and missing rows are left to the step that needs them.
    pub(super) async fn read_ahead(&self, ranges: Vec<StagedRange>) -> ReadAhead {
        match self.read_inbox(ranges.clone()).await {
            Ok((receipts, incomplete)) if incomplete.is_empty() => ReadAhead { ranges, receipts },
            Ok(_) | Err(_) => ReadAhead::default(),
        }
    }

    /// The inbox's receipts of `ranges` in log order, and the ranges that lack a row.
    async fn read_inbox(
        &self,
        ranges: Vec<StagedRange>,
    ) -> Result<(Vec<PositionedReceipt>, Vec<StagedRange>), UsageError> {
        if ranges.is_empty() {
            return Ok((Vec::new(), ranges));
        }
        let table = self.name(Table::Inbox);
        let wanted = sql::any(ranges.iter().map(rows_of));
        let query = format!("SELECT era, incarnation, position, edge, receipt FROM {table} WHERE {wanted}");
        let rows = self.select(query).await?;
        self.compute(move || assign(rows, ranges)).await
    }
}

impl Publisher {
    /// Returns the receipts of `ranges` in log order.
    pub(super) async fn read_staged(
        &mut self,
        tables: Tables<'_>,
        scope: &ReadScope,
        ranges: Vec<StagedRange>,
        missing_since: Option<Mono>,
    ) -> Result<Vec<PositionedReceipt>, UsageError> {
        let ahead = std::mem::take(&mut self.read_ahead);
        let (mut receipts, unread) = match ranges.strip_prefix(ahead.ranges.as_slice()) {
            Some(rest) => (ahead.receipts, rest.to_vec()),
            None => (Vec::new(), ranges),
        };
        let (later, incomplete) = tables.read_inbox(unread).await?;
        if receipts.is_empty() {
            receipts = later;
        } else {
            receipts.extend(later);
        }
        let mut lost = 0_u64;
        for range in incomplete {
            // A restored state may refer to rows that were published and then left the inbox.
            let count = usize::try_from(range.spool.count).unwrap_or_default();
            let published =
                tables.first(&scope.between(range.place - 1, range.last_place()), "place", count).await?;
            if published.len() < count {
                lost += 1;
                continue;
            }
            let index_of = |place: u64| receipts.partition_point(|one| one.place < place);
            let found = index_of(range.place)..index_of(range.last_place() + 1);
            receipts.splice(found, published);
        }
        if lost > 0 {
            let now = self.store.host.now();
            let table = tables.name(Table::Inbox);
            if now.since(*self.missing_since.insert(missing_since.unwrap_or(now))) < REPLICATION_TIMEOUT {
                return Err(UsageError::ClickHouse(format!(
                    "the table {table} lacks {lost} batches of receipts that ClickHouse acknowledged; they are \
                     skipped if they do not appear within 10 minutes"
                )));
            }
            tracing::error!(
                batches = lost,
                "ClickHouse lost acknowledged receipts; budgets count them, and reports do not"
            );
            self.store.status.lock().lost += lost;
        }
        Ok(receipts)
    }
}

fn rows_of(range: &StagedRange) -> String {
    let SpoolRange { era, edge, incarnation, first, count } = &range.spool;
    format!(
        "era = {} AND edge = {} AND incarnation = {} AND position >= {first} AND position < {}",
        era.0,
        sql::quote(edge.as_str()),
        incarnation.0,
        first.saturating_add(*count)
    )
}

/// Gives each row its position in the log, once. Also returns the ranges that lack a row.
fn assign(
    mut rows: RowReader,
    mut ranges: Vec<StagedRange>,
) -> Result<(Vec<PositionedReceipt>, Vec<StagedRange>), UsageError> {
    let mut starts = BTreeMap::new();
    for range in &ranges {
        let SpoolRange { era, edge, incarnation, first, .. } = &range.spool;
        starts.insert((edge.to_string(), u64::from(era.0), u64::from(incarnation.0), *first), range);
    }
    let count: u64 = ranges.iter().map(|range| range.spool.count).sum();
    let mut receipts = Vec::with_capacity(usize::try_from(count).unwrap_or_default());
    while rows.has_more() {
        let era = rows.number()?;
        let incarnation = rows.number()?;
        let position = rows.number()?;
        let key = (rows.text()?, era, incarnation, position);
        let (_start, range) = starts.range(..=key).next_back().ok_or_else(malformed)?;
        let offset = position.checked_sub(range.spool.first).filter(|offset| *offset < range.spool.count);
        let place = range.place + offset.ok_or_else(malformed)?;
        let edge = range.spool.edge.clone();
        receipts.push(PositionedReceipt {
            place,
            taken: range.taken,
            edge,
            receipt: read_encoded(&mut rows)?,
        });
    }
    drop(starts);
    receipts.sort_by_cached_key(|one| one.place);
    receipts.dedup_by_key(|one| one.place);
    let count_before = |place: u64| receipts.partition_point(|one| one.place < place) as u64;
    ranges
        .retain(|range| count_before(range.last_place() + 1) - count_before(range.place) < range.spool.count);
    Ok((receipts, ranges))
}
