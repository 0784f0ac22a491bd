//! Applies the commands of [`crate::usage_store`].

use super::{ApplyTime, ReplicatedState};
use crate::usage_store::{
    PublishedStep, StagedBatch, StagedRange, StorePhase, UsageStoreCommand, UsageStoreState,
};
use crate::{CommandReply, StateEffect};

impl ReplicatedState {
    /// Where the mesh keeps its usage, and which receipts are on their way there.
    pub const fn usage_store(&self) -> &UsageStoreState {
        &self.usage_store
    }

    pub(super) fn change_usage_store(
        &mut self,
        now: ApplyTime,
        command: &UsageStoreCommand,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let store = &mut self.usage_store;
        match command {
            UsageStoreCommand::Request { owner } => store.request(*owner),
            UsageStoreCommand::Begin { history } => {
                store.begin(self.era, now.stamp.revision, *history);
            }
            UsageStoreCommand::Cancel if store.progress.phase == StorePhase::ClickHouse => {}
            UsageStoreCommand::Cancel => *store = UsageStoreState::default(),
            UsageStoreCommand::Staged(batch) => self.apply_staged(now, batch, effects),
            UsageStoreCommand::Published(step) => self.apply_published(now, step, effects),
            UsageStoreCommand::Failing(why) => store.failure.clone_from(why),
            UsageStoreCommand::Pruned { upto } => store.progress.pruned = store.progress.pruned.max(*upto),
        }
        CommandReply::Done
    }

    fn apply_published(&mut self, now: ApplyTime, step: &PublishedStep, effects: &mut Vec<StateEffect>) {
        if self.usage_store.record_published(step) {
            for (count, sum) in &step.totals {
                self.usage.add_sum(sum, *count, &self.catalog);
                self.key_records.record_use(sum, &self.catalog, now.at);
            }
            effects.push(StateEffect::ReceiptsSummed(step.totals.clone()));
        }
    }

    /// Sums cannot be divided, so a batch counts only if it starts exactly at the next expected receipt. Otherwise the
    /// edge sends it again from there.
    fn apply_staged(&mut self, now: ApplyTime, batch: &StagedBatch, effects: &mut Vec<StateEffect>) {
        let range = &batch.range;
        let revision = now.stamp.revision;
        let edge = &range.edge;
        let incarnation = range.incarnation;
        let Some(mut next) = self.ledger.next_receipt(edge, incarnation) else { return };
        let mut closed = None;
        if next == range.first
            && let Some(place) = self.usage_store.next_place(revision, range.count)
        {
            next = next.saturating_add(range.count);
            closed = self.ledger.staged_receipts(batch);
            self.usage_store
                .record_staged(revision, StagedRange { spool: range.clone(), place, taken: now.at });
            effects.push(StateEffect::ReceiptsStaged(usize::try_from(range.count).unwrap_or(usize::MAX)));
        }
        effects.push(StateEffect::ReceiptsApplied { edge: edge.clone(), incarnation, next });
        if let Some(closed) = closed {
            self.on_incarnation_closed(now, edge, closed, effects);
        }
    }
}
