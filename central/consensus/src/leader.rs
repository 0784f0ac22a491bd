//! Finds the leader and sends it requests: the read index for linearizable reads, and membership changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{NodeId, Revision};
use futures_util::future::BoxFuture;
use mesh::MeshError;
use openraft::async_runtime::WatchReceiver as _;
use openraft::error::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, ReadPolicy};
use runtime::Elapsed;
use serde::{Deserialize, Serialize};
use wire::control::{NodeAddr, StreamPurpose};
use wire::frame::FrameKind;

use super::heartbeat::keeps_writing;
use super::propose::ProposeError;
use super::protocol::{MemberEnvelope, MemberRequest, MemberResponse};
use super::types::{MemberAddr, Types};
use super::{Consensus, LEADER_RETRY_DELAY, MemberStatus};

/// A learner that lags by more entries than this is not promoted, because commits might have to wait for it.
const MAX_LAG: u64 = 64;

/// The current leader: this node, or another member and its address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LeaderLocation {
    Here,
    At(NodeId, NodeAddr),
}

/// A request to the leader got no response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LeaderRpcError {
    /// The request was never delivered.
    Unreachable(MeshError),
    /// The request may have been delivered.
    NoResponse(String),
}

impl<T> From<LeaderRpcError> for Result<T, ProposeError> {
    fn from(rpc_error: LeaderRpcError) -> Self {
        match rpc_error {
            LeaderRpcError::Unreachable(_) => Err(ProposeError::NoLeader),
            LeaderRpcError::NoResponse(why) => Err(ProposeError::Unknown(why)),
        }
    }
}

/// A linearizable read failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ReadError {
    /// There is no leader, or the leader cannot reach a quorum.
    #[error("central has no leader at the moment: {0}")]
    NoLeader(String),
    /// This node did not catch up in time.
    #[error("this central node is behind and did not catch up in time")]
    Behind,
}

/// A single membership change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Adds a non-voting member. Its id must never have been used.
    AddLearner(NodeId, NodeAddr),
    /// Makes a learner that has caught up a voter.
    Promote(NodeId),
    /// Removes a voter or learner permanently. The node can only return as a new member with a new id.
    Remove(NodeId),
    /// Replaces a voter with a learner that has caught up, in one step.
    Replace {
        /// The voter to remove.
        old: NodeId,
        /// The learner to promote.
        new: NodeId,
    },
    /// Transfers leadership to this voter.
    Transfer(NodeId),
}

/// A membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MemberError {
    /// No such member.
    #[error("there is no member {0}")]
    Unknown(NodeId),
    /// The id or name belongs, or belonged, to a member.
    #[error("{0} is already registered as a member; ids are never reused")]
    Taken(String),
    /// The learner has not caught up yet.
    #[error("member {id} still lacks {lag} log entries; try again when it has caught up")]
    Lagging {
        id: NodeId,
        /// Number of entries that it lacks.
        lag: u64,
    },
    /// The last voter cannot be removed.
    #[error("member {0} is the last voter")]
    Last(NodeId),
    /// No leader was found in time.
    #[error("central has no leader at the moment")]
    NoLeader,
    /// The leader changed during the operation, so the outcome is unknown.
    #[error("central's leader changed during the membership change")]
    Moved,
    /// Another membership change, or the leader's first entry, is not committed yet.
    #[error("another membership change is in progress")]
    Busy,
    /// The change was rejected or only partly applied.
    #[error("the membership change failed: {0}")]
    Failed(String),
}

impl Consensus {
    /// The leader as known to this node. Returns `None` for a leader that has gone silent: a request to it would have
    /// an unknown outcome, and a successor is expected soon.
    pub(super) fn leader(&self) -> Option<LeaderLocation> {
        let leader = self.current_leader()?;
        if NodeId(leader) == self.shared.options.id {
            return Some(LeaderLocation::Here);
        }
        if self.is_leader_silent() {
            return None;
        }
        let membership = self.read_metrics(|metrics| Arc::clone(&metrics.membership_config));
        let node = membership.membership().get_node(&leader)?;
        Some(LeaderLocation::At(NodeId(leader), node.0.clone()))
    }

    /// Sends a request to the leader. Gives up as soon as another node leads, because a dead leader's timeout takes
    /// longer.
    pub(super) async fn call_leader(
        &self,
        to: NodeId,
        node: &NodeAddr,
        request: MemberRequest,
        within: Duration,
    ) -> Result<MemberResponse, LeaderRpcError> {
        tokio::select! {
            biased;
            response = self.call_member(to, node, request, within) => response,
            () = self.wait_for_other_leader(to) => Err(LeaderRpcError::NoResponse("leadership changed".to_owned())),
        }
    }

    async fn wait_for_other_leader(&self, old: NodeId) {
        let mut metrics = self.raft().metrics();
        loop {
            let now = self.current_leader();
            let changed = now.is_some_and(|now| now != old.0);
            if changed || metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// Sends a request to a member.
    pub(super) fn call_member<'a>(
        &'a self,
        to: NodeId,
        node: &'a NodeAddr,
        request: MemberRequest,
        within: Duration,
    ) -> BoxFuture<'a, Result<MemberResponse, LeaderRpcError>> {
        Box::pin(async move {
            let opening = async {
                let connection = self.calls().connect(node).await?;
                connection.open(StreamPurpose::Rpc).await
            };
            let opened = self.host().timeout(within, opening).await;
            let opened = opened.unwrap_or(Err(MeshError::Unreachable { remote: node.mesh }));
            let (mut sender, mut receiver) = opened.map_err(LeaderRpcError::Unreachable)?;
            let exchange = async {
                sender.send(FrameKind::RPC_REQUEST, &MemberEnvelope { to, request }).await?;
                sender.finish()?;
                receiver.expect(FrameKind::RPC_REPLY).await
            };
            match self.host().timeout(within, exchange).await {
                Ok(response) => {
                    response.map_err(|error: MeshError| LeaderRpcError::NoResponse(error.to_string()))
                }
                Err(Elapsed) => {
                    Err(LeaderRpcError::NoResponse("the leader did not respond in time".to_owned()))
                }
            }
        })
    }

    /// Waits until this node has applied everything that any node acknowledged before this call, and returns the
    /// applied revision. A read of the state after that is linearizable.
    ///
    /// # Errors
    /// [`ReadError`] if no leader confirms the index in time, or this node does not catch up.
    pub fn read_index(&self) -> BoxFuture<'_, Result<Revision, ReadError>> {
        Box::pin(async move {
            if base::mutant!(ReadUnconfirmed) {
                return Ok(*self.applied().borrow());
            }
            let deadline = self.host().now() + self.request_timeout();
            let wanted = loop {
                let remaining = deadline.since(self.host().now());
                let tried = match self.leader() {
                    Some(LeaderLocation::Here) => self.read_index_here().await,
                    Some(LeaderLocation::At(id, node)) => {
                        match self.call_leader(id, &node, MemberRequest::ReadIndex, remaining).await {
                            Ok(MemberResponse::ReadIndex(response)) => response,
                            Ok(_other) => {
                                Err(ReadError::NoLeader("unexpected response from the leader".to_owned()))
                            }
                            Err(LeaderRpcError::Unreachable(error)) => {
                                tracing::debug!(%error, "the leader cannot be reached");
                                Err(ReadError::NoLeader("the last one cannot be reached".to_owned()))
                            }
                            Err(LeaderRpcError::NoResponse(why)) => Err(ReadError::NoLeader(why)),
                        }
                    }
                    None => Err(ReadError::NoLeader("none is known".to_owned())),
                };
                match tried {
                    Ok(wanted) => break wanted,
                    Err(error) if self.host().now() >= deadline => return Err(error),
                    Err(_again) => self.host().sleep(LEADER_RETRY_DELAY).await,
                }
            };
            let mut applied = self.applied();
            let caught_up = applied.wait_for(|applied| *applied >= wanted);
            match self.host().timeout(deadline.since(self.host().now()), caught_up).await {
                Ok(Ok(revision)) => Ok(*revision),
                Ok(Err(_stopped)) => Err(ReadError::Behind),
                Err(Elapsed) => Err(ReadError::Behind),
            }
        })
    }

    /// [`Consensus::read_index`] for a caller that plans a change. It also waits until the mesh [is
    /// ready](central_core::ReplicatedState::is_ready).
    ///
    /// # Errors
    /// As for [`Consensus::read_index`].
    pub fn read_index_for_change(&self) -> BoxFuture<'_, Result<(), ReadError>> {
        Box::pin(async move {
            self.read_index().await?;
            let mut applied = self.applied();
            let initialized = async {
                while !self.read(central_core::ReplicatedState::is_ready) {
                    applied.changed().await.map_err(|_stopped| ReadError::Behind)?;
                }
                Ok(())
            };
            self.host().timeout(self.request_timeout(), initialized).await.unwrap_or(Err(ReadError::Behind))
        })
    }

    /// Confirms this node's leadership with a quorum, which takes one round trip.
    pub(super) async fn read_index_here(&self) -> Result<Revision, ReadError> {
        let confirmed = self.raft().get_read_linearizer(ReadPolicy::ReadIndex);
        match self.host().timeout(self.request_timeout(), confirmed).await {
            Ok(Ok(linearizer)) => Ok(Revision(linearizer.read_log_id().index())),
            // Tenants see the reason, and openraft's text has the members' addresses.
            Ok(Err(error)) => {
                tracing::debug!(%error, "leadership was not confirmed");
                Err(ReadError::NoLeader("leadership was not confirmed".to_owned()))
            }
            Err(Elapsed) => Err(ReadError::NoLeader("no quorum responded".to_owned())),
        }
    }

    /// Changes the membership. Forwards the change to the leader, and to its successor if leadership moves meanwhile.
    /// Completed steps are not repeated.
    ///
    /// # Errors
    /// [`MemberError`]. After [`MemberError::Failed`], check the members before retrying.
    pub fn change_members(&self, change: MemberChange) -> BoxFuture<'_, Result<(), MemberError>> {
        Box::pin(async move {
            let deadline = self.host().now() + self.request_timeout();
            let mut unsure = false;
            loop {
                let remaining = deadline.since(self.host().now());
                let tried = self.try_change_members(change.clone(), remaining).await;
                let is_late = self.host().now() >= deadline;
                match tried {
                    Err(MemberError::Unknown(_)) if unsure && self.took_effect(&change) => return Ok(()),
                    Err(MemberError::Moved | MemberError::NoLeader | MemberError::Busy) if !is_late => {
                        unsure |= tried == Err(MemberError::Moved);
                        self.host().sleep(LEADER_RETRY_DELAY).await;
                    }
                    Err(MemberError::NoLeader | MemberError::Busy) if unsure => {
                        return Err(MemberError::Moved);
                    }
                    done => return done,
                }
            }
        })
    }

    /// Whether a change with an unknown outcome took effect, given that the member it removes is now unknown.
    fn took_effect(&self, change: &MemberChange) -> bool {
        match change {
            MemberChange::Remove(_) => true,
            MemberChange::Replace { new, .. } => self.membership().0.contains(new),
            MemberChange::AddLearner(..) | MemberChange::Promote(_) | MemberChange::Transfer(_) => false,
        }
    }

    async fn try_change_members(&self, change: MemberChange, remaining: Duration) -> Result<(), MemberError> {
        match self.leader() {
            Some(LeaderLocation::Here) => self.change_members_here(change).await,
            Some(LeaderLocation::At(id, node)) => {
                let request = MemberRequest::Members(change);
                match self.call_leader(id, &node, request, remaining).await {
                    Ok(MemberResponse::Members(response)) => response,
                    Ok(_other) => Err(MemberError::Failed("unexpected response from the leader".to_owned())),
                    Err(LeaderRpcError::Unreachable(_)) => Err(MemberError::NoLeader),
                    Err(LeaderRpcError::NoResponse(_)) => Err(MemberError::Moved),
                }
            }
            None => Err(MemberError::NoLeader),
        }
    }

    /// Runs the change in its own task, so that it continues after a timeout: a partial change is worse than a late
    /// one.
    pub(super) async fn change_members_here(&self, change: MemberChange) -> Result<(), MemberError> {
        let member = self.clone();
        let changing =
            self.host().spawn("raft-change", async move { member.apply_member_change(change).await });
        let failed = |why: &str| Err(MemberError::Failed(why.to_owned()));
        match self.host().timeout(self.request_timeout(), changing).await {
            Ok(changed) => changed.unwrap_or_else(|_gone| failed("the node is shutting down")),
            Err(Elapsed) => failed("it was not committed in time"),
        }
    }

    async fn apply_member_change(self, change: MemberChange) -> Result<(), MemberError> {
        let (voters, nodes) = self.membership();
        match change {
            MemberChange::AddLearner(id, node) => {
                let moved = |known: &NodeAddr| known.name == node.name && *known != node;
                if voters.contains(&id) {
                    return Err(MemberError::Taken(format!("member {id}")));
                }
                if nodes.values().any(moved) {
                    return Err(MemberError::Taken(format!("{}, at another address,", node.name)));
                }
                let joining = self.read(|state| state.identities().machines.joining.get(&id).cloned());
                if let Some(other) = joining.filter(|joining| joining.name != node.name) {
                    return Err(MemberError::Taken(format!("member {id}, as {},", other.name)));
                }
                let used = self.read(|state| state.registry().joined.contains(&id));
                if used && !nodes.contains_key(&id) {
                    return Err(MemberError::Taken(format!("member {id}, which was removed,")));
                }
                let added = self.raft().add_learner(id.0, MemberAddr(node), false).await;
                added.map(drop).map_err(to_member_error)
            }
            MemberChange::Promote(id) => {
                // A repeated promotion succeeds, even at a new leader that has not heard from the voter yet.
                if !voters.contains(&id) {
                    self.check_caught_up(id)?;
                }
                self.change(ChangeMembers::AddVoterIds(BTreeSet::from([id.0])), false).await
            }
            MemberChange::Remove(id) if voters.contains(&id) => {
                if voters.len() == 1 {
                    return Err(MemberError::Last(id));
                }
                self.change(ChangeMembers::RemoveVoters(BTreeSet::from([id.0])), false).await
            }
            MemberChange::Remove(id) if nodes.contains_key(&id) => {
                self.change(ChangeMembers::RemoveNodes(BTreeSet::from([id.0])), false).await
            }
            MemberChange::Remove(id) => Err(MemberError::Unknown(id)),
            MemberChange::Replace { old, new } => {
                if !voters.contains(&old) {
                    return Err(MemberError::Unknown(old));
                }
                self.check_caught_up(new)?;
                let mut wanted: BTreeSet<u64> = voters.iter().map(|id| id.0).collect();
                wanted.remove(&old.0);
                wanted.insert(new.0);
                self.change(ChangeMembers::ReplaceAllVoters(wanted), false).await
            }
            MemberChange::Transfer(to) => {
                if !voters.contains(&to) {
                    return Err(MemberError::Unknown(to));
                }
                // openraft would give up the leadership first, and another member could win the election.
                if to == self.status().id {
                    return Ok(());
                }
                let triggered = self.raft().trigger().transfer_leader(to.0).await;
                triggered.map_err(|error| MemberError::Failed(error.to_string()))
            }
        }
    }

    /// Transfers leadership to the most up-to-date voter, in another region if possible, because the cause of this
    /// node's slowness is often local. The leader stays silent meanwhile, so a successor is elected even if the
    /// transfer request is lost.
    pub(super) async fn step_down(&self, why: &str) {
        let status = self.status();
        let here = status.members.iter().find(|member| member.id == status.id);
        let here = here.map(|member| &member.node.region);
        let others = status.members.iter().filter(|member| member.is_voter && member.id != status.id);
        let far = |member: &MemberStatus| Some(&member.node.region) != here;
        let (metrics, is_stalled) = (self.metrics(), self.host().is_disk_stalled());
        let can_write = |member: &MemberStatus| is_stalled && keeps_writing(&metrics, member.id.0);
        let best = others.max_by_key(|member| (can_write(member), far(member), member.matched, member.id));
        let Some(best) = best else { return };
        let NodeId(to) = best.id;
        tracing::warn!(to, why, "transferring leadership");
        // This fails only if the member stops.
        drop(self.raft().trigger().transfer_leader(to).await);
    }

    async fn change(&self, change: ChangeMembers<u64, MemberAddr>, retain: bool) -> Result<(), MemberError> {
        let changed = self.raft().change_membership(change, retain).await;
        changed.map(drop).map_err(to_member_error)
    }

    /// The voters, and all nodes by id.
    fn membership(&self) -> (BTreeSet<NodeId>, BTreeMap<NodeId, NodeAddr>) {
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let voters = membership.voter_ids().map(NodeId).collect();
        let nodes = membership.nodes().map(|(id, node_addr)| (NodeId(*id), node_addr.0.clone())).collect();
        (voters, nodes)
    }

    fn check_caught_up(&self, id: NodeId) -> Result<(), MemberError> {
        let metrics = self.metrics();
        let replication = metrics.replication.as_ref().ok_or(MemberError::NoLeader)?;
        let matched = replication.get(&id.0).ok_or(MemberError::Unknown(id))?;
        let reached = matched.map_or(0, |matched| matched.index);
        let lag = metrics.last_log_index.unwrap_or(0).saturating_sub(reached);
        // A learner that has never answered lags, however short the log is.
        if matched.is_none() || lag > MAX_LAG { Err(MemberError::Lagging { id, lag }) } else { Ok(()) }
    }
}

fn to_member_error(error: RaftError<Types, ClientWriteError<Types>>) -> MemberError {
    match error {
        RaftError::APIError(
            ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_),
        ) => MemberError::Moved,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        )) => MemberError::Busy,
        other => MemberError::Failed(other.to_string()),
    }
}
