//! The restrictions that operators have set on the apps, keys and budgets that the API owns. A tenant's admin may tighten
//! such a restriction, but not loosen it. It ends when an operator removes it.

use std::collections::{BTreeMap, BTreeSet};

use base::level::NEWEST_LEVEL;
use base::{Feature, SharedMap};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use wire::catalog::{AdminRole, Catalog, CatalogObject, ObjectId, Owner};

use super::Denial;
use super::narrowing::narrowed;
use crate::CommandReply;
use crate::audit::AuditActor;
use crate::collect::CollectOrdered as _;
use crate::yaml::export_object;

/// The settings of apps and keys that are recorded at every format level, besides `limits` and `priority`.
const RESTRICTING: [&str; 7] = [
    "paused",
    "expires",
    "models",
    "allowed_ips",
    "personal_keys.paused",
    "personal_keys.models",
    "personal_keys.lifetime_s",
];

/// The fields of apps and keys that restrict nothing. Every other field does.
const UNRESTRICTING: [&str; 9] =
    ["tenant", "app", "name", "display_name", "hash", "certificate", "person", "debug", "revoked"];

/// The fields whose values or parts decide whether they restrict.
const COMPOUND: [&str; 4] = ["limits", "priority", "personal_keys", "labels"];

/// The name of the restriction that the issuer, groups and claims of personal keys are.
pub(super) const MEMBERS: &str = "who gets personal keys";

/// The names of each object's imposed restrictions. Replicated, and cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImposedRestrictions(SharedMap<ObjectId, BTreeSet<String>>);

impl ImposedRestrictions {
    /// Follows a change of the configuration. Without an `author`, it only forgets what no longer exists.
    pub(crate) fn follow(&mut self, old: &Catalog, new: &Catalog, author: Option<&AuditActor>, level: u16) {
        let has_role =
            |role: AdminRole| author.is_some_and(|one| one.roles.iter().any(|held| held == role.as_str()));
        // The removal of a model also takes it out of allow-lists, which imposes nothing.
        let may_unlist = !old.has_same_serving(new);
        let apps = old.apps.diff(&new.apps).map(|app| ObjectId::App(app.key.0.clone(), app.key.1.clone()));
        let keys = old.keys.diff(&new.keys).map(|key| ObjectId::Key(key.key.clone()));
        let budgets = old.budgets.diff(&new.budgets).map(|budget| ObjectId::Budget(budget.key.clone()));
        // An object that files hand over to the API keeps the restrictions that they gave it.
        let owned = old.api_owned.diff(&new.api_owned).filter(|one| one.old.is_none()).map(|one| one.key);
        let handed_over = owned
            .filter(|id| matches!(id, ObjectId::App(..) | ObjectId::Key(_) | ObjectId::Budget(_)))
            .filter(|_id| Feature::BindingPolicies.exists_at(level))
            .collect_set();
        let restrictions = |object: &CatalogObject| restrictions(object, level);
        for id in apps.chain(keys).chain(budgets).chain(handed_over.iter().copied().cloned()) {
            let imposes = has_role(AdminRole::Admin)
                || (has_role(AdminRole::Finance) && matches!(id, ObjectId::Budget(_)));
            let known = self.0.remove(&id).unwrap_or_default();
            if new.owner(&id) != Owner::Api || (known.is_empty() && !imposes) {
                continue;
            }
            let before = old.object(&id).filter(|_object| !handed_over.contains(&id));
            let before = before.as_ref().map(restrictions).unwrap_or_default();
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
    pub fn names_at(object: &CatalogObject, paths: &[&str], level: u16) -> BTreeSet<String> {
        let is_at = |name: &str, path: &str| {
            name == path || name == format!("`{path}`") || name.starts_with(&format!("`{path}."))
        };
        let is_chosen = |name: &String| match object {
            CatalogObject::App(_) | CatalogObject::Key(_) => paths.iter().any(|path| is_at(name, path)),
            other => matches!(other, CatalogObject::Budget(_)),
        };
        restrictions(object, level).into_keys().filter(is_chosen).collect_set()
    }

    /// The name of the restriction that an entry of `personal_keys.removed` is.
    pub fn removal_name(person: &str) -> String {
        format!("the removal of {person}")
    }

    /// Whether an operator has set the restriction of this name.
    pub fn contains(&self, id: &ObjectId, name: &str) -> bool {
        self.0.get(id).is_some_and(|names| names.contains(name))
    }

    /// Records those of the named restrictions that the object still has.
    pub(crate) fn record(
        &mut self,
        catalog: &Catalog,
        (id, names): &(ObjectId, BTreeSet<String>),
        level: u16,
    ) -> CommandReply {
        let mut present = catalog.object(id).map(|object| restrictions(&object, level)).unwrap_or_default();
        present.retain(|name, _value| names.contains(name) || self.contains(id, name));
        if !present.is_empty() {
            self.0.insert(id.clone(), present.into_keys().collect_set());
        }
        CommandReply::Done
    }

    /// Whether an operator has set any restriction of the object.
    pub(super) fn restricts(&self, id: &ObjectId) -> bool {
        self.0.contains_key(id)
    }

    /// Refuses a tenant admin's change of `old` that loosens a restriction, or deletes it with the object.
    pub(super) fn check(&self, old: &CatalogObject, next: &Catalog) -> Result<(), Denial> {
        let id = old.id();
        let Some(imposed) = self.0.get(&id) else { return Ok(()) };
        let loosened = match next.object(&id) {
            Some(new) => {
                let allowed = restrictions(&narrowed(old, &new), NEWEST_LEVEL);
                let wanted = restrictions(&new, NEWEST_LEVEL);
                imposed.iter().find(|name| allowed.get(*name) != wanted.get(*name))
            }
            // `EvasionCheck` decides, because a label alone does not keep a key.
            None if matches!(old, CatalogObject::Key(_)) => None,
            None => imposed.first(),
        };
        loosened.map_or(Ok(()), |name| {
            Err(Denial::Forbidden(format!(
                "{id}: an operator set {name}, so you can only tighten it; ask an admin of the mesh for this change"
            )))
        })
    }
}

/// The values of an object's restrictions, by their names in messages. The names are stored, so they never change.
pub(super) fn restrictions(object: &CatalogObject, level: u16) -> BTreeMap<String, Value> {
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
        && let Some(terms) = &app.personal_keys
    {
        let members = json!([terms.issuer, terms.everyone, terms.groups, terms.claims]);
        found.insert(MEMBERS.to_owned(), members);
        found.extend(
            terms.removed.iter().map(|person| (ImposedRestrictions::removal_name(person), Value::Null)),
        );
    }
    if Feature::BindingPolicies.exists_at(level) {
        for (field, value) in form.as_object().into_iter().flatten() {
            if !UNRESTRICTING.contains(&field.as_str()) && !COMPOUND.contains(&field.as_str()) {
                found.insert(format!("`{field}`"), value.clone());
            }
        }
        for (name, value) in form.get("labels").and_then(Value::as_object).into_iter().flatten() {
            found.insert(format!("`labels.{name}`"), value.clone());
        }
    }
    found
}
