//! The removal of machines and regions, and of the members that were lost with central's majority.
//!
//! A removal is recorded first and then carried out by whichever member leads, so it outlasts the command and the node
//! that began it. The credit of an edge that does not settle stays reserved: it is neither billed nor granted again.

use std::collections::{BTreeMap, BTreeSet};

use base::{Era, Name, NodeId, Only, RegionName, Role, Since, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::Catalog;
use wire::control::NodeAddr;

/// Central nodes and edges, by the role and name in their certificates.
pub type NodeSet = BTreeSet<(Role, Name)>;

/// A removal in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    pub nodes: NodeSet,
    /// The edges that were running, and get time to finish their calls and to return their credit.
    pub running_edges: BTreeSet<Name>,
    /// Present if a whole region is removed.
    pub region: Option<RegionName>,
    /// The end of the drain. No node stops earlier.
    pub drained_at: WallMs,
    /// Present until the edges' stored objects have moved. No node is removed earlier.
    #[serde(default, with = "Since::<5>")]
    pub objects: Option<ObjectMove>,
}

/// A removal's policy for stored objects that cannot move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectMove {
    /// It waits.
    Required,
    /// It gives them up.
    Forced,
}

/// The nodes that remain after central has lost its majority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survivors {
    /// The era to begin.
    pub era: Era,
    pub members: BTreeMap<NodeId, NodeAddr>,
    /// The only edges whose reports strict budgets wait for.
    pub edges: BTreeSet<Name>,
    /// The nodes to revoke.
    pub lost: NodeSet,
    /// The admin who takes over what the lost machines' operators created. Without one, it ends.
    #[serde(default, with = "Since::<5>")]
    pub heir: Option<crate::access::Principal>,
}

/// A step of a removal. The text identifies it: `region NAME` or `machine NAME`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RemovalCommand {
    Begin(String, Removal),
    /// Revokes and forgets the nodes, none of which is a member any longer.
    Finish(String),
    /// Begins an era. A survivor writes it into its own log, together with the new membership.
    Recover(Survivors),
    /// Replaces [`Removal::objects`], unless they have moved.
    SetMove(#[serde(with = "Only::<5>")] (String, Option<ObjectMove>)),
}

/// A member of central, as far as a removal concerns it.
#[derive(Clone, Copy, Debug)]
pub struct MemberCondition {
    pub id: NodeId,
    pub is_voter: bool,
    pub is_reachable: bool,
    pub is_leaving: bool,
}

/// The next change of central's membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberStep {
    /// No member is left to remove.
    Done,
    /// The members that stay would have no running majority.
    Blocked,
    /// Gives a vote to a member that stays.
    Promote(NodeId),
    /// Makes a member that stays the leader.
    Transfer(NodeId),
    Remove(NodeId),
}

/// Chooses a step after which a majority of the voters still runs, and will to the end of the removal.
pub fn next_step(members: &[MemberCondition], leader: Option<NodeId>) -> MemberStep {
    let leaving = members.iter().filter(|member| member.is_leaving);
    let Some(first) = leaving.clone().min_by_key(|member| member.is_reachable) else {
        return MemberStep::Done;
    };
    let staying = |is_voter: bool, is_reachable: bool| -> Vec<NodeId> {
        let matching = members.iter().filter(|member| {
            !member.is_leaving && member.is_voter == is_voter && member.is_reachable == is_reachable
        });
        matching.map(|member| member.id).collect()
    };
    let voters = staying(true, true);
    let learners = staying(false, true);
    let silent_voters = staying(true, false).len();
    let is_leader_leaving = leaving.clone().any(|member| Some(member.id) == leader);
    match (voters.first(), learners.first()) {
        _any if voters.len() + learners.len() <= silent_voters => MemberStep::Blocked,
        (_, Some(learner)) if voters.len() <= silent_voters => MemberStep::Promote(*learner),
        (Some(voter), _) if is_leader_leaving => MemberStep::Transfer(*voter),
        _any => MemberStep::Remove(first.id),
    }
}

/// Describes some calls that only `region` can serve, if the `remaining` regions are the others with nodes.
pub fn stranded_calls(
    catalog: &Catalog,
    region: &RegionName,
    remaining: &BTreeSet<RegionName>,
) -> Option<String> {
    for residency in catalog.residencies().iter().filter(|residency| residency.allows(region)) {
        let bound =
            residency.regions().map(|_| format!(" that are bound to {residency}")).unwrap_or_default();
        let is_usable = |other: &RegionName| remaining.contains(other) && residency.allows(other);
        if !remaining.iter().any(is_usable) {
            return Some(format!("calls{bound}"));
        }
        for model in catalog.models.values() {
            let provider = model.provider.as_ref().and_then(|name| catalog.providers.get(name));
            let is_served_elsewhere = provider.is_some_and(|provider| residency.allows(&provider.region))
                || model.replicas.iter().any(|replica| is_usable(&replica.region));
            if !is_served_elsewhere && model.replicas.iter().any(|replica| replica.region == *region) {
                return Some(format!("calls for {}{bound}", model.name));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_removal_from_any_cluster_of_five_costs_the_majority_or_stops_halfway() {
        for bits in 0..1_u64 << 15 {
            let member = |id: u64| {
                let [is_voter, is_reachable, is_leaving] =
                    [0, 1, 2].map(|bit| (bits >> (3 * id + bit)) & 1 == 1);
                MemberCondition { id: NodeId(id), is_voter, is_reachable, is_leaving }
            };
            let members: Vec<_> = (0..5).map(member).collect();
            if has_majority(&members) {
                check_removal(members);
            }
        }
    }

    fn check_removal(mut members: Vec<MemberCondition>) {
        let mut leader = members.iter().find(|one| one.is_voter && one.is_reachable).unwrap().id;
        for steps in 0..10 {
            match next_step(&members, Some(leader)) {
                MemberStep::Done => return assert!(members.iter().all(|one| !one.is_leaving)),
                MemberStep::Blocked => {
                    members.retain(|one| !one.is_leaving);
                    return assert!(steps == 0 && !has_majority(&members), "{members:?}");
                }
                MemberStep::Promote(id) => {
                    members.iter_mut().find(|one| one.id == id).unwrap().is_voter = true;
                }
                MemberStep::Transfer(id) => leader = id,
                MemberStep::Remove(id) => members.retain(|one| one.id != id),
            }
            assert!(has_majority(&members) && members.iter().any(|one| one.id == leader), "{members:?}");
        }
        panic!("the removal does not end: {members:?}");
    }

    fn has_majority(members: &[MemberCondition]) -> bool {
        let voters = members.iter().filter(|one| one.is_voter);
        voters.clone().filter(|one| one.is_reachable).count() * 2 > voters.count()
    }
}
