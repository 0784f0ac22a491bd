//! Reads receipts in log order for export. Batches are delimited by log position, so the same bounds give the same
//! receipts in every store.

use base::{Name, Revision, WallMs};
use rusqlite::Connection;
use wire::ledger::Receipt;

use crate::exchange::{StoredReceipt, select};
use crate::store::{coverage, entry_of, first_place};
use crate::sums::to_sql_int;
use crate::{UsageReader, UsageStoreError};

/// Estimated size of a receipt as text without its charges, in bytes, rounded up.
const RECEIPT_BYTES: usize = 1_024;
/// Estimated size of a charge as text, in bytes.
const CHARGE_BYTES: usize = 128;

/// The size limits of an export batch. A single receipt always fits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExportLimits {
    /// Maximum number of receipts.
    pub receipts: usize,
    /// Approximate maximum size as text.
    pub bytes: usize,
}

impl ExportLimits {
    /// Drops the receipts beyond the limits, and returns the end of the batch unless it is empty.
    pub fn cut(&self, receipts: &mut Vec<PositionedReceipt>) -> Option<u64> {
        let mut bytes = 0_usize;
        let fits = |one: &&PositionedReceipt| {
            bytes =
                bytes.saturating_add(RECEIPT_BYTES + CHARGE_BYTES.saturating_mul(one.receipt.charges.len()));
            bytes <= self.bytes
        };
        let count = receipts.iter().take(self.receipts).take_while(fits).count().max(1);
        let next = receipts.get(count).map(|next| to_sql_int(next.place));
        receipts.truncate(count);
        receipts.last().map(|last| end_of(last.place, next))
    }
}

/// The receipts between two log positions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExportBatch {
    /// Exclusive lower bound.
    pub after: u64,
    /// Inclusive upper bound.
    pub upto: u64,
    /// All receipts in the range, in order.
    pub receipts: Vec<PositionedReceipt>,
    /// This store has pruned the receipts up to this position.
    pub pruned_upto: u64,
}

/// A receipt with its log position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PositionedReceipt {
    /// The position in the log.
    pub place: u64,
    /// When the receipt's entry was proposed.
    pub taken: WallMs,
    /// The edge that wrote the receipt.
    pub edge: Name,
    pub receipt: Receipt,
}

impl UsageReader {
    /// Reads the receipts after position `after`: up to `upto`, or else as many as fit. An empty batch ends where it
    /// began. A batch ends before a gap, unless that is lost.
    ///
    /// # Errors
    /// [`UsageStoreError::Missing`] if this store lacks receipts in that range.
    pub fn export_batch(
        &self,
        after: u64,
        upto: Option<u64>,
        limits: ExportLimits,
    ) -> Result<ExportBatch, UsageStoreError> {
        let transaction = self.0.unchecked_transaction()?;
        let (coverage, pruned) = coverage(&transaction)?;
        let exported = Revision(entry(after.saturating_add(1)).0.saturating_sub(1));
        let contiguous_head = coverage.contiguous_head(exported);
        let contiguous_end = last_place(contiguous_head);
        if upto.is_some_and(|upto| to_sql_int(upto) > contiguous_end) {
            return Err(UsageStoreError::Missing(contiguous_head.0));
        }
        // Read one extra row to learn whether the last receipt ends its entry.
        let max = if upto.is_some() { usize::MAX } else { limits.receipts.saturating_add(1) };
        let sql = format!("{} WHERE place > ? AND place <= ? ORDER BY place LIMIT ?", select());
        let mut select = transaction.prepare(&sql)?;
        let end = upto.map_or(contiguous_end, to_sql_int);
        let mut rows = select.query((to_sql_int(after), end, to_sql_int(max as u64)))?;
        let mut receipts = Vec::<PositionedReceipt>::new();
        let mut bytes = 0_usize;
        let mut next = None;
        while let Some(row) = rows.next()? {
            let StoredReceipt { place, taken, edge, receipt } = StoredReceipt::read(row)?;
            bytes = bytes.saturating_add(RECEIPT_BYTES + CHARGE_BYTES.saturating_mul(receipt.charges.len()));
            let full = receipts.len() >= limits.receipts || bytes > limits.bytes;
            if upto.is_none() && full && !receipts.is_empty() {
                next = Some(place);
                break;
            }
            receipts.push(PositionedReceipt { place: place.unsigned_abs(), taken, edge, receipt });
        }
        let last = receipts.last().map_or(after, |placed| end_of(placed.place, next));
        let pruned_upto = if pruned.0 == 0 { 0 } else { last_place(pruned).unsigned_abs() };
        Ok(ExportBatch { after, upto: upto.unwrap_or(last), receipts, pruned_upto })
    }

    /// Counts the receipts after a position, up to `max`.
    ///
    /// # Errors
    /// If the database fails.
    pub fn count_after(&self, after: u64, max: u64) -> Result<u64, UsageStoreError> {
        let sql = "SELECT count(*) FROM (SELECT 1 FROM receipts WHERE place > ? LIMIT ?)";
        let count: i64 = self.0.query_row(sql, (to_sql_int(after), to_sql_int(max)), |row| row.get(0))?;
        Ok(count.unsigned_abs())
    }
}

/// The log entry that contains a position.
pub fn entry(place: u64) -> Revision {
    entry_of(to_sql_int(place))
}

/// The last position of a log entry.
pub fn last_position(of: Revision) -> u64 {
    last_place(of).unsigned_abs()
}

/// The end of a batch whose last receipt is at `last`: the end of its entry, unless the `next` receipt is in the same
/// entry.
fn end_of(last: u64, next: Option<i64>) -> u64 {
    let of = entry_of(to_sql_int(last));
    if next.map(entry_of) == Some(of) { last } else { last_place(of).unsigned_abs() }
}

/// The last position of an entry.
fn last_place(of: Revision) -> i64 {
    first_place(Revision(of.0.saturating_add(1))).saturating_sub(1)
}

/// The first receipt after `after` and before `end` whose entry was proposed at `from` or later.
pub(crate) fn first_unexported(
    connection: &Connection,
    after: i64,
    end: i64,
    from: i64,
) -> Result<Option<i64>, UsageStoreError> {
    let sql = "SELECT min(place) FROM receipts WHERE place > ? AND place < ? AND taken >= ?";
    Ok(connection.query_row(sql, (after, end, from), |row| row.get(0))?)
}
