//! Startup of a member without a log. It bootstraps the cluster with the other initial members, joins a cluster that
//! expects it, or refuses to run because it is a member that lost its disk. Such a member must not rejoin under its old
//! id: Raft relies on it remembering its acknowledgements and votes.
//!
//! The member serves no Raft request until this is decided.

use std::collections::BTreeMap;
use std::time::Duration;

use base::NodeId;
use wire::control::NodeAddr;

use super::protocol::{MemberHistory, MemberRequest, MemberResponse};
use super::types::MemberAddr;
use super::{Consensus, LEADER_RETRY_DELAY};

/// The time for another member to accept a connection, and then to respond.
const HISTORY_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Whether this member participates in Raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Participation {
    Undecided,
    Active,
    /// It must not participate, for the given reason.
    Refused(String),
}

/// The next action, given the other members' responses so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BootstrapAction {
    Retry,
    Bootstrap,
    Join,
    Refuse,
    Leave,
}

/// One member that knows of a cluster outweighs any number that do not. A cluster is bootstrapped when a majority of
/// its initial members, including this one, knows of none.
fn decide_action(responses: &[Option<MemberHistory>], initial_members: usize) -> BootstrapAction {
    let count = |wanted: MemberHistory| responses.iter().filter(|answer| **answer == Some(wanted)).count();
    if count(MemberHistory::Removed) > 0 {
        BootstrapAction::Leave
    } else if count(MemberHistory::DiskLost) > 0 {
        BootstrapAction::Refuse
    } else if count(MemberHistory::Newcomer) > 0 {
        BootstrapAction::Join
    } else if (count(MemberHistory::NoCluster) + 1) * 2 > initial_members {
        BootstrapAction::Bootstrap
    } else {
        BootstrapAction::Retry
    }
}

impl Consensus {
    /// Returns this member's knowledge of the member `id`.
    pub(super) async fn member_history(&self, id: NodeId) -> MemberHistory {
        let (lost, named) = self.read(|state| {
            let registry = state.registry();
            (registry.joined.contains(&id), registry.members.contains_key(&id))
        });
        let member = named || self.status().members.iter().any(|member| member.id == id);
        match self.raft().is_initialized().await {
            _any if lost && !member => MemberHistory::Removed,
            _any if lost => MemberHistory::DiskLost,
            Ok(true) => MemberHistory::Newcomer,
            Ok(false) | Err(_) => MemberHistory::NoCluster,
        }
    }

    /// Decides whether a member without a log participates.
    pub(super) async fn decide_participation(self) {
        let me = self.shared.options.id;
        let first = &self.shared.options.initial_members;
        let action = loop {
            let mut responses = Vec::new();
            for (id, node) in first.iter().filter(|(id, _)| **id != me) {
                responses.push(self.request_member_history(*id, node, me).await);
            }
            match decide_action(&responses, first.len()) {
                BootstrapAction::Retry => self.host().sleep(LEADER_RETRY_DELAY).await,
                decided => break decided,
            }
        };
        match action {
            BootstrapAction::Refuse => self.refuse_participation(),
            BootstrapAction::Leave => self.leave(),
            BootstrapAction::Bootstrap => self.bootstrap().await,
            BootstrapAction::Join | BootstrapAction::Retry => {
                self.shared.participation.send_replace(Participation::Active);
            }
        }
    }

    pub(super) fn refuse_participation(&self) {
        let why = format!(
            "member {} had a log but now has none: its disk was lost or wiped. Remove it from the cluster and \
             add this node as a member with a new id",
            self.shared.options.id
        );
        tracing::error!("{why}");
        self.shared.participation.send_replace(Participation::Refused(why));
    }

    pub(super) fn leave(&self) {
        let why = format!(
            "this node was removed from central, and member {} cannot rejoin: to use the node again, empty its \
             data directory and add it as a member with a new id",
            self.shared.options.id
        );
        self.shared.participation.send_replace(Participation::Refused(why));
    }

    /// Asks the other members whether this one was removed, if it hears from no leader. A removed member is not
    /// notified; the others just stop contacting it.
    pub(super) async fn check_if_removed(&self) {
        let status = self.status();
        if self.leader().is_some() && !self.is_leaving() {
            return;
        }
        let other_members: Vec<_> = self.other_members();
        let requests =
            other_members.iter().map(|(id, node)| self.request_member_history(*id, node, status.id));
        if futures_util::future::join_all(requests).await.contains(&Some(MemberHistory::Removed)) {
            self.leave();
        }
    }

    /// The other members according to both the log and the state, because a removal may be the log's last entry.
    pub(super) fn other_members(&self) -> Vec<(NodeId, NodeAddr)> {
        let me = self.shared.options.id;
        let mut members = self.read(|state| state.registry().members.clone());
        members.extend(self.status().members.into_iter().map(|member| (member.id, member.node)));
        members.into_iter().filter(|(id, _node)| *id != me).collect()
    }

    async fn request_member_history(
        &self,
        id: NodeId,
        node: &NodeAddr,
        about: NodeId,
    ) -> Option<MemberHistory> {
        match self.call_member(id, node, MemberRequest::MemberHistory(about), HISTORY_TIMEOUT).await {
            Ok(MemberResponse::MemberHistory(known)) => Some(known),
            Ok(_other) => None,
            Err(_unreachable) => None,
        }
    }

    async fn bootstrap(&self) {
        self.shared.participation.send_replace(Participation::Active);
        let members =
            self.shared.options.initial_members.iter().map(|(id, node)| (id.0, MemberAddr(node.clone())));
        let members: BTreeMap<u64, MemberAddr> = members.collect();
        // This fails if another initial member was faster, which is harmless.
        if let Err(error) = self.raft().initialize(members).await {
            tracing::debug!(%error, "another member bootstrapped the cluster");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_founded_by_a_majority_and_a_lost_disk_is_never_overlooked() {
        let none = Some(MemberHistory::NoCluster);
        let newcomer = Some(MemberHistory::Newcomer);
        let lost = Some(MemberHistory::DiskLost);
        assert_eq!(decide_action(&[], 1), BootstrapAction::Bootstrap);
        assert_eq!(decide_action(&[None, None], 3), BootstrapAction::Retry);
        assert_eq!(decide_action(&[none, None], 3), BootstrapAction::Bootstrap);
        assert_eq!(decide_action(&[none, newcomer], 3), BootstrapAction::Join);
        assert_eq!(decide_action(&[newcomer, lost], 3), BootstrapAction::Refuse);
        assert_eq!(decide_action(&[none, Some(MemberHistory::Removed)], 3), BootstrapAction::Leave);
    }
}
