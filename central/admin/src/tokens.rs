//! Admin handlers for the admin API's own tokens. A secret exists only in the response that issues it.

use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use base::{KeyHash, Name, WallMs};
use central_api::{self as api, routes};
use central_consensus::Consensus;
use central_core::access::{
    AdminToken, AdminTokenCommand, Grant, Grants, Permission, Principal, Reach, TokenIdentity,
};
use central_core::{Command, CommandReply, ReplicatedState};
use settings::redact;
use wire::catalog::{AdminRole, Catalog, RoleBinding};

use super::http::error::AdminError;
use super::http::extract::{JsonBody, PathParams, QueryParams};
use super::http::paging::{PAGE_LIMITS, QueryReader};
use super::http::routes::RouteTable;
use super::members::audit;
use super::{Actor, ActorExtension, AdminState, ApiResult, Json, SharedState};

/// Lets secret scanners and people tell the token from other credentials.
const PREFIX: &str = "portolan-admin-";
/// Hexadecimal digits of a secret: 256 random bits, then their CRC-32C.
const DIGITS: (usize, usize) = (64, 8);

const DEFAULT_LIFETIME_S: u64 = 30 * 86_400;
const MAX_LIFETIME_S: u64 = 366 * 86_400;
const MAX_REQUEST_BYTES: usize = 16 * 1024;

pub(super) fn routes(table: &mut RouteTable) {
    table
        .add(routes::LIST_ADMIN_TOKENS, list, Permission::ReadConfig)
        .query::<String>("tenant", "Only the tokens whose own role is in this tenant.")
        .query::<String>("cursor", "The `next` of the previous page.")
        .page_limit(PAGE_LIMITS);
    table.add(routes::CREATE_ADMIN_TOKEN, create, Permission::ChangeConfig).max_body(MAX_REQUEST_BYTES);
    table.add(routes::REVOKE_ADMIN_TOKEN, revoke, Permission::ChangeConfig);
}

/// The hash of `credential`, if it has the form and the checksum of a token's secret.
pub(super) fn secret_hash(credential: &[u8]) -> Option<KeyHash> {
    let (body, checksum) = credential.split_at_checked(PREFIX.len() + DIGITS.0)?;
    let is_secret = body.starts_with(PREFIX.as_bytes()) && checksum == checksum_of(body).as_bytes();
    is_secret.then(|| mesh::join::hash(credential))
}

fn new_secret(high: u128, low: u128) -> String {
    let body = format!("{PREFIX}{high:032x}{low:032x}");
    format!("{body}{}", checksum_of(body.as_bytes()))
}

fn checksum_of(body: &[u8]) -> String {
    format!("{:0width$x}", crc32c::crc32c(body), width = DIGITS.1)
}

async fn list(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    QueryParams(pairs): QueryParams,
) -> ApiResult<api::AdminTokenPage> {
    let mut query = QueryReader::new(pairs)?;
    let limit = query.page_limit()?;
    let cursor = query.take::<String>("cursor")?.unwrap_or_default();
    let tenant = query.take::<base::TenantName>("tenant")?;
    query.finish()?;
    admin.consensus.read_index().await?;
    let state = admin.consensus.read(ReplicatedState::clone);
    let now = admin.consensus.wall();
    let page = move || {
        let mut following: Vec<_> = state
            .admin_tokens()
            .listed(now)
            .filter(|(_hash, token)| {
                token.identity.name.as_str() > cursor.as_str() && is_visible(&by, token, state.catalog())
            })
            .filter(|(_hash, token)| tenant.is_none() || token.identity.tenant() == tenant.as_ref())
            .collect();
        following.sort_unstable_by(|one, other| one.1.identity.name.cmp(&other.1.identity.name));
        let items: Vec<_> =
            following.iter().take(limit).map(|(_hash, token)| row(&state, token, now)).collect();
        let next = items.last().filter(|_last| following.len() > limit).map(|last| last.name.to_string());
        Json(api::AdminTokenPage { items, next })
    };
    admin.compute(page).await
}

async fn create(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::CreateAdminTokenRequest>,
) -> ApiResult<api::CreatedAdminToken> {
    let done = create_admin_token(&admin, &by, &request).await;
    audit(&by, "create admin token", &redact(request.name.as_str()), &done);
    done.map(Json)
}

async fn revoke(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(name): PathParams<Name>,
) -> ApiResult<api::AdminTokenRow> {
    let done = revoke_admin_token(&admin, &by, &name).await;
    audit(&by, "revoke admin token", &redact(name.as_str()), &done);
    done.map(Json)
}

async fn create_admin_token(
    admin: &AdminState,
    by: &Actor,
    request: &api::CreateAdminTokenRequest,
) -> Result<api::CreatedAdminToken, AdminError> {
    let lifetime_s = request.expires_in_s.unwrap_or(DEFAULT_LIFETIME_S);
    if !(1..=MAX_LIFETIME_S).contains(&lifetime_s) {
        return Err(AdminError::bad_request(format!(
            "expires_in_s: must be 1 to {MAX_LIFETIME_S} (366 days)"
        )));
    }
    let grant = requested_grant(request)?;
    let catalog = admin.changes.current().await?;
    let identity = delegate(&by.principal, request.name.clone(), grant, &catalog)?;
    let created = admin.consensus.wall();
    let expires = created.plus(Duration::from_secs(lifetime_s));
    let token = AdminToken { identity, created, expires, revoked: None, last_used: None };
    let secret = new_secret(admin.host.random_u128(), admin.host.random_u128());
    // The response needs no read after the commit, which could fail and lose the secret.
    let shown = active_row(&catalog, &token);
    let hash = mesh::join::hash(secret.as_bytes());
    change_admin_tokens(&admin.consensus, AdminTokenCommand::Create(hash, Box::new(token))).await?;
    Ok(api::CreatedAdminToken { secret, token: shown })
}

async fn revoke_admin_token(
    admin: &AdminState,
    by: &Actor,
    name: &Name,
) -> Result<api::AdminTokenRow, AdminError> {
    let catalog = admin.changes.current().await?;
    let now = admin.consensus.wall();
    let tokens = admin.consensus.read(|state| state.admin_tokens().clone());
    let found = tokens
        .listed(now)
        .find(|(_hash, token)| token.identity.name == *name && is_visible(by, token, &catalog));
    let (hash, token) = found.ok_or_else(|| {
        AdminError::not_found(format!(
            "no token {}; `portolan auth tokens list` shows the names",
            redact(name.as_str())
        ))
    })?;
    let identity = &token.identity;
    let grants = by.grants_in(&catalog);
    let administers =
        identity.tenant().map_or_else(|| grants.is_mesh_admin(), |tenant| grants.administers(tenant));
    if !administers && !identity.creator.is_same_caller(&by.principal) {
        return Err(AdminError::forbidden(format!(
            "only its creator or an admin of its scope may revoke token {name}"
        )));
    }
    change_admin_tokens(&admin.consensus, AdminTokenCommand::Revoke(*hash)).await?;
    Ok(api::AdminTokenRow { state: "revoked".to_owned(), roles: Vec::new(), ..active_row(&catalog, token) })
}

pub(super) async fn change_admin_tokens(
    consensus: &Consensus,
    command: AdminTokenCommand,
) -> Result<(), AdminError> {
    match consensus.propose(Command::AdminToken(command)).await? {
        CommandReply::Refused(why) => Err(why.into()),
        _done => Ok(()),
    }
}

fn requested_grant(request: &api::CreateAdminTokenRequest) -> Result<Option<Grant>, AdminError> {
    let Some(given) = &request.role else {
        return match request.tenant {
            Some(_) => Err(AdminError::invalid("tenant: needs `role`", Vec::new())),
            None => Ok(None),
        };
    };
    let in_tenant = request.tenant.is_some();
    let possible = || AdminRole::ALL.into_iter().filter(move |role| role.has_scope(in_tenant));
    let role = possible().find(|role| role.as_str() == given.as_str()).ok_or_else(|| {
        let scope = if in_tenant { "with" } else { "without" };
        let names = possible().map(AdminRole::as_str);
        let names = names.collect::<Vec<_>>().join(", ");
        AdminError::invalid(format!("role: {scope} `tenant`, must be one of {names}"), Vec::new())
    })?;
    Ok(Some(Grant { role, tenant: request.tenant.clone() }))
}

/// The identity of a token that `creator` may create.
fn delegate(
    creator: &Principal,
    name: Name,
    grant: Option<Grant>,
    catalog: &Catalog,
) -> Result<TokenIdentity, AdminError> {
    if matches!(creator, Principal::Token(_)) {
        return Err(AdminError::forbidden("a token cannot create tokens; sign in, or use a certificate"));
    }
    let held = Grants::of(creator, catalog);
    if let Some(grant) = &grant {
        let is_hidden = |tenant: &&base::TenantName| {
            !held.reach(Permission::ReadConfig).includes(tenant) || !catalog.tenants.contains_key(*tenant)
        };
        if let Some(tenant) = grant.tenant.as_ref().filter(is_hidden) {
            return Err(AdminError::not_found(format!("no tenant {}", redact(tenant.as_str()))));
        }
        if !held.covers(grant) {
            return Err(AdminError::forbidden(format!(
                "{creator} lacks the role {} in this scope, and so cannot give it to a token",
                grant.role.as_str()
            )));
        }
    }
    let is_narrower = |binding: &RoleBinding| {
        binding.tokens.contains(&name)
            && grant.as_ref().is_some_and(|own| !Grants::from_iter([Grant::of(binding)]).covers(own))
    };
    if catalog.role_bindings.values().any(is_narrower) {
        return Err(AdminError::conflict(format!(
            "a role binding lists token {name} with less than this role; choose another name, or leave out the role"
        )));
    }
    let identity = TokenIdentity { name, grant, creator: creator.with_bound_groups(catalog) };
    if identity.roles(catalog).iter().next().is_none() {
        return Err(AdminError::invalid(
            "the token would have no role; give it one of yours, or first name it in a role binding",
            Vec::new(),
        ));
    }
    Ok(identity)
}

/// A tenant's members see the tokens of their tenant, and everyone those that they created.
fn is_visible(by: &Actor, token: &AdminToken, catalog: &Catalog) -> bool {
    let reach = by.grants.reach(Permission::ReadConfig);
    let tenant = token.identity.tenant().and_then(|name| catalog.tenants.get(name));
    // A generation is the time at which the name's earlier tenant was deleted, and its tokens were revoked.
    let is_of_earlier = |generation: u64| token.revoked.is_some_and(|at| at.as_millis() <= generation);
    reach == Reach::Mesh
        || tenant
            .is_some_and(|tenant| reach.includes(&tenant.name) && !is_of_earlier(tenant.policy.generation))
        || token.identity.creator.is_same_caller(&by.principal)
}

fn row(state: &ReplicatedState, token: &AdminToken, now: WallMs) -> api::AdminTokenRow {
    let active = active_row(state.catalog(), token);
    let is_orphaned = token.identity.tenant().is_some_and(|name| !state.catalog().tenants.contains_key(name));
    let word = if now < token.expires && state.is_barred(&token.identity.creator) && !is_orphaned {
        "creator_revoked"
    } else if token.revoked.is_some() || is_orphaned {
        "revoked"
    } else if !token.is_valid(now) {
        "expired"
    } else {
        return active;
    };
    api::AdminTokenRow { state: word.to_owned(), roles: Vec::new(), ..active }
}

fn active_row(catalog: &Catalog, token: &AdminToken) -> api::AdminTokenRow {
    api::AdminTokenRow {
        name: token.identity.name.clone(),
        state: "active".to_owned(),
        roles: super::access::held_roles(&token.identity.roles(catalog)),
        created: token.created,
        created_by: token.identity.creator.to_string(),
        expires: token.expires,
        last_used: token.last_used,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_secret_with_its_checksum_is_looked_up_and_messages_hide_it() {
        let secret = new_secret(1, u128::MAX);
        assert_eq!(secret_hash(secret.as_bytes()), Some(mesh::join::hash(secret.as_bytes())));
        for other in [&secret[..secret.len() - 1], &format!("{secret}0"), &secret.replacen('f', "e", 1), ""] {
            assert_eq!(secret_hash(other.as_bytes()), None, "{other}");
        }
        assert_eq!(redact(&secret), "***");
    }

    #[test]
    fn no_mutated_secret_is_looked_up() {
        let secret = new_secret(1, u128::MAX);
        fuzzing::check(&[&secret], |given| {
            assert_eq!(secret_hash(given).is_some(), given == secret.as_bytes());
        });
    }
}
