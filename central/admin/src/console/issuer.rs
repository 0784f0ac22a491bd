//! The steps that the console and `portolan auth login` share: from an issuer's name to a flow, and from its tokens to a user.

use std::net::SocketAddr;
use std::sync::Arc;

use base::Name;
use central_consensus::Consensus;
use central_core::access::{Grants, Principal};
use central_core::{CredentialId, ReplicatedState};
use central_oidc::flow::SignInFlow;
use central_oidc::{IssuerClient, text};
use jwt::Purpose;
use serde_json::Value;
use tokio::sync::SemaphorePermit;
use wire::catalog::issuer::Issuer;

use crate::AdminState;
use crate::console::personal_keys::renew_personal_keys;
use crate::http::error::AdminError;
use crate::sources::record_sign_in;

/// A sign-in failed at the issuer, or because of the settings for it.
pub(super) fn failed(why: impl std::fmt::Display) -> AdminError {
    AdminError::forbidden(format!("the sign-in at the issuer failed: {why}"))
}

/// The issuer of this name, or else the only one at which operators can sign in.
pub(crate) fn sign_in_issuer(consensus: &Consensus, name: Option<&Name>) -> Result<Issuer, AdminError> {
    let catalog = consensus.read(ReplicatedState::shared_catalog);
    let named = catalog.issuers.values().filter(|issuer| name.is_none_or(|name| issuer.name == *name));
    let mut usable = named.filter(|issuer| issuer.sign_in.is_some());
    match (usable.next(), usable.next()) {
        (Some(issuer), None) => Ok(Issuer::clone(issuer)),
        (Some(_), Some(_)) => {
            Err(AdminError::bad_request("the mesh has several issuers; name one in `issuer`"))
        }
        (None, _) => Err(AdminError::not_found("no such issuer has `sign_in`")),
    }
}

/// Finds the issuer's endpoints. The caller holds the permit during its further requests to the issuer.
pub(super) async fn sign_in_flow<'a>(
    admin: &'a AdminState,
    issuer: &Name,
    verifier: &str,
    redirect_uri: Option<String>,
) -> Result<(SignInFlow, SemaphorePermit<'a>), AdminError> {
    let issuer = sign_in_issuer(&admin.consensus, Some(issuer))?;
    let permit = admin.console.issuer_requests.try_acquire();
    let permit =
        permit.map_err(|_full| AdminError::unavailable("too many sign-ins are running; retry later"))?;
    let secret = CredentialId::used_by_issuer(&issuer).map(|id| client_secret(admin, &id)).transpose()?;
    let client = IssuerClient {
        http: admin.overview.relay.egress().http().direct_if_internal(),
        allows_http: issuer.allows_http,
        allowed_hosts: Arc::clone(&admin.allowed_hosts),
    };
    let discovery = client.discover(&issuer.url, None).await.map_err(failed)?;
    let settings = issuer.sign_in.clone().unwrap_or_default();
    let verifier = verifier.to_owned();
    Ok((SignInFlow { client, issuer, settings, secret, discovery, verifier, redirect_uri }, permit))
}

fn client_secret(admin: &AdminState, id: &CredentialId) -> Result<String, AdminError> {
    let sealed = admin.consensus.read(|state| state.credentials().get(id).cloned());
    let opened = admin.keys.as_ref().zip(sealed).and_then(|(keys, sealed)| keys.open(id, &sealed).ok());
    opened.ok_or_else(|| {
        AdminError::unavailable("this node cannot decrypt `sign_in.client_secret`; check its `seal_keys`")
    })
}

/// The user whom a response of the token endpoint identifies, if that user has a role or may have personal keys, which this
/// renews.
pub(super) async fn identify_user(
    admin: &AdminState,
    flow: &SignInFlow,
    tokens: &Value,
    peer: SocketAddr,
) -> Result<Principal, AdminError> {
    let (field, purpose) = if flow.settings.uses_id_token {
        ("id_token", Purpose::IdToken)
    } else {
        ("access_token", Purpose::SignIn)
    };
    let given = text(tokens, field).ok_or_else(|| failed(format!("its response has no `{field}`")))?;
    admin.bearers.require_majority().await?;
    let mut catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    let name = &flow.issuer.name;
    let refusal =
        jwt::verify(given.as_bytes(), catalog.issuers.get(name), purpose, admin.consensus.wall()).err();
    if refusal.is_some_and(|error| error.issuer_to_refresh().is_some()) {
        admin.bearers.refresh_keys(name, &catalog).await;
        catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    }
    let hint =
        if purpose == Purpose::SignIn { "; without `sign_in.audience`, the ID token is used" } else { "" };
    let verified = jwt::verify(given.as_bytes(), catalog.issuers.get(name), purpose, admin.consensus.wall());
    let mut token =
        verified.map_err(|why| failed(format!("its `{field}` is refused, because {why}{hint}")))?;
    if flow.nonce().is_some_and(|nonce| token.claims.text("nonce") != Some(nonce.as_str())) {
        return Err(failed("its `id_token` belongs to another sign-in (`nonce`)"));
    }
    // The token alone often has all that is needed, and the endpoint may be at a host that central cannot reach.
    let unread = flow.add_user_info(tokens, &mut token.claims).await.err();
    let user = Principal::of_token(&token, &catalog);
    let user = user.filter(|user| !admin.consensus.read(|state| state.is_barred(user)));
    let user = user.ok_or_else(|| failed("the user is on the issuer's deny-list"))?;
    let is_partial = unread.is_some() || user.profile().is_some_and(|profile| profile.warning.is_some());
    record_sign_in(&admin.consensus, &user, &token, is_partial).await?;
    if Grants::of(&user, &catalog).iter().next().is_none() && user.personal_tenants(&catalog).is_empty() {
        if user.is_removed(&catalog) {
            return Err(AdminError::forbidden(format!(
                "{user} has no role, and was removed from personal keys; an admin can undo that with `portolan people readmit`"
            )));
        }
        return Err(without_role(&user, unread));
    }
    renew_personal_keys(admin, &user, peer).await;
    Ok(user.with_bound_groups(&catalog))
}

/// `unread` is the failure of the request for the user's further claims.
fn without_role(user: &Principal, unread: Option<String>) -> AdminError {
    let name = user.display_name().map_or_else(|| user.to_string(), |name| format!("{name} ({user})"));
    let advice = match (user.profile().and_then(|profile| profile.warning.clone()), unread, user) {
        (Some(warning), ..) => warning,
        (None, Some(why), _) => format!("its claims may be incomplete, because the `userinfo_endpoint` failed: {why}"),
        (None, None, Principal::User { groups, .. }) if groups.is_empty() => {
            "ask an admin for a role binding. The issuer sent no groups; if it should, check `sign_in.scopes` and \
             `sign_in.groups_claim`".to_owned()
        }
        (None, None, _) => "ask an admin for a role binding".to_owned(),
    };
    AdminError::forbidden(format!("{name} has no role; {advice}"))
}
