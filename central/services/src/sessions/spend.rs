//! Tells an edge the spend of some accounts, from this node's copy of the ledger. Nothing is written to the log.

use base::BudgetId;
use central_consensus::Consensus;
use mesh::{FrameReceiver, FrameSender, MeshError};
use wire::exchange;
use wire::spend::{AccountSpend, MAX_ACCOUNTS, SpendReply};

use super::EdgeSessions;

/// Serves one request.
pub async fn serve(
    consensus: &Consensus,
    sessions: &EdgeSessions,
    sender: FrameSender,
    receiver: FrameReceiver,
) -> Result<(), MeshError> {
    let handle = |accounts: Vec<BudgetId>| async move { Some(read_spend(consensus, sessions, &accounts)) };
    mesh::serve(&exchange::SPEND, sender, receiver, handle).await
}

fn read_spend(consensus: &Consensus, sessions: &EdgeSessions, accounts: &[BudgetId]) -> SpendReply {
    let now = consensus.wall();
    sessions.has_quorum().then(|| {
        consensus.read(|state| {
            // An account has no row until it asks for credit in the open window.
            let spend = |&account: &BudgetId| match state.ledger().spending(account, now) {
                Some((window, spent)) => AccountSpend { account, window, spent },
                None => AccountSpend { account, ..AccountSpend::default() },
            };
            accounts.iter().take(MAX_ACCOUNTS).map(spend).collect()
        })
    })
}
