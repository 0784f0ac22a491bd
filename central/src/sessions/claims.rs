//! Edges' claims to idempotency keys on their way to the log, one stream each. An edge hears only what was committed, and its
//! name is that of its certificate.

use base::Name;
use central_core::{Command, Reply};
use mesh::{MeshError, Receiver, Sender};
use wire::frame::Kind;
use wire::idempotency::{Ask, MAX_CONCLUSIONS, Verdict};

use crate::consensus::Consensus;
use crate::sessions::Sessions;

/// Answers one ask of `edge`. A node without a majority says so at once, so that the edge asks another.
pub(crate) async fn answer(
    consensus: &Consensus,
    sessions: &Sessions,
    edge: &Name,
    mut sender: Sender,
    mut receiver: Receiver,
) -> Result<(), MeshError> {
    let ask: Ask = receiver.expect(Kind::RPC_REQUEST).await?;
    let is_too_long = matches!(&ask, Ask::Conclude(conclusions) if conclusions.len() > MAX_CONCLUSIONS);
    let verdict = if is_too_long || !sessions.is_current() {
        None
    } else {
        tokio::select! {
            biased;
            () = sender.stopped() => return Ok(()),
            verdict = commit(consensus, edge, ask) => verdict,
        }
    };
    sender.send(Kind::RPC_REPLY, &verdict).await?;
    sender.finish()
}

async fn commit(consensus: &Consensus, edge: &Name, ask: Ask) -> Option<Verdict> {
    match consensus.propose(Command::Claims { edge: edge.clone(), ask }).await {
        Ok(Reply::Claims(verdict)) => Some(verdict),
        other => {
            tracing::debug!(%edge, ?other, "a claim was not taken; the edge asks again");
            None
        }
    }
}
