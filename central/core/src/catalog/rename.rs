//! Replaces a region's name in configured objects.

use std::sync::Arc;

use base::RegionName;
use serde::{Deserialize, Serialize};
use wire::catalog::guardrail::{GuardEndpoint, GuardrailKind};
use wire::catalog::{Catalog, CatalogObject, Change, Model, ObjectId, Residency, Tenant};

/// A region's old and new name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionRename {
    pub from: RegionName,
    pub to: RegionName,
}

impl RegionRename {
    /// `catalog` with the new name in every object.
    pub(crate) fn applied_to(&self, catalog: &Catalog) -> Catalog {
        let mut next = catalog.clone();
        for old in catalog.objects() {
            let mut new = old.clone();
            self.rewrite(&mut new);
            if new != old {
                let owner = Change::set_owner(new.id(), catalog.owner(&old.id()));
                next.apply(Change::Remove(old.id()));
                next.apply(Change::Put(new));
                next.apply(owner);
            }
        }
        next
    }

    pub(crate) fn rewrite_change(&self, change: &mut Change) {
        match change {
            Change::Put(object) => self.rewrite(object),
            Change::Remove(id) | Change::SetOwner((id, _)) => {
                if let ObjectId::Region(name) = id {
                    self.rewrite_name(name);
                }
            }
        }
    }

    pub(crate) fn rewrite(&self, object: &mut CatalogObject) {
        match object {
            CatalogObject::Tenant(tenant) => self.rewrite_tenant(tenant),
            CatalogObject::Model(model) => self.rewrite_model(model),
            CatalogObject::Region(region) => self.rewrite_name(&mut region.name),
            CatalogObject::Provider(provider) => {
                if let Some(region) = &mut provider.region {
                    self.rewrite_name(region);
                }
                self.rewrite_list(&mut provider.direct);
                provider.direct.sort();
            }
            CatalogObject::Guardrail(guardrail) => {
                let GuardrailKind::External(guard) = &mut guardrail.kind else { return };
                for endpoint in &mut Arc::make_mut(guard).endpoints {
                    if let GuardEndpoint::Url { region: Some(region), .. } = endpoint {
                        self.rewrite_name(region);
                    }
                }
            }
            CatalogObject::Integration(integration) => {
                let Some(acme) = &mut Arc::make_mut(integration).acme else { return };
                acme.certificates.iter_mut().for_each(|one| self.rewrite_list(&mut one.regions));
            }
            _without_regions => {}
        }
    }

    pub(crate) fn rewrite_name(&self, name: &mut RegionName) {
        if *name == self.from {
            name.clone_from(&self.to);
        }
    }

    fn rewrite_list(&self, names: &mut Vec<RegionName>) {
        if names.contains(&self.to) {
            names.retain(|name| *name != self.from);
        }
        names.iter_mut().for_each(|name| self.rewrite_name(name));
    }

    fn rewrite_residency(&self, residency: &mut Residency) {
        *residency = residency.renamed(&self.from, &self.to);
    }

    fn rewrite_tenant(&self, tenant: &mut Tenant) {
        let steering = Arc::make_mut(&mut tenant.steering);
        self.rewrite_residency(&mut steering.residency);
        steering.countries.values_mut().for_each(|residency| self.rewrite_residency(residency));
        if let Some(log) = &mut Arc::make_mut(&mut tenant.policy).content_log {
            self.rewrite_list(&mut Arc::make_mut(log).regions);
        }
    }

    fn rewrite_model(&self, model: &mut Model) {
        model.replicas.iter_mut().for_each(|replica| self.rewrite_name(&mut replica.region));
        if let Some(registration) = &mut Arc::make_mut(&mut model.policy).registration {
            registration.tokens.iter_mut().for_each(|token| self.rewrite_list(&mut token.regions));
        }
        if let Some(placement) = &mut Arc::make_mut(&mut model.serving).placement {
            self.rewrite_residency(&mut placement.regions);
            let per_region = &mut Arc::make_mut(&mut placement.controls).per_region;
            if let Some(bounds) = per_region.remove(&self.from) {
                per_region.insert(self.to.clone(), bounds);
            }
        }
    }
}
