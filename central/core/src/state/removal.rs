//! Finds the nodes of machines and regions, and applies the steps of [`crate::removal`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Era, Feature, Name, RegionName, Role, WallMs};
use wire::identity::{NodeDirectory, machine_of_node, node_of_machine};

use super::{ApplyTime, ReplicatedState};
use crate::collect::CollectOrdered as _;
use crate::identities::{IdentityRejection, MAX_REVOCATIONS, RevokedIdentity};
use crate::recovery::RECOVERY_AUTHOR;
use crate::removal::{NodeSet, Removal, RemovalCommand, Survivors};
use crate::{CommandRejection, CommandReply, StateEffect};

impl ReplicatedState {
    /// The region of each member, each registered edge and each other holder of a name, even if it is revoked.
    pub fn node_regions(&self) -> BTreeMap<(Role, Name), RegionName> {
        let named = self.identities.names.iter().map(|(name, record)| (record.role, name, &record.region));
        let edges = self.registry.edges.iter().map(|(name, edge)| (Role::Edge, name, &edge.region));
        let members = self.registry.members.values().map(|node| (Role::Central, &node.name, &node.region));
        let mut regions = BTreeMap::new();
        for (role, name, region) in named.chain(edges).chain(members).filter(|node| node.0 != Role::Operator)
        {
            regions.insert((role, name.clone()), region.clone());
        }
        regions
    }

    /// The known nodes of the machine that has this name, or has a node of this name.
    pub fn machine_nodes(&self, name: &Name) -> NodeSet {
        let is_known = |role: Role, name: &Name| {
            (role == Role::Central && self.is_member(name))
                || (role == Role::Edge && self.registry.edges.contains_key(name))
                || self.identities.names.get(name).is_some_and(|record| record.role == role)
                || self.identities.revocation(role, name).is_some()
        };
        let roles = [Role::Central, Role::Edge];
        let own_role = roles.into_iter().find(|role| is_known(*role, name));
        let machine = own_role.map_or_else(|| Some(name.clone()), |role| machine_of_node(name, role));
        let mut nodes = NodeSet::new();
        for role in roles {
            let node = machine.as_ref().map_or_else(|| Some(name.clone()), |of| node_of_machine(of, role));
            nodes.extend(node.filter(|node| is_known(role, node)).map(|node| (role, node)));
        }
        nodes
    }

    /// The directory that edges receive.
    pub fn edge_directory(&self) -> NodeDirectory {
        let removals = self.registry.removals.values().filter(|_one| self.supports(Feature::ObjectRetention));
        let edges = removals.flat_map(|one| &one.nodes).filter(|(role, _name)| *role == Role::Edge);
        let leaving = edges.map(|(_role, name)| name.clone()).collect_set();
        NodeDirectory { leaving, absent: self.absent_regions(), ..self.identities.directory() }
    }

    /// The regions with an edge that may return, and that has failed or has left no other to serve its objects.
    pub(super) fn absent_regions(&self) -> BTreeSet<RegionName> {
        let served = self.registry.served_regions();
        let absent = self.registry.edges.iter().filter(|(name, edge)| {
            self.supports(Feature::ObjectRetention)
                && (edge.has_failed() || !served.contains(&edge.region))
                && self.identities.revocation(Role::Edge, name).is_none()
        });
        absent.map(|(_name, edge)| edge.region.clone()).collect_set()
    }

    /// Cancels the removals in a region that have not removed any node yet.
    pub(super) fn cancel_removals(
        &mut self,
        now: ApplyTime,
        region: &RegionName,
        effects: &mut Vec<StateEffect>,
    ) {
        let regions = self.node_regions();
        let before = self.registry.removals.len();
        self.registry.removals.retain(|_target, one| {
            one.objects.is_none() || one.nodes.iter().all(|node| regions.get(node) != Some(region))
        });
        if self.registry.removals.len() < before {
            self.nodes_changed(now, effects);
        }
    }

    /// Whether a removal has nothing left to do about a node.
    pub fn is_removed(&self, (role, name): &(Role, Name)) -> bool {
        self.identities.revocation(*role, name).is_some()
            && !(*role == Role::Edge && self.registry.edges.contains_key(name))
    }

    /// Lets revoked nodes return with certificates that are issued after `at`.
    pub fn readmit(&mut self, at: WallMs, nodes: &[(Role, Name)]) {
        // Below level 5, the tokens of a revoked operator would return with the name.
        let has_sources = self.supports(Feature::CredentialSources);
        for node in nodes.iter().filter(|(role, _name)| has_sources || *role != Role::Operator) {
            if let Some(revoked) =
                self.identities.revoked.get_mut(node).filter(|one| one.readmitted.is_none())
            {
                *revoked = RevokedIdentity { at, readmitted: Some(at), until: None };
            }
        }
    }

    pub(super) fn remove_nodes(
        &mut self,
        now: ApplyTime,
        command: &RemovalCommand,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let done = match command {
            RemovalCommand::Begin(target, removal) => self.begin_removal(target, removal).inspect(|()| {
                if removal.objects.is_some() {
                    self.nodes_changed(now, effects);
                }
            }),
            RemovalCommand::Finish(target) => self.finish_removal(now, target, effects),
            RemovalCommand::SetMove((target, objects)) => {
                if let Some(removal) = self.registry.removals.get_mut(target) {
                    removal.objects = removal.objects.and(*objects);
                }
                Ok(())
            }
            RemovalCommand::Recover(survivors) => {
                self.continue_with(now, survivors, effects);
                Ok(())
            }
        };
        done.map_or_else(
            |why| CommandReply::Refused(CommandRejection::Identity(why)),
            |()| CommandReply::Done,
        )
    }

    fn begin_removal(&mut self, target: &str, removal: &Removal) -> Result<(), IdentityRejection> {
        let pending: usize = self.registry.removals.values().map(|other| other.nodes.len()).sum();
        if self.identities.revoked.len() + pending + removal.nodes.len() > MAX_REVOCATIONS {
            return Err(IdentityRejection::TooManyRevocations);
        }
        self.identities.tokens.retain(|_hash, token| Some(&token.terms.region) != removal.region.as_ref());
        self.registry.removals.entry(target.to_owned()).or_insert_with(|| removal.clone());
        Ok(())
    }

    fn finish_removal(
        &mut self,
        now: ApplyTime,
        target: &str,
        effects: &mut Vec<StateEffect>,
    ) -> Result<(), IdentityRejection> {
        let Some(removal) = self.registry.removals.get(target).cloned() else { return Ok(()) };
        let member = removal.nodes.iter().find(|(role, name)| *role == Role::Central && self.is_member(name));
        if let Some((_role, name)) = member {
            return Err(IdentityRejection::Member(name.clone()));
        }
        self.registry.removals.remove(target);
        // A region that is added again must not inherit the drain.
        if let Some(region) = &removal.region {
            let regions = Arc::make_mut(&mut self.regions);
            let site = regions.ids.region(region);
            regions.orders.retain(|ordered| Some(ordered) != site);
            regions.placement.goals.remove(region);
            regions.stamp = now.stamp;
        }
        self.forget_nodes(now, &removal.nodes, effects);
        Ok(())
    }

    /// Begins an era as a restore does, but keeps the tokens, and awaits only the surviving edges.
    fn continue_with(&mut self, now: ApplyTime, survivors: &Survivors, effects: &mut Vec<StateEffect>) {
        let lost: Vec<&str> = survivors.lost.iter().map(|(_role, name)| name.as_str()).collect();
        let note = format!("recover from the loss of {}", lost.join(", "));
        let previous = Era(survivors.era.0.saturating_sub(1));
        let stamp = self.begin_era(now.stamp.revision, now.at, previous, (RECOVERY_AUTHOR, note), true);
        let now = ApplyTime { stamp, ..now };
        effects.push(StateEffect::EraRaised(stamp));
        self.ledger.set_restored(survivors.era);
        self.ledger.await_only(&survivors.edges);
        // The survivors may be the ones that were to leave.
        self.registry.removals.clear();
        // Lost members must not rejoin under their IDs.
        self.registry
            .joined
            .extend(self.registry.members.keys().filter(|id| !survivors.members.contains_key(id)));
        self.set_members(now, &survivors.members, effects);
        self.forget_nodes(now, &survivors.lost, effects);
        if let Some(heir) = &survivors.heir {
            let lost: Vec<Name> = survivors.lost.iter().map(|(_role, name)| name.clone()).collect();
            self.inherit(now, &lost, heir, effects);
        }
    }

    /// Revokes nodes that are no members, unlists them, and reserves their credit. A full list of names or of revocations
    /// prevents none of the rest.
    fn forget_nodes(&mut self, now: ApplyTime, nodes: &NodeSet, effects: &mut Vec<StateEffect>) {
        for (role, name) in nodes {
            let _is_revoked = self.revoke_identity(now.at, *role, name).is_ok();
            if *role != Role::Edge {
                continue;
            }
            self.ledger.expire(name);
            self.ledger.stop_awaiting(name);
            if let Some(edge) = self.registry.edges.remove(name) {
                effects.push(StateEffect::Lost { edge: name.clone(), boot: edge.boot });
                let _is_released = self.release_registered(now.at, name, edge.region).is_ok();
            }
        }
        self.renumber(now);
        self.nodes_changed(now, effects);
    }
}
