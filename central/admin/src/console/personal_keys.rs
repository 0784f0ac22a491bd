//! The routes with which people manage their own keys. They need no role, and tell nothing about anyone else.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use base::{Name, TenantName, UserHash};
use central_api::{self as api, routes};
use central_consensus::AuditScope;
use central_core::ReplicatedState;
use central_core::access::{Permission, Principal};
use central_core::keys::personal;
use wire::catalog::Catalog;

use super::own_key::{DEFAULT_DAYS, OwnUsage, allowed_models, first_day};
use crate::audit::audit_actor;
use crate::auth::actor::Actor;
use crate::console::sign_in::limit_sign_ins;
use crate::http::error::AdminError;
use crate::http::extract::PathParams;
use crate::http::routes::RouteTable;
use crate::keys::{GeneratedSecret, change_keys, issue_secret};
use crate::{ActorExtension, AdminState, ApiResult, Json, SharedState, budgets, keys};

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::GET_PERSONAL_KEYS, show, Permission::Authenticated);
    table.add(routes::MINT_PERSONAL_KEY, create, Permission::Authenticated);
    table.add(routes::REVOKE_PERSONAL_KEY, revoke, Permission::Authenticated);
    table.add(routes::RENEW_PERSONAL_KEYS, renew, Permission::Authenticated);
}

async fn show(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(tenant): PathParams<TenantName>,
) -> ApiResult<api::OwnKeys> {
    admin.consensus.read_index().await?;
    let (catalog, records) =
        admin.consensus.read(|state| (state.indexed_catalog().clone(), state.key_records().clone()));
    let user = member_of(&by, &catalog, &tenant)?;
    let now = admin.consensus.wall();
    let since = first_day(now, DEFAULT_DAYS);
    let usage =
        OwnUsage { admin: &admin, by: &by, tenant: &tenant, filter: ("user_hash", user.to_string()), since };
    let by_day = usage.totals("day").await?;
    let by_model = usage.totals("model").await?;
    let receipts = usage.receipts().await?;
    let own = personal::keys_of(&catalog, user).into_iter().filter(|key| key.tenant == tenant);
    Ok(Json(api::OwnKeys {
        keys: own.map(|key| keys::list::row(&catalog, &records, key, now)).collect(),
        budgets: budgets::of_user(&admin, &personal::budgets(&catalog, &tenant), user),
        since,
        partial: by_day.missing_entries > 0 || by_model.missing_entries > 0,
        days: by_day.rows,
        models: by_model.rows,
        receipts,
        allowed_models: models(&catalog, &tenant),
        tenant,
    }))
}

async fn create(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(tenant): PathParams<TenantName>,
) -> ApiResult<api::PersonalKey> {
    let catalog = admin.changes.current().await?;
    let user = member_of(&by, &catalog, &tenant)?;
    limit_sign_ins(&admin, &by.name)?;
    let name = format!("{}{user}-{:06x}", personal::NAME_PREFIX, admin.host.random_u64() & 0xff_ffff);
    let name: Name = name.parse().map_err(|_invalid| AdminError::internal("the key has no valid name"))?;
    let secret = GeneratedSecret::new(&admin.host);
    let plan = |current: &Catalog| -> keys::IssuePlan {
        let indexed =
            admin.consensus.read(|state| state.indexed_catalog().clone()).successor(current.clone());
        Ok(Some(personal::mint(
            &indexed,
            &by.principal,
            &tenant,
            &name,
            secret.stored(),
            admin.consensus.wall(),
        )?))
    };
    let issued = issue_secret(&admin, &by, &name, &secret, &plan).await?;
    let gateway_url = admin.console.site.as_ref().and_then(|site| site.gateway_url.clone());
    Ok(Json(api::PersonalKey { issued, allowed_models: models(&catalog, &tenant), gateway_url }))
}

async fn revoke(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(name): PathParams<Name>,
) -> ApiResult<api::ChangeResponse> {
    let catalog = admin.changes.current().await?;
    let holds_it = |user: &UserHash| personal::keys_of(&catalog, *user).iter().any(|key| key.name == name);
    let user = by.principal.end_user().filter(holds_it);
    let user =
        user.ok_or_else(|| AdminError::not_found("you have no key of this name; see `portolan people me`"))?;
    change_keys(&admin, &by, &|current| personal::revoke(current, user, |key| key.name == name))
        .await
        .map(Json)
}

async fn renew(State(admin): SharedState, Extension(by): ActorExtension) -> ApiResult<api::ChangeResponse> {
    limit_sign_ins(&admin, &by.name)?;
    let now = admin.consensus.wall();
    change_keys(&admin, &by, &|current| personal::renew(current, &by.principal, now)).await.map(Json)
}

/// Renews the keys of a user who has just signed in. A failure must not lock an admin out, so it is only logged.
pub(super) async fn renew_personal_keys(admin: &AdminState, user: &Principal, peer: SocketAddr) {
    let catalog: Arc<Catalog> = admin.consensus.read(ReplicatedState::shared_catalog);
    let now = admin.consensus.wall();
    let plan = |current: &Catalog| personal::renew(current, user, now);
    if plan(&catalog).is_empty() {
        return;
    }
    let by = Actor::new(user.clone(), peer, &catalog);
    let scope = AuditScope::new(audit_actor(&by), "sign-in".to_owned());
    if let Err(error) = AuditScope::enter(Some(scope), Box::pin(change_keys(admin, &by, &plan))).await {
        tracing::warn!(user = by.name, why = error.message(), "cannot renew personal keys");
    }
}

/// The caller's end user. A tenant to which the caller does not belong gets the same error as none.
fn member_of(by: &Actor, catalog: &Catalog, tenant: &TenantName) -> Result<UserHash, AdminError> {
    let user =
        by.principal.end_user().filter(|_user| by.principal.personal_tenants(catalog).contains(tenant));
    user.ok_or_else(|| {
        AdminError::not_found(
            "no tenant of this name offers you personal keys; sign in again, or ask its admin",
        )
    })
}

fn models(catalog: &Catalog, tenant: &TenantName) -> Vec<base::ModelName> {
    let listed =
        catalog.personal_keys(tenant).map(|terms| terms.models.as_slice()).filter(|names| !names.is_empty());
    let mut allowed = allowed_models(catalog, tenant, listed);
    // A wildcard's short names, such as `gpt-5-mini`, match no configured name.
    let is_short = |name: &&base::ModelName| !name.is_pattern() && !allowed.contains(name);
    let short: Vec<_> = listed.into_iter().flatten().filter(is_short).cloned().collect();
    allowed.extend(short);
    // Clients are set up with the first name, so the admin's order counts.
    allowed
        .sort_by_key(|name| listed.and_then(|names| names.iter().position(|one| one.covers(name.as_str()))));
    allowed
}
