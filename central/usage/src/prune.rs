//! Prunes receipts after their retention period, and hourly sums after a longer one, in small steps.
//!
//! Receipts are pruned in log order, so one index separates what another store can backfill as receipts from what it
//! can get only as sums.

use base::{Revision, WallMs};

use crate::exchange::sums_of;
use crate::export::first_unexported;
use crate::packs::{self, Source};
use crate::store::{IdCache, entry_of, first_place, save};
use crate::sums::to_sql_int;
use crate::{HOUR_MS, UsageStore, UsageStoreError};

/// Receipts or sums deleted per step. An entry's receipts are never split.
const ROWS_PER_STEP: i64 = 2_000;

/// The data that pruning must retain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrunePolicy {
    /// Receipts whose entry was proposed at this time or later.
    pub receipts_from: WallMs,
    /// Hours that began, or received a receipt, at this time or later. Sums are always retained at least as long as
    /// receipts.
    pub hours_from: WallMs,
    /// Receipts with a longer retention.
    pub unexported: Option<UnexportedReceipts>,
}

/// Receipts that are not exported yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnexportedReceipts {
    /// The receipts after this position.
    pub after: u64,
    /// Limited to those whose entry was proposed at this time or later.
    pub from: WallMs,
}

impl UsageStore {
    /// Prunes one step of expired data or, if there is none, packs one step of hours for spend reports. Returns
    /// whether there may be more.
    ///
    /// # Errors
    /// [`UsageStoreError`]; the store is unchanged.
    pub fn prune(&mut self, policy: &PrunePolicy) -> Result<bool, UsageStoreError> {
        let receipts =
            self.prune_receipts(to_sql_int(policy.receipts_from.as_millis()), policy.unexported)?;
        let hours = self.prune_hours(policy.hours_from.min(policy.receipts_from))?;
        Ok(receipts || hours || self.pack()?)
    }

    /// Packs what appending has left, so that a store without new receipts also catches up.
    fn pack(&mut self) -> Result<bool, UsageStoreError> {
        let transaction = self.connection.0.transaction()?;
        let newest = "SELECT max(place), taken FROM receipts";
        let now: Option<i64> = transaction.query_row(newest, (), |row| row.get(1))?;
        let more = self.packer.step(&transaction, now.unwrap_or(i64::MAX), 0)?;
        transaction.commit()?;
        Ok(more)
    }

    fn prune_receipts(
        &mut self,
        from: i64,
        unexported: Option<UnexportedReceipts>,
    ) -> Result<bool, UsageStoreError> {
        let transaction = self.connection.0.transaction()?;
        let place = |sql: &str, parameter: i64| -> Result<Option<i64>, UsageStoreError> {
            Ok(transaction.query_row(sql, [parameter], |row| row.get(0))?)
        };
        let step = "SELECT max(place) FROM (SELECT place FROM receipts ORDER BY place LIMIT ?)";
        let Some(last) = place(step, ROWS_PER_STEP)? else { return Ok(false) };
        let mut upto = entry_of(last).min(self.coverage.contiguous_head(Revision(0)));
        let end = first_place(Revision(upto.0.saturating_add(1)));
        let kept = transaction.query_row(
            "SELECT min(place) FROM receipts WHERE place < ? AND taken >= ?",
            [end, from],
            |row| row.get::<_, Option<i64>>(0),
        )?;
        let unexported = match unexported {
            Some(UnexportedReceipts { after, from }) => {
                first_unexported(&transaction, to_sql_int(after), end, to_sql_int(from.as_millis()))?
            }
            None => None,
        };
        for kept in [kept, unexported].into_iter().flatten() {
            upto = upto.min(Revision(entry_of(kept).0.saturating_sub(1)));
        }
        let end = first_place(Revision(upto.0.saturating_add(1)));
        // Stop at the last entry with receipts, so that an exporter that has them all sees no loss.
        let Some(last) = place("SELECT max(place) FROM receipts WHERE place < ?", end)? else {
            return Ok(false);
        };
        upto = entry_of(last);
        if upto <= self.pruned {
            return Ok(false);
        }
        sums_of(&transaction, end)?.write(&transaction, "base")?;
        let delete = format!("DELETE FROM receipts WHERE place < ? RETURNING at / {HOUR_MS}");
        let deleted = packs::delete_expired(&transaction, Source::Receipts, &delete, [end])?;
        save(&transaction, &self.coverage, upto)?;
        transaction.commit()?;
        self.pruned = upto;
        Ok(deleted > 0)
    }

    /// An hour stays while it has receipts: an export may hold them back, and they need their rows of `dims`.
    fn prune_hours(&mut self, from: WallMs) -> Result<bool, UsageStoreError> {
        let hour = to_sql_int(from.as_millis() / HOUR_MS);
        let last = to_sql_int(from.as_millis());
        let transaction = self.connection.0.transaction()?;
        let delete = |table: &str| {
            format!(
                "DELETE FROM {table} WHERE (hour, dims) IN
                 (SELECT hour, dims FROM {table} WHERE hour < ? AND last < ? AND NOT EXISTS
                  (SELECT 1 FROM receipts WHERE at >= hour * {HOUR_MS} AND at < (hour + 1) * {HOUR_MS}) LIMIT ?)"
            )
        };
        let of_hours = delete("hours") + " RETURNING hour";
        let expired = (hour, last, ROWS_PER_STEP);
        let deleted = packs::delete_expired(&transaction, Source::Totals, &of_hours, expired)?
            + transaction.execute(&delete("base"), expired)?;
        if deleted > 0 {
            transaction.execute(
                "DELETE FROM dims WHERE id IN (SELECT id FROM dims WHERE NOT EXISTS
                 (SELECT 1 FROM hours WHERE hours.dims = dims.id) AND NOT EXISTS
                 (SELECT 1 FROM incoming WHERE incoming.dims = dims.id) LIMIT ?)",
                [ROWS_PER_STEP],
            )?;
        }
        transaction.commit()?;
        if deleted > 0 {
            self.ids = IdCache::default();
        }
        Ok(deleted > 0)
    }
}
