//! Assigns the generations that tell a tenant from earlier ones of its name.
//!
//! A generation is fixed when the predecessor is deleted, and not when the tenant is created. So a tenant that a restored
//! backup lacks gets its id, and its content at the edges, back when its files are applied again.

pub(crate) mod apps;
pub mod retention;

use std::sync::Arc;

use base::{Revision, SharedMap, TenantId, TenantName, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::{Catalog, ObjectId};

/// One record for each name of which a tenant has been deleted. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedNames(SharedMap<TenantName, UsedName>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct UsedName {
    /// The generation of the name's present or last tenant.
    generation: u64,
    /// The log entry that created that tenant; 0 for the name's first.
    created: Revision,
    /// The generation of the tenant that follows the last deletion.
    next_generation: u64,
}

impl UsedNames {
    /// The log entry from which records that have only this name are those of its present tenant.
    pub fn held_since(&self, name: &str) -> Revision {
        self.0.get(name).map(|used| used.created).unwrap_or_default()
    }

    /// Whether a tenant with this id has left the configuration, rather than being lost by a restore.
    pub fn has_ended(&self, id: &TenantId) -> bool {
        self.0.get(&id.name).is_some_and(|used| id.generation < used.next_generation)
    }

    /// Gives the tenants of `next` their generations: those of `current`, and new ones for new tenants.
    pub(crate) fn assign(&self, next: &mut Catalog, current: &Catalog) {
        carry_over(next, current);
        for added in next.tenants_missing_in(current) {
            set_generation(next, &added.name, self.0.get(&added.name).map_or(0, |used| used.next_generation));
        }
    }

    /// Lets the deleted tenants of the earlier epoch `old` return under their ids, unless others have had their names
    /// since. Returns those ids.
    ///
    /// # Errors
    /// If another tenant has one of the names now, because the earlier one's keys would then reach its content.
    pub(crate) fn restore(&self, old: &mut Catalog, current: &Catalog) -> Result<Vec<TenantId>, String> {
        apps::carry_over(old, current);
        let mut returning = Vec::new();
        for id in old.tenants_missing_in(current) {
            if current.tenants.contains_key(&id.name) {
                return Err(format!(
                    "tenant {} of epoch {} was deleted, and another tenant has its name now; roll back to a later \
                     epoch, or apply the earlier files",
                    id.name, old.epoch
                ));
            }
            match self.0.get(&id.name) {
                Some(used) if used.generation == id.generation => returning.push(id),
                Some(used) => set_generation(old, &id.name, used.next_generation),
                None => {}
            }
        }
        Ok(returning)
    }

    pub(crate) fn record_deletion(&mut self, name: &TenantName, at: WallMs) {
        let used = self.0.get(name).copied().unwrap_or_default();
        let next_generation = at.as_millis().max(used.next_generation.saturating_add(1));
        self.0.insert(name.clone(), UsedName { next_generation, ..used });
    }

    pub(crate) fn record_creation(&mut self, id: &TenantId, at: Revision) {
        if let Some(used) = self.0.get_mut(&id.name).filter(|used| used.generation != id.generation) {
            (used.generation, used.created) = (id.generation, at);
        }
    }
}

/// Gives `next` the generations of the tenants and apps that are in `current`, because files do not know them.
pub(crate) fn carry_over(next: &mut Catalog, current: &Catalog) {
    apps::carry_over(next, current);
    for id in current.tenants_missing_in(next) {
        set_generation(next, &id.name, id.generation);
    }
}

/// The warning of a plan that removes a tenant.
pub(crate) fn removal_warning(id: &ObjectId) -> Option<String> {
    matches!(id, ObjectId::Tenant(_)).then(|| {
        format!(
            "its admin tokens are revoked. A deletion erases its files, batches, stored responses and logs at once; if it \
             only leaves the files or is rolled back, edges keep them for {} days",
            retention::GRACE_PERIOD.as_secs() / 86_400
        )
    })
}

fn set_generation(catalog: &mut Catalog, name: &TenantName, generation: u64) {
    if let Some(tenant) = catalog.tenants.get_mut(name).filter(|one| one.policy.generation != generation) {
        Arc::make_mut(&mut tenant.policy).generation = generation;
    }
}
