//! The restrictions that operators have set on the apps, keys and budgets that the API owns. A tenant's admin may tighten
//! such a restriction, but not loosen it. It ends when an operator removes it.

use std::collections::{BTreeMap, BTreeSet};

use base::{Name, SharedMap, TenantName};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use wire::catalog::{AdminRole, BudgetScope, Catalog, CatalogObject, Key, ObjectId, Owner, PERSONAL_APP};

use super::Denial;
use super::narrowing::narrowed;
use crate::CommandReply;
use crate::audit::AuditActor;
use crate::catalog::IndexedCatalog;
use crate::collect::CollectOrdered as _;
use crate::yaml::export_object;

/// The settings of apps and keys that restrict them, besides `limits` and `priority`.
const RESTRICTING: [&str; 7] = [
    "paused",
    "expires",
    "models",
    "allowed_ips",
    "personal_keys.paused",
    "personal_keys.models",
    "personal_keys.lifetime_s",
];

/// The restricted apps of each tenant, which one change searches for only once.
pub(super) type LimitedApps = BTreeMap<TenantName, BTreeSet<Name>>;

/// The names of each object's imposed restrictions. Replicated, and cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImposedRestrictions(SharedMap<ObjectId, BTreeSet<String>>);

impl ImposedRestrictions {
    /// Follows a change of the configuration. Without an `author`, it only forgets what no longer exists.
    pub(crate) fn follow(&mut self, old: &Catalog, new: &Catalog, author: Option<&AuditActor>) {
        let has_role =
            |role: AdminRole| author.is_some_and(|one| one.roles.iter().any(|held| held == role.as_str()));
        // The removal of a model also takes it out of allow-lists, which imposes nothing.
        let may_unlist = !old.has_same_serving(new);
        let apps = old.apps.diff(&new.apps).map(|app| ObjectId::App(app.key.0.clone(), app.key.1.clone()));
        let keys = old.keys.diff(&new.keys).map(|key| ObjectId::Key(key.key.clone()));
        let budgets = old.budgets.diff(&new.budgets).map(|budget| ObjectId::Budget(budget.key.clone()));
        for id in apps.chain(keys).chain(budgets) {
            let imposes = has_role(AdminRole::Admin)
                || (has_role(AdminRole::Finance) && matches!(id, ObjectId::Budget(_)));
            let known = self.0.remove(&id).unwrap_or_default();
            if new.owner(&id) != Owner::Api || (known.is_empty() && !imposes) {
                continue;
            }
            let before = old.object(&id).as_ref().map(restrictions).unwrap_or_default();
            let mut after = new.object(&id).as_ref().map(restrictions).unwrap_or_default();
            after.retain(|name, value| {
                let is_unlisting = may_unlist && name.ends_with("models`");
                let is_changed = before.get(name).is_none_or(|earlier| *earlier != *value && !is_unlisting);
                known.contains(name) || (imposes && is_changed)
            });
            if !after.is_empty() {
                self.0.insert(id, after.into_keys().collect_set());
            }
        }
    }

    /// The names of the restrictions that an object has at or below the dotted `paths`. A name also selects itself.
    #[must_use]
    pub fn names_at(object: &CatalogObject, paths: &[&str]) -> BTreeSet<String> {
        let is_at = |name: &str, path: &str| {
            name == path || name == format!("`{path}`") || name.starts_with(&format!("`{path}."))
        };
        let is_chosen = |name: &String| match object {
            CatalogObject::App(_) | CatalogObject::Key(_) => paths.iter().any(|path| is_at(name, path)),
            other => matches!(other, CatalogObject::Budget(_)),
        };
        restrictions(object).into_keys().filter(is_chosen).collect_set()
    }

    /// The name of the restriction that an entry of `personal_keys.removed` is.
    #[must_use]
    pub fn removal_name(person: &str) -> String {
        format!("the removal of {person}")
    }

    /// Whether an operator has set the restriction of this name.
    #[must_use]
    pub fn contains(&self, id: &ObjectId, name: &str) -> bool {
        self.0.get(id).is_some_and(|names| names.contains(name))
    }

    /// Records those of the named restrictions that the object still has.
    pub(crate) fn record(
        &mut self,
        catalog: &Catalog,
        (id, names): &(ObjectId, BTreeSet<String>),
    ) -> CommandReply {
        let mut present = catalog.object(id).as_ref().map(restrictions).unwrap_or_default();
        present.retain(|name, _value| names.contains(name) || self.contains(id, name));
        if !present.is_empty() {
            self.0.insert(id.clone(), present.into_keys().collect_set());
        }
        CommandReply::Done
    }

    /// Refuses the apps and keys with which a tenant's admin would evade the restriction of an app.
    pub(super) fn check_evasion(
        &self,
        old: Option<&CatalogObject>,
        new: &CatalogObject,
        current: &IndexedCatalog,
        cache: &mut LimitedApps,
    ) -> Result<(), Denial> {
        let mut limited = |tenant: &TenantName, only: Option<&Name>| {
            let apps = cache.entry(tenant.clone()).or_insert_with(|| self.limited_apps(current, tenant));
            only.map_or_else(|| apps.first(), |app| apps.get(app)).cloned()
        };
        let app_of = |key: &Key| ObjectId::App(key.tenant.clone(), key.app.clone());
        let action = match (old, new) {
            (None, CatalogObject::App(app)) => limited(&app.tenant, None)
                .map(|other| format!("add an app while an operator restricts app {other}")),
            (Some(CatalogObject::Key(old)), CatalogObject::Key(new)) if app_of(old) == app_of(new) => None,
            (Some(CatalogObject::Key(old)), _)
                if self.0.contains_key(&app_of(old)) || limited(&old.tenant, Some(&old.app)).is_some() =>
            {
                Some("move it out of an app that an operator restricted".to_owned())
            }
            (_, CatalogObject::Key(key)) => ["`personal_keys.paused`", "`personal_keys.models`"]
                .into_iter()
                .find(|name| self.contains(&app_of(key), name))
                .map(|name| format!("add a key to which the app's {name} would not apply")),
            _other => None,
        };
        action.map_or(Ok(()), |action| Err(Denial::needs_mesh_admin(&new.id(), &action)))
    }

    /// A tenant's apps on which an operator has set limits, addresses or a budget.
    fn limited_apps(&self, current: &IndexedCatalog, tenant: &TenantName) -> BTreeSet<Name> {
        let is_limit = |name: &String| name.starts_with("`limits.") || name == "`allowed_ips`";
        let apps = current.apps.values().filter(|app| app.tenant == *tenant).map(|app| &app.name);
        let limited = apps.filter(|app| {
            self.0
                .get(&ObjectId::App(tenant.clone(), Name::clone(app)))
                .is_some_and(|names| names.iter().any(is_limit))
        });
        let budgeted = current.budgets_from(Some(tenant), "", "").filter_map(|budget| {
            let app = match &budget.scope {
                BudgetScope::App(_tenant, app) => app,
                // The budget of personal keys says nothing about the tenant's services.
                BudgetScope::EachUser(_tenant, Some(app)) if app.as_str() != PERSONAL_APP => app,
                _other => return None,
            };
            self.0.contains_key(&ObjectId::Budget(budget.name.clone())).then_some(app)
        });
        limited.chain(budgeted).cloned().collect_set()
    }

    /// Refuses a tenant admin's change of `old` that loosens a restriction. A key may be deleted, with its budgets.
    pub(super) fn check(&self, old: &CatalogObject, next: &Catalog) -> Result<(), Denial> {
        let id = old.id();
        let Some(imposed) = self.0.get(&id) else { return Ok(()) };
        let loosened = match (old, next.object(&id)) {
            (_, Some(new)) => {
                let allowed = restrictions(&narrowed(old, &new));
                let wanted = restrictions(&new);
                imposed.iter().find(|name| allowed.get(*name) != wanted.get(*name))
            }
            // A paused personal key is what keeps its holder from minting another.
            (CatalogObject::Key(key), None) => key.person().and_then(|_person| imposed.get("`paused`")),
            (CatalogObject::Budget(budget), None)
                if budget.scope.key().is_some_and(|key| !next.keys.contains_key(key)) =>
            {
                None
            }
            (_, None) => imposed.first(),
        };
        loosened.map_or(Ok(()), |name| {
            Err(Denial::Forbidden(format!(
                "{id}: an operator set {name}, so you can only tighten it; ask an admin of the mesh for this change"
            )))
        })
    }
}

/// The values of an object's restrictions, by their names in messages. The names are stored, so they never change.
fn restrictions(object: &CatalogObject) -> BTreeMap<String, Value> {
    let form = export_object(object);
    if matches!(object, CatalogObject::Budget(_)) {
        return BTreeMap::from([("this budget".to_owned(), form)]);
    }
    let mut found = BTreeMap::new();
    for path in RESTRICTING {
        let value = path.split('.').try_fold(&form, |parent, field| parent.get(field));
        found.extend(value.map(|value| (format!("`{path}`"), value.clone())));
    }
    if let Some(priority) = form.get("priority").filter(|priority| **priority == "batch") {
        found.insert("`priority`".to_owned(), priority.clone());
    }
    // A smaller scope would multiply each limit by the number of edges.
    let scope = form.pointer("/limits/scope");
    for (name, limit) in form.get("limits").and_then(Value::as_object).into_iter().flatten() {
        found.insert(format!("`limits.{name}`"), json!([limit, scope]));
    }
    if let CatalogObject::App(app) = object
        && let Some(terms) = &app.personal_keys.0
    {
        let members = json!([terms.issuer, terms.everyone, terms.groups, terms.claims]);
        found.insert("who gets personal keys".to_owned(), members);
        found.extend(
            terms.removed.iter().map(|person| (ImposedRestrictions::removal_name(person), Value::Null)),
        );
    }
    found
}
