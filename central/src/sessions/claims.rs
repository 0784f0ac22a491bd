//! Edges' claims to idempotency keys on their way to the log, one stream each. An edge hears only what was committed, and its
//! name is that of its certificate.

use base::Name;
use central_core::{Command, CommandReply};
use mesh::{FrameReceiver, FrameSender, MeshError};
use wire::frame::FrameKind;
use wire::idempotency::{ClaimRequest, ClaimResponse, MAX_CONCLUSIONS};

use crate::consensus::Consensus;
use crate::sessions::EdgeSessions;

/// Answers one ask of `edge`. A node without a majority says so at once, so that the edge asks another.
pub(crate) async fn serve(
    consensus: &Consensus,
    sessions: &EdgeSessions,
    edge: &Name,
    mut sender: FrameSender,
    mut receiver: FrameReceiver,
) -> Result<(), MeshError> {
    let request: ClaimRequest = receiver.expect(FrameKind::RPC_REQUEST).await?;
    let is_too_long =
        matches!(&request, ClaimRequest::Conclude(conclusions) if conclusions.len() > MAX_CONCLUSIONS);
    let verdict = if is_too_long || !sessions.has_quorum() {
        None
    } else {
        tokio::select! {
            biased;
            () = sender.stopped() => return Ok(()),
            verdict = commit(consensus, edge, request) => verdict,
        }
    };
    sender.send(FrameKind::RPC_REPLY, &verdict).await?;
    sender.finish()
}

async fn commit(consensus: &Consensus, edge: &Name, request: ClaimRequest) -> Option<ClaimResponse> {
    match consensus.propose(Command::Claims { edge: edge.clone(), request }).await {
        Ok(CommandReply::Claims(verdict)) => Some(verdict),
        other => {
            tracing::debug!(%edge, ?other, "a claim was not taken; the edge asks again");
            None
        }
    }
}
