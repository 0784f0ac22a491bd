//! Decides whether the store can answer for a period: it must have every acknowledged receipt of that period, apart
//! from a loss that an operator has accepted.

use base::WallMs;
use central_consensus::Consensus;
use usage_store::{ExportBatch, HOUR_MS, ReceiptGap, RevisionRange, TimeRange, UsageReader, UsageStoreError};

use super::{UsageError, UsageService};

impl UsageService {
    /// Runs a query once the store holds everything that was acknowledged before. Fails if it lacks receipts of
    /// `period`, unless `partial`.
    pub(crate) async fn query_period<T: Send + 'static>(
        &self,
        consensus: &Consensus,
        partial: bool,
        period: TimeRange,
        query: impl FnOnce(&UsageReader) -> Result<T, UsageStoreError> + Send + 'static,
    ) -> Result<T, UsageError> {
        consensus.read_index().await?;
        let flushed = self.flush(None).await;
        if partial {
            return self.query_now(query).await;
        }
        flushed.or_else(|error| if self.has_written(period) { Ok(()) } else { Err(error) })?;
        self.check_gaps(consensus, period)?;
        let result = self.query_now(query).await?;
        // A repair may have replaced the file meanwhile.
        self.check_gaps(consensus, period).map(|()| result)
    }

    /// Fails if receipts after an exported batch are acknowledged, and this store does not have them yet.
    pub(crate) fn check_export(&self, batch: &ExportBatch) -> Result<(), UsageError> {
        let status = self.status();
        if let Some(why) = status.failing.filter(|_why| !status.is_open || !self.has_written((None, None))) {
            return Err(UsageError::Failing(why));
        }
        match self.awaited().iter().find(|gap| usage_store::last_position(gap.upto) > batch.upto) {
            Some(gap) => Err(UsageError::Incomplete(gap.entries())),
            None => Ok(()),
        }
    }

    /// The number of entries that the store lacks, and whose receipts may be of the hours of `period`.
    pub(crate) fn missing_in(&self, period: TimeRange) -> u64 {
        let status = self.status.borrow();
        let hours = whole_hours(period);
        status.gaps.iter().filter(|gap| gap.affects(hours)).map(|gap| gap.entries.entries()).sum()
    }

    /// The gaps that another store may still fill.
    pub fn awaited(&self) -> Vec<RevisionRange> {
        self.status.borrow().gaps.iter().filter(|gap| !gap.is_lost).map(|gap| gap.entries).collect()
    }

    /// The lost gaps that no operator has accepted.
    pub fn unaccepted(&self, consensus: &Consensus) -> Vec<ReceiptGap> {
        let accepted = consensus.read(|state| state.events().gaps_accepted);
        self.status
            .borrow()
            .gaps
            .iter()
            .filter(|gap| gap.is_lost && gap.entries.upto > accepted)
            .copied()
            .collect()
    }

    /// Whether all that a failing store lacks is in its queue, and none of that is of `period`.
    fn has_written(&self, period: TimeRange) -> bool {
        let head = self.status.borrow().head;
        let pending = self.queue.pending.lock();
        let (first, _entries) = pending.front(usize::MAX);
        let is_later = |at: WallMs| whole_hours(period).1.is_some_and(|until| until <= at);
        first.after <= head && first.upto >= pending.end() && pending.earliest().is_none_or(is_later)
    }

    fn check_gaps(&self, consensus: &Consensus, period: TimeRange) -> Result<(), UsageError> {
        let status = self.status();
        if !status.is_open {
            return Err(UsageError::Failing(status.failing.unwrap_or_default()));
        }
        let awaited = status.gaps.iter().filter(|gap| !gap.is_lost && gap.affects(whole_hours(period)));
        let lost = self.unaccepted(consensus).into_iter().filter(|gap| gap.affects(period));
        match (
            awaited.map(|gap| gap.entries.entries()).sum::<u64>(),
            lost.map(|gap| gap.entries.entries()).sum::<u64>(),
        ) {
            (0, 0) => Ok(()),
            (0, entries) => Err(UsageError::Lost(entries)),
            (entries, _lost) => Err(UsageError::Incomplete(entries)),
        }
    }
}

/// Totals cover whole hours.
fn whole_hours((since, until): TimeRange) -> TimeRange {
    let start = |hour: u64| WallMs::from_millis(hour.saturating_mul(HOUR_MS));
    (since.map(|at| start(at.as_millis() / HOUR_MS)), until.map(|at| start(at.as_millis().div_ceil(HOUR_MS))))
}
