//! The leader's task that publishes receipts in log order: from the inbox, and from the embedded store, which has the
//! history and whatever arrived while ClickHouse was away.
//!
//! A step inserts totals, then receipts, and then commits its position. The next leader repeats an unfinished step.
//! Under a backlog, the receipts of the next step are read meanwhile.

mod inbox;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Mono, Revision};
use central_consensus::Consensus;
use central_core::ReplicatedState;
use central_core::usage_store::{
    PublishedStep, StagedRange, StorePhase, StoreProgress, UsageStoreCommand, UsageStoreState, key_totals,
};
use usage_store::{
    BackfillPage, Dimensions, ExportBatch, ExportLimits, HOUR_MS, PositionedReceipt, ReceiptTotal,
    RevisionRange,
};
use wire::ledger::Receipt;

use super::rows::{dimension_columns, put_receipt, read_encoded};
use super::schema::Table;
use super::totals::{TotalCache, TotalUpdates};
use super::{ClickHouseStore, ReadScope, Tables, sql};
use crate::usage::clickhouse::migrations::MigrationAttempts;
use crate::usage::{UsageError, UsageService};

/// A step takes no further batch beyond this many receipts from each source.
const STEP_RECEIPTS: usize = 32_768;
/// Maximum number of staged batches in a step, which bounds the length of its query.
const STEP_RANGES: usize = 500;
/// The size of a usual row of the table of receipts.
const ROW_BYTES: usize = 450;
/// Minimum interval between steps that catch up. Each insert makes a part that ClickHouse has to merge.
const STEP_INTERVAL: Duration = Duration::from_millis(500);
/// Interval at which an idle node looks for work.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(250), cap: Duration::from_secs(5) };
/// Requests per lookup. ClickHouse parses at most 256 KiB of a query.
const REQUESTS_PER_LOOKUP: usize = 4_000;
/// The most that the time of a receipt can be ahead of the mesh's.
const CLOCK_MARGIN_S: u64 = 60;
/// A history of at most this many receipts is copied unasked. A larger one loads the leader, so an operator picks the time.
const SMALL_HISTORY: u64 = 10_000;

/// Publishes receipts while this node leads.
pub(super) struct Publisher {
    store: Arc<ClickHouseStore>,
    usage: UsageService,
    consensus: Consensus,
    /// The cache, and the position up to which it is complete.
    totals: (TotalCache, u64),
    read_ahead: inbox::ReadAhead,
    /// Since when the server has answered without some staged receipts.
    missing_since: Option<Mono>,
    /// Whether the history was found too large to be copied unasked.
    awaits_request: bool,
    migration_attempts: MigrationAttempts,
}

impl Publisher {
    pub(super) fn new(store: &Arc<ClickHouseStore>, usage: &UsageService, consensus: &Consensus) -> Self {
        Self {
            store: Arc::clone(store),
            usage: usage.clone(),
            consensus: consensus.clone(),
            totals: (TotalCache::default(), 0),
            read_ahead: inbox::ReadAhead::default(),
            missing_since: None,
            awaits_request: false,
            migration_attempts: MigrationAttempts::default(),
        }
    }

    /// Never returns.
    pub(super) async fn run(mut self) {
        let host = self.store.host.clone();
        let mut failures = 0_u32;
        loop {
            let began = host.now();
            let is_leader = self.consensus.is_leader();
            let stepped = if is_leader { Box::pin(self.step()).await } else { Ok(self.follow()) };
            let behind = if is_leader { self.usage.unpublished(&self.consensus).await } else { 0 };
            self.report(stepped.as_ref().err(), behind);
            failures = if stepped.is_ok() { 0 } else { failures.saturating_add(1) };
            // A change of leader or a lagging replica fails a step or two.
            if is_leader && !(1..3).contains(&failures) {
                self.share_failure(stepped.as_ref().err().map(UsageError::to_string)).await;
            }
            let due = match stepped {
                Ok(interval) => began + interval,
                Err(_reported) => host.now() + BACKOFF.delay(failures - 1, host.random_u64()),
            };
            host.sleep_until(due).await;
        }
    }

    fn follow(&mut self) -> Duration {
        (self.totals.0, self.missing_since) = (TotalCache::default(), None);
        self.read_ahead = inbox::ReadAhead::default();
        STEP_INTERVAL
    }

    fn report(&self, failure: Option<&UsageError>, behind: u64) {
        let mut status = self.store.status.lock();
        if let (Some(why), None) = (failure, &status.failing) {
            tracing::warn!(%why, "cannot publish receipts in ClickHouse; they wait, and reports from it fail");
        }
        (status.failing, status.behind) = (failure.map(UsageError::to_string), behind);
    }

    async fn share_failure(&self, failure: Option<String>) {
        let is_news = self.consensus.read(|state| {
            state.usage_store().progress.phase > StorePhase::Embedded
                && state.usage_store().failure != failure
        });
        if is_news && let Err(error) = self.commit(UsageStoreCommand::Failing(failure)).await {
            tracing::debug!(%error, "failed to share the status of ClickHouse");
        }
    }

    /// Does the next piece of work, and returns the interval from its start to the next.
    pub(super) async fn step(&mut self) -> Result<Duration, UsageError> {
        let (scope, mut ranges, mut upto) = self.consensus.read(|state| {
            let store = state.usage_store();
            let ranges = step_ranges(store, 0);
            let last = ranges.last().filter(|_last| ranges.len() < store.staged.len());
            let upto = last.map_or(store.progress.head, StagedRange::last_place);
            (ReadScope::of(state), ranges, upto)
        });
        let progress = scope.progress;
        if progress.phase < StorePhase::Migrating {
            return self.prepare(&progress).await;
        }
        if progress.published >= progress.head {
            return Ok(POLL_INTERVAL);
        }
        let store = Arc::clone(&self.store);
        // The time in which the server does not answer is no evidence that rows are lost.
        let missing_since = self.missing_since.take();
        let level = self.consensus.read(ReplicatedState::level);
        let tables =
            Box::pin(store.open_migrated(progress.owner, level, &mut self.migration_attempts)).await?;
        let mut logged = self.read_logged(&progress).await?;
        if logged.pruned_upto > progress.published && progress.phase == StorePhase::Migrating {
            return self.copy_pruned_totals(tables, &progress).await.map(|()| Duration::ZERO);
        }
        upto = upto.min(logged.upto);
        ranges.retain(|range| range.last_place() <= upto);
        let mut staged = self.read_staged(tables, &scope, ranges, missing_since).await?;
        let summing = tables.compute(move || {
            let totals = key_totals(staged.iter().map(|one| &one.receipt));
            let summed =
                usize::try_from(totals.iter().map(|(count, _sum)| count).sum::<u64>()).unwrap_or(usize::MAX);
            let upto = staged.get(summed).map_or(upto, |left_over| left_over.place - 1);
            staged.append(&mut logged.receipts);
            staged.retain(|one| one.place <= upto);
            Ok((staged, totals, upto))
        });
        let (receipts, totals, upto) = summing.await?;
        let count = receipts.len() as u64;
        let is_caught_up = upto == progress.head;
        let (cache, cached_upto) = std::mem::take(&mut self.totals);
        let cache = if cached_upto == progress.published { cache } else { TotalCache::default() };
        let step = PublishedStep { after: progress.published, upto, count, is_caught_up, totals };
        let consensus = &self.consensus;
        let publishing = async {
            let cache = tables.publish(scope, receipts, cache).await?;
            commit(consensus, UsageStoreCommand::Published(step)).await.map(|()| cache)
        };
        let next = if is_caught_up {
            Vec::new()
        } else {
            consensus.read(|state| step_ranges(state.usage_store(), upto))
        };
        let (cache, read_ahead) =
            tokio::join!(biased; Box::pin(publishing), Box::pin(tables.read_ahead(next)));
        (self.totals, self.read_ahead) = ((cache?, upto), read_ahead);
        store.status.lock().exported += count;
        Ok(if is_caught_up { STEP_INTERVAL } else { Duration::ZERO })
    }

    /// The next unpublished receipts of the embedded store. It has no others up to the batch's end.
    async fn read_logged(&self, progress: &StoreProgress) -> Result<ExportBatch, UsageError> {
        let after = progress.published;
        let last = usage_store::entry(progress.logged_head);
        if after >= progress.logged_head {
            return Ok(ExportBatch { upto: u64::MAX, ..ExportBatch::default() });
        }
        let mut applied = self.consensus.applied();
        applied
            .wait_for(|applied| *applied >= last)
            .await
            .map(drop)
            .map_err(|_closed| UsageError::Stopping)?;
        self.usage.flush(Some(last)).await?;
        self.check_gaps(progress)?;
        let limits = ExportLimits { receipts: STEP_RECEIPTS, bytes: usize::MAX };
        let batch = self.usage.query_now(move |view| view.export_batch(after, None, limits)).await?;
        // A repair may have replaced the file meanwhile.
        self.check_gaps(progress)?;
        Ok(ExportBatch {
            upto: if batch.receipts.len() < STEP_RECEIPTS { u64::MAX } else { batch.upto },
            ..batch
        })
    }

    /// ClickHouse does not record gaps, so publishing passes one only if an operator has accepted its loss.
    fn check_gaps(&self, progress: &StoreProgress) -> Result<(), UsageError> {
        let is_unpublished = |gap: &RevisionRange| {
            usage_store::last_position(gap.upto) > progress.published
                && gap.after < usage_store::entry(progress.logged_head)
        };
        if let Some(gap) = self.usage.awaited().into_iter().find(is_unpublished) {
            return Err(UsageError::Incomplete(gap.entries()));
        }
        let lost =
            self.usage.unaccepted(&self.consensus).into_iter().map(|gap| gap.entries).find(is_unpublished);
        lost.map_or(Ok(()), |gap| Err(UsageError::Lost(gap.entries())))
    }

    async fn commit(&self, command: UsageStoreCommand) -> Result<(), UsageError> {
        commit(&self.consensus, command).await
    }

    /// Takes the next step towards [`StorePhase::Migrating`].
    async fn prepare(&mut self, progress: &StoreProgress) -> Result<Duration, UsageError> {
        if progress.phase == StorePhase::Requested {
            self.store.claim(progress.owner).await?;
            let history = self.count_history(u64::MAX).await?;
            self.commit(UsageStoreCommand::Begin { history }).await?;
            tracing::info!(receipts = history, "copying usage to ClickHouse");
            return Ok(Duration::ZERO);
        }
        if self.awaits_request {
            return Ok(STEP_INTERVAL);
        }
        self.awaits_request = self.count_history(SMALL_HISTORY + 1).await? > SMALL_HISTORY;
        if self.awaits_request {
            tracing::warn!("usage stays in the embedded store until you run `portolan usage store migrate`");
        } else {
            self.commit(UsageStoreCommand::Request { owner: self.store.host.random_u64() }).await?;
        }
        Ok(Duration::ZERO)
    }

    async fn count_history(&self, max: u64) -> Result<u64, UsageError> {
        self.usage.query(&self.consensus, true, move |view| view.count_after(0, max)).await
    }

    /// Each total is written once and whole, so a copy that starts again, even from another member's store, is harmless.
    async fn copy_pruned_totals(
        &self,
        tables: Tables<'_>,
        progress: &StoreProgress,
    ) -> Result<(), UsageError> {
        let era = progress.first_era;
        let after = progress.published;
        let mut updates = TotalUpdates::default();
        let mut cursor = None;
        loop {
            let start = RevisionRange::new(Revision(0), Revision(1));
            let page = self.usage.copy_page(start, cursor).await?;
            let BackfillPage::Hours { pruned, first, rows, next, .. } = page else { return Ok(()) };
            if first {
                updates = TotalUpdates::default();
            }
            let upto = usage_store::last_position(pruned);
            let encoding = tables.compute(move || {
                for row in &rows {
                    updates.add(era, row.hour.unsigned_abs(), &row.dimensions, &[(upto, row.total)]);
                }
                let unfinished = rows
                    .last()
                    .filter(|_last| next.is_some())
                    .map_or(u64::MAX, |last| last.hour.unsigned_abs());
                Ok((updates.take_rows_before(unfinished), updates))
            });
            let (complete, unfinished) = encoding.await?;
            tables.insert(Table::Totals, &complete).await?;
            (updates, cursor) = (unfinished, next);
            if next.is_none() {
                let is_caught_up = self.consensus.read(|state| state.usage_store().progress.head == upto);
                self.commit(UsageStoreCommand::Pruned { upto }).await?;
                let step = PublishedStep { after, upto, is_caught_up, ..PublishedStep::default() };
                return self.commit(UsageStoreCommand::Published(step)).await;
            }
        }
    }
}

/// The staged ranges of a step that follows the position `after`.
fn step_ranges(store: &UsageStoreState, after: u64) -> Vec<StagedRange> {
    let mut count = 0_u64;
    let fits = |range: &&StagedRange| {
        count += range.spool.count;
        count - range.spool.count < STEP_RECEIPTS as u64
    };
    let later = store.staged.iter().skip_while(|range| range.last_place() <= after);
    later.take(STEP_RANGES).take_while(fits).cloned().collect()
}

pub(super) async fn commit(consensus: &Consensus, command: UsageStoreCommand) -> Result<(), UsageError> {
    let committed = Box::pin(consensus.propose(command.into())).await;
    committed
        .map(drop)
        .map_err(|error| UsageError::ClickHouse(format!("cannot commit the store's progress: {error}")))
}

impl Tables<'_> {
    /// Inserts receipts and adds them to the totals. Every receipt before them must be published.
    pub(super) async fn publish(
        &self,
        scope: ReadScope,
        receipts: Vec<PositionedReceipt>,
        cache: TotalCache,
    ) -> Result<TotalCache, UsageError> {
        let receipts = self.without_redelivered(&scope, receipts).await?;
        let encoding = self.compute(move || {
            let mut rows = Vec::with_capacity(receipts.len() * ROW_BYTES);
            let mut groups = BTreeMap::new();
            for one in receipts {
                let era = scope.era_of(one.place);
                let dimensions = Dimensions::of(&one.receipt);
                let columns = dimension_columns(&dimensions, false);
                // A receipt has the tags that totals merge.
                let own = (!one.receipt.routing.all_tags.is_empty()).then(|| {
                    dimension_columns(&dimensions.clone().with_tags(one.receipt.tags().clone()), false)
                });
                put_receipt(&mut rows, era, &one, own.as_ref().unwrap_or(&columns))?;
                // The checksum only makes comparisons short.
                let key = (crc32c::crc32c(&columns), era, one.receipt.at.as_millis() / HOUR_MS, columns);
                let group = groups.entry(key).or_insert_with(|| (Box::new(dimensions), Vec::new()));
                group.1.push((one.place, ReceiptTotal::of(&one.receipt)));
            }
            let mut updates = TotalUpdates::default();
            for ((_checksum, era, hour, _columns), (dimensions, usage)) in groups {
                // The history counts as one era, because the totals of its pruned receipts have none.
                updates.add(era.max(scope.progress.first_era), hour, &dimensions, &usage);
            }
            Ok((rows, updates))
        });
        let (rows, updates) = encoding.await?;
        let cache = self.update_totals(updates, cache).await?;
        self.insert(Table::Receipts, &rows).await?;
        Ok(cache)
    }

    /// Leaves out the receipts that an earlier era has published. Only those from before their era need a lookup. After a
    /// restore, an edge delivers again what was never acknowledged: the log does not know those receipts, but the tables
    /// do.
    async fn without_redelivered(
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
