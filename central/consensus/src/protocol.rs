//! The RPCs between members. Each uses one stream: the request, then its response. Every request carries the id of its
//! target, because an address may have passed to another member with another disk. A response in the old member's name
//! would count a disk that holds nothing.

use base::{NodeId, Only, Revision, WallMs};
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use serde::{Deserialize, Serialize};

use central_core::{Command, CommandReply};

use super::admission::MemberProfile;
use super::audit::{AuditRequest, AuditResponse};
use super::takeover::{LogPosition, Takeover};
use super::types::{LogId, SnapshotMeta, Types, Vote};
use super::{MemberChange, MemberError, ProposeError, ReadError};

/// A Raft request and its target.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RaftEnvelope {
    pub(crate) to: NodeId,
    /// Whether the target is known to have had a log. If so and it has none now, it lost its disk.
    pub(crate) joined: bool,
    pub(crate) request: RaftRequest,
}

/// A Raft request, sent on consensus connections.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RaftRequest {
    PreVote(VoteMessage),
    Vote(VoteMessage),
    /// Followed by append requests, one per frame. Each gets a response frame, in order.
    Appends,
    /// Followed by `length` bytes of a snapshot.
    Snapshot {
        vote: Vote,
        meta: Box<SnapshotMeta>,
        length: u64,
    },
    /// Transfers leadership to the target.
    Transfer(TransferLeaderRequest<Types>),
}

/// A request for a vote or pre-vote. Unlike openraft's, it does not name the leader that authorized a transfer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteMessage {
    pub(crate) vote: Vote,
    pub(crate) last_log_id: Option<LogId>,
    /// Whether the leader of the previous term has asked the candidate to take over.
    is_transfer: bool,
}

impl From<VoteRequest<Types>> for VoteMessage {
    fn from(request: VoteRequest<Types>) -> Self {
        let VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        Self { vote, last_log_id, is_transfer: leadership_transfer_from.is_some() }
    }
}

impl VoteMessage {
    /// The request for a voter whose vote is `current`. A term has one leader, so a voter in the term before the
    /// candidate's follows the leader that authorized the transfer. Any other leader's lease still applies.
    pub(crate) fn into_request(self, current: Option<Vote>) -> VoteRequest<Types> {
        let precedes = |vote: &Vote| vote.leader_id.term.checked_add(1) == Some(self.vote.leader_id.term);
        let leadership_transfer_from = current.filter(|vote| self.is_transfer && precedes(vote));
        VoteRequest { vote: self.vote, last_log_id: self.last_log_id, leadership_transfer_from }
    }
}

/// The response to a Raft request; an error message if the member has stopped or is not the target.
pub(crate) type RaftResponse<T> = Result<T, String>;

/// A request between central nodes and its target.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MemberEnvelope {
    pub(crate) to: NodeId,
    pub(crate) request: MemberRequest,
}

/// A request to the leader or to any member, sent on call connections.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum MemberRequest {
    /// Appends a command to the log.
    Propose(Box<Command>),
    /// Returns the revision that a state must reach to include every acknowledged write.
    ReadIndex,
    /// Changes the membership.
    Members(MemberChange),
    /// Returns the cluster's knowledge of a member that has no log. Any member may respond.
    MemberHistory(NodeId),
    /// Returns the target's wall clock. Any member may respond.
    WallClock,
    /// Asks about the target's audit records. Any member may respond.
    Audit(#[serde(with = "Only::<2>")] AuditRequest),
    /// Declares the present time right, and returns the wall clock. Any member may respond.
    AcceptTime(#[serde(with = "Only::<3>")] ()),
    /// Returns the end of the target's log, and whether it reaches a majority.
    LogPosition(#[serde(with = "Only::<4>")] ()),
    /// Makes the target the only voter.
    TakeOver(#[serde(with = "Only::<4>")] Box<Takeover>),
    /// Returns the target's id and the fingerprints of its sealing keys. Any central node may respond.
    Profile(#[serde(with = "Only::<4>")] ()),
}

/// A member's knowledge of the cluster and of another member that has no log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MemberHistory {
    /// There is no cluster yet.
    NoCluster,
    /// There is a cluster, and the member never had its log.
    Newcomer,
    /// The member had a log, so if it has none now, it lost its disk.
    DiskLost,
    /// The member was removed.
    Removed,
}

/// The response to a [`MemberRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum MemberResponse {
    Proposed(Result<CommandReply, ProposeError>),
    ReadIndex(Result<Revision, ReadError>),
    Members(Result<(), MemberError>),
    MemberHistory(MemberHistory),
    WallClock(WallMs),
    Audit(#[serde(with = "Only::<2>")] AuditResponse),
    LogPosition(#[serde(with = "Only::<4>")] LogPosition),
    TookOver(#[serde(with = "Only::<4>")] Result<(), String>),
    /// It has no `Only`, because a node without a log does not know the level yet. The request proves that level.
    Profile(MemberProfile),
}

#[cfg(test)]
mod tests {
    use wire::codec;

    use super::*;

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_leader_that_authorized_it() {
        let (leader, candidate) = (Vote::new_committed(6, 1), Vote::new(7, 2));
        let received = |leadership_transfer_from, current| {
            let sent = VoteRequest { vote: candidate, last_log_id: None, leadership_transfer_from };
            VoteMessage::from(sent).into_request(Some(current)).leadership_transfer_from
        };
        assert_eq!(received(Some(leader), leader), Some(leader));
        assert_eq!(received(None, leader), None);
        assert_eq!(received(Some(leader), Vote::new_committed(5, 3)), None);
        assert_eq!(received(Some(leader), Vote::new_committed(7, 3)), None);
    }

    #[test]
    fn a_transfer_is_sent_as_the_flag_that_released_members_read() {
        let (vote, leadership_transfer_from) = (Vote::new(7, 2), Some(Vote::new_committed(6, 1)));
        let message = VoteMessage::from(VoteRequest { vote, last_log_id: None, leadership_transfer_from });
        assert_eq!(codec::encode(&message).unwrap(), codec::encode(&(vote, None::<LogId>, true)).unwrap());
    }
}
