//! Follows the reasons why an operator's certificate is an admin without a binding, and writes implied bindings down.

use std::collections::BTreeSet;

use base::{Name, Role, WallMs};
use wire::catalog::{AdminRole, Catalog, CatalogObject, Change, ObjectId, Owner, RoleBinding};
use wire::identity::{machine_of_node, node_of_machine};

use super::ReplicatedState;
use super::machines::FIRST_MACHINE;
use crate::access::sources::{Credential, FirstOperator, MAX_OPERATORS};
use crate::audit::AuditActor;
use crate::collect::CollectOrdered as _;
use crate::identities::RevokedIdentity;

impl ReplicatedState {
    /// Starts to track sources. In a mesh that exists, the certificates that the state names keep their roles.
    pub(super) fn begin_sources(&mut self, at: WallMs, author: Option<&AuditActor>) {
        if self.registry.members.is_empty() {
            self.sources.first_operator = FirstOperator::Awaited;
            return;
        }
        self.sources.implied_until = Some(at);
        let operators = self.identities.names.iter().filter(|(_name, record)| record.role == Role::Operator);
        let mut machines =
            operators.filter_map(|(name, _record)| machine_of_node(name, Role::Operator)).collect_set();
        machines.extend(FIRST_MACHINE.parse().ok().filter(|first| {
            node_of_machine(first, Role::Central)
                .is_some_and(|central| self.identities.revocation(Role::Central, &central).is_some())
        }));
        self.sources.machines = machines;
        let sessions = self.console_sessions.principals().map(ToString::to_string);
        let callers = self.credentials_by_source(at).into_keys().chain(sessions);
        // Only the display of a certificate is a name.
        let names = callers.chain(author.map(|actor| actor.name.clone())).filter_map(|one| one.parse().ok());
        let names: Vec<Name> = names.collect();
        self.identities.confirmed_admins.extend(names);
    }

    /// The credentials from an admin token or a machine that has ended. Earlier levels let replica tokens outlast those,
    /// and an upgrade must not remove their servers.
    pub(super) fn inherited_credentials(&self, at: WallMs) -> Vec<Credential> {
        let machines = self.sources.machines.iter().filter(|machine| !self.has_machine(machine));
        let former = machines.filter_map(|one| node_of_machine(one, Role::Operator)).map(String::from);
        let former = former.collect_set();
        let mut all = self.credentials_by_source(at);
        all.retain(|source, _own| {
            former.contains(source) || (source.starts_with("token:") && !self.is_admin(source, at))
        });
        all.into_values().flatten().collect()
    }

    /// The names of the operators' certificates of the machines that have these central nodes.
    pub fn machine_operators(&self, centrals: &[Name]) -> Vec<String> {
        let machines = centrals.iter().filter_map(|central| machine_of_node(central, Role::Central));
        let known = machines.filter(|machine| self.sources.machines.contains(machine));
        known.filter_map(|machine| node_of_machine(&machine, Role::Operator)).map(String::from).collect()
    }

    /// Revokes the certificates of the machines that have left central, and returns them.
    pub(super) fn follow_machines(&mut self, at: WallMs) -> Vec<Credential> {
        let members = self.registry.members.values().map(|member| &member.name);
        let centrals = members.chain(self.identities.machines.joining.values().map(|member| &member.name));
        let machines = centrals.filter_map(|name| machine_of_node(name, Role::Central));
        let present = machines.filter(|machine| self.has_machine(machine)).collect_set();
        let former = std::mem::replace(&mut self.sources.machines, present.clone());
        let operators = former.difference(&present).filter_map(|one| node_of_machine(one, Role::Operator));
        operators.filter(|name| self.end_operator(at, name)).map(Credential::Certificate).collect()
    }

    /// Revokes an operator's certificates even if the list of revocations is full, and returns whether that is new.
    pub(super) fn end_operator(&mut self, at: WallMs, name: &Name) -> bool {
        self.sources.operators.remove(name);
        let is_new = self.identities.revocation(Role::Operator, name).is_none();
        if is_new {
            let revoked = RevokedIdentity { at, readmitted: None, until: None };
            self.identities.revoked.insert((Role::Operator, name.clone()), revoked);
        }
        is_new
    }

    /// Adds a binding to `next` for each confirmed admin without one, and remembers every name that a binding has.
    pub(super) fn follow_bindings(&mut self, next: &mut Catalog) {
        let bindings = self.catalog.role_bindings.values();
        let mut bound = bindings.flat_map(|binding| binding.certificates.iter().cloned()).collect_set();
        for name in std::mem::take(&mut self.identities.confirmed_admins) {
            let is_of_machine =
                machine_of_node(&name, Role::Operator).is_some_and(|one| self.has_machine(&one));
            let is_first = self.sources.first_operator == FirstOperator::Named(name.clone());
            if is_of_machine || is_first || self.identities.revocation(Role::Operator, &name).is_some() {
                continue;
            }
            // The machine that issued the certificate may be one that a restore has left behind.
            self.sources.operators.insert(name.clone(), BTreeSet::new());
            if bound.insert(name.clone()) {
                bind_admin(next, name);
            }
        }
        let has_other_admin = match &self.sources.first_operator {
            FirstOperator::Awaited => !self.sources.machines.is_empty() || !bound.is_empty(),
            FirstOperator::Named(first) => bound.contains(first),
            FirstOperator::None => false,
        };
        if has_other_admin {
            self.sources.first_operator = FirstOperator::None;
        }
        if self.sources.implied_until.is_some() {
            bound.retain(|name| !self.sources.operators.contains_key(name));
            if self.sources.operators.len() + bound.len() > MAX_OPERATORS {
                self.sources.implied_until = None;
            } else {
                self.sources.operators.extend(bound.into_iter().map(|name| (name, BTreeSet::new())));
            }
        }
    }
}

/// The API owns the binding, so files do not prune it.
fn bind_admin(next: &mut Catalog, certificate: Name) {
    let wanted = format!("certificate-{:.50}", certificate.as_str());
    let Some(name) = crate::keys::free_name(&wanted, |name| next.role_bindings.contains_key(name)) else {
        return;
    };
    let binding = RoleBinding {
        name: name.clone(),
        role: AdminRole::Admin,
        tenant: None,
        issuer: None,
        groups: Vec::new(),
        subjects: Vec::new(),
        certificates: vec![certificate],
        tokens: Vec::new(),
        claims: Default::default(),
    };
    next.apply(Change::Put(CatalogObject::RoleBinding(binding)));
    next.apply(Change::set_owner(ObjectId::RoleBinding(name), Owner::Api));
}
