//! Applies receipts of which the log has only the totals.

use super::{ClosedIncarnation, Ledger};
use crate::usage_store::{SpoolRange, StagedBatch};

impl Ledger {
    /// Applies a batch that starts at [`Self::next_receipt`]. Returns its incarnation if that is now closed.
    pub(crate) fn staged_receipts(&mut self, batch: &StagedBatch) -> Option<ClosedIncarnation> {
        let SpoolRange { edge, incarnation, first, count, .. } = &batch.range;
        self.edges.get_mut(edge)?.advance(*incarnation, *first, usize::try_from(*count).ok()?);
        for charge in &batch.charges {
            self.charge(edge, *incarnation, charge);
        }
        self.close_if_complete(edge, *incarnation)
    }
}
