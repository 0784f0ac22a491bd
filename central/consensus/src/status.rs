//! A member's Raft status, for operators and metrics.

use base::{NodeId, Revision};
use wire::control::NodeAddr;

use super::state_machine::revision;
use super::{Consensus, StorageState};

/// One member as seen by another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub id: NodeId,
    pub node: NodeAddr,
    /// True for a voter, false for a learner.
    pub is_voter: bool,
    /// The last index at which its log is known to match the leader's. Only the leader knows this.
    pub matched: Option<Revision>,
}

/// A member's view of Raft: leader, membership and log positions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    pub id: NodeId,
    /// The leader, as known to this member.
    pub leader: Option<NodeId>,
    /// The leader's term.
    pub term: u64,
    /// Voters and learners.
    pub members: Vec<MemberStatus>,
    /// The last index in the log.
    pub last: Revision,
    /// The last index known to be committed.
    pub committed: Revision,
    /// The last applied index.
    pub applied: Revision,
    /// The last index that the snapshot covers.
    pub snapshot: Revision,
    /// The last index purged from the log.
    pub purged: Revision,
    pub storage: StorageState,
}

impl Consensus {
    /// Returns this member's current status.
    pub fn status(&self) -> RaftStatus {
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let voters: Vec<u64> = membership.voter_ids().collect();
        let matched = |id: &u64| metrics.replication.as_ref()?.get(id).copied().map(revision);
        let members = membership.nodes().map(|(id, node_addr)| MemberStatus {
            id: NodeId(*id),
            node: node_addr.0.clone(),
            is_voter: voters.contains(id),
            matched: matched(id),
        });
        RaftStatus {
            id: NodeId(metrics.id),
            leader: self.newest_leader(metrics.current_term, metrics.current_leader).map(NodeId),
            term: metrics.current_term,
            members: members.collect(),
            last: Revision(metrics.last_log_index.unwrap_or(0)),
            committed: revision(metrics.local_committed),
            applied: revision(metrics.last_applied),
            snapshot: revision(metrics.snapshot),
            purged: revision(metrics.purged),
            storage: self.storage().borrow().clone(),
        }
    }

    /// Whether this member's log shows that it is being removed or was removed. It may never receive the entry that
    /// completes its removal.
    pub fn is_leaving(&self) -> bool {
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let steps = membership.get_joint_config();
        let voted = steps.iter().any(|voters| voters.contains(&metrics.id));
        let votes = steps.last().is_some_and(|voters| voters.contains(&metrics.id));
        (voted && !votes) || (!steps.is_empty() && membership.get_node(&metrics.id).is_none())
    }

    /// Whether this node believes that it is the leader.
    pub fn is_leader(&self) -> bool {
        self.current_leader().map(NodeId) == Some(self.shared.options.id)
    }

    /// Whether any other member votes.
    pub fn has_other_voters(&self) -> bool {
        self.read_metrics(|metrics| {
            metrics.membership_config.membership().voter_ids().any(|id| id != metrics.id)
        })
    }

    pub(super) fn current_leader(&self) -> Option<u64> {
        let (term, leader) = self.read_metrics(|metrics| (metrics.current_term, metrics.current_leader));
        self.newest_leader(term, leader)
    }

    /// openraft's `leader` of `term`, or its successor. openraft learns of that only once it has written the new term,
    /// which a disk that hangs or is full prevents.
    fn newest_leader(&self, term: u64, leader: Option<u64>) -> Option<u64> {
        let successor = self.shared.heard_leader.lock().filter(|(heard, _id)| *heard > term);
        leader.map(|leader| successor.map_or(leader, |(_term, id)| id))
    }
}
