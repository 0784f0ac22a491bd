//! The access that files take away, as a change of its own for when the files cannot be applied whole.
//!
//! It adds no object but guardrails, and deletes none. A tenant, app or key that the files dropped is only blocked, by a field that
//! they overwrite if it returns to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{KeyHash, WallMs};
use wire::catalog::issuer::{ClientMapping, Issuer};
use wire::catalog::{Catalog, CatalogObject, Change, Key, ObjectId, Owner, RoleBinding, Tenant};

use super::narrowing::{self, NO_ADDRESS};
use super::{Grants, Principal, safeguards};
use crate::catalog::{IndexedCatalog, is_allowable_name, references};
use crate::collect::CollectOrdered as _;
use crate::yaml::{ParsedConfig, RevokedSecrets};

/// The state against which files' revocations are planned.
#[derive(Clone, Copy, Debug)]
pub struct RevocationContext<'a> {
    pub current: &'a IndexedCatalog,
    /// The objects that the files defined when they were last applied, such as `key ci`.
    pub previous: &'a BTreeSet<String>,
    /// The admin who applies the files, and who keeps that role.
    pub author: &'a Principal,
    /// The machines whose certificates are admins unless a binding names them.
    pub machines: &'a BTreeSet<base::Name>,
    /// The format level of the mesh.
    pub level: u16,
    pub now: WallMs,
}

/// The valid changes that take away the access which `parsed` does not give. `is_allowed` is the node's own check
/// of an object.
pub fn revocations(
    context: RevocationContext<'_>,
    parsed: ParsedConfig,
    revoked: &dyn RevokedSecrets,
    is_allowed: &dyn Fn(&CatalogObject) -> bool,
) -> Vec<Change> {
    let RevocationContext { current, author, level, .. } = context;
    let files = FileObjects::new(context, parsed);
    // An object gets the first of its versions that is valid: a list may name a model that only the files have.
    let mut versions = BTreeMap::new();
    let is_possible = |new: &CatalogObject| {
        is_allowed(new) && wire::codec::required_level(new).is_ok_and(|needed| needed <= level)
    };
    for old in current.objects() {
        let mut own = files.versions_of(&old, revoked);
        own.dedup();
        own.retain(|new| *new != old && is_possible(new));
        if !own.is_empty() {
            versions.insert(old.id(), own);
        }
    }
    versions.extend(files.new_guardrails().filter(is_possible).map(|new| (new.id(), vec![new])));
    loop {
        let changes: Vec<_> = versions.values().filter_map(|own| own.first().map(change_to)).collect();
        let next = current.successor(crate::keys::applied(current, &changes));
        let mut invalid = next.problems().iter().map(|problem| problem.object.clone()).collect_set();
        if !Grants::of(author, &next).is_mesh_admin() {
            let own = current.role_bindings.values().filter(|binding| author.is_named_by(binding));
            invalid.extend(own.map(|binding| ObjectId::RoleBinding(binding.name.clone())));
        }
        if invalid.is_empty() {
            return with_inherited_audiences(current, changes, level);
        }
        let before = versions.len();
        if invalid.iter().any(|id| versions.contains_key(id)) {
            versions.retain(|id, own| {
                own.drain(..usize::from(invalid.contains(id)));
                !own.is_empty()
            });
        } else {
            // Only a narrower audience makes another object invalid.
            versions.retain(|id, _own| !matches!(references::target(id), ObjectId::Model(_)));
            if versions.len() == before {
                return changes;
            }
        }
    }
}

/// Adds the models that follow a narrower wildcard, if that leaves the configuration valid.
fn with_inherited_audiences(current: &IndexedCatalog, mut changes: Vec<Change>, level: u16) -> Vec<Change> {
    let narrowed = crate::keys::applied(current, &changes);
    let mut next = narrowed.clone();
    crate::plan::inherit_audiences(&mut next, current, |_id| false, level);
    let following = narrowed.changes_to(&next);
    if !following.is_empty() && current.successor(next).problems().is_empty() {
        changes.extend(following);
    }
    changes
}

/// Whether the files have dropped the tenant, and it is blocked until it can be deleted.
pub(super) fn is_blocked(tenant: &Tenant) -> bool {
    tenant.policy.caller.allowed_ips == [NO_ADDRESS]
}

fn change_to(object: &CatalogObject) -> Change {
    match object {
        CatalogObject::RoleBinding(RoleBinding {
            groups, subjects, certificates, tokens, claims, ..
        }) if groups.is_empty()
            && subjects.is_empty()
            && certificates.is_empty()
            && tokens.is_empty()
            && claims.is_empty() =>
        {
            Change::Remove(object.id())
        }
        _other => Change::Put(object.clone()),
    }
}

/// The objects that files define, and those that they have dropped.
struct FileObjects<'a> {
    context: RevocationContext<'a>,
    wanted: Catalog,
    keys_by_secret: BTreeMap<KeyHash, Key>,
    dropped: BTreeSet<ObjectId>,
}

impl<'a> FileObjects<'a> {
    fn new(context: RevocationContext<'a>, parsed: ParsedConfig) -> Self {
        let current = context.current;
        let mut wanted = Catalog::default();
        parsed.objects.into_iter().for_each(|object| wanted.apply(Change::Put(object)));
        let keys_by_secret = wanted.keys.values().map(|key| (key.hash, key.clone())).collect_map();
        let is_dropped = |id: &ObjectId| {
            current.owner(id) == Owner::Files
                && wanted.object(id).is_none()
                && !parsed.implied.contains(id)
                && context.previous.contains(&id.to_string())
        };
        let mut dropped = current.objects().map(|object| object.id()).filter(is_dropped).collect_set();
        // Files that are empty, or that still name what they lack, may be cut short.
        let referrers = references::referrers(&wanted, dropped.iter().cloned());
        let is_named =
            |(id, by): (&ObjectId, &BTreeSet<_>)| !by.is_empty() && !matches!(id, ObjectId::Model(_));
        if !parsed.empty_files.is_empty() || referrers.iter().any(is_named) {
            dropped.clear();
        }
        // A tenant or app whose keys stay in the files is being renamed.
        let stays = |key: &&Key| keys_by_secret.get(&key.hash).is_some_and(|key| !key.revoked);
        for key in current.keys.values().filter(stays) {
            dropped.remove(&ObjectId::Tenant(key.tenant.clone()));
            dropped.remove(&ObjectId::App(key.tenant.clone(), key.app.clone()));
        }
        Self { context, wanted, keys_by_secret, dropped }
    }

    /// The versions that could replace `old`, the most restricted first.
    fn versions_of(&self, old: &CatalogObject, revoked: &dyn RevokedSecrets) -> Vec<CatalogObject> {
        let Some(wanted) = self.counterpart(old) else {
            return Vec::from_iter(self.dropped.contains(&old.id()).then(|| self.blocked(old.clone())));
        };
        let mut ended = old.clone();
        match (&mut ended, &wanted) {
            (CatalogObject::Key(own), CatalogObject::Key(wanted)) => {
                narrowing::end_key(own, wanted);
                if own.hash != wanted.hash && !own.revoked {
                    self.replace_secret(own, wanted, revoked);
                }
            }
            (CatalogObject::Tenant(own), CatalogObject::Tenant(wanted))
                if own.policy.certificates.is_some() =>
            {
                Arc::make_mut(&mut own.policy).certificates.clone_from(&wanted.policy.certificates);
            }
            (CatalogObject::Issuer(own), CatalogObject::Issuer(wanted)) => {
                return issuers(self.context.current, own, wanted);
            }
            (CatalogObject::RoleBinding(own), CatalogObject::RoleBinding(wanted)) => {
                narrowing::members(own, wanted);
                own.certificates
                    .retain(|name| wanted.certificates.contains(name) || self.needs_binding(name));
                (own.role, own.tenant) = (wanted.role, wanted.tenant.clone());
                let fallback = (ended != *old).then(|| self.blocked(old.clone()));
                return [ended].into_iter().chain(fallback).collect();
            }
            _without_credentials => {}
        }
        let wanted = self.without_renamed_models(wanted);
        let narrowed = narrowing::narrowed(&ended, &wanted);
        vec![safeguards::tightened(narrowed.clone(), &wanted), narrowed, ended]
    }

    fn new_guardrails(&self) -> impl Iterator<Item = CatalogObject> {
        let current = &self.context.current.guardrails;
        let added = self.wanted.guardrails.values().filter(|one| !current.contains_key(&one.name));
        added.map(|one| CatalogObject::Guardrail(one.clone()))
    }

    /// The files' version of `old`, also under another name.
    fn counterpart(&self, old: &CatalogObject) -> Option<CatalogObject> {
        let id = old.id();
        let current = self.context.current;
        let renamed = match old {
            CatalogObject::Key(key) => self.keys_by_secret.get(&key.hash).cloned().map(CatalogObject::Key),
            CatalogObject::Issuer(issuer) => {
                let same = self.wanted.issuers.values().find(|other| other.url == issuer.url);
                same.cloned().map(CatalogObject::Issuer)
            }
            _other => None,
        };
        // An object of the API may have only its name in common with one of the files.
        let is_same = |wanted: &CatalogObject| match (old, wanted) {
            _ if current.owner(&id) == Owner::Files => true,
            (CatalogObject::Key(own), CatalogObject::Key(wanted)) => {
                wanted.revoked && own.tenant == wanted.tenant
            }
            _other => super::tenant_of(current, old) == super::tenant_of(&self.wanted, wanted),
        };
        renamed.or_else(|| self.wanted.object(&id).filter(is_same))
    }

    /// Ignores an allow-list that names a model which only the files have: its caller would be left without any.
    fn without_renamed_models(&self, mut wanted: CatalogObject) -> CatalogObject {
        let is_new = |name: &base::ModelName| !is_allowable_name(self.context.current, name);
        match &mut wanted {
            CatalogObject::Key(key) if key.models.iter().flatten().any(is_new) => key.models = None,
            CatalogObject::Tenant(tenant) if tenant.policy.models.iter().any(is_new) => {
                Arc::make_mut(&mut tenant.policy).models.clear();
            }
            _other => {}
        }
        wanted
    }

    fn replace_secret(&self, own: &mut Key, wanted: &Key, revoked: &dyn RevokedSecrets) {
        let is_usable = (&own.tenant, &own.app) == (&wanted.tenant, &wanted.app)
            && self.keys_by_secret.get(&wanted.hash) == Some(wanted)
            && !revoked.is_revoked(&wanted.hash)
            && !self.context.current.has_secret(&wanted.hash);
        if is_usable {
            (own.hash, own.lifecycle) = (wanted.hash, wanted.lifecycle.clone());
        } else {
            self.expire(own);
        }
    }

    fn expire(&self, key: &mut Key) {
        if !key.revoked && key.expires().is_none_or(|end| end > self.context.now) {
            // Not the present, because edges judge an expiry by their own clocks.
            key.edit_lifecycle(|lifecycle| lifecycle.expires = Some(WallMs::default()));
        }
    }

    /// Whether a certificate could be an admin without its binding.
    fn needs_binding(&self, certificate: &base::Name) -> bool {
        !base::Feature::CredentialSources.exists_at(self.context.level)
            || wire::identity::machine_of_node(certificate, base::Role::Operator)
                .is_some_and(|machine| self.context.machines.contains(&machine))
    }

    fn blocked(&self, mut object: CatalogObject) -> CatalogObject {
        match &mut object {
            CatalogObject::Key(key) => self.expire(key),
            CatalogObject::App(app) => {
                Arc::make_mut(app.policy.get_or_insert_default()).allowed_ips = vec![NO_ADDRESS];
            }
            CatalogObject::Tenant(tenant) => {
                Arc::make_mut(&mut tenant.policy).caller.allowed_ips = vec![NO_ADDRESS];
            }
            CatalogObject::Issuer(issuer) => (issuer.clients, issuer.sign_in) = (Arc::default(), None),
            CatalogObject::RoleBinding(binding) => {
                (binding.groups, binding.subjects, binding.tokens) = (Vec::new(), Vec::new(), Vec::new());
                binding.claims.clear();
                binding.certificates.retain(|name| self.needs_binding(name));
            }
            _without_credentials => {}
        }
        object
    }
}

/// The issuer as the files trust it, without their new mappings and tenants; and then with only their deny list.
fn issuers(current: &Catalog, own: &Issuer, wanted: &Issuer) -> Vec<CatalogObject> {
    let kept = |mapping: &ClientMapping| {
        let named = wanted.clients.iter().find(|other| other.name == mapping.name);
        let other = named.or_else(|| wanted.clients.iter().find(|other| other.claims == mapping.claims))?;
        let tenants = &mapping.tenants & &other.tenants;
        let models = match &other.models {
            Some(listed) if listed.iter().all(|name| is_allowable_name(current, name)) => {
                Some(narrowing::models(mapping.models.as_deref().unwrap_or_default(), listed))
            }
            _wider_or_renamed => mapping.models.clone(),
        };
        (!tenants.is_empty()).then(|| ClientMapping {
            tenants,
            models,
            claims: other.claims.clone(),
            ..mapping.clone()
        })
    };
    let mut sign_in = own.sign_in.as_ref().and_then(|_before| wanted.sign_in.clone());
    if let Some(sign_in) = &mut sign_in {
        // This change carries no new client secret.
        sign_in.is_confidential &=
            own.url == wanted.url && crate::CredentialId::used_by_issuer(own).is_some();
    }
    let trusted = Issuer {
        name: own.name.clone(),
        clients: Arc::new(own.clients.iter().filter_map(kept).collect()),
        sign_in,
        fetched: own.fetched.clone(),
        ..wanted.clone()
    };
    let denying = Issuer { deny: Arc::clone(&wanted.deny), ..own.clone() };
    [trusted, denying].map(CatalogObject::Issuer).into()
}
