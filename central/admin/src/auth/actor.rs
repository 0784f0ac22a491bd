//! The caller of an admin request, and the layer that identifies it.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::{self, Next};
use axum::response::Response;
use base::{Name, Role, WallMs};
use central_api::routes;
use central_core::ReplicatedState;
use central_core::access::sources::SourceCommand;
use central_core::access::{Grants, Permission, Principal, Reach};
use central_core::audit::{AuditActor, AuditEvent};
use http_body_util::Limited;
use mesh::NodeIdentity;
use wire::catalog::Catalog;
use wire::identity::machine_of_node;

use crate::AdminState;
use crate::http::error::AdminError;
use crate::sources::{change_sources, tracks_sources};

/// Maximum size of a request by a caller without a role in the whole mesh, in bytes. Parsing files takes about thirty
/// times their size in memory.
pub(crate) const MAX_TENANT_BODY_BYTES: usize = 4 * 1024 * 1024;

/// The authenticated caller of one request.
#[derive(Clone, Debug)]
pub(crate) struct Actor {
    /// The principal as text, recorded as the author of changes.
    pub(crate) name: String,
    pub(crate) principal: Principal,
    /// The peer of the connection.
    pub(crate) address: SocketAddr,
    /// The roles according to this node's state when the request arrived.
    pub(crate) grants: Grants,
}

/// The time of issue of the certificate that a request was made with.
#[derive(Clone, Copy, Debug)]
struct CertificateIssued(WallMs);

impl Actor {
    pub(crate) fn new(principal: Principal, address: SocketAddr, catalog: &Catalog) -> Self {
        Self { name: principal.to_string(), grants: Grants::of(&principal, catalog), principal, address }
    }

    /// The actor's roles according to `catalog`.
    pub(crate) fn grants_in(&self, catalog: &Catalog) -> Grants {
        Grants::of(&self.principal, catalog)
    }

    /// Refuses an actor who has `permission` in no scope.
    pub(crate) fn require(&self, permission: Permission) -> Result<(), AdminError> {
        if self.grants.allows(permission) {
            return Ok(());
        }
        let name = &self.name;
        let advice = if self.principal.certificate().is_some() && self.grants == Grants::default() {
            format!(
                "it has no role binding, which an admin adds with `portolan auth roles create NAME --role ROLE --certificate {name}`"
            )
        } else {
            "`portolan auth status` lists its roles".to_owned()
        };
        Err(AdminError::forbidden(format!("{name} lacks the permission {}; {advice}", permission.as_str())))
    }
}

/// Adds an [`Actor`] to each request of one connection. Roles are looked up each time, because a connection may outlast
/// them.
pub(crate) fn authenticate(
    router: Router,
    admin: Arc<AdminState>,
    (certificate, issued): (NodeIdentity, WallMs),
    address: SocketAddr,
) -> Router {
    router.layer(middleware::from_fn(move |mut request: Request, next: Next| {
        request.extensions_mut().insert(CertificateIssued(issued));
        let admin = Arc::clone(&admin);
        let name = certificate.node.clone();
        let principal = if certificate.role == Role::Central {
            Principal::Member(name)
        } else {
            Principal::Certificate(name)
        };
        async move { run_as(&admin, principal, address, request, next).await }
    }))
}

/// The holder of an operator's certificate. At its own machine, that of a machine is an admin whatever the bindings say.
async fn operator(admin: &AdminState, name: &Name, issued: WallMs) -> Result<Principal, AdminError> {
    let own = admin.overview.links.endpoint().identity().node;
    let has_role = |state: &ReplicatedState| {
        Grants::of(&state.certificate_holder(name), state.catalog()) != Grants::default()
    };
    // This node may not have applied the certificate's binding or its machine's join yet.
    if !admin.consensus.read(has_role) && admin.overview.sessions.has_quorum() {
        admin.bearers.catch_up().await;
    }
    if admin.consensus.read(|state| state.awaits_operator(name, issued)) {
        Box::pin(change_sources(&admin.consensus, SourceCommand::Admit(name.clone(), issued))).await?;
    }
    Ok(admin.consensus.read(|state| {
        let holder = state.certificate_holder(name);
        let machine =
            machine_of_node(name, Role::Operator).filter(|one| state.sources().machines.contains(one));
        let is_owner =
            machine.is_some() && machine == machine_of_node(&own, Role::Central) && !state.is_barred(&holder);
        if is_owner && !Grants::of(&holder, state.catalog()).is_mesh_admin() {
            Principal::Member(own)
        } else {
            holder
        }
    }))
}

/// Whether a request changes nothing.
pub(crate) fn is_read(request: &Request) -> bool {
    let with_body = [routes::EXPLAIN_ROUTE.path, routes::TEST_GUARDRAIL.path];
    request.method().is_safe() || with_body.contains(&request.uri().path().into())
}

/// Runs a request with the roles of `principal`.
///
/// A node that has just started, or was cut off, may lack the binding that narrows a certificate. So it catches up before
/// a write. A read may need no quorum, so its response is withheld if the handler's own catching up revealed fewer roles.
/// The same holds for the revocation of a certificate and for an issuer's deny-list.
pub(crate) async fn run_as(
    admin: &AdminState,
    principal: Principal,
    address: SocketAddr,
    mut request: Request,
    next: Next,
) -> Result<Response, AdminError> {
    let is_read = is_read(&request);
    let is_recovery = request.uri().path() == routes::RECOVER_MAJORITY.path;
    if !is_read && !is_recovery && !admin.overview.sessions.has_quorum() {
        admin.consensus.read_index().await?;
    }
    let issued = request.extensions().get::<CertificateIssued>().copied();
    let principal = match (&principal, issued) {
        (Principal::Certificate(name), Some(CertificateIssued(issued))) => {
            operator(admin, name, issued).await?
        }
        _other => principal,
    };
    refuse_barred(admin, &principal)?;
    refuse_lost_binding(admin, &principal, issued, address)?;
    let actor = Actor::new(principal, address, &admin.consensus.read(ReplicatedState::shared_catalog));
    if actor.grants.reach(Permission::ReadConfig) != Reach::Mesh {
        request = request.map(|body| Body::new(Limited::new(body, MAX_TENANT_BODY_BYTES)));
    }
    request.extensions_mut().insert(actor.clone());
    let response = next.run(request).await;
    if is_read {
        refuse_barred(admin, &actor.principal)?;
        refuse_lost_binding(admin, &actor.principal, issued, address)?;
        let present = match (actor.principal.certificate(), issued) {
            (Some(name), Some(CertificateIssued(issued))) => operator(admin, name, issued).await?,
            _other => actor.principal.clone(),
        };
        let now = Grants::of(&present, &admin.consensus.read(ReplicatedState::shared_catalog));
        if !actor.grants.iter().all(|grant| now.covers(grant)) {
            return Err(AdminError::unavailable("the caller's roles changed during the request; try again"));
        }
    }
    Ok(response)
}

/// Refuses a certificate that would be an admin only because a restore below level 5 may have lost its role binding.
fn refuse_lost_binding(
    admin: &AdminState,
    principal: &Principal,
    issued: Option<CertificateIssued>,
    address: SocketAddr,
) -> Result<(), AdminError> {
    let (Principal::Certificate(name), Some(CertificateIssued(issued))) = (principal, issued) else {
        return Ok(());
    };
    if tracks_sources(&admin.consensus)
        || !admin.consensus.read(|state| state.may_have_lost_binding(name, issued))
    {
        return Ok(());
    }
    let why =
        format!("certificate {name} was issued between a backup and its restore, and has no role binding");
    admin.audit.record(AuditEvent::sign_in(AuditActor::anonymous(Some(address)), Err(&why)));
    Err(AdminError::forbidden(format!(
        "{why}; have an admin apply one, or issue a new admin's certificate with `portolan nodes pki issue --role operator`"
    )))
}

fn refuse_barred(admin: &AdminState, principal: &Principal) -> Result<(), AdminError> {
    match principal {
        _any if !admin.consensus.read(|state| state.is_barred(principal)) => Ok(()),
        Principal::Member(name) => Err(AdminError::forbidden(format!("{name} is no member of central"))),
        Principal::Certificate(name) | Principal::BoundCertificate(name) => {
            Err(AdminError::revoked(&format!("the certificate of {name} is revoked")))
        }
        Principal::User { .. } | Principal::Token(_) | Principal::Key(_) => {
            Err(AdminError::unauthenticated())
        }
    }
}
