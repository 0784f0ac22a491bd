//! Raft's transport over the mesh. There is one consensus connection per member, with one ordered stream for the log
//! and a separate stream for every heartbeat, vote and snapshot, so that none waits behind bulk data. Every request has
//! a deadline.

mod appends;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use base::NodeId;
use bytes::Bytes;
use futures_util::Stream;
use futures_util::future::select_ok;
use futures_util::stream::BoxStream;
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError, PeerLinks};
use openraft::error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use runtime::{Elapsed, Host, Lock};
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::control::{NodeAddr, StreamPurpose};
use wire::frame::FrameKind;

use super::protocol::{RaftEnvelope, RaftRequest, RaftResponse};
use super::state_machine::AppliedState;
use super::timing::{APPEND_TIMEOUT, HEARTBEAT_TIMEOUT};
use super::types::{MemberAddr, Snapshot, Types, Vote};

type RaftRpcError = RPCError<Types>;

/// How many transfer requests a leader sends, and at what interval. A leader that steps down is often slow and loses
/// packets; a target that lacks entries waits for them for one election timeout, and then needs another request.
const TRANSFER_ATTEMPTS: u32 = 4;
const TRANSFER_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout of one transfer request.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(4);

/// Creates a Raft client for each member.
#[derive(Clone, Debug)]
pub(crate) struct MeshRaftNetwork {
    host: Host,
    me: NodeId,
    links: PeerLinks,
    current: Arc<Lock<AppliedState>>,
}

impl MeshRaftNetwork {
    pub(crate) const fn new(
        host: Host,
        me: NodeId,
        links: PeerLinks,
        current: Arc<Lock<AppliedState>>,
    ) -> Self {
        Self { host, me, links, current }
    }

    /// Asks a member for its vote and the end of its log, by a pre-vote that it does not grant.
    pub(super) async fn ask_position(
        &self,
        target: u64,
        node: &MemberAddr,
        vote: Vote,
        within: Duration,
    ) -> Option<VoteResponse<Types>> {
        let client = self.peer(target, node, StreamClass::Heartbeat);
        let request = VoteRequest::new(vote, None);
        client.call(RaftRequest::PreVote(request.into()), RPCTypes::Vote, within).await.ok()
    }

    fn peer(&self, target: u64, place: &MemberAddr, class: StreamClass) -> RaftClient {
        RaftClient { network: self.clone(), target, node: place.0.clone(), class }
    }
}

/// The kind of traffic on a client's streams, which sets their priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StreamClass {
    Log,
    Heartbeat,
    Snapshot,
}

impl StreamClass {
    const fn priority(self) -> i32 {
        match self {
            Self::Heartbeat => 10,
            Self::Log => 0,
            Self::Snapshot => -10,
        }
    }

    /// Timeout of an append. openraft sends no further heartbeat until the last one has ended.
    const fn append_timeout(self) -> Duration {
        match self {
            Self::Heartbeat => HEARTBEAT_TIMEOUT,
            Self::Log | Self::Snapshot => APPEND_TIMEOUT,
        }
    }
}

impl RaftNetworkFactory<Types> for MeshRaftNetwork {
    type Network = RaftClient;

    async fn new_client(&mut self, target: u64, node: &MemberAddr) -> RaftClient {
        self.peer(target, node, StreamClass::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &MemberAddr) -> RaftClient {
        self.peer(target, node, StreamClass::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &MemberAddr) -> RaftClient {
        self.peer(target, node, StreamClass::Snapshot)
    }
}

/// The Raft client for one member.
#[derive(Clone, Debug)]
pub(crate) struct RaftClient {
    network: MeshRaftNetwork,
    target: u64,
    node: NodeAddr,
    class: StreamClass,
}

impl RaftClient {
    /// Opens a stream and sends the request on it.
    async fn open(&self, request: RaftRequest) -> Result<(FrameSender, FrameReceiver), MeshError> {
        let connection: MeshConnection = self.network.links.connect(&self.node).await?;
        let (mut sender, receiver) = connection.open(StreamPurpose::Rpc).await?;
        let priority = match request {
            RaftRequest::PreVote(_) | RaftRequest::Vote(_) | RaftRequest::Transfer(_) => {
                StreamClass::Heartbeat.priority()
            }
            RaftRequest::Appends | RaftRequest::Snapshot { .. } => self.class.priority(),
        };
        sender.set_priority(priority);
        let to = NodeId(self.target);
        let joined = self.network.current.lock().state.registry().joined.contains(&to);
        let envelope = RaftEnvelope { to, joined, request };
        sender.send(FrameKind::RPC_REQUEST, &envelope).await?;
        Ok((sender, receiver))
    }

    async fn call<T: DeserializeOwned>(
        &self,
        request: RaftRequest,
        action: RPCTypes,
        time: Duration,
    ) -> Result<T, RaftRpcError> {
        let exchange = async {
            let (mut sender, mut receiver) = self.open(request).await?;
            sender.finish()?;
            receiver.expect::<RaftResponse<T>>(FrameKind::RPC_REPLY).await
        };
        self.with_timeout(time, action, exchange).await?.map_err(remote_error)
    }

    async fn with_timeout<T>(
        &self,
        time: Duration,
        action: RPCTypes,
        work: impl Future<Output = Result<T, MeshError>>,
    ) -> Result<T, RaftRpcError> {
        match self.network.host.timeout(time, work).await {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(error)) => Err(unreachable(&error)),
            Err(Elapsed) => Err(self.timeout_error(action, time)),
        }
    }

    const fn timeout_error(&self, action: RPCTypes, timeout: Duration) -> RaftRpcError {
        RPCError::Timeout(Timeout { action, id: self.network.me.0, target: self.target, timeout })
    }

    /// Sends staggered transfer requests until the target accepts one, regardless of individual failures. The target
    /// acts only on the first.
    async fn request_transfer(self, request: TransferLeaderRequest<Types>) -> Result<(), RaftRpcError> {
        let attempt = |nth: u32| {
            let peer = &self;
            let request = request.clone();
            Box::pin(async move {
                peer.network.host.sleep(TRANSFER_INTERVAL * nth).await;
                let message = RaftRequest::Transfer(request);
                let agreed: TransferLeaderResponse<Types> =
                    peer.call(message, RPCTypes::TransferLeader, TRANSFER_TIMEOUT).await?;
                agreed.map_err(|refused| remote_error(refused.to_string()))
            })
        };
        select_ok((0..TRANSFER_ATTEMPTS).map(attempt)).await.map(|(agreed, _others)| agreed)
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<RaftResponse<SnapshotResponse<Types>>, MeshError> {
        let length = snapshot.snapshot.len() as u64;
        let request = RaftRequest::Snapshot { vote, meta: Box::new(snapshot.meta), length };
        let (mut sender, mut receiver) = self.open(request).await?;
        sender.send_data(snapshot.snapshot).await?;
        sender.finish()?;
        receiver.expect(FrameKind::RPC_REPLY).await
    }
}

/// Maps a mesh error to one that openraft retries after a backoff.
fn unreachable(error: &MeshError) -> RaftRpcError {
    RPCError::Unreachable(Unreachable::new(error))
}

/// Maps an error response from the member.
fn remote_error(why: String) -> RaftRpcError {
    RPCError::Unreachable(Unreachable::from_string(why))
}

impl RaftNetworkV2<Types> for RaftClient {
    type SnapshotData = Bytes;

    /// Never called: all appends, heartbeats too, go through [`Self::stream_append`].
    async fn append_entries(
        &mut self,
        _rpc: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, RaftRpcError> {
        Err(RPCError::Network(NetworkError::from_string("appends go through streams")))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> futures_util::future::BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<Types>, RaftRpcError>>, RaftRpcError>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move { Ok(appends::stream(self, option.hard_ttl(), input)) })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RaftRpcError> {
        self.call(RaftRequest::Vote(rpc.into()), RPCTypes::Vote, option.hard_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RaftRpcError> {
        self.call(RaftRequest::PreVote(rpc.into()), RPCTypes::Vote, option.hard_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let sending = self.with_timeout(
            option.hard_ttl(),
            RPCTypes::InstallSnapshot,
            self.send_snapshot(vote, snapshot),
        );
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sending => Ok(sent?.map_err(remote_error)?),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RaftRpcError> {
        // The requests continue even if nobody awaits their responses.
        let transfer = self.network.host.spawn("raft-order", self.clone().request_transfer(request));
        let agreed =
            transfer.await.unwrap_or_else(|_gone| Err(remote_error("the node is shutting down".to_owned())));
        agreed.map(Ok)
    }
}

/// Sends a response. The requester may have disconnected.
pub(super) async fn respond<T: Serialize>(sender: &mut FrameSender, response: &T) {
    let sent = async {
        sender.send(FrameKind::RPC_REPLY, response).await?;
        sender.finish()
    };
    if let Err(error) = sent.await {
        tracing::debug!(%error, "failed to send a response; the requester is gone");
    }
}

#[cfg(test)]
mod tests;
