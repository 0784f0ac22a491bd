//! Backfill pages that one node's store exports to another's: the receipts of a range of entries or, for entries whose
//! receipts are pruned, the hourly sums.

use std::sync::Arc;

use base::{
    Amount, BudgetId, Name, NanoUsd, RequestId, Revision, ServiceTier, Since, UserHash, WallMs, WindowId,
};
use rusqlite::{Connection, Row};
use serde::{Deserialize, Serialize};
use wire::ledger::{Charge, Receipt, Usage};

use crate::dimensions::{self, Dimensions};
use crate::gaps::{self, ReceiptGap};
use crate::store::{REGIONAL, coverage, entry_of, first_place, save};
use crate::sums::{self, HourlySums, to_sql_int};
use crate::{EntryReceipts, ReceiptTotal, RevisionRange, UsageReader, UsageStore, UsageStoreError, packs};

/// Receipts per page. An entry's receipts are never split.
const MAX_RECEIPTS: usize = 2_000;
/// Hourly sums per page.
const MAX_HOURS: usize = 4_000;

/// One page of a backfill. It always makes progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackfillPage {
    /// All receipts of a range of entries.
    Receipts {
        span: RevisionRange,
        /// The entries that have receipts, in order.
        batches: Vec<EntryReceipts>,
    },
    /// Sums of the pruned receipts of all entries up to `pruned`.
    Hours {
        /// The last pruned entry.
        pruned: Revision,
        /// Whether this is the first page of the sums.
        first: bool,
        rows: Vec<HourRow>,
        /// The cursor for the next page; `None` on the last page.
        next: Option<BackfillCursor>,
        /// The gaps whose receipts the sums lack.
        #[serde(with = "Since::<3>")]
        lost: Vec<ReceiptGap>,
    },
}

/// Sums of one hour and combination of dimensions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HourRow {
    /// Hours since the Unix epoch.
    pub hour: i64,
    /// When the last of the receipts was proposed to the log.
    pub last: WallMs,
    pub dimensions: Dimensions,
    pub total: ReceiptTotal,
}

/// A cursor into the hourly sums. It is valid only at the store that issued it, until that store prunes again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackfillCursor {
    pruned: Revision,
    hour: i64,
    dims: i64,
}

impl UsageReader {
    /// Exports the first page that another store needs to cover the entries in `span`.
    ///
    /// # Errors
    /// [`UsageStoreError::Missing`] if this store lacks the first of those entries too.
    pub fn export(
        &self,
        span: RevisionRange,
        after: Option<BackfillCursor>,
    ) -> Result<BackfillPage, UsageStoreError> {
        let transaction = self.0.unchecked_transaction()?;
        let (coverage, pruned) = coverage(&transaction)?;
        if pruned > span.after {
            return hours(&transaction, pruned, after);
        }
        let gap = coverage.missing.iter().find(|gap| gap.upto > span.after);
        let upto = gap.map_or(coverage.head, |gap| gap.after).min(span.upto);
        if upto <= span.after {
            return Err(UsageStoreError::Missing(span.after.0));
        }
        receipts(&transaction, RevisionRange::new(span.after, upto))
    }
}

impl UsageStore {
    /// Imports a page from another store. Returns the cursor for the remaining sums; `None` if the page needs no
    /// continuation.
    ///
    /// # Errors
    /// [`UsageStoreError`]; the store is unchanged.
    pub fn import(&mut self, page: &BackfillPage) -> Result<Option<BackfillCursor>, UsageStoreError> {
        match page {
            BackfillPage::Receipts { span, batches } => {
                self.append(*span, batches)?;
                Ok(None)
            }
            BackfillPage::Hours { pruned, .. } if *pruned <= self.pruned => Ok(None),
            BackfillPage::Hours { pruned, first, rows, next, lost } => {
                let staged = self.stage(*first, rows);
                let adopted = staged.and_then(|()| match next {
                    Some(_more) => Ok(()),
                    None => self.adopt(*pruned, lost),
                });
                if adopted.is_err() {
                    self.ids = crate::store::IdCache::default();
                }
                adopted.map(|()| *next)
            }
        }
    }

    fn stage(&mut self, first: bool, rows: &[HourRow]) -> Result<(), UsageStoreError> {
        let transaction = self.connection.0.transaction()?;
        if first {
            transaction.execute("DELETE FROM incoming", ())?;
        }
        let mut staged = HourlySums::default();
        for row in rows {
            let dims = self.ids.dims(&transaction, row.dimensions.clone())?;
            staged.add_cell((row.hour, dims), &row.total, to_sql_int(row.last.as_millis()));
        }
        staged.write(&transaction, "incoming")?;
        transaction.commit()?;
        Ok(())
    }

    /// Replaces everything up to `pruned` with the staged sums.
    fn adopt(&mut self, pruned: Revision, lost: &[ReceiptGap]) -> Result<(), UsageStoreError> {
        let mut covered = self.coverage.with(&RevisionRange::new(Revision(0), pruned));
        let transaction = self.connection.0.transaction()?;
        transaction.execute_batch(
            "DELETE FROM hours; DELETE FROM base;
             INSERT INTO base SELECT * FROM incoming; INSERT INTO hours SELECT * FROM incoming;
             DELETE FROM incoming;",
        )?;
        let behind = first_place(Revision(pruned.0.saturating_add(1)));
        transaction.execute("DELETE FROM receipts WHERE place < ?", [behind])?;
        sums_of(&transaction, i64::MAX)?.write(&transaction, "hours")?;
        packs::invalidate_all(&transaction)?;
        for gap in lost {
            gaps::record_loss(&transaction, gap)?;
            covered.missing.push(gap.entries);
            covered.lost.push(gap.entries);
        }
        covered.missing.sort_unstable();
        save(&transaction, &covered, pruned)?;
        transaction.commit()?;
        (self.coverage, self.pruned) = (covered, pruned);
        Ok(())
    }
}

/// The sums of all receipts whose `place` is below `until`.
pub(crate) fn sums_of(connection: &Connection, until: i64) -> Result<HourlySums, UsageStoreError> {
    let mut select = connection.prepare(&format!(
        "SELECT at, dims, taken, {}, {} FROM receipts JOIN dims ON dims.id = receipts.dims WHERE place < ?",
        sums::IS_CALL,
        sums::OF_RECEIPT
    ))?;
    let mut sums = HourlySums::default();
    let mut rows = select.query([until])?;
    while let Some(row) = rows.next()? {
        let at: i64 = row.get(0)?;
        sums.add(at.unsigned_abs(), row.get(1)?, &ReceiptTotal::read(row, 3)?, row.get(2)?);
    }
    Ok(sums)
}

fn hours(
    connection: &Connection,
    pruned: Revision,
    after: Option<BackfillCursor>,
) -> Result<BackfillPage, UsageStoreError> {
    let after = after.filter(|after| after.pruned == pruned);
    let (hour, dims) = after.map_or((i64::MIN, 0), |after| (after.hour, after.dims));
    let mut select = connection.prepare(&format!(
        "SELECT hour, dims, last, {}, {} FROM base JOIN dims ON dims.id = base.dims
         WHERE (hour, dims) > (?, ?) ORDER BY hour, dims LIMIT ?",
        sums::COLUMNS,
        dimensions::COLUMNS
    ))?;
    let mut rows = select.query((hour, dims, to_sql_int(MAX_HOURS as u64)))?;
    let mut found = Vec::new();
    let mut last = None;
    while let Some(row) = rows.next()? {
        let hour: i64 = row.get(0)?;
        let dims: i64 = row.get(1)?;
        let taken: i64 = row.get(2)?;
        last = Some(BackfillCursor { pruned, hour, dims });
        let total = ReceiptTotal::read(row, 3)?;
        let dimensions = Dimensions::read(row, 12)?;
        found.push(HourRow { hour, last: WallMs::from_millis(taken.unsigned_abs()), dimensions, total });
    }
    let next = last.filter(|_more| found.len() >= MAX_HOURS);
    let mut lost = gaps::describe(connection, &coverage(connection)?.0.missing)?;
    lost.retain(|gap| gap.entries.upto <= pruned);
    Ok(BackfillPage::Hours { pruned, first: after.is_none(), rows: found, next, lost })
}

fn receipts(connection: &Connection, span: RevisionRange) -> Result<BackfillPage, UsageStoreError> {
    let mut select =
        connection.prepare(&format!("{} WHERE place >= ? AND place < ? ORDER BY place", select()))?;
    let behind = |revision: Revision| first_place(Revision(revision.0.saturating_add(1)));
    let mut rows = select.query([behind(span.after), behind(span.upto)])?;
    let mut entries = BatchBuilder::default();
    while let Some(row) = rows.next()? {
        let found = StoredReceipt::read(row)?;
        let of = entry_of(found.place);
        if entries.count >= MAX_RECEIPTS && entries.last != Some(of) {
            entries.close();
            let upto = Revision(of.0.saturating_sub(1));
            return Ok(BackfillPage::Receipts {
                span: RevisionRange::new(span.after, upto),
                batches: entries.batches,
            });
        }
        entries.push(of, found);
    }
    entries.close();
    Ok(BackfillPage::Receipts { span, batches: entries.batches })
}

/// Groups receipts, read in log order, into one batch per entry.
#[derive(Default)]
struct BatchBuilder {
    batches: Vec<EntryReceipts>,
    last: Option<Revision>,
    taken: WallMs,
    receipts: Vec<(Name, Receipt)>,
    count: usize,
}

impl BatchBuilder {
    fn push(&mut self, of: Revision, found: StoredReceipt) {
        if self.last != Some(of) {
            self.close();
            (self.last, self.taken) = (Some(of), found.taken);
        }
        self.receipts.push((found.edge, found.receipt));
        self.count += 1;
    }

    fn close(&mut self) {
        let Some(revision) = self.last.take() else { return };
        let receipts = Arc::new(std::mem::take(&mut self.receipts));
        self.batches.push(EntryReceipts { revision, taken: self.taken, receipts });
    }
}

/// A receipt as read from the database.
pub(crate) struct StoredReceipt {
    pub(crate) place: i64,
    pub(crate) taken: WallMs,
    pub(crate) edge: Name,
    pub(crate) receipt: Receipt,
}

/// The `SELECT` clause whose rows [`StoredReceipt::read`] decodes.
pub(crate) fn select() -> String {
    format!(
        "SELECT {}, edges.name, {}
         FROM receipts JOIN dims ON dims.id = receipts.dims JOIN edges ON edges.id = receipts.edge",
        crate::store::receipt_columns(),
        dimensions::COLUMNS
    )
}

impl StoredReceipt {
    pub(crate) fn read(row: &Row<'_>) -> Result<Self, UsageStoreError> {
        let unsigned =
            |at: usize| -> Result<u64, UsageStoreError> { Ok(row.get::<_, i64>(at)?.unsigned_abs()) };
        let edge_column = crate::store::FIRST_COUNTER + Usage::COUNTERS.len();
        let edge: String = row.get(edge_column)?;
        let edge = edge
            .parse()
            .map_err(|_bad| UsageStoreError::Damaged(format!("{edge:?} is not a valid edge name")))?;
        let mut dims = Dimensions::read(row, edge_column + 1)?;
        dims.routing.unpriced = row.get(15)?;
        dims.routing.all_tags = wire::attributes::TextSet::from_lines(&row.get::<_, String>(16)?);
        dims.routing.prompt_cache_saved = row.get(12)?;
        if let Some(saved) = &mut dims.routing.saved {
            *saved = NanoUsd(unsigned(11)?);
        }
        let tier: Option<String> = row.get(10)?;
        let charges: String = row.get(7)?;
        let tool_uses = row
            .get::<_, Option<String>>(13)?
            .map(|uses| serde_json::from_str::<base::ToolUses>(&uses))
            .transpose();
        let tool_uses =
            tool_uses.map_err(|error| UsageStoreError::Damaged(format!("invalid tool uses: {error}")))?;
        let mut usage = Usage {
            tool_uses: tool_uses.unwrap_or_default(),
            reported_cost: row.get::<_, Option<i64>>(14)?.map(|cost| NanoUsd(cost.unsigned_abs())),
            service_tier: tier
                .as_deref()
                .and_then(|tier| ServiceTier::from_name(tier.trim_end_matches(REGIONAL))),
            regional: tier.as_deref().is_some_and(|tier| tier.ends_with(REGIONAL)).then_some(true),
            ..Usage::default()
        };
        for (counter, column) in Usage::COUNTERS.iter().zip(crate::store::FIRST_COUNTER..) {
            (counter.set)(&mut usage, unsigned(column)?);
        }
        let price_from: Option<i64> = row.get(8)?;
        let user: Option<i64> = row.get(9)?;
        let receipt = Receipt {
            request: RequestId(u128::from_be_bytes(row.get(3)?)),
            kind: dims.kind,
            at: WallMs::from_millis(unsigned(2)?),
            tenant: dims.tenant.name,
            tenant_generation: dims.tenant.generation,
            app: dims.app,
            key: dims.key,
            scenario: dims.scenario,
            user: user.map(|user| UserHash(user.cast_unsigned())),
            model: dims.model,
            operation: dims.operation,
            region: dims.region,
            served_by: dims.served_by,
            provider: dims.provider,
            provider_key: dims.provider_key,
            attempts: row.get(4)?,
            usage,
            estimated: row.get(5)?,
            price_from: price_from.map(|from| WallMs::from_millis(from.unsigned_abs())),
            cost: NanoUsd(unsigned(6)?),
            outcome: dims.outcome,
            code: dims.code,
            charges: charges_of(&charges)?,
            requested_model: dims.requested_model,
            routing: dims.routing,
        };
        Ok(Self { place: row.get(0)?, taken: WallMs::from_millis(unsigned(1)?), edge, receipt })
    }
}

fn charges_of(text: &str) -> Result<Vec<Charge>, UsageStoreError> {
    let read: Result<Vec<(u128, u64, u64, u64)>, _> = serde_json::from_str(text);
    let read = read.map_err(|error| UsageStoreError::Damaged(format!("charges cannot be read: {error}")))?;
    let charge = |(budget, window, amount, overrun)| Charge {
        budget: BudgetId(budget),
        window: WindowId(window),
        amount: Amount(amount),
        overrun: Amount(overrun),
    };
    Ok(read.into_iter().map(charge).collect())
}
