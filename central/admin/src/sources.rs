//! Tells the state machine about the sources of credentials, and gives credentials another owner.

use axum::Extension;
use axum::extract::State;
use base::{Feature, Name, WallMs};
use central_api::{self as api, routes};
use central_consensus::Consensus;
use central_core::access::sources::{Credential, SourceCommand};
use central_core::access::{Grants, Permission, Principal, TokenIdentity};
use central_core::identities::IdentityCommand;
use central_core::keys::personal;
use settings::redact;

use super::http::error::AdminError;
use super::http::extract::JsonBody;
use super::http::routes::RouteTable;
use super::{Actor, ActorExtension, ApiResult, Json, SharedState};
use crate::identities::change_identities;

const MAX_REQUEST_BYTES: usize = 256 * 1024;

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::TRANSFER_CREDENTIALS, transfer, Permission::Administer).max_body(MAX_REQUEST_BYTES);
}

async fn transfer(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::CredentialTransfer>,
) -> ApiResult<api::TransferredCredentials> {
    let catalog = admin.changes.current().await?;
    if !tracks_sources(&admin.consensus) {
        return Err(AdminError::conflict(
            Feature::CredentialSources.upgrade_message("taking over credentials"),
        ));
    }
    if matches!(by.principal, Principal::Token(_)) && !request.dry_run {
        return Err(AdminError::forbidden(
            "a token cannot take over credentials; sign in, or use a certificate",
        ));
    }
    let api::CredentialTransfer { from, only, dry_run } = request;
    let now = admin.consensus.wall();
    let (mut all, tokens) =
        admin.consensus.read(|state| (state.credentials_by_source(now), state.admin_tokens().clone()));
    let mut credentials = all.remove(&from).unwrap_or_default();
    if let Some(unknown) = only.iter().find(|name| !credentials.iter().any(|one| one.to_string() == **name)) {
        let message = format!("{from} is not the source of {unknown}; a dry run lists its credentials");
        return Err(AdminError::not_found(redact(&message)));
    }
    credentials.retain(|credential| only.is_empty() || only.contains(&credential.to_string()));
    let names = credentials.iter().map(ToString::to_string).collect();
    if dry_run || credentials.is_empty() {
        return Ok(Json(api::TransferredCredentials { credentials: names }));
    }
    let to = by.principal.with_bound_groups(&catalog);
    for credential in &credentials {
        if let Credential::AdminToken(name, hash) = credential
            && let Some(token) = tokens.get(hash).map(|token| &token.identity)
            && (TokenIdentity { creator: to.clone(), ..token.clone() }).roles(&catalog)
                != token.roles(&catalog)
        {
            return Err(AdminError::conflict(format!(
                "token {name} would gain the roles of bindings that its creator lacks; revoke it, or name the others"
            )));
        }
    }
    change_sources(&admin.consensus, SourceCommand::Transfer { from, to, credentials }).await?;
    Ok(Json(api::TransferredCredentials { credentials: names }))
}

pub(super) fn tracks_sources(consensus: &Consensus) -> bool {
    consensus.read(|state| state.supports(Feature::CredentialSources))
}

pub(super) async fn change_sources(consensus: &Consensus, command: SourceCommand) -> Result<(), AdminError> {
    change_identities(consensus, IdentityCommand::Source(Box::new(command))).await?;
    Ok(consensus.read_index().await.map(drop)?)
}

/// The credentials that end with the machines of the central nodes `members`. The caller keeps its own certificate.
pub(super) fn ending_credentials(consensus: &Consensus, by: &Actor, members: &[Name]) -> Vec<String> {
    let now = consensus.wall();
    let ending =
        consensus.read(|state| state.dependents(state.machine_operators(members), Some(&by.name), now));
    ending.iter().map(ToString::to_string).collect()
}

/// Keeps the caller's own certificate from ending with the machines of the central nodes `members`.
pub(super) async fn keep_caller(
    consensus: &Consensus,
    by: &Actor,
    members: &[Name],
) -> Result<(), AdminError> {
    let Some(name) = by.principal.certificate() else { return Ok(()) };
    let own = Credential::Certificate(name.clone());
    let now = consensus.wall();
    let sources = consensus.read(|state| {
        let would_end = state.dependents(state.machine_operators(members), None, now).contains(&own);
        state.sources().operators.get(name).filter(|_sources| would_end).cloned()
    });
    for from in sources.unwrap_or_default() {
        let to = by.principal.clone();
        change_sources(consensus, SourceCommand::Transfer { from, to, credentials: vec![own.clone()] })
            .await?;
    }
    Ok(())
}

/// Records the groups and claims of a user who has or may get credentials. That ends those which need a former one.
///
/// A token that `is_partial` may omit what the issuer states elsewhere, so only the claims that it has count.
pub(super) async fn record_sign_in(
    consensus: &Consensus,
    user: &Principal,
    token: &jwt::VerifiedToken<'_>,
    is_partial: bool,
) -> Result<(), AdminError> {
    let now = consensus.wall();
    let partial = is_partial.then_some(token);
    let issued_s = token.claims.get("iat").and_then(serde_json::Value::as_u64).unwrap_or_default();
    let stated = WallMs::from_millis(issued_s.saturating_mul(1_000));
    if consensus.read(|state| state.sources().has_later_sign_in(user, stated)) {
        return Ok(());
    }
    let news = consensus.read(|state| {
        let catalog = state.catalog();
        let known = state.last_sign_in(user);
        let present = match (partial, known) {
            (Some(token), Some(known)) => user.clone().completed(token, known),
            _whole_or_first => user.clone(),
        };
        let present = present.remembered(catalog);
        if !state.supports(Feature::CredentialSources) || known.is_some() {
            return known.is_some_and(|known| *known != present).then_some(present);
        }
        let mut tokens = state.admin_tokens().listed(now);
        let has_credentials =
            user.end_user().is_some_and(|hash| !personal::keys_of(catalog, hash).is_empty())
                || tokens.any(|(_hash, token)| token.identity.creator.is_same_caller(user));
        let lacks_groups = partial.is_some_and(|token| {
            token.issuer.sign_in.as_ref().is_some_and(|terms| token.claims.get(&terms.groups_claim).is_none())
        });
        let has_access =
            Grants::of(user, catalog) != Grants::default() || !user.personal_tenants(catalog).is_empty();
        (if has_credentials { !lacks_groups } else { has_access }).then_some(present)
    });
    match news {
        Some(user) => Box::pin(change_sources(consensus, SourceCommand::SignIn(user, stated))).await,
        None => Ok(()),
    }
}
