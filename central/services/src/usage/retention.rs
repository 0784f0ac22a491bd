//! Prunes the usage store by age and by size. The hourly totals of pruned receipts stay.

use std::time::Duration;

use base::WallMs;
use central_consensus::Consensus;
use central_consensus::receipt_feed::WriterCommand;
use central_core::usage_store::StorePhase;
use futures_util::future::join_all;
use usage_store::{BackfillCursor, BackfillPage, PrunePolicy, RevisionRange, UnexportedReceipts};

use super::{UsageError, UsageService, before};

/// Interval between pruning runs by age.
const AGE_INTERVAL: Duration = Duration::from_secs(600);
/// Interval between comparisons of the store's size with its limit.
const SIZE_INTERVAL: Duration = Duration::from_secs(1);
/// Pause between pruning steps, so that pruning leaves the disk to the log.
const STEP_DELAY: Duration = Duration::from_millis(10);
/// Steps in a row for a store far above its limit. They delete more than one transaction appends.
const URGENT_STEPS: usize = 8;
/// How long pruning rests after a page was read for a backup or a backfill, which it would make begin again.
const COPY_PAUSE: Duration = Duration::from_secs(10);

impl UsageService {
    /// Reads a page for a backup or for another store.
    pub(crate) async fn copy_page(
        &self,
        span: RevisionRange,
        after: Option<BackfillCursor>,
    ) -> Result<BackfillPage, UsageError> {
        let page = self.query_now(move |view| view.export(span, after)).await?;
        *self.pruning_resumes.lock() = self.host.now() + COPY_PAUSE;
        Ok(page)
    }

    /// Never returns.
    pub(super) async fn prune(self, consensus: Consensus) {
        let mut age_due = self.host.now() + AGE_INTERVAL;
        loop {
            self.host.sleep(SIZE_INTERVAL).await;
            if self.exceeds(100) {
                while self.exceeds(95) && self.prune_step(self.size_policy(&consensus)).await {}
            }
            let is_short_of_space = self.status.borrow().is_short_of_space;
            if self.host.now() >= age_due || is_short_of_space {
                let policy = self.age_policy(&consensus);
                while self.prune_step(policy).await {}
                age_due = self.host.now() + AGE_INTERVAL;
            }
        }
    }

    /// Whether the store is above this percentage of its limit.
    fn exceeds(&self, percent: u64) -> bool {
        let status = self.status.borrow();
        status.limit.is_some_and(|limit| status.size.used > limit / 100 * percent)
    }

    /// Returns whether there may be more to prune.
    async fn prune_step(&self, policy: PrunePolicy) -> bool {
        self.host.sleep(STEP_DELAY).await;
        let is_urgent = self.exceeds(125);
        let resumes = *self.pruning_resumes.lock();
        if self.host.now() < resumes && !is_urgent && self.queue.refusal().is_none() {
            return true;
        }
        let count = if is_urgent { URGENT_STEPS } else { 1 };
        let mut steps = Vec::new();
        for _step in 0..count {
            steps.push(self.send_command(move |done| WriterCommand::Prune { policy, done }));
        }
        join_all(steps).await.pop() == Some(Ok(true))
    }

    /// Keeps, at any age, what ClickHouse lacks as the store. Exports then read from there.
    fn age_policy(&self, consensus: &Consensus) -> PrunePolicy {
        let policy = self.retention_policy(consensus);
        let always = WallMs::default();
        let (phase, after) = consensus
            .read(|state| (state.usage_store().progress.phase, state.usage_store().progress.published));
        let after = match phase {
            StorePhase::Embedded | StorePhase::Requested => return policy,
            StorePhase::Migrating => policy.unexported.map_or(after, |held| held.after.min(after)),
            StorePhase::ClickHouse => after,
        };
        PrunePolicy { unexported: Some(UnexportedReceipts { after, from: always }), ..policy }
    }

    /// The configured retention, which applies to either store.
    pub(super) fn retention_policy(&self, consensus: &Consensus) -> PrunePolicy {
        // Use the earlier clock, so that a fast one, here or at a leader, cannot cause early pruning.
        let now = self.host.retention_wall().min(consensus.read(|state| state.ledger().now()));
        let positions = consensus.read(|state| (state.shipment().after, state.events().kafka_position));
        let retention = consensus.read(|state| self.retention.with_integrations(state.catalog()));
        PrunePolicy {
            receipts_from: before(now, self.retention.receipts),
            hours_from: before(now, self.retention.hours),
            unexported: retention.held_for_export(now, positions),
        }
    }

    /// Keeps all totals, the newest receipts, and whatever an export lacks.
    fn size_policy(&self, consensus: &Consensus) -> PrunePolicy {
        let by_age = self.age_policy(consensus);
        let always = WallMs::default();
        PrunePolicy {
            receipts_from: self.status.borrow().size.newest.unwrap_or_default(),
            hours_from: always,
            unexported: by_age.unexported.map(|held| UnexportedReceipts { from: always, ..held }),
        }
    }
}
