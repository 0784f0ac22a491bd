//! The grace period of content that a change of configuration leaves without its tenant, its app or its settings.
//!
//! Files name no generation, so a name that returns to them may be the former owner's or someone else's. It is the former
//! owner's if it comes with a credential that it had, because whoever holds that could read the content before.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Epoch, KeyHash, SharedMap, TenantId, TenantName, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::{Budget, Catalog, ObjectId, Tenant};

use crate::access::tenant_of_budget;

/// The time for which edges keep such content.
pub const GRACE_PERIOD: Duration = Duration::from_hours(7 * 24);

/// Ends grace periods early.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Erasure {
    /// Those that began with this epoch, which an operator's deletion made.
    Deletion(Epoch),
    /// Those of all tenants of this name.
    Tenant(TenantName),
}

/// The grace periods. Each change of configuration drops those that have ended. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// The former holders of the names of tenants and apps.
    departed: SharedMap<ObjectId, Vec<Departure>>,
    /// The end of the period for content that a tenant's present settings exclude.
    changed: SharedMap<TenantName, WallMs>,
    /// The end of the period for content of any history, and the names that have been erased since it began.
    all: Option<(WallMs, BTreeSet<TenantName>)>,
}

/// A tenant or an app that has left the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Departure {
    generation: u64,
    /// The first epoch without it.
    epoch: Epoch,
    until: WallMs,
    credentials: BTreeSet<Credential>,
    /// A tenant's budgets, whose ids hold its spending.
    budgets: Vec<Budget>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Credential {
    Key(KeyHash),
    /// The tokens of the issuer at this URL that have these claims.
    Tokens(String, BTreeMap<String, String>),
}

/// A tenant or an app that one configuration has and another lacks.
struct Holder {
    generation: u64,
    credentials: BTreeSet<Credential>,
}

impl Retention {
    /// Whether content of a tenant, present or not, is within its grace period.
    pub fn protects(&self, id: &TenantId, catalog: &Catalog, now: WallMs) -> bool {
        if self.general_period(&id.name).is_some_and(|until| now < until) {
            return true;
        }
        if catalog.has_tenant(id) {
            return self.changed.get(&id.name).is_some_and(|until| now < *until);
        }
        self.departures(&ObjectId::Tenant(id.name.clone()))
            .any(|one| one.generation == id.generation && now < one.until)
    }

    /// Whether a tenant of this name has a grace period.
    pub fn has_tenant(&self, name: &TenantName) -> bool {
        self.changed.contains_key(name)
            || self.departed.contains_key(&ObjectId::Tenant(name.clone()))
            || self.general_period(name).is_some()
    }

    /// Begins every period again, because the state lacks the changes that edges have seen: it was restored, or was at
    /// a level without grace periods.
    pub(crate) fn protect_all(&mut self, now: WallMs) {
        let until = now.plus(GRACE_PERIOD);
        self.all = Some((until, BTreeSet::new()));
        for id in self.departed.clone().keys() {
            self.departed.get_or_insert_default(id).iter_mut().for_each(|one| one.until = until);
        }
    }

    /// Gives the tenants and apps that return with `next` their former generations. Returns those tenants' former budgets.
    pub(crate) fn bring_back(&self, next: &mut Catalog, current: &Catalog, now: WallMs) -> Vec<Budget> {
        if self.departed.is_empty() {
            return Vec::new();
        }
        let added = holders(next, current);
        let former = |id: &ObjectId| {
            let credentials = &added.get(id)?.credentials;
            self.departures(id).rfind(|one| now < one.until && !one.credentials.is_disjoint(credentials))
        };
        let mut budgets = Vec::new();
        for id in added.keys() {
            if let (ObjectId::Tenant(name), Some(tenant)) = (id, former(id)) {
                super::set_generation(next, name, tenant.generation);
                budgets.extend_from_slice(&tenant.budgets);
            } else if let ObjectId::App(tenant, name) = id {
                let left = former(&ObjectId::Tenant(tenant.clone())).map(|tenant| tenant.epoch);
                let with_tenant = self.departures(id).find(|app| Some(app.epoch) == left);
                if let Some(app) = with_tenant.or_else(|| former(id)) {
                    super::apps::set_generation(next, &(tenant.clone(), name.clone()), app.generation);
                }
            }
        }
        budgets
    }

    /// Begins and ends the periods for a change from `old` to `new`.
    pub(crate) fn follow(&mut self, old: &Catalog, new: &Catalog, now: WallMs) {
        let until = now.plus(GRACE_PERIOD);
        for change in old.tenants.diff(&new.tenants) {
            let may_exclude = match (change.old, change.new) {
                (Some(old), Some(new)) => !has_same_storage(old, new),
                (None, Some(new)) => self.protects(&new.id(), old, now),
                (_, None) => false,
            };
            if may_exclude {
                self.changed.insert(change.key.clone(), until);
            }
        }
        let added = holders(new, old);
        self.all.take_if(|(until, _erased)| now >= *until);
        self.changed.retain(|name, until| now < *until && new.tenants.contains_key(name));
        self.end(|id, one| {
            now >= one.until || added.get(id).is_some_and(|back| back.generation == one.generation)
        });
        let mut budgets = BTreeMap::<ObjectId, Vec<Budget>>::new();
        for budget in old.budgets.diff(&new.budgets).filter_map(|budget| budget.old) {
            if let Some(tenant) = tenant_of_budget(old, budget) {
                budgets.entry(ObjectId::Tenant(tenant.clone())).or_default().push(budget.clone());
            }
        }
        for (id, Holder { generation, credentials }) in holders(old, new) {
            let budgets = budgets.remove(&id).unwrap_or_default();
            let departure = Departure { generation, epoch: new.epoch, until, credentials, budgets };
            self.departed.get_or_insert_default(&id).push(departure);
        }
    }

    pub(crate) fn erase(&mut self, erasure: &Erasure) {
        let mut names = Vec::new();
        match erasure {
            Erasure::Deletion(epoch) => {
                for (id, all) in &self.departed {
                    if let ObjectId::Tenant(name) = id {
                        names.extend(all.iter().any(|one| one.epoch == *epoch).then(|| name.clone()));
                    }
                }
                self.end(|_id, one| one.epoch == *epoch);
            }
            Erasure::Tenant(name) => {
                names.push(name.clone());
                self.changed.remove(name);
                self.departed.remove(&ObjectId::Tenant(name.clone()));
            }
        }
        if let Some((_until, erased)) = &mut self.all {
            erased.extend(names);
        }
    }

    fn general_period(&self, name: &TenantName) -> Option<WallMs> {
        self.all.as_ref().and_then(|(until, erased)| (!erased.contains(name)).then_some(*until))
    }

    fn departures(&self, id: &ObjectId) -> std::slice::Iter<'_, Departure> {
        self.departed.get(id).map(Vec::as_slice).unwrap_or_default().iter()
    }

    fn end(&mut self, has_ended: impl Fn(&ObjectId, &Departure) -> bool) {
        for (id, all) in &self.departed.clone() {
            if all.iter().all(|one| has_ended(id, one)) {
                self.departed.remove(id);
            } else if all.iter().any(|one| has_ended(id, one)) {
                self.departed.get_or_insert_default(id).retain(|one| !has_ended(id, one));
            }
        }
    }
}

/// Whether edges keep the same content under both versions of a tenant.
fn has_same_storage(old: &Tenant, new: &Tenant) -> bool {
    old.steering.residency == new.steering.residency
        && old.storage.discards_responses == new.storage.discards_responses
        && old.policy.content_log == new.policy.content_log
}

/// The tenants and apps of `catalog` whose names `other` lacks.
fn holders(catalog: &Catalog, other: &Catalog) -> BTreeMap<ObjectId, Holder> {
    let tenants = catalog.tenants.diff(&other.tenants).filter(|tenant| tenant.new.is_none());
    let tenants = tenants.filter_map(|tenant| tenant.old);
    let tenants = tenants.map(|tenant| (&tenant.name, None, tenant.policy.generation));
    let apps = catalog.apps.diff(&other.apps).filter(|app| app.new.is_none()).filter_map(|app| app.old);
    let mut all = BTreeMap::new();
    for (tenant, app, generation) in
        tenants.chain(apps.map(|app| (&app.tenant, Some(&app.name), app.generation)))
    {
        let id = app.map_or_else(
            || ObjectId::Tenant(tenant.clone()),
            |app| ObjectId::App(tenant.clone(), app.clone()),
        );
        let mut credentials = BTreeSet::new();
        for issuer in catalog.issuers.values() {
            let mappings = issuer.clients.iter().filter(|mapping| mapping.tenants.contains(tenant));
            credentials.extend(
                mappings.map(|mapping| Credential::Tokens(issuer.url.clone(), mapping.claims.clone())),
            );
        }
        all.insert(id, Holder { generation, credentials });
    }
    if all.is_empty() {
        return all;
    }
    // A key cannot stay as it is without its app.
    for key in catalog.keys.diff(&other.keys).filter_map(|key| key.old) {
        for id in [ObjectId::Tenant(key.tenant.clone()), ObjectId::App(key.tenant.clone(), key.app.clone())] {
            if let Some(holder) = all.get_mut(&id) {
                holder.credentials.insert(Credential::Key(key.hash));
            }
        }
    }
    all
}
