//! The admin listener: TLS, and the choice between a client's certificate and its bearer tokens.
//!
//! A client may omit its certificate only while the mesh has an issuer for sign-in or an admin API token.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::middleware::from_fn_with_state;
use axum::{Extension, Router};
use base::Role;
use mesh::{NodeCredentials, NodeIdentity, tls};
use runtime::{ByteStream, Elapsed, StopToken, StreamListener};
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;

use super::addresses::{MemberSockets, list_members};
use super::connections::{ConnectionSlot, ConnectionTable, Holder};
use crate::auth::{actor, bearer};
use crate::http_server::{accept_next, serve_http1};
use crate::listener_certificate::ListenerCertificate;
use crate::operators::ClientCertificate;
use crate::{AdminState, identities};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The parts that all connections share.
struct AdminServer {
    admin: Arc<AdminState>,
    /// Holds the whole API as one service. Each connection adds layers, which axum copies into every route.
    router: Router,
    with_certificate: TlsAcceptor,
    with_optional_certificate: TlsAcceptor,
    stop: StopToken,
}

/// Serves the admin API until `stop`, then finishes the requests in progress.
pub async fn serve(
    admin: Arc<AdminState>,
    (listener, certificate): (Box<dyn StreamListener>, Option<Arc<ListenerCertificate>>),
    credentials: &NodeCredentials,
    stop: StopToken,
) -> Result<(), rustls::Error> {
    // Of the central nodes' certificates, only this node's own is served.
    const OPERATORS: &[Role] = &[Role::Operator, Role::Central];
    const PROTOCOLS: &[&[u8]] = &[b"http/1.1"];
    let acceptor = |mut config: rustls::ServerConfig| {
        if let Some(certificate) = &certificate {
            config.cert_resolver = certificate.resolver(credentials.identity().node, config.cert_resolver);
        }
        TlsAcceptor::from(Arc::new(config))
    };
    let host = admin.host.clone();
    let api = crate::router(Arc::clone(&admin)).layer(from_fn_with_state(Arc::clone(&admin), list_members));
    let server = Arc::new(AdminServer {
        with_certificate: acceptor(tls::server_config(credentials, OPERATORS, PROTOCOLS)?),
        with_optional_certificate: acceptor(tls::optional_auth_server_config(
            credentials,
            OPERATORS,
            PROTOCOLS,
        )?),
        router: Router::new().fallback_service(api),
        admin,
        stop: stop.clone(),
    });
    let _reloading = certificate.map(|certificate| {
        host.spawn("admin-certificate", certificate.watch(server.admin.metrics.certificates()))
            .abort_on_drop()
    });
    let mesh = server.admin.overview.links.endpoint().local_addr();
    let _announcing = listener.local_addr().ok().zip(mesh.ok()).map(|(admin, mesh)| {
        let sockets = MemberSockets { name: credentials.identity().node, admin, mesh };
        host.spawn("admin-address", sockets.announce(host.clone(), server.admin.consensus.clone()))
            .abort_on_drop()
    });
    let table = ConnectionTable::default();
    let (running, mut ended) = mpsc::channel::<()>(1);
    while let Some((stream, peer)) = accept_next(&host, &*listener, &stop).await {
        let (slot, evicted) = table.admit(peer.ip());
        let server = Arc::clone(&server);
        let running = running.clone();
        drop(host.spawn("admin-connection", async move {
            tokio::select! {
                biased;
                () = evicted.requested() => tracing::debug!(%peer, "closed an admin connection to admit another"),
                () = server.serve_connection(stream, peer, slot) => {}
            }
            drop(running);
        }));
    }
    drop((listener, running));
    // The channel closes when the last connection has ended.
    ended.recv().await;
    Ok(())
}

impl AdminServer {
    async fn serve_connection(&self, stream: ByteStream, peer: SocketAddr, slot: ConnectionSlot) {
        let admin = Arc::clone(&self.admin);
        let router = self.router.clone();
        let is_open = admin.bearers.accepts_bearers();
        let acceptor = if is_open { &self.with_optional_certificate } else { &self.with_certificate };
        let stream = match admin.host.timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) if admin.bearers.may_warn() => {
                return tracing::warn!(%error, %peer, "admin connection rejected: TLS handshake failed");
            }
            Ok(Err(error)) => return tracing::debug!(%error, %peer, "admin TLS handshake failed"),
            Err(Elapsed) => return tracing::debug!("admin TLS handshake timed out"),
        };
        let certificate =
            stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(|der| der.to_vec());
        let Some(certificate) = certificate else {
            let router = bearer::authenticate(router, admin, Arc::new(slot), peer);
            return serve_http1(router, stream, self.stop.clone()).await;
        };
        let Ok(operator) = NodeIdentity::from_certificate(&certificate) else {
            return tracing::warn!("an operator's certificate has no identity");
        };
        if operator.role == Role::Central && operator.node != admin.overview.links.endpoint().identity().node
        {
            return tracing::debug!(%peer, "admin connection rejected: the certificate is another central node's");
        }
        let directory = admin.overview.links.endpoint().directory().clone();
        let is_revoked = directory.check_certificate(&certificate).is_err();
        if !is_revoked && !slot.promote(Holder::Certificate(operator.node.to_string())) {
            return;
        }
        let Ok(issued) = mesh::pki::describe(&certificate).map(|info| info.issued()) else { return };
        let router = router.layer(Extension(ClientCertificate(certificate.as_slice().into())));
        let router = actor::authenticate(router, Arc::clone(&admin), (operator.clone(), issued), peer);
        let router = identities::refuse_revoked(router, admin, certificate, (operator.node, peer));
        serve_http1(router, stream, self.stop.clone()).await;
    }
}
