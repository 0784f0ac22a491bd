//! Answers what other members ask: Raft's own questions on connections for consensus, a follower's questions to its
//! leader on connections for calls.

use base::Role;
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, stream};
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError};
use openraft::raft::AppendEntriesRequest;
use wire::codec::MAX_STATE;
use wire::frame::FrameKind;

use super::Consensus;
use super::bootstrap::Participation;
use super::network::respond;
use super::protocol::{
    MemberEnvelope, MemberRequest, MemberResponse, RaftEnvelope, RaftRequest, RaftResponse,
};
use super::types::{Raft, Snapshot, SnapshotMeta, Types, Vote};

/// Answers Raft's questions on a connection until it ends, from when this member knows that it may take part.
pub(super) async fn raft(member: Consensus, connection: MeshConnection) {
    let mut participation = member.shared.participation.subscribe();
    let may = participation.wait_for(|participation| *participation == Participation::Active);
    tokio::select! {
        biased;
        decided = may => drop(decided),
        _lost = connection.closed() => return,
    }
    while let Ok((_opening, sender, receiver)) = connection.accept_stream().await {
        let (handler, peer) = (member.clone(), connection.peer().node.clone());
        let cancelled = sender.stopped();
        drop(member.host().spawn("raft-answer", async move {
            tokio::select! {
                biased;
                result = handle_raft_request(&handler, sender, receiver) => {
                    if let Err(error) = result {
                        tracing::debug!(%peer, %error, "a question of Raft broke off");
                    }
                }
                // A member whose disk is full answers when it has room; nobody waits for that.
                () = cancelled => tracing::debug!(%peer, "a question of Raft was given up"),
            }
        }));
    }
}

async fn handle_raft_request(
    member: &Consensus,
    mut sender: FrameSender,
    mut receiver: FrameReceiver,
) -> Result<(), MeshError> {
    let envelope: RaftEnvelope = receiver.expect(FrameKind::RPC_REQUEST).await?;
    if let Err(why) = member.check_may_serve(&envelope) {
        respond(&mut sender, &RaftResponse::<()>::Err(why)).await;
        return Ok(());
    }
    let raft = member.raft();
    match envelope.request {
        RaftRequest::PreVote(request) => {
            let theirs = request.last_log_id;
            let vote = raft.pre_vote(request).await;
            if let Ok(vote) = &vote {
                member.on_vote_request(vote.vote_granted, theirs, vote.last_log_id);
            }
            respond(&mut sender, &stringify_error(vote)).await;
        }
        RaftRequest::Vote(request) => {
            let theirs = request.last_log_id;
            let vote = raft.vote(request).await;
            if let Ok(vote) = &vote {
                member.on_vote_request(vote.vote_granted, theirs, vote.last_log_id);
            }
            respond(&mut sender, &stringify_error(vote)).await;
        }
        RaftRequest::Transfer(request) => {
            respond(&mut sender, &stringify_error(raft.handle_transfer_leader(request).await)).await;
        }
        RaftRequest::Appends => serve_appends(member, &mut sender, receiver).await?,
        RaftRequest::Snapshot { vote, meta, length } => {
            let bytes = receive(&mut receiver, length).await?;
            install(raft, &mut sender, vote, *meta, bytes).await;
        }
    }
    Ok(())
}

fn stringify_error<T, E: ToString>(result: Result<T, E>) -> RaftResponse<T> {
    result.map_err(|error| error.to_string())
}

async fn serve_appends(
    member: &Consensus,
    sender: &mut FrameSender,
    receiver: FrameReceiver,
) -> Result<(), MeshError> {
    let requests = stream::unfold((receiver, member.clone()), |(mut receiver, member)| async {
        let request = receiver.expect::<AppendEntriesRequest<Types>>(FrameKind::RPC_REQUEST).await.ok()?;
        // Heard when it arrives: the answer waits for the disk.
        member.on_leader_message(&request.vote);
        Some((request, (receiver, member)))
    });
    let mut replies = Box::pin(member.raft().stream_append(Box::pin(requests)));
    while let Some(reply) = replies.next().await {
        sender.send(FrameKind::RPC_REPLY, &stringify_error(reply)).await?;
    }
    sender.finish()
}

/// Takes a snapshot's bytes; nothing is allocated ahead of what arrived.
async fn receive(receiver: &mut FrameReceiver, length: u64) -> Result<Bytes, MeshError> {
    let length = usize::try_from(length).unwrap_or(usize::MAX).min(MAX_STATE);
    let mut bytes = BytesMut::new();
    while bytes.len() < length {
        match receiver.recv().await? {
            Some(frame) if frame.kind == FrameKind::DATA => bytes.extend_from_slice(&frame.payload),
            other => {
                let found = other.map(|frame| frame.kind);
                return Err(MeshError::Unexpected { expected: FrameKind::DATA, found });
            }
        }
    }
    Ok(bytes.freeze())
}

/// Only a whole and undamaged snapshot reaches the state machine, which would stop the node over a bad one.
async fn install(raft: &Raft, sender: &mut FrameSender, vote: Vote, meta: SnapshotMeta, bytes: Bytes) {
    let checked = super::snapshot::checked_meta(&bytes);
    let installed = match checked {
        Ok(inside) if inside == meta => {
            stringify_error(raft.install_full_snapshot(vote, Snapshot { meta, snapshot: bytes }).await)
        }
        Ok(_other) => Err("the snapshot is not the one announced".to_owned()),
        Err(bad) => Err(bad.to_string()),
    };
    respond(sender, &installed).await;
}

impl Consensus {
    fn check_may_serve(&self, envelope: &RaftEnvelope) -> Result<(), String> {
        let me = self.shared.options.id;
        if envelope.to != me {
            return Err(format!("this is member {me}, not {}", envelope.to));
        }
        if envelope.joined && self.shared.log.is_pristine() {
            self.refuse_participation();
        }
        match &*self.shared.participation.borrow() {
            Participation::Active => Ok(()),
            Participation::Undecided => {
                Err(format!("member {me} does not know yet whether it may take part"))
            }
            Participation::Refused(why) => Err(why.clone()),
        }
    }

    /// Answers a question that another central node asked on a connection for calls (`Opening::Rpc`).
    ///
    /// # Errors
    /// When the peer broke the protocol or is gone.
    pub async fn serve_rpc(
        &self,
        connection: &MeshConnection,
        mut sender: FrameSender,
        mut receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        if connection.peer().role != Role::Central {
            tracing::warn!(peer = %connection.peer().node, "a node that is not central asked the consensus");
            return Ok(());
        }
        let envelope: MemberEnvelope = receiver.expect(FrameKind::RPC_REQUEST).await?;
        let reply = match envelope.request {
            MemberRequest::Propose(command) => {
                MemberResponse::Proposed(self.propose_here(*command, self.request_timeout()).await)
            }
            MemberRequest::ReadIndex => MemberResponse::ReadIndex(self.read_index_here().await),
            MemberRequest::WallClock => MemberResponse::WallClock(self.host().wall()),
            MemberRequest::MemberHistory(id) => MemberResponse::MemberHistory(self.member_history(id).await),
            MemberRequest::Members(change) => MemberResponse::Members(self.change_members_here(change).await),
        };
        respond(&mut sender, &reply).await;
        Ok(())
    }
}
