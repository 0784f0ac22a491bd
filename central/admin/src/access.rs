//! Connects the handlers to authorization: an actor's view of the configuration, its right to make a change, and
//! `GET /v1/me`.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use base::{Role, TenantName};
use central_api::{self as api, routes};
use central_consensus::Consensus;
use central_core::Command;
use central_core::access::{
    self, ChangeAuthority, Denial, Grants, ImposedRestrictions, Permission, Principal, Reach, SecretOrigin,
};
use central_core::plan::{ResolvedChange, edit};
use settings::redact;
use wire::catalog::{AdminRole, Catalog, ObjectId, Owner};

use super::catalog::known;
use super::http::error::AdminError;
use super::http::routes::RouteTable;
use super::{Actor, ActorExtension, AdminState, Json, SharedState};

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::GET_ME, me, Permission::Authenticated);
}

async fn me(State(admin): SharedState, Extension(by): ActorExtension) -> Json<api::MeResponse> {
    let groups = match &by.principal {
        Principal::User { groups, .. } => groups.clone(),
        _other => Vec::new(),
    };
    let permissions = Permission::ALL.into_iter().filter(|permission| by.grants.allows(*permission));
    let response = api::MeResponse {
        name: by.name.clone(),
        display_name: by.principal.display_name(),
        warning: by.principal.profile().and_then(|profile| profile.warning.clone()),
        method: by.principal.method().to_owned(),
        groups,
        personal_tenants: admin.consensus.read(|state| by.principal.personal_tenants(state.catalog())),
        roles: held_roles(&by.grants),
        permissions: permissions.map(|permission| permission.as_str().to_owned()).collect(),
    };
    std::future::ready(Json(response)).await
}

pub(super) fn held_roles(grants: &Grants) -> Vec<api::HeldRole> {
    grants
        .iter()
        .map(|grant| api::HeldRole { role: grant.role.as_str().to_owned(), tenant: grant.tenant.clone() })
        .collect()
}

impl From<Denial> for AdminError {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::Forbidden(why) => Self::forbidden(redact(&why)),
            Denial::NotFound(why) => Self::not_found(redact(&why)),
            Denial::Conflict(why) => Self::conflict(redact(&why)),
        }
    }
}

/// The actor's rights in `current`. A change commits only on that epoch, so roles that were withdrawn since the
/// request arrived do not count.
pub(super) fn authority_of(consensus: &Consensus, by: &Actor, current: &Catalog) -> ChangeAuthority {
    let revoked = consensus.read(|state| {
        let all = state.identities().revoked.iter();
        let revoked = all
            .filter(|((role, _name), record)| *role == Role::Operator && record.readmitted.is_none())
            .map(|((_role, name), _record)| name);
        let bound = current.role_bindings.values().flat_map(|binding| &binding.certificates);
        let needs_binding =
            |name: &&base::Name| matches!(state.certificate_holder(name), Principal::BoundCertificate(_));
        revoked.chain(bound.filter(needs_binding)).cloned().collect()
    });
    let indexed = consensus.read(|state| state.indexed_catalog().clone());
    let imposed = consensus.read(|state| state.imposed().clone());
    ChangeAuthority {
        principal: by.principal.clone(),
        grants: by.grants_in(current),
        revoked,
        indexed,
        imposed,
    }
}

/// Authorizes a change that no file describes.
pub(super) fn authorize_change(
    consensus: &Consensus,
    by: &Actor,
    current: &Catalog,
    next: &Catalog,
) -> Result<(), AdminError> {
    Ok(authority_of(consensus, by, current).authorize(current, next, SecretOrigin::Chosen)?)
}

/// As [`authorize_change`], for keys whose secrets central generated.
pub(super) fn authorize_mint(
    consensus: &Consensus,
    by: &Actor,
    current: &Catalog,
    next: &Catalog,
) -> Result<(), AdminError> {
    Ok(authority_of(consensus, by, current).authorize(current, next, SecretOrigin::Generated)?)
}

/// Completes an operator's edit of `paths`. It records the restrictions that already had their values, which no change
/// shows, and returns a warning for a key whose tenant has an admin, who can create others.
pub(super) async fn impose(
    admin: &AdminState,
    by: &Actor,
    id: &ObjectId,
    paths: &[&str],
) -> Result<Option<String>, AdminError> {
    let is_budget = matches!(id, ObjectId::Budget(_));
    let is_operator = by.grants.is_mesh_admin() || (is_budget && by.grants.allows(Permission::CorrectLedger));
    let (catalog, imposed, level) =
        admin.consensus.read(|state| (state.shared_catalog(), state.imposed().clone(), state.level()));
    let Some(object) = catalog.object(id).filter(|_object| is_operator) else { return Ok(None) };
    let mut names = ImposedRestrictions::names_at(&object, paths, level);
    let binds_one_key =
        matches!(id, ObjectId::Key(_)) && !names.is_empty() && !names.contains("`guardrails`");
    let tenant = access::tenant_of(&catalog, &object)
        .filter(|tenant| binds_one_key && has_admin(&admin.consensus, tenant));
    names.retain(|name| !imposed.contains(id, name));
    if !names.is_empty() && catalog.owner(id) == Owner::Api {
        let command = Command::Impose(Box::new((id.clone(), names)));
        admin
            .changes
            .propose_change(command)
            .await
            .map_err(|error| AdminError::unknown(&error.to_string()))?;
    }
    Ok(tenant.map(|tenant| {
        format!(
            "! this binds only {id}, and the admins of tenant {tenant} can create other keys; to bind them all, \
             restrict its app or the tenant\n"
        )
    }))
}

fn has_admin(consensus: &Consensus, tenant: &TenantName) -> bool {
    let now = consensus.wall();
    consensus.read(|state| {
        let mut bindings = state.catalog().role_bindings.values();
        bindings.any(|binding| binding.role == AdminRole::Admin && binding.tenant.as_ref() == Some(tenant))
            || state.admin_tokens().listed(now).any(|(_hash, token)| token.identity.tenant() == Some(tenant))
    })
}

/// The part of `current` that the actor may see.
pub(super) async fn visible_catalog(
    admin: &AdminState,
    by: &Actor,
    current: &Arc<Catalog>,
) -> Result<Arc<Catalog>, AdminError> {
    let reach = by.grants_in(current).reach(Permission::ReadConfig);
    let current = Arc::clone(current);
    if reach == Reach::Mesh {
        return Ok(current);
    }
    admin.compute(move || Arc::new(access::view(&reach, &current))).await
}

/// Plans and authorizes the removal of `ids`.
pub(super) async fn authorized_removal(
    admin: &AdminState,
    by: &Actor,
    current: &Arc<Catalog>,
    ids: &BTreeSet<ObjectId>,
) -> Result<ResolvedChange, AdminError> {
    let authority = authority_of(&admin.consensus, by, current);
    let context = admin.consensus.read(known);
    let current = Arc::clone(current);
    let ids = ids.clone();
    let planned = admin.compute(move || {
        let mut removal = edit::remove(&current, &ids, &context);
        authority.review_removal(&current, &mut removal, &ids).map(|()| removal)
    });
    Ok(planned.await??)
}
