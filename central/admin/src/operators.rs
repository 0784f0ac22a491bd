//! The admin handler that signs operators' certificates with the delegated CA, at any member.
//!
//! Only an admin's certificate may call it: a certificate for a name has every role that the name is bound to.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use base::Role;
use central_api::{self as api, routes};
use central_core::access::sources::SourceCommand;
use central_core::access::{Grants, Permission};
use central_core::audit::{AuditCategory, AuditEvent};
use central_core::identities::IdentityRejection;
use central_services::identities::issuer_key_id;
use mesh::NodeIdentity;
use mesh::pki::{self, IssuedCertificate};

use super::audit::audit_actor;
use super::http::error::AdminError;
use super::http::extract::JsonBody;
use super::http::routes::RouteTable;
use super::http::signature::HandlerInput;
use super::{ActorExtension, AdminState, ApiResult, Json, SharedState};
use crate::sources::{change_sources, tracks_sources};

const MAX_DAYS: u32 = 3_650;
const MAX_REQUEST_BYTES: usize = 16 * 1024;

/// The verified certificate of a request's connection, in DER.
#[derive(Clone, Debug)]
pub(super) struct ClientCertificate(pub(super) Arc<[u8]>);

impl<Q> HandlerInput<Q> for Option<Extension<ClientCertificate>> {}

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::SIGN_OPERATOR_CERTIFICATE, sign, Permission::Administer).max_body(MAX_REQUEST_BYTES);
}

async fn sign(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    presented: Option<Extension<ClientCertificate>>,
    JsonBody(request): JsonBody<api::OperatorRequest>,
) -> ApiResult<api::OperatorCertificate> {
    let Some(Extension(ClientCertificate(presented))) = presented else {
        return Err(AdminError::forbidden(
            "a token or a session cannot obtain a certificate; use an admin's certificate, such as that of any member's `portolan serve`",
        ));
    };
    if !(1..=MAX_DAYS).contains(&request.days) {
        return Err(AdminError::unprocessable(format!("days: must be 1 to {MAX_DAYS}")));
    }
    // The caller's roles were checked against this node's state, which may have lacked the newest change.
    admin.consensus.read_index_for_change().await?;
    let is_admin = admin
        .consensus
        .read(|state| !state.is_barred(&by.principal) && by.grants_in(state.catalog()).is_mesh_admin());
    if !is_admin {
        return Err(AdminError::forbidden(format!("{} is no longer an admin", by.name)));
    }
    let action = if request.operator.is_some() { "operator.issue" } else { "operator.renew" };
    let mut signed = certify(&admin, &presented, &request)?;
    if request.operator.is_some() && tracks_sources(&admin.consensus) {
        change_sources(&admin.consensus, SourceCommand::Issue(signed.name.clone(), by.name.clone())).await?;
    }
    let roles =
        admin.consensus.read(|state| Grants::of(&state.certificate_holder(&signed.name), state.catalog()));
    signed.roles = Some(super::access::held_roles(&roles));
    let event = AuditEvent::new(
        AuditCategory::Change,
        audit_actor(&by),
        &format!("POST {}", routes::SIGN_OPERATOR_CERTIFICATE.path),
        action,
    );
    admin.audit.commit(event.with_target(&format!("{} for {} days", signed.name, request.days))).await?;
    Ok(Json(signed))
}

/// A renewal keeps the key and the time of issue, so whatever refuses the old certificate also refuses the new one.
fn certify(
    admin: &AdminState,
    presented: &[u8],
    request: &api::OperatorRequest,
) -> Result<api::OperatorCertificate, AdminError> {
    let now = admin.consensus.wall();
    let own = pki::describe(presented).map_err(internal)?;
    let mut identity = NodeIdentity::from_certificate(presented).map_err(internal)?;
    let (public_key, issued) = match &request.operator {
        None if identity.role != Role::Operator => {
            return Err(AdminError::forbidden("a central node renews its own certificate"));
        }
        None => (&own.public_key, own.issued()),
        Some(operator) => {
            pki::check_public_key(&operator.public_key)
                .map_err(|error| AdminError::unprocessable(format!("operator.public_key: {error}")))?;
            (identity.role, identity.node) = (Role::Operator, operator.name.clone());
            (&operator.public_key, now)
        }
    };
    if admin.consensus.read(|state| state.identities().revocation(Role::Operator, &identity.node).is_some()) {
        return Err(AdminError::conflict(format!("{} is revoked; choose another name", identity.node)));
    }
    let authority = authority(admin)?;
    let until = now.plus(Duration::from_secs(u64::from(request.days) * 86_400));
    let certificate = pki::certify(&authority, &identity, public_key, issued, until).map_err(internal)?;
    let expires =
        pki::describe(&pki::first_certificate(&certificate).map_err(internal)?).map_err(internal)?.expires;
    Ok(api::OperatorCertificate {
        name: identity.node,
        certificate,
        authorities: authority.certificate,
        expires,
        roles: None,
    })
}

fn authority(admin: &AdminState) -> Result<IssuedCertificate, AdminError> {
    let issuer = admin.consensus.read(|state| state.identities().issuer.clone());
    let (terms, sealed) =
        issuer.ok_or_else(|| AdminError::conflict(IdentityRejection::NoIssuer.to_string()))?;
    let key =
        admin.keys.as_ref().and_then(|keys| keys.open(&issuer_key_id(), &sealed).ok()).ok_or_else(|| {
            AdminError::unavailable(format!(
                "this member cannot decrypt the CA key; give it sealing key {}",
                sealed.key
            ))
        })?;
    Ok(IssuedCertificate { certificate: terms.authorities, key })
}

fn internal(error: impl std::fmt::Display) -> AdminError {
    AdminError::internal(error.to_string())
}
