//! The parts of the configuration that a rollback keeps, so that it gives back no access that was withdrawn and no
//! number that was used.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Name;
use wire::catalog::{BudgetScope, Catalog, CatalogObject, Change, Key, ObjectId, PersonalKeys};

use crate::EpochHistory;
use crate::catalog::{CatalogProblem, IndexedCatalog};
use crate::collect::CollectOrdered as _;
use crate::plan::revert::copy_object;

/// Gives `old`, the content of an earlier epoch, the current issuers, role bindings, trust in client certificates,
/// people of personal keys, cache generations and tool approvals, the later versions of each prompt that it has, and the newest secret of each
/// key. A key whose name has passed to another tenant comes back revoked. Returns the keys whose secrets were replaced.
pub fn keep_withdrawn(old: &mut Catalog, current: &Catalog, history: &EpochHistory) -> Vec<Name> {
    for change in old.changes_to(current) {
        if matches!(change.id(), ObjectId::Issuer(_) | ObjectId::RoleBinding(_)) {
            old.apply(change);
        }
    }
    crate::cache_purge::carry_over(old, current);
    crate::tool_approvals::carry_over(old, current);
    crate::plan::content::keep_newest_versions(old, current);
    for tenant in current.tenants.values() {
        let trust = &tenant.policy.certificates;
        if old.tenants.get(&tenant.name).is_some_and(|old| old.policy.certificates != *trust)
            && let Some(old) = old.tenants.get_mut(&tenant.name)
        {
            Arc::make_mut(&mut old.policy).certificates.clone_from(trust);
        }
    }
    for app in current.apps.values() {
        if let Some(terms) = &app.personal_keys
            && let Some(old) = old.apps.get_mut(&(app.tenant.clone(), app.name.clone()))
            && let Some(restored) = &mut old.personal_keys
        {
            let models = restored.models.clone();
            *restored = Arc::new(PersonalKeys {
                models,
                lifetime_s: restored.lifetime_s,
                ..PersonalKeys::clone(terms)
            });
        }
    }
    let mut last_versions: BTreeMap<&Name, &Key> = BTreeMap::new();
    for change in history.previous_versions(old.epoch) {
        if let Change::Put(CatalogObject::Key(key)) = change {
            last_versions.insert(&key.name, key);
        }
    }
    let mut replaced = Vec::new();
    for (name, last) in last_versions {
        let newest = current.keys.get(name).unwrap_or(last);
        let is_replaced = old.keys.get(name).is_some_and(|key| key.hash != newest.hash && !key.revoked);
        if is_replaced && let Some(key) = old.keys.get_mut(name) {
            if key.tenant == newest.tenant {
                (key.hash, key.lifecycle) = (newest.hash, newest.lifecycle.clone());
            } else {
                key.revoked = true;
            }
            replaced.push(name.clone());
        }
    }
    replaced
}

/// Gives `old` the tenants and apps that minted keys need and it lacks, with everything of theirs, so that those keys keep
/// working within their budgets. Returns the number of such tenants.
pub fn keep_minted_owners(old: &mut Catalog, current: &Catalog) -> usize {
    let minted = current.keys.values().filter(|key| current.is_minted(&ObjectId::Key(key.name.clone())));
    let mut apps = minted.map(|key| (key.tenant.clone(), key.app.clone())).collect_set();
    apps.retain(|app| !old.apps.contains_key(app));
    let tenants = apps.iter().map(|(tenant, _app)| tenant).filter(|name| !old.tenants.contains_key(*name));
    let tenants = tenants.collect_set();
    for change in old.changes_to(current) {
        let Change::Put(object) = change else { continue };
        let is_of_app = match &object {
            CatalogObject::App(app) => apps.contains(&(app.tenant.clone(), app.name.clone())),
            CatalogObject::Budget(budget) => matches!(
                &budget.scope,
                BudgetScope::App(tenant, app) | BudgetScope::EachUser(tenant, Some(app))
                    if apps.contains(&(tenant.clone(), app.clone()))
            ),
            _other => false,
        };
        if is_of_app || super::tenant_of(current, &object).is_some_and(|tenant| tenants.contains(tenant)) {
            copy_object(old, current, &object.id());
        }
    }
    tenants.len()
}

/// The problems that [`keep_withdrawn`] can leave in `next`: kept objects that refer to one that the rollback removes.
pub fn rollback_errors(next: &IndexedCatalog) -> Vec<String> {
    let is_kept = |problem: &&CatalogProblem| match &problem.object {
        ObjectId::Issuer(_) | ObjectId::RoleBinding(_) => true,
        ObjectId::Key(_) => matches!(problem.field.as_str(), "secret" | "certificate"),
        _other => false,
    };
    let error = |problem: &CatalogProblem| {
        format!(
            "{problem} (a rollback keeps secrets, issuers and role bindings, so change this object first)"
        )
    };
    next.problems().iter().filter(is_kept).map(error).collect()
}
