//! The gaps of a store: the period that each affects, which of them are lost, and what a damaged file can still supply.
//!
//! Pruning and exports wait at a gap that another store may fill, and pass over one that is lost.

use base::{Revision, WallMs};
use rusqlite::{Connection, OptionalExtension as _};
use serde::{Deserialize, Serialize};

use crate::store::{coverage, first_place, revision};
use crate::sums::to_sql_int;
use crate::{BackfillCursor, BackfillPage, RevisionRange, UsageReader, UsageStore, UsageStoreError};

/// The receipts on each side of a lost gap whose delay of delivery is taken for that of the lost ones.
const NEIGHBOURS: i64 = 1_000;
/// After this many unreadable entries in a row, each attempt skips one more.
const FAILURES_PER_SKIP: u64 = 256;

/// The earliest and the latest end of a request; `None` is unbounded.
pub type TimeRange = (Option<WallMs>, Option<WallMs>);

/// Log entries whose receipts a store lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptGap {
    pub entries: RevisionRange,
    /// The earliest end of its requests. It is estimated for a lost gap, and zero otherwise.
    pub since: WallMs,
    /// The latest end of its requests; `None` until a later receipt shows it.
    pub until: Option<WallMs>,
    /// Whether no other store can supply it.
    pub is_lost: bool,
}

impl ReceiptGap {
    /// Whether requests of the period may be in the gap.
    pub fn affects(&self, (since, until): TimeRange) -> bool {
        until.is_none_or(|until| self.since < until)
            && since.zip(self.until).is_none_or(|(since, end)| since <= end)
    }
}

impl UsageStore {
    /// The gaps, in order.
    ///
    /// # Errors
    /// If the database fails.
    pub fn gaps(&self) -> Result<Vec<ReceiptGap>, UsageStoreError> {
        describe(&self.connection.0, &self.coverage.missing)
    }

    /// Records that no other store has the receipts of a gap. Its period is fixed now, before its neighbours are pruned.
    ///
    /// # Errors
    /// [`UsageStoreError`]; the store is unchanged.
    pub fn mark_lost(&mut self, entries: RevisionRange, now: WallMs) -> Result<(), UsageStoreError> {
        let connection = &self.connection.0;
        let since: i64 = connection.query_row(
            "WITH earlier AS (SELECT taken, at FROM receipts WHERE place < ?1 ORDER BY place DESC LIMIT ?2),
                  later AS (SELECT taken, at FROM receipts WHERE place >= ?1 ORDER BY place LIMIT ?2)
             SELECT coalesce((SELECT max(taken) FROM earlier), (SELECT max(last) FROM base), 0) - max(0,
                    coalesce((SELECT max(taken - at) FROM (SELECT * FROM earlier UNION ALL SELECT * FROM later)), 0))",
            [first_place(entries.upto), NEIGHBOURS],
            |row| row.get(0),
        )?;
        let until = Some(next_time(connection, entries)?.unwrap_or(now));
        record_loss(connection, &ReceiptGap { entries, since: time(since), until, is_lost: true })?;
        self.coverage.lost.push(entries);
        Ok(())
    }
}

impl UsageReader {
    /// The first page of `span` that this damaged store can still read; `None` if there is none.
    ///
    /// # Errors
    /// If the store cannot tell which entries it has.
    pub fn salvage(
        &self,
        span: RevisionRange,
        cursor: Option<BackfillCursor>,
    ) -> Result<Option<BackfillPage>, UsageStoreError> {
        let (coverage, pruned) = coverage(&self.0)?;
        let mut after = span.after.0;
        let end = span.upto.min(coverage.head).0;
        let mut width = span.entries();
        let mut failures = 0;
        while after < end {
            let part = RevisionRange::new(Revision(after), Revision(end.min(after.saturating_add(width))));
            match self.export(part, cursor) {
                Ok(page) => return Ok(Some(page)),
                Err(UsageStoreError::Missing(_)) => {
                    after = coverage
                        .missing
                        .iter()
                        .map(|gap| gap.upto.0)
                        .find(|upto| *upto > after)
                        .unwrap_or(end);
                }
                Err(_unreadable) if after < pruned.0 => after = pruned.0,
                Err(_unreadable) if width > 1 => width /= 2,
                Err(_unreadable) => {
                    after += 1 + failures / FAILURES_PER_SKIP;
                    failures += 1;
                }
            }
        }
        Ok(None)
    }
}

/// Adds to each missing range its period, and whether it is lost.
pub(crate) fn describe(
    connection: &Connection,
    missing: &[RevisionRange],
) -> Result<Vec<ReceiptGap>, UsageStoreError> {
    let lost = lost(connection)?;
    let mut gaps = Vec::new();
    for &entries in missing {
        gaps.push(match lost.iter().find(|gap| gap.entries.covers(&entries)) {
            Some(gap) => ReceiptGap { entries, ..*gap },
            None => {
                ReceiptGap { entries, since: time(0), until: next_time(connection, entries)?, is_lost: false }
            }
        });
    }
    Ok(gaps)
}

pub(crate) fn lost(connection: &Connection) -> Result<Vec<ReceiptGap>, UsageStoreError> {
    let mut select =
        connection.prepare_cached("SELECT after, upto, since, until FROM lost ORDER BY after")?;
    let gaps = select.query_map((), |row| {
        let entries = RevisionRange::new(revision(row.get(0)?), revision(row.get(1)?));
        Ok(ReceiptGap { entries, since: time(row.get(2)?), until: Some(time(row.get(3)?)), is_lost: true })
    })?;
    Ok(gaps.collect::<Result<_, _>>()?)
}

pub(crate) fn record_loss(connection: &Connection, gap: &ReceiptGap) -> Result<(), UsageStoreError> {
    let until = gap.until.map_or(u64::MAX, WallMs::as_millis);
    let values = [gap.entries.after.0, gap.entries.upto.0, gap.since.as_millis(), until].map(to_sql_int);
    connection.execute("REPLACE INTO lost VALUES (?, ?, ?, ?)", values)?;
    Ok(())
}

/// When the first receipt after a gap was proposed.
fn next_time(connection: &Connection, gap: RevisionRange) -> Result<Option<WallMs>, UsageStoreError> {
    let mut select =
        connection.prepare_cached("SELECT taken FROM receipts WHERE place >= ? ORDER BY place LIMIT 1")?;
    Ok(select.query_row([first_place(gap.upto)], |row| row.get(0)).optional()?.map(time))
}

fn time(ms: i64) -> WallMs {
    WallMs::from_millis(ms.max(0).unsigned_abs())
}
