//! The caller of an admin request, and the layer that identifies it.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{self, Next};
use base::Name;
use central_core::access::{Grants, Permission, Principal};
use wire::catalog::Catalog;

use super::AdminState;
use super::error::AdminError;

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

impl Actor {
    pub(crate) fn new(principal: Principal, address: SocketAddr, catalog: &Catalog) -> Self {
        Self { name: principal.to_string(), grants: Grants::of(&principal, catalog), principal, address }
    }

    /// Refuses an actor who has `permission` in no scope.
    pub(super) fn require(&self, permission: Permission) -> Result<(), AdminError> {
        if self.grants.allows(permission) {
            return Ok(());
        }
        Err(AdminError::forbidden(format!(
            "{} lacks the permission {}; `portolan whoami` lists its roles",
            self.name,
            permission.as_str()
        )))
    }
}

/// Adds an [`Actor`] to each request of one connection. Roles are looked up each time, because a connection may outlast
/// them.
pub(super) fn authenticate(
    router: Router,
    admin: Arc<AdminState>,
    certificate: Name,
    address: SocketAddr,
) -> Router {
    router.layer(middleware::from_fn(move |mut request: Request, next: Next| {
        let catalog = admin.consensus.read(central_core::ReplicatedState::shared_catalog);
        let actor = Actor::new(Principal::Certificate(certificate.clone()), address, &catalog);
        request.extensions_mut().insert(actor);
        next.run(request)
    }))
}
