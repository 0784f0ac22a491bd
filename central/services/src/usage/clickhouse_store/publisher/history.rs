//! Begins the migration, and copies the hourly totals whose receipts the embedded store has pruned.

use std::time::Duration;

use base::Revision;
use central_core::usage_store::{PublishedStep, StorePhase, StoreProgress, UsageStoreCommand};
use usage_store::{BackfillPage, RevisionRange};

use super::{Publisher, STEP_INTERVAL};
use crate::usage::UsageError;
use crate::usage::clickhouse_store::Tables;
use crate::usage::clickhouse_store::schema::Table;
use crate::usage::clickhouse_store::totals::TotalUpdates;

/// A history of at most this many receipts is copied unasked. A larger one loads the leader, so an operator picks the time.
const SMALL_HISTORY: u64 = 10_000;

impl Publisher {
    /// Takes the next step towards [`StorePhase::Migrating`].
    pub(super) async fn prepare(&mut self, progress: &StoreProgress) -> Result<Duration, UsageError> {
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
    pub(super) async fn copy_pruned_totals(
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
