//! Receipts in the order of the log, for those who take them on: cut by places, so that the same cut is the same receipts at
//! every store.

use base::{Name, Revision, WallMs};
use rusqlite::Connection;
use wire::ledger::Receipt;

use crate::exchange::{StoredReceipt, select};
use crate::store::{coverage, entry_of, first_place};
use crate::sums::to_sql_int;
use crate::{UsageReader, UsageStoreError};

/// What a receipt weighs beside its charges: bytes of it as text, rounded up.
const RECEIPT_BYTES: usize = 1_024;
/// What a charge weighs.
const CHARGE_BYTES: usize = 128;

/// How large a parcel may be; one receipt always fits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExportLimits {
    /// Receipts.
    pub receipts: usize,
    /// Bytes of them as text, about.
    pub bytes: usize,
}

/// Receipts between two places.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExportBatch {
    /// Behind this place.
    pub after: u64,
    /// Up to this place.
    pub upto: u64,
    /// All receipts between, in order.
    pub receipts: Vec<PositionedReceipt>,
    /// Receipts up to this place are forgotten here.
    pub pruned_upto: u64,
}

/// A receipt and where it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PositionedReceipt {
    /// Its place.
    pub place: u64,
    /// When central took it.
    pub taken: WallMs,
    /// The edge that wrote it.
    pub edge: Name,
    /// The receipt.
    pub receipt: Receipt,
}

impl UsageReader {
    /// Receipts behind the place `after`: up to `upto`, or else as many as fit. One that holds none ends where it began.
    ///
    /// # Errors
    /// [`UsageStoreError::Missing`] when this store lacks receipts of that range itself.
    pub fn export_batch(
        &self,
        after: u64,
        upto: Option<u64>,
        limits: ExportLimits,
    ) -> Result<ExportBatch, UsageStoreError> {
        let transaction = self.0.unchecked_transaction()?;
        let (coverage, pruned) = coverage(&transaction)?;
        let contiguous_end = last_place(coverage.contiguous_head());
        if upto.is_some_and(|upto| to_sql_int(upto) > contiguous_end) {
            return Err(UsageStoreError::Missing(coverage.contiguous_head().0));
        }
        // One more than fit tells whether the last one's entry ends with it.
        let max = if upto.is_some() { usize::MAX } else { limits.receipts.saturating_add(1) };
        let sql = format!("{} WHERE place > ? AND place <= ? ORDER BY place LIMIT ?", select());
        let mut select = transaction.prepare(&sql)?;
        let end = upto.map_or(contiguous_end, to_sql_int);
        let mut rows = select.query((to_sql_int(after), end, to_sql_int(max as u64)))?;
        let (mut receipts, mut bytes, mut next) = (Vec::<PositionedReceipt>::new(), 0_usize, None);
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

    /// How many receipts there are behind a place, counted up to `most`.
    ///
    /// # Errors
    /// What the database says.
    pub fn count_after(&self, after: u64, max: u64) -> Result<u64, UsageStoreError> {
        let sql = "SELECT count(*) FROM (SELECT 1 FROM receipts WHERE place > ? LIMIT ?)";
        let count: i64 = self.0.query_row(sql, (to_sql_int(after), to_sql_int(max)), |row| row.get(0))?;
        Ok(count.unsigned_abs())
    }
}

/// The entry of a place.
#[must_use]
pub fn entry(place: u64) -> Revision {
    entry_of(to_sql_int(place))
}

/// Where a parcel ends whose last receipt is at `last`: at its entry's end, unless the `next` one is of the same entry.
fn end_of(last: u64, next: Option<i64>) -> u64 {
    let of = entry_of(to_sql_int(last));
    if next.map(entry_of) == Some(of) { last } else { last_place(of).unsigned_abs() }
}

/// The last place of an entry.
fn last_place(of: Revision) -> i64 {
    first_place(Revision(of.0.saturating_add(1))).saturating_sub(1)
}

/// The first receipt behind `after`, before `behind`, that was taken at `from` or later.
pub(crate) fn first_unexported(
    connection: &Connection,
    after: i64,
    end: i64,
    from: i64,
) -> Result<Option<i64>, UsageStoreError> {
    let sql = "SELECT min(place) FROM receipts WHERE place > ? AND place < ? AND taken >= ?";
    Ok(connection.query_row(sql, (after, end, from), |row| row.get(0))?)
}
