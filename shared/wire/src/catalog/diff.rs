//! The changes that turn one configuration into another. The cost is proportional to the parts that the two do not share.

use base::{Only, SharedMap};

use super::{Catalog, CatalogObject, Change, ObjectId};
use crate::codec;

/// Takes changes until they reach `size` bytes, as [`codec::decoded_size`] counts them. Empty only when none are left.
pub fn take_part(changes: &mut impl Iterator<Item = Change>, size: usize) -> Vec<Change> {
    let (mut part, mut taken) = (Vec::new(), 0_usize);
    while taken < size
        && let Some(change) = changes.next()
    {
        taken = taken.saturating_add(codec::decoded_size(&change));
        part.push(change);
    }
    part
}

impl Catalog {
    /// The changes from this configuration to `new`, each object at most once: removals first, then new and changed
    /// objects in the order of [`Self::objects`]. Changes of owners follow.
    #[must_use]
    pub fn changes_to(&self, new: &Self) -> Vec<Change> {
        let mut changes = Changes::default();
        changes.add(&self.tenants, &new.tenants, CatalogObject::Tenant);
        changes.add(&self.apps, &new.apps, CatalogObject::App);
        changes.add(&self.keys, &new.keys, CatalogObject::Key);
        changes.add(&self.providers, &new.providers, CatalogObject::from);
        changes.add(&self.models, &new.models, CatalogObject::from);
        changes.add(&self.groups, &new.groups, CatalogObject::Group);
        changes.add(&self.routes, &new.routes, CatalogObject::Route);
        changes.add(&self.budgets, &new.budgets, CatalogObject::Budget);
        changes.add(&self.issuers.0, &new.issuers.0, |issuer| CatalogObject::Issuer(Only(issuer)));
        changes.add(&self.role_bindings.0, &new.role_bindings.0, |one| CatalogObject::RoleBinding(Only(one)));
        changes.add(&self.regions.0, &new.regions.0, |region| CatalogObject::Region(Only(region)));
        changes.add(&self.guardrails.0, &new.guardrails.0, |one| CatalogObject::Guardrail(Only(one)));
        changes.add(&self.prompts.0, &new.prompts.0, |one| CatalogObject::Prompt(Only(one)));
        let Changes { removals, puts } = changes;
        let owners = self.owner_changes_to(new);
        // The result may be retained, so it has no spare capacity.
        let mut all = Vec::with_capacity(removals.len() + puts.len() + owners.len());
        all.extend(removals.into_iter().map(Change::Remove).chain(puts).chain(owners));
        all
    }

    /// A copy of one object.
    #[must_use]
    pub fn object(&self, id: &ObjectId) -> Option<CatalogObject> {
        match id {
            ObjectId::Tenant(name) => self.tenants.get(name).cloned().map(CatalogObject::Tenant),
            ObjectId::App(tenant, name) => {
                self.apps.get(&(tenant.clone(), name.clone())).cloned().map(CatalogObject::App)
            }
            ObjectId::Key(name) => self.keys.get(name).cloned().map(CatalogObject::Key),
            ObjectId::Provider(name) => self.providers.get(name).cloned().map(CatalogObject::from),
            ObjectId::Model(name) => self.models.get(name).cloned().map(CatalogObject::from),
            ObjectId::Group(name) => self.groups.get(name).cloned().map(CatalogObject::Group),
            ObjectId::Route(name) => self.routes.get(name).cloned().map(CatalogObject::Route),
            ObjectId::Budget(name) => self.budgets.get(name).cloned().map(CatalogObject::Budget),
            ObjectId::Issuer(Only(name)) => {
                self.issuers.get(name).cloned().map(Only).map(CatalogObject::Issuer)
            }
            ObjectId::RoleBinding(Only(name)) => {
                self.role_bindings.get(name).cloned().map(Only).map(CatalogObject::RoleBinding)
            }
            ObjectId::Region(Only(name)) => {
                self.regions.get(name).cloned().map(Only).map(CatalogObject::Region)
            }
            ObjectId::Guardrail(Only(name)) => {
                self.guardrails.get(name).cloned().map(Only).map(CatalogObject::Guardrail)
            }
            ObjectId::Prompt(Only(name)) => {
                self.prompts.get(name).cloned().map(Only).map(CatalogObject::Prompt)
            }
        }
    }

    /// Whether `other` has the same providers, models, groups and routes.
    #[must_use]
    pub fn has_same_serving(&self, other: &Self) -> bool {
        self.providers == other.providers
            && self.models == other.models
            && self.groups == other.groups
            && self.routes == other.routes
    }

    /// The number of objects of all kinds.
    #[must_use]
    pub const fn object_count(&self) -> usize {
        let callers = self.tenants.len() + self.apps.len() + self.keys.len() + self.budgets.len();
        let access = self.issuers.0.len() + self.role_bindings.0.len();
        let serving = self.providers.len() + self.models.len() + self.groups.len() + self.routes.len();
        callers + access + serving + self.regions.0.len() + self.guardrails.0.len() + self.prompts.0.len()
    }
}

/// The removals and puts collected while two configurations are compared.
#[derive(Default)]
struct Changes {
    removals: Vec<ObjectId>,
    puts: Vec<Change>,
}

impl Changes {
    fn add<K: Ord, V: Clone + PartialEq>(
        &mut self,
        old: &SharedMap<K, V>,
        new: &SharedMap<K, V>,
        object: fn(V) -> CatalogObject,
    ) {
        for difference in old.diff(new) {
            match (difference.old, difference.new) {
                (_old, Some(new)) => self.puts.push(Change::Put(object(new.clone()))),
                (Some(old), None) => self.removals.push(object(old.clone()).id()),
                (None, None) => {}
            }
        }
    }
}
