//! Applies the joins and departures of machines. A machine is known by its token and its key, so a repeated request finds the first one's
//! result. Neither a machine's name nor a member id is assigned twice.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Feature, Name, NodeId, RegionName, Role, WallMs};
use wire::control::NodeAddr;
use wire::identity::{machine_of_node, node_of_machine};

use super::identities::issue_time;
use super::{ApplyTime, ReplicatedState};
use crate::collect::CollectOrdered as _;
use crate::identities::{
    IdentityCommand, IdentityRejection, JoinRecord, JoiningMember, MAX_MEMBERS, MachineIdentity, MachineJoin,
    MachineRejection, NameRecord, RevokedIdentity, TokenRecord,
};
use crate::removal::Removal;
use crate::{Command, StateEffect};

/// The name of the machine that began the mesh.
pub(super) const FIRST_MACHINE: &str = "serve";

/// The roles of a member's certificates.
const ROLES: [Role; 3] = [Role::Central, Role::Edge, Role::Operator];

impl ReplicatedState {
    /// The identity of a machine that has joined with this request; `None` for a new one that may join at `at`.
    ///
    /// # Errors
    /// The rejection that the join would get.
    pub fn check_machine_join(
        &self,
        at: WallMs,
        join: &MachineJoin,
    ) -> Result<Option<MachineIdentity>, MachineRejection> {
        let token = self.identities.tokens.get(&join.token).ok_or(MachineRejection::UnknownToken)?;
        let region = token.terms.region.clone();
        if !token.terms.is_for_machines {
            return Err(MachineRejection::NodeToken(region));
        }
        if let Some(machine) = self.find_machine(token, join) {
            let is_revoked = nodes_of(&machine.name).any(|node| self.identities.revoked.contains_key(&node));
            if is_revoked || (token.terms.role == Role::Central && machine.member.is_none()) {
                return Err(MachineRejection::Removed(machine.name));
            }
            return Ok(Some(machine));
        }
        if token.is_used_up() {
            return Err(MachineRejection::UsedToken(region));
        }
        if at >= token.expires() {
            return Err(MachineRejection::ExpiredToken(region));
        }
        let members = self.registry.members.len() + self.identities.machines.joining.len();
        if token.terms.role == Role::Central && members >= MAX_MEMBERS {
            return Err(MachineRejection::TooManyMembers(region));
        }
        Ok(None)
    }

    /// Returns whether the leader has a new member to add.
    pub(super) fn join_machine(&mut self, at: WallMs, join: &MachineJoin) -> Result<bool, IdentityRejection> {
        if let Some(known) = self.check_machine_join(at, join)? {
            if let Some(joining) = known.member.and_then(|id| self.identities.machines.joining.get_mut(&id)) {
                joining.host.clone_from(&join.host);
            }
            return Ok(false);
        }
        // The copy leaves the state unchanged if a name cannot be recorded.
        let mut identities = self.identities.clone();
        let token = identities.tokens.get_mut(&join.token).ok_or(MachineRejection::UnknownToken)?;
        token.used = token.used.saturating_add(1);
        let is_member = token.terms.role == Role::Central;
        let region = token.terms.region.clone();
        let (number, machine) = self.next_machine(&region).ok_or(IdentityRejection::TooManyNames)?;
        identities.machines.last_numbers.insert(region.clone(), number);
        let joined = Some(JoinRecord { token: join.token, key: join.key, issued: issue_time(at, None) });
        for (role, name) in nodes_of(&machine).filter(|(role, _name)| is_member || *role == Role::Edge) {
            identities
                .record_name(&name, NameRecord { role, region: region.clone(), joined, released: None })?;
        }
        self.identities = identities;
        if let Some(name) = node_of_machine(&machine, Role::Central).filter(|_name| is_member) {
            self.expect_member(JoiningMember { name, region, host: join.host.clone(), since: at });
        }
        Ok(is_member)
    }

    /// Assigns an id to a central node, which the leader then adds.
    fn expect_member(&mut self, member: JoiningMember) {
        let registry = &self.registry;
        let machines = &mut self.identities.machines;
        let is_used =
            |id| registry.members.contains_key(&NodeId(id)) || registry.joined.contains(&NodeId(id));
        machines.last_id += 1;
        while is_used(machines.last_id) {
            machines.last_id += 1;
        }
        if registry.members.len() == 1 {
            machines.managed.extend(registry.members.values().map(|first| first.name.clone()));
        }
        machines.managed.insert(member.name.clone());
        machines.joining.insert(NodeId(machines.last_id), member);
    }

    /// Forgets a revoked central node. If that cancels a join, the machine also loses its admin's certificate.
    pub(super) fn forget_machine_member(&mut self, at: WallMs, central: &Name) {
        let machines = &mut self.identities.machines;
        let was_joining = machines.joining.values().any(|joining| joining.name == *central);
        machines.joining.retain(|_id, joining| joining.name != *central);
        machines.managed.remove(central);
        let machine = machine_of_node(central, Role::Central).filter(|_machine| was_joining);
        if let Some(operator) = machine.and_then(|machine| node_of_machine(&machine, Role::Operator)) {
            // This fails only if the list of revocations is full.
            drop(self.revoke_identity(at, Role::Operator, &operator));
        }
    }

    /// Whether `machine` has an operator's certificate, and a central node that is a member or is joining.
    pub(super) fn has_machine(&self, machine: &Name) -> bool {
        let Some(central) = node_of_machine(machine, Role::Central) else { return false };
        let is_joining = self.identities.machines.joining.values().any(|joining| joining.name == central);
        self.is_machine(machine) && (is_joining || self.is_member(&central))
    }

    /// Whether a machine has or had this name. A separate node can be named like the node of a machine.
    fn is_machine(&self, name: &Name) -> bool {
        let is_numbered = |(region, last): (&RegionName, &u32)| {
            let number = name.as_str().strip_prefix(region.as_str()).and_then(|rest| rest.strip_prefix('-'));
            number.and_then(|number| number.parse::<u32>().ok()).is_some_and(|number| number <= *last)
        };
        let has_joined = |(_role, node): (Role, Name)| {
            self.identities.names.get(&node).is_some_and(|record| record.joined.is_some())
        };
        name.as_str() == FIRST_MACHINE
            || (self.identities.machines.last_numbers.iter().any(is_numbered)
                && nodes_of(name).any(has_joined))
    }

    /// Removes the rest of each machine of which `command` has taken one node away. An edge that deregisters by itself
    /// is not `is_requested`, and may return.
    pub(super) fn retire_machines(
        &mut self,
        now: ApplyTime,
        command: &Command,
        is_requested: bool,
        effects: &mut Vec<StateEffect>,
    ) {
        let mut machines: Vec<Name> = match command {
            Command::SetMembers(_) => {
                self.sources.machines.iter().filter(|machine| !self.has_machine(machine)).cloned().collect()
            }
            Command::Identity(IdentityCommand::Revoke { role, name }) if *role != Role::Operator => {
                Vec::from_iter(machine_of_node(name, *role))
            }
            Command::Identity(IdentityCommand::Deregister { edge, .. } | IdentityCommand::Release(edge))
                if is_requested && !self.registry.edges.contains_key(edge) =>
            {
                self.end_certificates(now, edge, effects);
                Vec::from_iter(machine_of_node(edge, Role::Edge))
            }
            _other => return,
        };
        machines.retain(|machine| self.is_machine(machine));
        for machine in machines {
            let nodes = self.machine_nodes(&machine);
            let is_leaving = self.registry.removals.values().any(|other| !other.nodes.is_disjoint(&nodes));
            let is_own = |name: &Name| nodes.contains(&(Role::Central, name.clone()));
            if is_leaving || self.registry.members.values().all(|member| is_own(&member.name)) {
                continue;
            }
            // The leader's next steps may have to wait for a majority, or for the edge's last calls.
            let operator = node_of_machine(&machine, Role::Operator);
            if operator.is_some_and(|name| {
                self.sources.machines.contains(&machine) && self.end_operator(now.at, &name)
            }) {
                self.nodes_changed(now, effects);
            }
            let edges = nodes.iter().filter(|(role, _name)| *role == Role::Edge).map(|(_role, name)| name);
            let running = edges.filter(|name| self.registry.edges.get(*name).is_some_and(|edge| !edge.left));
            let running_edges = running.cloned().collect_set();
            let removal = Removal { nodes, running_edges, region: None, drained_at: now.at, objects: None };
            self.registry.removals.insert(format!("machine {machine}"), removal);
        }
    }

    /// Revokes the certificates that a deleted edge has. Its name stays free for a replacement with a later one.
    fn end_certificates(&mut self, now: ApplyTime, edge: &Name, effects: &mut Vec<StateEffect>) {
        if self.identities.revocation(Role::Edge, edge).is_none() {
            let joined = self.identities.names.get(edge).and_then(|record| record.joined);
            let from = issue_time(now.at, joined);
            let node = (Role::Edge, edge.clone());
            // Central knows the validity only of the certificates that it has signed.
            let is_signed =
                joined.is_some() && self.identities.revoked.get(&node).is_none_or(|one| one.until.is_some());
            let issuer = self.identities.issuer.as_ref().filter(|_issuer| is_signed);
            let until = issuer.map(|(terms, _key)| from.plus(Duration::from_secs(terms.validity_s.into())));
            let revoked = RevokedIdentity { at: now.at, readmitted: Some(from), until };
            self.identities.revoked.insert(node, revoked);
            self.nodes_changed(now, effects);
        }
    }

    /// Begins the removal, and so the revocation, of each separate central node that is not among the next `members`.
    pub(super) fn retire_members(&mut self, at: WallMs, members: &BTreeMap<NodeId, NodeAddr>) {
        if !self.supports(Feature::CredentialSources) {
            return;
        }
        for name in self.registry.members.values().map(|member| member.name.clone()).collect_set() {
            let node = (Role::Central, name.clone());
            if members.values().any(|member| member.name == name)
                || machine_of_node(&name, Role::Central).is_some_and(|machine| self.is_machine(&machine))
                || self.registry.removals.values().any(|other| other.nodes.contains(&node))
            {
                continue;
            }
            let removal = Removal {
                nodes: [node].into(),
                running_edges: BTreeSet::new(),
                region: None,
                drained_at: at,
                objects: None,
            };
            self.registry.removals.insert(format!("machine {name}"), removal);
        }
    }

    fn find_machine(&self, token: &TokenRecord, join: &MachineJoin) -> Option<MachineIdentity> {
        let role = token.terms.role;
        self.identities.names.iter().filter(|(_node, record)| record.role == role).find_map(
            |(node, record)| {
                let joined =
                    record.joined.filter(|joined| joined.token == join.token && joined.key == join.key)?;
                Some(MachineIdentity {
                    name: machine_of_node(node, role)?,
                    region: record.region.clone(),
                    member: self.assigned_id(node, &record.region).filter(|_id| role == Role::Central),
                    issued: joined.issued,
                })
            },
        )
    }

    /// The id of a central node that is a member or is joining.
    fn assigned_id(&self, node: &Name, region: &RegionName) -> Option<NodeId> {
        let members = self.registry.members.iter().map(|(id, one)| (*id, (&one.name, &one.region)));
        let joining =
            self.identities.machines.joining.iter().map(|(id, one)| (*id, (&one.name, &one.region)));
        members.chain(joining).find_map(|(id, identity)| (identity == (node, region)).then_some(id))
    }

    /// The next number and name under which no node is known.
    fn next_machine(&self, region: &RegionName) -> Option<(u32, Name)> {
        let is_known = |(role, node): (Role, Name)| {
            self.is_member(&node)
                || self.registry.edges.contains_key(&node)
                || self.identities.names.contains_key(&node)
                || self.sources.operators.contains_key(&node)
                || self.identities.revoked.contains_key(&(role, node))
        };
        let last = self.identities.machines.last_numbers.get(region).copied().unwrap_or(0);
        (last.checked_add(1)?..=u32::MAX)
            .map_while(|number| Some((number, format!("{region}-{number}").parse::<Name>().ok()?)))
            .find(|(_number, machine)| !nodes_of(machine).any(is_known))
    }
}

fn nodes_of(machine: &Name) -> impl Iterator<Item = (Role, Name)> {
    ROLES.into_iter().filter_map(move |role| Some((role, node_of_machine(machine, role)?)))
}
