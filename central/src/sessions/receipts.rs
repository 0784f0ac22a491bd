//! Commits the receipts that an edge has delivered.

use base::Name;
use wire::ledger::ReceiptBatch;

use super::EdgeSessions;
use crate::consensus::ProposeError;

impl EdgeSessions {
    /// After an error, the edge sends the receipts again.
    pub(super) async fn commit_receipts(&self, edge: &Name, batch: ReceiptBatch) -> Result<(), ProposeError> {
        let unstaged = match &self.shared.clickhouse {
            Some(store) => Box::pin(store.commit(&self.shared.consensus, edge, batch)).await?,
            None => Some(batch),
        };
        let Some(batch) = unstaged else { return Ok(()) };
        self.shared.consensus.propose_receipts(edge, batch).await
    }
}
