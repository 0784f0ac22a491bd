//! The names of each tenant's keys and budgets, so that listing them does not pass over those of other tenants.

use base::{Name, SharedMap, TenantName};
use wire::catalog::Catalog;

use crate::access::tenant_of_budget;

/// Sorted names by tenant. A tenant without names has no entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NamesByTenant(SharedMap<TenantName, SharedMap<Name, ()>>);

impl NamesByTenant {
    /// The number of names that `tenant` has.
    pub(super) fn count(&self, tenant: &TenantName) -> usize {
        self.0.get(tenant).map_or(0, SharedMap::len)
    }

    /// The values in `map` that belong to `tenant`, from the name `first` on.
    pub(super) fn values<'a, V>(
        &'a self,
        map: &'a SharedMap<Name, V>,
        tenant: &TenantName,
        first: &str,
    ) -> impl Iterator<Item = &'a V> + use<'a, V> {
        let names = self.0.get(tenant).map(|names| names.iter_from(first));
        names.into_iter().flatten().filter_map(|(name, ())| map.get(name))
    }

    fn reassign(&mut self, name: &Name, old: Option<&TenantName>, new: Option<&TenantName>) {
        if old == new {
            return;
        }
        if let Some(tenant) = old
            && let Some(names) = self.0.get_mut(tenant)
        {
            names.remove(name);
            if names.is_empty() {
                self.0.remove(tenant);
            }
        }
        let Some(tenant) = new else { return };
        match self.0.get_mut(tenant) {
            Some(names) => names.extend([(name.clone(), ())]),
            None => self.0.extend([(tenant.clone(), SharedMap::from([(name.clone(), ())]))]),
        }
    }
}

/// The keys and budgets of every tenant. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TenantIndex {
    pub(super) keys: NamesByTenant,
    pub(super) budgets: NamesByTenant,
}

impl TenantIndex {
    /// The index of `new`, given that this is the index of `old`. An unchanged budget must have kept its tenant.
    pub(super) fn updated(&self, old: &Catalog, new: &Catalog) -> Self {
        let mut index = self.clone();
        for key in old.keys.diff(&new.keys) {
            index.keys.reassign(key.key, key.old.map(|key| &key.tenant), key.new.map(|key| &key.tenant));
        }
        for budget in old.budgets.diff(&new.budgets) {
            let before = budget.old.and_then(|budget| tenant_of_budget(old, budget));
            let after = budget.new.and_then(|budget| tenant_of_budget(new, budget));
            index.budgets.reassign(budget.key, before, after);
        }
        index
    }
}
