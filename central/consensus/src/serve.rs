//! Serves other members' requests: Raft RPCs on consensus connections, and followers' requests to the leader on call
//! connections.

use base::Role;
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, stream};
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError};
use openraft::raft::{AppendEntriesRequest, StreamAppendError};
use wire::codec::MAX_STATE;
use wire::frame::FrameKind;

use super::Consensus;
use super::bootstrap::Participation;
use super::network::respond;
use super::protocol::{
    MemberEnvelope, MemberRequest, MemberResponse, RaftEnvelope, RaftRequest, RaftResponse,
};
use super::types::{Raft, Snapshot, SnapshotMeta, Types, Vote};

/// Serves Raft requests on a connection until it closes. Starts only once this member knows that it may participate.
pub(super) async fn raft(member: Consensus, connection: MeshConnection) {
    let mut participation = member.shared.participation.subscribe();
    let may = participation.wait_for(|participation| *participation == Participation::Active);
    tokio::select! {
        biased;
        decided = may => drop(decided),
        _lost = connection.closed() => return,
    }
    while let Ok((_opening, sender, receiver)) = connection.accept_stream().await {
        let handler = member.clone();
        let peer = connection.peer().node.clone();
        let cancelled = sender.stopped();
        drop(member.host().spawn("raft-answer", async move {
            tokio::select! {
                biased;
                result = handle_raft_request(&handler, sender, receiver) => {
                    if let Err(error) = result {
                        tracing::debug!(%peer, %error, "failed to serve a Raft request");
                    }
                }
                // A member with a full disk responds only once it has space, so stop when the requester gives up.
                () = cancelled => tracing::debug!(%peer, "the peer cancelled a Raft request"),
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
    // Members that start together answer each other's pre-votes. Appends wait one by one.
    if !matches!(envelope.request, RaftRequest::PreVote(_) | RaftRequest::Appends) {
        member.wait_until_rejoined().await;
    }
    if let Err(why) = member.check_may_serve(&envelope) {
        respond(&mut sender, &RaftResponse::<()>::Err(why)).await;
        return Ok(());
    }
    let raft = member.raft();
    match envelope.request {
        RaftRequest::PreVote(message) => {
            let request = message.into_request(None);
            let theirs = request.last_log_id;
            let vote = raft.pre_vote(request).await;
            if let Ok(vote) = &vote {
                member.on_vote_request(vote.vote_granted, theirs, vote.last_log_id);
            }
            respond(&mut sender, &stringify_error(vote)).await;
        }
        RaftRequest::Vote(message) => {
            let request = message.into_request(member.current_vote().await);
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
        if member.predates_restore(&request.vote) {
            return None;
        }
        // Record the leader's message on arrival, because the response waits for the disk.
        member.on_leader_message(&request.vote);
        member.observe_commit(request.leader_commit);
        member.wait_until_rejoined().await;
        Some((request, (receiver, member)))
    });
    let mut replies = Box::pin(member.raft().stream_append(Box::pin(requests)));
    while let Some(reply) = replies.next().await {
        // The message has no room for openraft's conflict hint, so the leader bisects the log.
        let reply = reply.map(|appended| appended.map_err(StreamAppendError::from));
        sender.send(FrameKind::RPC_REPLY, &stringify_error(reply)).await?;
    }
    sender.finish()
}

/// Receives a snapshot's bytes. Memory is allocated only for data that has arrived.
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

/// Verifies and installs a snapshot. A truncated or corrupt one must not reach the state machine, which would stop the
/// node.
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
        if envelope.request.vote().is_some_and(|vote| self.predates_restore(vote)) {
            return Err(format!("member {me} was restored from a backup, and has left your cluster"));
        }
        if envelope.joined && self.shared.log.is_pristine() {
            self.refuse_participation();
        }
        if let RaftRequest::PreVote(request) | RaftRequest::Vote(request) = &envelope.request
            && self.withholds_vote(request.last_log_id)
        {
            return Err(format!("member {me} knows of entries that the candidate lacks"));
        }
        match &*self.shared.participation.borrow() {
            Participation::Active => Ok(()),
            Participation::Undecided => {
                Err(format!("member {me} does not know yet whether it may participate"))
            }
            Participation::Refused(why) => Err(why.clone()),
        }
    }

    /// Serves a request that another central node sent on a call connection (`Opening::Rpc`).
    ///
    /// # Errors
    /// If the peer violated the protocol or disconnected.
    pub async fn serve_rpc(
        &self,
        connection: &MeshConnection,
        mut sender: FrameSender,
        mut receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        if connection.peer().role != Role::Central {
            tracing::warn!(peer = %connection.peer().node, "ignored a consensus request from a node that is not central");
            return Ok(());
        }
        let envelope: MemberEnvelope = receiver.expect(FrameKind::RPC_REQUEST).await?;
        let reply = match envelope.request {
            MemberRequest::Propose(command) => {
                MemberResponse::Proposed(self.propose_here(*command, self.request_timeout()).await)
            }
            MemberRequest::ReadIndex => MemberResponse::ReadIndex(self.read_index_here().await),
            MemberRequest::Audit(request) => MemberResponse::Audit(self.serve_audit(request).await),
            MemberRequest::LogPosition(()) => MemberResponse::LogPosition(self.log_position().await),
            MemberRequest::TakeOver(takeover) => MemberResponse::TookOver(self.take_over(takeover).await),
            MemberRequest::Profile(()) => MemberResponse::Profile(self.profile()),
            MemberRequest::WallClock => MemberResponse::WallClock(self.host().system_wall()),
            MemberRequest::AcceptTime(()) => {
                self.shared.cluster_clock.lock().accept();
                MemberResponse::WallClock(self.host().system_wall())
            }
            MemberRequest::MemberHistory(id) => MemberResponse::MemberHistory(self.member_history(id).await),
            MemberRequest::Members(change) => MemberResponse::Members(self.change_members_here(change).await),
        };
        respond(&mut sender, &reply).await;
        Ok(())
    }
}
