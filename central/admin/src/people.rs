//! The routes with which a tenant's admins manage personal keys. Each change is an edit of the tenant's app
//! `personal-keys` or of its budget, and is checked and authorized as a file with that edit would be.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use base::{Name, TenantName};
use central_api::{self as api, routes};
use central_core::access::{ConsoleCommand, ImposedRestrictions, Permission};
use central_core::keys::{self, personal};
use central_core::yaml::{SourceFile, export_item};
use serde_json::{Map, Value, json};
use settings::{escape_controls, redact};
use wire::catalog::{BudgetScope, Catalog, CatalogObject, Key, ObjectId, PERSONAL_APP, Person};

use super::http::error::AdminError;
use super::http::extract::{JsonBody, PathParams, QueryParams};
use super::http::paging::{PAGE_LIMITS, QueryReader};
use super::http::routes::RouteTable;
use super::keys::{list, object};
use super::{Actor, ActorExtension, AdminState, ApiResult, Json, SharedState, budgets};
use crate::access::impose;
use crate::console::issuer::sign_in_issuer;
use crate::console::sign_in::change_sessions;
use crate::edit::edited_step;
use crate::keys::change_keys;

const MAX_REQUEST_BYTES: usize = 64 * 1024;
const NOT_ENABLED: &str = "the tenant has no personal keys yet; turn them on with a budget for each person";

type Fields = Map<String, Value>;

/// The terms and the budget of a tenant's personal keys, as in a file. Each is empty unless it exists.
struct PersonalForms {
    terms: Fields,
    budget: Fields,
}

type FormEdit<'a> = &'a (dyn Fn(&Catalog, &mut PersonalForms) -> Result<(), AdminError> + Sync);

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::SET_PERSONAL_KEYS, set_terms, Permission::ChangeConfig).max_body(MAX_REQUEST_BYTES);
    table
        .add(routes::LIST_PEOPLE, list_people, Permission::ReadUsage)
        .query::<String>("cursor", "The `next` of the previous page.")
        .page_limit(PAGE_LIMITS);
    table.add(routes::SET_PERSON, set_person, Permission::ChangeConfig).max_body(MAX_REQUEST_BYTES);
}

async fn set_terms(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(tenant): PathParams<TenantName>,
    JsonBody(request): JsonBody<api::PersonalKeysRequest>,
) -> ApiResult<api::ChangeResponse> {
    let mut given = object(json!(request));
    given.retain(|field, value| !value.is_null() && field != "budget");
    let edit = |current: &Catalog, forms: &mut PersonalForms| {
        if forms.terms.is_empty() && request.budget.is_none() {
            return Err(AdminError::unprocessable(format!("budget: {NOT_ENABLED}")));
        }
        if forms.terms.is_empty() || request.issuer.is_some() {
            forms.terms.insert(
                "issuer".to_owned(),
                json!(sign_in_issuer(&admin.consensus, request.issuer.as_ref())?.name),
            );
        }
        let names_people = |field: &String| ["everyone", "groups", "claims"].contains(&field.as_str());
        if given.keys().any(names_people) {
            forms.terms.retain(|field, _value| !names_people(field));
        }
        forms.terms.extend(given.clone());
        forms.terms.retain(|_field, value| *value != json!([]));
        if let Some(budget) = &request.budget {
            if forms.budget.is_empty() {
                let name =
                    keys::free_name(&format!("{tenant}.personal"), |name| current.budgets.contains_key(name));
                forms.budget = object(json!({
                    "name": name, "tenant": tenant, "app": PERSONAL_APP, "each": "user",
                    "unit": "usd", "window": "month", "owner": "api",
                }));
            }
            forms.budget.extend(object(json!(budget)));
        }
        Ok(())
    };
    let mut done = edit_personal_keys(&admin, &by, &tenant, &edit).await?;
    if request.paused == Some(true) {
        let app = ObjectId::App(tenant, app_name()?);
        done.text.extend(impose(&admin, &by, &app, &["personal_keys.paused"]).await?);
    }
    Ok(Json(done))
}

async fn set_person(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(tenant): PathParams<TenantName>,
    JsonBody(request): JsonBody<api::PersonRequest>,
) -> ApiResult<api::ChangeResponse> {
    let catalog = admin.changes.current().await?;
    check_reach(&by, &catalog, &tenant)?;
    if request.removed.is_some() && !by.grants_in(&catalog).administers(&tenant) {
        return Err(AdminError::forbidden(format!(
            "only an admin of tenant {tenant} may remove or readmit a person"
        )));
    }
    let (entry, holder) = removal_entry(&catalog, &tenant, &request)?;
    let edit = |current: &Catalog, forms: &mut PersonalForms| {
        let terms = current.personal_keys(&tenant).ok_or_else(|| AdminError::conflict(NOT_ENABLED))?;
        if let Some(is_removed) = request.removed {
            let mut removed = terms.removed.clone();
            if is_removed {
                removed.insert(entry.clone());
            } else {
                let email = holder.and_then(|person| person.email.as_deref()).map(str::to_ascii_lowercase);
                removed.retain(|known| *known != entry && Some(known) != email.as_ref());
            }
            forms.terms.insert("removed".to_owned(), json!(removed));
        }
        if let Some(limit) = &request.budget {
            if forms.budget.is_empty() {
                return Err(AdminError::conflict("personal keys have no budget; first set one for everyone"));
            }
            let person = named_person(current, &tenant, &entry)?;
            let mut limits = object(forms.budget.shift_remove("user_limits").unwrap_or_default());
            limits.insert(person.user.to_string(), json!(limit));
            limits.retain(|_user, limit| *limit != "default");
            forms.budget.insert("user_limits".to_owned(), Value::Object(limits));
        }
        Ok(())
    };
    let mut done = edit_personal_keys(&admin, &by, &tenant, &edit).await?;
    if request.removed == Some(true) {
        end_access(&admin, &by, &tenant, &entry).await?;
        if holder.is_none() {
            done.text.push_str("! nobody of this name has a key, so none was revoked; check the spelling\n");
        }
    }
    Ok(Json(done))
}

/// The entry of `removed` for the request's person, and the holder of keys with that name. A person without a key needs an
/// email address or an explicit subject, so that a misspelt name is an error.
fn removal_entry<'a>(
    catalog: &'a Catalog,
    tenant: &TenantName,
    request: &api::PersonRequest,
) -> Result<(String, Option<&'a Person>), AdminError> {
    let name = request.person.as_str();
    let is_listed =
        |entry: &str| catalog.personal_keys(tenant).is_some_and(|terms| terms.removed.contains(entry));
    if let Some(subject) = name.strip_prefix("subject:") {
        let holder = personal::find(catalog, tenant, subject).into_iter().find(|one| one.subject == subject);
        return Ok((subject.to_owned(), holder));
    }
    if request.removed.is_none() || !personal::find(catalog, tenant, name).is_empty() {
        return named_person(catalog, tenant, name).map(|person| (person.subject.clone(), Some(person)));
    }
    let entry = if is_listed(name) { name.to_owned() } else { name.to_ascii_lowercase() };
    if is_listed(&entry) || (request.removed == Some(true) && entry.contains('@')) {
        return Ok((entry, None));
    }
    Err(AdminError::not_found(format!(
        "nobody named {:?} has a personal key of tenant {tenant}, or is removed; remove others by email address or as \
         subject:ID, and find removed people with `portolan config show app {tenant}/{PERSONAL_APP}`",
        redact(name)
    )))
}

async fn list_people(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(tenant): PathParams<TenantName>,
    QueryParams(pairs): QueryParams,
) -> ApiResult<api::PeoplePage> {
    let mut query = QueryReader::new(pairs)?;
    let cursor = query.take::<String>("cursor")?.unwrap_or_default();
    let limit = query.page_limit()?;
    query.finish()?;
    admin.consensus.read_index().await?;
    let (catalog, records) =
        admin.consensus.read(|state| (state.indexed_catalog().clone(), state.key_records().clone()));
    check_reach(&by, &catalog, &tenant)?;
    let now = admin.consensus.wall();
    let users = admin.consensus.read(|state| state.sources().users.clone());
    let terms = catalog.personal_keys(&tenant);
    let paying = personal::budgets(&catalog, &tenant);
    let keys = catalog.keys_from(Some(&tenant), personal::NAME_PREFIX, &cursor);
    let keys: Vec<(&Key, &Person)> = keys.filter_map(|key| Some((key, key.person()?))).collect();
    let mut people = keys.chunk_by(|one, other| one.1.user == other.1.user);
    let row = |own: &[(&Key, &Person)]| {
        let (newest, person) = own.iter().max_by_key(|(key, person)| (!key.revoked, person.lapses))?;
        Some(api::PersonRow {
            name: person.shown_name().to_owned(),
            subject: person.subject.clone(),
            user_hash: person.user.to_string(),
            removed: catalog.excludes_holder(newest),
            left: users.get(&person.user).zip(terms).is_some_and(|(user, terms)| !user.is_listed(terms)),
            active_keys: own
                .iter()
                .filter(|(key, _person)| list::state(&catalog, key, now) == api::KeyState::Active)
                .count(),
            lapses: (!newest.revoked).then_some(person.lapses),
            last_used: own.iter().filter_map(|(key, _person)| records.last_use(&key.name)).max(),
            budgets: budgets::of_user(&admin, &paying, person.user),
        })
    };
    let items = people.by_ref().take(limit).filter_map(row).collect();
    let next = people.next().and_then(<[_]>::first).map(|(key, _person)| key.name.to_string());
    Ok(Json(api::PeoplePage { items, next }))
}

/// Completes the removal of the person whom `entry` names.
async fn end_access(
    admin: &AdminState,
    by: &Actor,
    tenant: &TenantName,
    entry: &str,
) -> Result<(), AdminError> {
    // Edges already refuse the keys. Their revocation keeps them from returning with the person.
    let revoke = |current: &Catalog| -> Vec<_> {
        let is_ended = |key: &Key| key.tenant == *tenant && current.excludes_holder(key);
        let people = personal::find(current, tenant, entry).into_iter();
        people.flat_map(|person| personal::revoke(current, person.user, is_ended)).collect()
    };
    change_keys(admin, by, &revoke).await?;
    for session in
        admin.consensus.read(|state| state.console_sessions().of_person(state.catalog(), tenant, entry))
    {
        change_sessions(&admin.consensus, ConsoleCommand::Remove(session)).await?;
    }
    let app = ObjectId::App(tenant.clone(), app_name()?);
    impose(admin, by, &app, &[ImposedRestrictions::removal_name(entry).as_str()]).await.map(drop)
}

async fn edit_personal_keys(
    admin: &AdminState,
    by: &Actor,
    tenant: &TenantName,
    edit: FormEdit<'_>,
) -> Result<api::ChangeResponse, AdminError> {
    let request =
        &api::EditRequest { note: Some(format!("set personal keys of {tenant}")), ..Default::default() };
    let _turn = admin.changes.lock_large_files().await;
    admin
        .changes
        .commit(by, |current: Arc<Catalog>| async move {
            check_reach(by, &current, tenant)?;
            let (files, overwritten) = edited_files(&current, tenant, edit)?;
            edited_step(admin, by, request, &current, files, &overwritten).await
        })
        .await
}

/// The files with the objects that `edit` changes, and those of them that the operator's files would overwrite.
fn edited_files(
    current: &Catalog,
    tenant: &TenantName,
    edit: FormEdit<'_>,
) -> Result<(Vec<SourceFile>, Vec<ObjectId>), AdminError> {
    let name = app_name()?;
    let scope = BudgetScope::EachUser(tenant.clone(), Some(name.clone()));
    let app_id = ObjectId::App(tenant.clone(), name);
    let known_app = current.object(&app_id).map(|app| export_item(current, &app));
    let mut app =
        object(known_app.unwrap_or_else(|| json!({"tenant": tenant, "name": PERSONAL_APP, "owner": "api"})));
    let oldest =
        current.budgets.values().filter(|budget| budget.scope == scope).min_by_key(|budget| budget.id);
    let oldest = oldest.cloned().map(CatalogObject::Budget);
    let budget = oldest.as_ref().map(|budget| object(export_item(current, budget))).unwrap_or_default();
    let terms = object(app.shift_remove("personal_keys").unwrap_or_default());
    let mut forms = PersonalForms { terms: terms.clone(), budget: budget.clone() };
    edit(current, &mut forms)?;

    let file = |name: String, document: Value| SourceFile {
        name,
        text: format!("{}\n", escape_controls(&document.to_string())),
    };
    app.insert("personal_keys".to_owned(), json!(forms.terms));
    let mut files = vec![file(app_id.to_string(), json!({"apps": [app]}))];
    let mut changed =
        terms.keys().chain(forms.terms.keys()).filter(|field| terms.get(*field) != forms.terms.get(*field));
    // Files that omit these two keep them.
    let mut overwritten =
        Vec::from_iter(changed.any(|field| field != "paused" && field != "removed").then_some(app_id));
    if forms.budget != budget {
        files.push(file("budget".to_owned(), json!({"budgets": [forms.budget]})));
        overwritten.extend(oldest.as_ref().map(CatalogObject::id));
    }
    Ok((files, overwritten))
}

fn app_name() -> Result<Name, AdminError> {
    PERSONAL_APP.parse().map_err(|_invalid| AdminError::internal("the app has no valid name"))
}

/// Another's tenant gets the same error as none.
fn check_reach(by: &Actor, catalog: &Catalog, tenant: &TenantName) -> Result<(), AdminError> {
    if by.grants.reach(Permission::ReadConfig).includes(tenant) && catalog.tenants.contains_key(tenant) {
        return Ok(());
    }
    Err(AdminError::not_found(format!("no tenant {}", redact(tenant.as_str()))))
}

/// The one holder of the tenant's keys whom `name` names.
pub(super) fn named_person<'a>(
    catalog: &'a Catalog,
    tenant: &TenantName,
    name: &str,
) -> Result<&'a Person, AdminError> {
    match personal::find(catalog, tenant, name).as_slice() {
        [only] => Ok(only),
        [] => Err(AdminError::not_found(format!(
            "nobody named {:?} has a personal key of tenant {tenant}; see `portolan people list`",
            redact(name)
        ))),
        _several => Err(AdminError::conflict(
            "several people have this name; give a subject from `portolan people list`",
        )),
    }
}
