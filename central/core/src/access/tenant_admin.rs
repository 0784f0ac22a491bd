//! The fields that a tenant's admin may set on its apps, keys and budgets.
//!
//! Edges apply a tenant's own limits, priority, residency and budgets whatever its apps and keys say. These rules cover
//! the fields by which an app or key could get more than its tenant has.

use std::collections::BTreeSet;

use base::Name;
use serde_json::Value;
use wire::catalog::policy::CallerPolicy;
use wire::catalog::{Budget, Catalog, CatalogObject, ObjectId, Owner, Tenant, Window};

use super::attributes::RuleAttributes;
use super::narrowing::{changed_fields, widened_fields};
use super::widening::app_policies;
use super::{Denial, Reach, SecretOrigin, content, is_visible_id, is_visible_name, tenant_of};
use crate::catalog::IndexedCatalog;
use crate::yaml::export_object;

/// The fields of apps and keys that cannot widen a tenant's access. A field without a rule needs an admin of the mesh.
const FREE_FIELDS: [&str; 11] = [
    "name",
    "tenant",
    "app",
    "limits",
    "priority",
    "revoked",
    "expires",
    "owner",
    "allowed_ips",
    "paused",
    "display_name",
];

/// Checks the objects of one change.
pub(super) struct FieldRules<'a> {
    next: &'a Catalog,
    secrets: SecretOrigin,
    /// A recent configuration, for the budgets of whole tenants.
    indexed: &'a IndexedCatalog,
    attributes: &'a RuleAttributes<'a>,
}

impl<'a> FieldRules<'a> {
    pub(super) const fn new(
        next: &'a Catalog,
        indexed: &'a IndexedCatalog,
        attributes: &'a RuleAttributes<'a>,
        secrets: SecretOrigin,
    ) -> Self {
        Self { next, secrets, indexed, attributes }
    }

    /// Checks `new`, whose previous version in the same tenant is `old`.
    pub(super) fn check(&self, old: Option<&CatalogObject>, new: &CatalogObject) -> Result<(), Denial> {
        let next = self.next;
        // The consistency check reports a tenant that does not exist.
        let Some(tenant) = tenant_of(next, new).and_then(|name| next.tenants.get(name)) else {
            return Ok(());
        };
        match (old, new) {
            (_, CatalogObject::App(_) | CatalogObject::Key(_)) => self.caller(tenant, old, new),
            (Some(CatalogObject::Budget(old)), CatalogObject::Budget(new)) => {
                self.budget(tenant, Some(old), new)
            }
            (_, CatalogObject::Budget(new)) => self.budget(tenant, None, new),
            _other => Ok(()),
        }
    }

    fn caller(
        &self,
        tenant: &Tenant,
        old: Option<&CatalogObject>,
        new: &CatalogObject,
    ) -> Result<(), Denial> {
        let id = new.id();
        let before = old.map(export_object).unwrap_or_default();
        let after = export_object(new);
        let inherited: &CallerPolicy = &tenant.policy.caller;
        for field in changed_fields(&before, &after) {
            let action = match field {
                free if FREE_FIELDS.contains(&free) => None,
                // `check_inherited` covers it.
                "mcp" => None,
                "hash" => (self.secrets == SecretOrigin::Chosen).then(|| {
                    "choose a secret; use `portolan keys create` or `portolan keys rotate`".to_owned()
                }),
                "debug" => {
                    (after.get(field) == Some(&Value::Bool(true))).then(|| "turn on `debug`".to_owned())
                }
                "models" | "personal_keys" => {
                    self.check_models(tenant, old, new)?;
                    None
                }
                "overrides" => (!are_overrides_within(inherited, new))
                    .then(|| "change `overrides` beyond the list of the tenant".to_owned()),
                "environment" => {
                    (inherited.environment.is_some() || self.attributes.has_environment()).then(|| {
                        "change `environment`, which the tenant sets or a routing rule reads".to_owned()
                    })
                }
                "labels" => {
                    let [before, after] =
                        [&before, &after].map(|form| form.get(field).unwrap_or(&Value::Null));
                    let reserved = changed_fields(before, after)
                        .into_iter()
                        .find(|name| inherited.labels.contains_key(*name) || self.attributes.has_label(name));
                    reserved.map(|name| {
                        format!("change the label {name}, which the tenant sets or a routing rule reads")
                    })
                }
                other => Some(format!("change `{other}`")),
            };
            if let Some(action) = action {
                return Err(Denial::needs_mesh_admin(&id, &action));
            }
        }
        self.check_inherited(old, new)
    }

    /// Refuses to free an existing app or key from a guardrail or an MCP allow-list, also by moving a key to another app.
    fn check_inherited(&self, old: Option<&CatalogObject>, new: &CatalogObject) -> Result<(), Denial> {
        let (before, after) = match (old, new) {
            (Some(CatalogObject::App(old)), CatalogObject::App(new)) => {
                (app_policies(self.indexed, old), app_policies(self.next, new))
            }
            (Some(CatalogObject::Key(old)), CatalogObject::Key(new)) => {
                (rules::caller_policies(self.indexed, old), rules::caller_policies(self.next, new))
            }
            _other => return Ok(()),
        };
        if content::drops_guardrail(before, after) {
            return Err(Denial::needs_mesh_admin(
                &new.id(),
                "move it to an app that lacks one of its guardrails",
            ));
        }
        if content::drops_mcp_list(before, after) {
            return Err(Denial::needs_mesh_admin(&new.id(), "widen its `mcp`"));
        }
        Ok(())
    }

    /// Refuses added model names that the tenant cannot see, in the same way whether they exist or not.
    fn check_models(
        &self,
        tenant: &Tenant,
        old: Option<&CatalogObject>,
        new: &CatalogObject,
    ) -> Result<(), Denial> {
        let models = |object: &CatalogObject| match object {
            CatalogObject::Key(key) => key.models.clone().unwrap_or_default(),
            CatalogObject::App(app) => {
                app.personal_keys.iter().flat_map(|terms| terms.models.clone()).collect()
            }
            _other => Vec::new(),
        };
        let reach = only(tenant);
        let before = old.map(models).unwrap_or_default();
        let mut added = models(new).into_iter().filter(|name| !name.is_pattern() && !before.contains(name));
        let hidden = added.find(|name| !is_visible_name(&reach, self.next, name.as_str()));
        hidden.map_or(Ok(()), |name| Err(Denial::hidden(&ObjectId::Model(name))))
    }

    fn budget(&self, tenant: &Tenant, old: Option<&Budget>, new: &Budget) -> Result<(), Denial> {
        let next = self.next;
        let reach = only(tenant);
        for threshold in &new.thresholds {
            let keys = threshold.except_keys.iter().map(|key: &Name| ObjectId::Key(key.clone()));
            let mut named = keys.chain(threshold.except_tenants.iter().cloned().map(ObjectId::Tenant));
            if let Some(hidden) = named.find(|id| !is_visible_id(&reach, next, id)) {
                return Err(Denial::hidden(&hidden));
            }
        }
        let highest = |budget: &Budget| budget.user_limits.values().copied().fold(budget.limit, Ord::max);
        if old.is_some_and(|old| {
            (old.unit, old.window) == (new.unit, new.window) && highest(new) <= highest(old)
        }) {
            return Ok(());
        }
        let exceeded = self.indexed.tenant_budgets(&tenant.name).into_iter().find(|ceiling| {
            ceiling.unit == new.unit
                && seconds(ceiling.window) >= seconds(new.window)
                && ceiling.limit < highest(new)
        });
        exceeded.map_or(Ok(()), |ceiling| {
            Err(Denial::Forbidden(format!(
                "budget {}: its limit exceeds the {} of the tenant's budget {}; lower it",
                new.name,
                ceiling.unit.show(ceiling.limit),
                ceiling.name
            )))
        })
    }
}

/// Refuses every change of an object of the operator's files but a restriction.
pub(super) fn check_narrows(
    (current, old): (&Catalog, &CatalogObject),
    (next, new): (&Catalog, Option<&CatalogObject>),
) -> Result<(), Denial> {
    let id = old.id();
    let action = match new {
        _any if current.owner(&id) == Owner::Api => return Ok(()),
        None => "delete it".to_owned(),
        Some(_new) if next.owner(&id) == Owner::Api => "change its `owner`".to_owned(),
        Some(new) => {
            let Some(field) = widened_fields(old, new).into_iter().next() else { return Ok(()) };
            format!("make this change of `{field}`")
        }
    };
    Err(Denial::Forbidden(format!(
        "{id}: the operator's files own it, so you can only narrow or revoke it; ask an admin of the mesh to {action}"
    )))
}

fn only(tenant: &Tenant) -> Reach {
    Reach::Tenants(BTreeSet::from([tenant.name.clone()]))
}

/// Without a list on the tenant, a list on an app or key would grant its overrides.
fn are_overrides_within(tenant: &CallerPolicy, object: &CatalogObject) -> bool {
    let policy = match object {
        CatalogObject::App(app) => app.policy.as_deref(),
        CatalogObject::Key(key) => key.policy.as_deref(),
        _other => None,
    };
    let own = policy.and_then(|policy| policy.overrides.as_ref());
    tenant.overrides.as_ref().is_some_and(|allowed| own.is_none_or(|own| own.is_subset(allowed)))
}

/// The greatest length of a window.
const fn seconds(window: Window) -> u32 {
    const DAY: u32 = 86_400;
    match window {
        Window::Minute => 60,
        Window::Hour => 3_600,
        Window::Day => DAY,
        Window::Week => 7 * DAY,
        Window::Month => 31 * DAY,
        Window::Rolling { seconds } => seconds,
        Window::Total => u32::MAX,
    }
}
