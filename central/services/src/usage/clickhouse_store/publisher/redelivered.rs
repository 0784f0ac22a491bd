//! Finds receipts that were published before a restore, and that an edge delivers again because it never got their
//! acknowledgement. The restored log does not know them, but the tables do.

use std::collections::{BTreeMap, BTreeSet};

use usage_store::{HOUR_MS, PositionedReceipt};
use wire::ledger::Receipt;

use crate::usage::UsageError;
use crate::usage::clickhouse_store::rows::read_encoded;
use crate::usage::clickhouse_store::schema::Table;
use crate::usage::clickhouse_store::{ReadScope, Tables, sql};

/// Requests per lookup. ClickHouse parses at most 256 KiB of a query.
const REQUESTS_PER_LOOKUP: usize = 4_000;
/// The most that the time of a receipt can be ahead of the mesh's.
const CLOCK_MARGIN_S: u64 = 60;

impl Tables<'_> {
    /// Leaves out the receipts that an earlier era has published. Only those from before their era need a lookup.
    pub(super) async fn without_redelivered(
        &self,
        scope: &ReadScope,
        mut receipts: Vec<PositionedReceipt>,
    ) -> Result<Vec<PositionedReceipt>, UsageError> {
        let predates_era = |one: &&PositionedReceipt| {
            let era = scope.era_of(one.place);
            era > scope.progress.first_era
                && one.receipt.at.as_millis() / 1_000 <= u64::from(era.0) + CLOCK_MARGIN_S
        };
        let candidates: Vec<&Receipt> =
            receipts.iter().filter(predates_era).map(|one| &one.receipt).collect();
        let mut published: BTreeMap<_, Vec<(u64, Receipt)>> = BTreeMap::new();
        for some in candidates.chunks(REQUESTS_PER_LOOKUP) {
            let hours: BTreeSet<u64> = some.iter().map(|one| one.at.as_millis() / HOUR_MS).collect();
            let query = format!(
                "SELECT era, receipt FROM {} WHERE hour IN ({}) AND request IN ({})",
                self.name(Table::Receipts),
                sql::list(hours.iter().map(u64::to_string)),
                sql::list(some.iter().map(|one| format!("'{}'", one.request))),
            );
            let mut rows = self.select(query).await?;
            while rows.has_more() {
                let era = rows.number()?;
                let receipt = read_encoded(&mut rows)?;
                published.entry(receipt.request).or_default().push((era, receipt));
            }
        }
        receipts.retain(|one| {
            let mut copies = published.get(&one.receipt.request).into_iter().flatten();
            !copies.any(|(era, copy)| *era < u64::from(scope.era_of(one.place).0) && *copy == one.receipt)
        });
        Ok(receipts)
    }
}
