//! Commits edges' claims on idempotency keys to the log, one stream per request. An edge receives only committed
//! results, and its name comes from its certificate.

use base::Name;
use central_consensus::Consensus;
use central_core::{Command, CommandReply};
use mesh::{FrameReceiver, FrameSender, MeshError};
use wire::exchange;
use wire::idempotency::{ClaimRequest, ClaimResponse, MAX_CONCLUSIONS};

use crate::sessions::EdgeSessions;

/// Serves one claim request from `edge`. A node without a quorum declines at once, so that the edge tries another.
pub async fn serve(
    consensus: &Consensus,
    sessions: &EdgeSessions,
    edge: &Name,
    sender: FrameSender,
    receiver: FrameReceiver,
) -> Result<(), MeshError> {
    let cancelled = sender.stopped();
    mesh::serve(&exchange::CLAIMS, sender, receiver, |request| async move {
        let is_too_long =
            matches!(&request, ClaimRequest::Conclude(conclusions) if conclusions.len() > MAX_CONCLUSIONS);
        if is_too_long || !sessions.has_quorum() {
            return Some(None);
        }
        tokio::select! {
            biased;
            () = cancelled => None,
            verdict = commit(consensus, edge, request) => Some(verdict),
        }
    })
    .await
}

async fn commit(consensus: &Consensus, edge: &Name, request: ClaimRequest) -> Option<ClaimResponse> {
    match consensus.propose(Command::Claims { edge: edge.clone(), request }).await {
        Ok(CommandReply::Claims(verdict)) => Some(verdict),
        other => {
            tracing::debug!(%edge, ?other, "failed to commit a claim; the edge will retry");
            None
        }
    }
}
