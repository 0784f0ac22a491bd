//! Answers queries for single receipts: by request, newest first, and in log order.
//!
//! No order of the table serves all of them, so a page is looked for in a narrow range that widens until it is full.

use base::{Name, RequestId, Stamp, WallMs};
use central_core::ReplicatedState;
use central_core::usage_store::StoreProgress;
use usage_store::{
    DAY_MS, ExportBatch, ExportLimits, HOUR_MS, ListingCursor, MatchCounts, PositionedReceipt,
    ReceiptMatches, ReceiptPage, ReceiptQuery, ReceiptSearch,
};
use wire::ledger::Receipt;

use super::rows::{RECEIPT_COLUMNS, arrival_ms, read_receipt};
use super::schema::Table;
use super::{Tables, sql};
use crate::usage::UsageError;

/// How far each attempt to fill a page looks back, in milliseconds.
const LOOK_BACK_MS: [u64; 5] = [5_000, 120_000, HOUR_MS, 2 * DAY_MS, u64::MAX];
/// How far the first attempt to fill a batch looks ahead: the positions of 64 log entries.
const FIRST_LOOK_AHEAD: u64 = 64 << 20;

/// The part of the replicated state that a query needs.
#[derive(Clone, Debug)]
pub(in crate::usage) struct ReadScope {
    pub(in crate::usage) progress: StoreProgress,
    /// The start of each era after the first.
    pub(super) eras: Vec<Stamp>,
}

impl ReadScope {
    pub(in crate::usage) fn of(state: &ReplicatedState) -> Self {
        Self { progress: state.usage_store().progress, eras: state.ledger().era_starts().collect() }
    }

    pub(super) fn era_of(&self, place: u64) -> base::Era {
        let start = self.eras.iter().rev().find(|start| start.revision <= usage_store::entry(place));
        start.map_or(base::Era(0), |start| start.era)
    }

    /// Selects the receipts between two positions. Those of entries that a restore discarded have the same positions,
    /// in an earlier era than the log now has there.
    pub(super) fn between(&self, after: u64, upto: u64) -> String {
        let mut condition = format!("place > {after} AND place <= {upto}");
        condition.extend(self.eras.iter().map(|start| {
            let before = usage_store::last_position(base::Revision(start.revision.0.saturating_sub(1)));
            format!(" AND (place <= {before}) = (era < {})", start.era.0)
        }));
        condition
    }
}

impl Tables<'_> {
    pub(in crate::usage) async fn receipts_of(
        &self,
        request: RequestId,
        limit: usize,
    ) -> Result<Vec<(Name, Receipt)>, UsageError> {
        let is_request = format!("request = '{request}'");
        let arrival = arrival_ms(request);
        let nearby = ended(arrival.saturating_sub(DAY_MS), arrival.saturating_add(2 * DAY_MS));
        let mut found = self.first(&format!("{is_request} AND {nearby}"), "era, place", limit).await?;
        // The id has the time of the edge's clock, which may have been wrong.
        if found.is_empty() {
            found = self.first(&is_request, "era, place", limit).await?;
        }
        Ok(with_edges(found))
    }

    pub(in crate::usage) async fn list(&self, query: &ReceiptQuery) -> Result<ReceiptPage, UsageError> {
        let filter = &query.filter;
        let mut conditions = sql::and_filter(&query.filter);
        let mut end = filter.until.map_or(u64::MAX, WallMs::as_millis);
        if let Some(ListingCursor { at, place }) = query.after {
            end = end.min(at.as_millis().saturating_add(1));
            conditions += &format!(" AND (at_ms < {} OR place < {})", at.as_millis(), place.max(0));
        }
        let period = (filter.since.map_or(0, WallMs::as_millis), end);
        let mut found = self.newest(period, &conditions, "place DESC", query.limit.saturating_add(1)).await?;
        let has_more = found.len() > query.limit;
        found.truncate(query.limit);
        let last = found.last().filter(|_last| has_more);
        let next = last.map(|last| ListingCursor { at: last.receipt.at, place: last.place.cast_signed() });
        Ok(ReceiptPage {
            places: found.iter().map(|one| one.place).collect(),
            receipts: with_edges(found),
            next,
        })
    }

    pub(in crate::usage) async fn search(
        &self,
        scope: &ReadScope,
        search: &ReceiptSearch,
    ) -> Result<ReceiptMatches, UsageError> {
        let mut conditions = format!(" AND calls = 1{}", sql::and_tenants(search.tenants.as_ref()));
        conditions.extend(search.terms.iter().map(sql::and_term));
        let from = search.from.as_millis();
        let mut end = search.to.as_millis().saturating_add(1);
        let counting = format!(
            "SELECT intDiv(at_ms, {length}) * {length} AS v, sum(outcome = 'complete'), sum(outcome != 'complete') \
             FROM {} FINAL WHERE {}{conditions} GROUP BY v",
            self.name(Table::Receipts),
            ended(from, end),
            length = search.bucket_ms.max(1),
        );
        if let Some((at, request)) = search.before {
            end = end.min(at.as_millis().saturating_add(1));
            conditions += &format!(" AND (at_ms < {} OR request < '{request}')", at.as_millis());
        }
        let found = self.newest((from, end), &conditions, "request DESC, place DESC", search.limit).await?;
        let kept_from = self.kept_from(scope).await?;
        let mut matches =
            ReceiptMatches { receipts: with_edges(found), kept_from, ..ReceiptMatches::default() };
        if search.skips_counts {
            return Ok(matches);
        }
        let mut rows = self.select(counting).await?;
        while rows.has_more() {
            let start = WallMs::from_millis(rows.number()?);
            matches.counts.insert(start, MatchCounts { complete: rows.number()?, failed: rows.number()? });
        }
        Ok(matches)
    }

    /// As [`usage_store::UsageReader::export_batch`], over the receipts that are published.
    pub(in crate::usage) async fn export_batch(
        &self,
        scope: &ReadScope,
        (after, upto): (u64, Option<u64>),
        limits: ExportLimits,
    ) -> Result<ExportBatch, UsageError> {
        let StoreProgress { published, pruned: pruned_upto, .. } = scope.progress;
        if let Some(upto) = upto {
            if upto > published {
                return Err(usage_store::UsageStoreError::Missing(usage_store::entry(published).0).into());
            }
            let receipts = self.first(&scope.between(after, upto), "place", u32::MAX as usize).await?;
            return Ok(ExportBatch { after, upto, receipts, pruned_upto });
        }
        // One more receipt shows whether the last one ends its entry.
        let mut receipts = self.following(scope, after, limits.receipts.saturating_add(1)).await?;
        let upto = limits.cut(&mut receipts).map_or(after, |end| end.min(published));
        Ok(ExportBatch { after, upto, receipts, pruned_upto })
    }

    pub(in crate::usage) async fn count_after(
        &self,
        scope: &ReadScope,
        after: u64,
        max: u64,
    ) -> Result<u64, UsageError> {
        if after >= scope.progress.published {
            return Ok(0);
        }
        let table = self.name(Table::Receipts);
        let rows = scope.between(after, scope.progress.published);
        let query =
            format!("SELECT count() FROM (SELECT DISTINCT place FROM {table} WHERE {rows} LIMIT {max})");
        self.select(query).await?.number()
    }

    /// When the oldest retained receipt was proposed, if any were pruned.
    pub(super) async fn kept_from(&self, scope: &ReadScope) -> Result<Option<WallMs>, UsageError> {
        if scope.progress.pruned == 0 {
            return Ok(None);
        }
        Ok(self.following(scope, 0, 1).await?.first().map(|oldest| oldest.taken))
    }

    /// Up to `limit` retained receipts after a position, in log order.
    async fn following(
        &self,
        scope: &ReadScope,
        after: u64,
        limit: usize,
    ) -> Result<Vec<PositionedReceipt>, UsageError> {
        let mut after = after.max(scope.progress.pruned);
        let mut span = FIRST_LOOK_AHEAD;
        let mut found = Vec::new();
        while found.len() < limit && after < scope.progress.published {
            let upto = after.saturating_add(span).min(scope.progress.published);
            let more = self.first(&scope.between(after, upto), "place", limit - found.len()).await?;
            found.extend(more);
            (after, span) = (upto, span.saturating_mul(8));
        }
        Ok(found)
    }

    /// Up to `limit` receipts that ended from `from` and before `end`, newest first and then in the order `ties`.
    async fn newest(
        &self,
        (from, mut end): (u64, u64),
        conditions: &str,
        ties: &str,
        limit: usize,
    ) -> Result<Vec<PositionedReceipt>, UsageError> {
        let latest = end.min(self.store.host.wall().as_millis());
        let order = format!("at_ms DESC, {ties}");
        let mut found = Vec::new();
        for span in LOOK_BACK_MS {
            let start = latest.saturating_sub(span).max(from);
            if found.len() < limit && start < end {
                let more = self.first(&(ended(start, end) + conditions), &order, limit - found.len()).await?;
                found.extend(more);
                end = start;
            }
        }
        Ok(found)
    }

    /// The first `limit` distinct receipts in an order. Repeated rows are rare, and `FINAL` would disable indexes.
    pub(super) async fn first(
        &self,
        condition: &str,
        order: &str,
        limit: usize,
    ) -> Result<Vec<PositionedReceipt>, UsageError> {
        let table = self.name(Table::Receipts);
        let mut fetched = limit.max(1);
        loop {
            let query = format!(
                "SELECT {RECEIPT_COLUMNS} FROM {table} WHERE {condition} ORDER BY {order} LIMIT {fetched}"
            );
            let mut rows = self.select(query).await?;
            let decoding = self.compute(move || {
                let mut found = Vec::new();
                while rows.has_more() {
                    found.push(read_receipt(&mut rows)?);
                }
                Ok(found)
            });
            let mut found = decoding.await?;
            let is_all = found.len() < fetched;
            found.dedup_by_key(|one| (one.place, one.taken));
            if is_all || found.len() >= limit {
                found.truncate(limit);
                return Ok(found);
            }
            fetched = fetched.saturating_mul(2);
        }
    }
}

/// Selects the receipts that ended from `from` and before `end`. The hour is the start of the table's key.
fn ended(from: u64, end: u64) -> String {
    format!("hour >= {} AND hour <= {} AND at_ms >= {from} AND at_ms < {end}", from / HOUR_MS, end / HOUR_MS)
}

fn with_edges(found: Vec<PositionedReceipt>) -> Vec<(Name, Receipt)> {
    found.into_iter().map(|one| (one.edge, one.receipt)).collect()
}
