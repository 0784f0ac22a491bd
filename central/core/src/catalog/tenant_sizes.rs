//! The number and the size of each tenant's apps, keys, budgets and role bindings, which its quota limits.

use base::{SharedMap, TenantName};
use serde::Serialize;
use wire::catalog::Catalog;
use wire::codec;

use crate::access::tenant_of_budget;

/// The objects of one tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TenantSize {
    pub(crate) objects: usize,
    /// As [`codec::decoded_size`] counts them.
    pub(crate) bytes: usize,
}

/// The size of every tenant that has objects. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TenantSizes(SharedMap<TenantName, TenantSize>);

impl TenantSizes {
    pub(crate) fn of(&self, tenant: &TenantName) -> TenantSize {
        self.0.get(tenant).copied().unwrap_or_default()
    }

    /// The sizes in `new`, given that these are the sizes in `old`. An unchanged budget must have kept its tenant.
    pub(super) fn updated(&self, old: &Catalog, new: &Catalog) -> Self {
        let mut sizes = self.clone();
        for app in old.apps.diff(&new.apps) {
            sizes.replace(app.old.map(|app| (&app.tenant, app)), app.new.map(|app| (&app.tenant, app)));
        }
        for key in old.keys.diff(&new.keys) {
            sizes.replace(key.old.map(|key| (&key.tenant, key)), key.new.map(|key| (&key.tenant, key)));
        }
        for budget in old.budgets.diff(&new.budgets) {
            sizes.replace(
                budget.old.and_then(|budget| Some((tenant_of_budget(old, budget)?, budget))),
                budget.new.and_then(|budget| Some((tenant_of_budget(new, budget)?, budget))),
            );
        }
        for binding in old.role_bindings.diff(&new.role_bindings) {
            sizes.replace(
                binding.old.and_then(|binding| Some((binding.tenant.as_ref()?, binding))),
                binding.new.and_then(|binding| Some((binding.tenant.as_ref()?, binding))),
            );
        }
        sizes
    }

    fn replace<T: Serialize>(&mut self, old: Option<(&TenantName, &T)>, new: Option<(&TenantName, &T)>) {
        if let Some((tenant, object)) = old {
            self.adjust(tenant, codec::decoded_size(object), usize::saturating_sub);
        }
        if let Some((tenant, object)) = new {
            self.adjust(tenant, codec::decoded_size(object), usize::saturating_add);
        }
    }

    fn adjust(&mut self, tenant: &TenantName, bytes: usize, operation: fn(usize, usize) -> usize) {
        let before = self.of(tenant);
        let after =
            TenantSize { objects: operation(before.objects, 1), bytes: operation(before.bytes, bytes) };
        if after.objects == 0 {
            self.0.remove(tenant);
        } else {
            self.0.insert(tenant.clone(), after);
        }
    }
}
