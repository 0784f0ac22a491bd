//! The tenant, app and budget that are created together with a key, and deleted together with the tenant.

use std::collections::BTreeSet;

use base::{Feature, KeyHash, Name, TenantName};
use serde_json::{Map, Value, json};
use settings::{SettingError, escape_controls};
use wire::catalog::{BudgetScope, Catalog, Change, ObjectId, Owner, SecretIssue};

use crate::yaml::defaults::DEFAULT_OWNER;
use crate::yaml::{self, SourceFile};

/// A tenant to create with its first key.
#[derive(Clone, Debug)]
pub struct TenantDefinition {
    /// The tenant's fields as in a file, without a name.
    pub fields: Map<String, Value>,
    /// The fields of its budget, without a name and a scope. The budget has the tenant's name, if that is free.
    pub budget: Option<Map<String, Value>>,
}

/// Adds to the changes of a mint those that create `new_tenant`, and the key's app. An existing tenant gets the default
/// app only if it has none, so that no key escapes the budgets of its apps.
///
/// # Errors
/// Every invalid field, and a name that is taken.
pub fn with_owners(
    current: &Catalog,
    (tenant, app): (&TenantName, &Name),
    new_tenant: Option<TenantDefinition>,
    mut minted: Vec<Change>,
) -> Result<Vec<Change>, Vec<SettingError>> {
    let needs_app = app.as_str() == DEFAULT_OWNER
        && current.tenants.contains_key(tenant)
        && !current.apps.contains_key(&(tenant.clone(), app.clone()))
        && current.apps.values().all(|app| app.tenant != *tenant || app.personal_keys.is_some());
    if new_tenant.is_none() && !needs_app {
        return Ok(minted);
    }
    let text = format!("{}\n", escape_controls(&document(current, tenant, app, new_tenant).to_string()));
    let source = SourceFile { name: "request".to_owned(), text };
    let parsed = yaml::read(&[source], current, &BTreeSet::<KeyHash>::new(), &|_no_secret| KeyHash([0; 32]))
        .map_err(|faults| faults.into_iter().map(in_request).collect::<Vec<_>>())?;
    let mut changes = Vec::new();
    for object in parsed.objects {
        let id = object.id();
        if current.object(&id).is_some() || minted.iter().any(|change| change.id() == id) {
            let message = format!("{id} exists; choose another name for the tenant");
            return Err(vec![SettingError::unplaced(message)]);
        }
        changes.extend([Change::Put(object), Change::set_owner(id, Owner::Api)]);
    }
    changes.append(&mut minted);
    Ok(changes)
}

fn document(
    current: &Catalog,
    tenant: &TenantName,
    app: &Name,
    new_tenant: Option<TenantDefinition>,
) -> Value {
    let mut tenants = Vec::new();
    let mut budgets = Vec::new();
    if let Some(TenantDefinition { mut fields, budget }) = new_tenant {
        fields.insert("name".to_owned(), json!(tenant));
        tenants.push(fields);
        if let Some(mut budget) = budget {
            let name = super::free_name(tenant.as_str(), |name| current.budgets.contains_key(name));
            budget.extend([("name".to_owned(), json!(name)), ("tenant".to_owned(), json!(tenant))]);
            budgets.push(budget);
        }
    }
    json!({"tenants": tenants, "apps": [{"tenant": tenant, "name": app}], "budgets": budgets})
}

fn in_request(error: SettingError) -> SettingError {
    let field =
        error.field.replacen("tenants[0].", "tenant.", 1).replacen("budgets[0].", "tenant.budget.", 1);
    SettingError { field, ..SettingError::unplaced(error.what) }
}

/// Gives the generated secrets of the keys that an epoch adds the stamp and the time of `position`.
pub(crate) fn stamp_new_secrets(next: &mut Catalog, current: &Catalog, position: &SecretIssue, level: u16) {
    if !Feature::SecretStamps.exists_at(level) {
        return;
    }
    let keys = next.keys.clone();
    for added in current.keys.diff(&keys).filter(|key| key.old.is_none()).filter_map(|key| key.new) {
        if let Some(issue) = added.issue()
            && let Some(key) = next.keys.get_mut(&added.name)
        {
            let stamped = SecretIssue { stamp: position.stamp, at: position.at, ..issue.clone() };
            key.edit_lifecycle(|lifecycle| lifecycle.issue = Some(stamped));
        }
    }
}

/// The default app of a tenant and the budget of its name, if the API owns them.
pub(crate) fn tenant_parts(catalog: &Catalog, tenant: &TenantName) -> Vec<ObjectId> {
    let app = DEFAULT_OWNER.parse().ok().map(|app| ObjectId::App(tenant.clone(), app));
    let budget = catalog
        .budgets
        .get(tenant.as_str())
        .filter(|budget| matches!(&budget.scope, BudgetScope::Tenant(scope) if scope == tenant))
        .map(|budget| ObjectId::Budget(budget.name.clone()));
    app.into_iter().chain(budget).filter(|id| catalog.owner(id) == Owner::Api).collect()
}
