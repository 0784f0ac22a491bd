//! Admin handlers for the tokens with which model servers register.

use axum::Extension;
use axum::extract::State;
use central_api::{self as api, routes};
use central_core::CommandReply;
use central_core::access::Permission;
use central_core::registration::RegistrationCommand;
use mesh::join::{hash, token_id};
use upstream::registration::{AddressRange, parse_domain};
use wire::catalog::Model;
use wire::catalog::policy::registration::RegistrationToken;

use super::http::error::AdminError;
use super::http::extract::JsonBody;
use super::http::routes::RouteTable;
use super::members::audit;
use super::{Actor, ActorExtension, AdminState, ApiResult, Json, SharedState};

/// Lets secret scanners and people tell the token from other credentials.
const TOKEN_PREFIX: &str = "portolan-replica-";
/// Maximum regions, networks and domains of a token, each.
const MAX_RESTRICTIONS: usize = 32;

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::LIST_REPLICA_TOKENS, list, Permission::Administer);
    table.add(routes::CREATE_REPLICA_TOKEN, create, Permission::Administer);
    table.add(routes::REVOKE_REPLICA_TOKEN, revoke, Permission::Administer);
}

async fn list(State(admin): SharedState) -> ApiResult<Vec<api::ReplicaTokenRow>> {
    let catalog = admin.changes.current().await?;
    Ok(Json(catalog.models.values().flat_map(|model| tokens(model).map(|token| row(model, token))).collect()))
}

async fn create(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::ReplicaTokenRequest>,
) -> ApiResult<api::CreatedReplicaToken> {
    let model = request.model.clone();
    let done = create_replica_token(&admin, request, &by).await;
    let name = done.as_ref().map(|created| format!("{} of ", created.name)).unwrap_or_default();
    audit(&by, "create replica token", &format!("{name}{model}"), &done);
    done.map(Json)
}

async fn revoke(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::RevokeReplicaTokenRequest>,
) -> ApiResult<api::ReplicaTokenRow> {
    let catalog = admin.changes.current().await?;
    let found = catalog
        .models
        .get(&request.model)
        .and_then(|model| Some((model, tokens(model).find(|token| token.name == request.name)?)));
    let (model, token) = found.ok_or_else(|| {
        AdminError::not_found(format!(
            "model {} has no token of this name; `portolan models replica-tokens list` shows the names",
            request.model
        ))
    })?;
    let command =
        RegistrationCommand::RevokeToken { model: request.model, token: token.hash, by: by.name.clone() };
    let done = change_registrations(&admin, command).await;
    audit(&by, "revoke replica token", &format!("{} of {}", token.name, model.name), &done);
    done.map(|()| Json(row(model, token)))
}

async fn create_replica_token(
    admin: &AdminState,
    request: api::ReplicaTokenRequest,
    by: &Actor,
) -> Result<api::CreatedReplicaToken, AdminError> {
    let api::ReplicaTokenRequest { model, name, regions, networks, domains } = request;
    if regions.len().max(networks.len()).max(domains.len()) > MAX_RESTRICTIONS {
        return Err(AdminError::unprocessable(format!(
            "a token may have at most {MAX_RESTRICTIONS} regions, networks and domains each"
        )));
    }
    let networks = networks.iter().map(|text| text.parse::<AddressRange>().map(|range| range.to_string()));
    let networks = networks.collect::<Result<_, _>>().map_err(AdminError::unprocessable)?;
    let domains = domains
        .iter()
        .map(|text| parse_domain(text))
        .collect::<Result<_, _>>()
        .map_err(AdminError::unprocessable)?;
    if !admin.changes.current().await?.models.contains_key(&model) {
        return Err(AdminError::not_found(format!(
            "no model {model}; apply it first, with `registration: {{}}`"
        )));
    }
    let secret = format!("{TOKEN_PREFIX}{:032x}{:032x}", admin.host.random_u128(), admin.host.random_u128());
    let hash = hash(secret.as_bytes());
    let name = name
        .map_or_else(|| token_id(&hash).parse(), Ok)
        .map_err(|bad| AdminError::internal(format!("a token's name {bad}")))?;
    let by = by.name.clone();
    let issued = admin.consensus.wall();
    let token = RegistrationToken { name: name.clone(), hash, regions, networks, domains, by, issued };
    change_registrations(admin, RegistrationCommand::IssueToken { model: model.clone(), token }).await?;
    Ok(api::CreatedReplicaToken { model, name, token: secret })
}

async fn change_registrations(admin: &AdminState, command: RegistrationCommand) -> Result<(), AdminError> {
    match admin.regions.propose_registration(command).await? {
        CommandReply::Refused(why) => Err(why.into()),
        _done => Ok(()),
    }
}

fn tokens(model: &Model) -> impl Iterator<Item = &RegistrationToken> {
    model.policy.registration.iter().flat_map(|terms| &terms.tokens)
}

fn row(model: &Model, token: &RegistrationToken) -> api::ReplicaTokenRow {
    let records = model.replicas.iter().filter_map(|replica| replica.policy.registration.as_ref());
    api::ReplicaTokenRow {
        model: model.name.clone(),
        name: token.name.clone(),
        regions: token.regions.clone(),
        networks: token.networks.clone(),
        domains: token.domains.clone(),
        replicas: records.filter(|record| record.token == token.name).count(),
        issued: token.issued,
        by: token.by.clone(),
    }
}
