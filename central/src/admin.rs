//! The admin API server: JSON over HTTPS, authenticated by a mesh certificate with the operator role (mTLS).
//!
//! Any node serves it. The receiving node proposes a change to the log and writes one audit line (target `audit`) with
//! the operator, the action and the outcome. Reads of configuration and budgets include every acknowledged write. The
//! status shows this node's own view, even without a quorum. This module holds no state.

mod actor;
mod backup;
mod catalog;
mod credit;
mod edit;
mod error;
mod extract;
mod identities;
mod members;
mod propose;
mod reads;
mod refusals;
mod regions;
mod registration;
mod rollouts;
mod route;
mod secrets;
mod staging;
mod usage;
mod verification;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::{delete, get, post};
use base::Role;
use bytes::Bytes;
use mesh::{NodeCredentials, NodeIdentity, tls};
use runtime::{ByteStream, Elapsed, Host, StopToken, StreamListener};
use serde::de::DeserializeOwned;
use tokio_rustls::TlsAcceptor;

use crate::consensus::Consensus;
use crate::http_server::{accept_loop, serve_http1};
use crate::metrics::NodeMetrics;
use crate::regions::RegionScheduler;
use crate::seal::SealKeys;
use crate::status::StatusCollector;
use crate::usage::UsageService;
use crate::vault::VaultClient;
use actor::Actor;
use error::AdminError;

/// Maximum size of a request with configuration files, in bytes. `portolan get` prints about 140 bytes per key or
/// budget.
const MAX_FILES_BODY_BYTES: usize = 256 * 1024 * 1024;

/// Maximum size of any other request, in bytes.
const MAX_BODY_BYTES: usize = 16 * 1024 * 1024;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// State shared by the admin handlers.
#[derive(Debug)]
pub(crate) struct AdminState {
    pub(crate) host: Host,
    pub(crate) consensus: Consensus,
    pub(crate) overview: StatusCollector,
    pub(crate) keys: Option<Arc<SealKeys>>,
    pub(crate) vault: Option<Arc<VaultClient>>,
    pub(crate) metrics: Arc<NodeMetrics>,
    pub(crate) usage: UsageService,
    pub(crate) regions: Arc<RegionScheduler>,
    /// Held while large files are parsed, which takes about thirty times their size in memory, and during
    /// `delete` and `set`.
    pub(crate) large_files: tokio::sync::Mutex<()>,
    /// Held while a backup is sent, which keeps the encoded state in memory.
    pub(crate) backup_turn: Arc<tokio::sync::Mutex<()>>,
    /// The node's data directory.
    pub(crate) data: std::path::PathBuf,
}

type SharedState = axum::extract::State<Arc<AdminState>>;
type ActorExtension = axum::Extension<Actor>;
type ApiResult<T> = Result<axum::Json<T>, AdminError>;

fn routes(admin: Arc<AdminState>) -> Router {
    Router::new()
        .route("/v1/status", get(reads::status))
        .route("/v1/catalog", get(reads::catalog))
        .route("/v1/epochs", get(reads::epochs))
        .route("/v1/ledger", get(reads::ledger))
        .route("/v1/leases", get(reads::leases))
        .route("/v1/budgets", get(reads::budgets))
        .route("/v1/budgets/{name}/corrections", post(credit::correct))
        .route("/v1/edges/{name}/lost", post(credit::declare_lost))
        .route("/v1/crashes", get(credit::crashes))
        .route("/v1/edges/{name}/crashes/{life}/refund", post(credit::refund_crash))
        .route("/v1/decisions", get(credit::decisions))
        .route("/v1/refusals/{request}", get(refusals::refusal))
        .route("/v1/failures/{request}", get(refusals::failure))
        .route("/v1/route/explain", post(route::explain))
        .route("/v1/clocks", get(reads::clocks))
        .route("/v1/usage", get(usage::totals))
        .route("/v1/receipts", get(usage::receipts))
        .route("/v1/plan", post(catalog::plan).layer(DefaultBodyLimit::max(MAX_FILES_BODY_BYTES)))
        .route("/v1/apply", post(catalog::apply).layer(DefaultBodyLimit::max(MAX_FILES_BODY_BYTES)))
        .route("/v1/delete", post(edit::delete))
        .route("/v1/set", post(edit::set))
        .route("/v1/rollback", post(catalog::roll_back))
        .route("/v1/keys/{name}/revoke", post(catalog::revoke))
        .route("/v1/verify", post(verification::verify))
        .route("/v1/backup", get(backup::download))
        .route("/v1/level", post(catalog::raise_level))
        .route("/v1/members", get(members::list).post(members::add))
        .route("/v1/members/{id}", delete(members::remove))
        .route("/v1/members/transfer", post(members::transfer))
        .route("/v1/regions", get(regions::list))
        .route("/v1/regions/plan", get(regions::plan))
        .route("/v1/regions/{site}/drain", post(regions::drain))
        .route("/v1/regions/{site}/shift", post(regions::shift))
        .route("/v1/regions/{site}/latch", post(regions::latch))
        .route("/v1/regions/{site}/return", post(regions::return_site))
        .route("/v1/placement", get(regions::placement))
        .route("/v1/placement/plan", post(regions::propose))
        .route("/v1/placement/apply", post(regions::apply))
        .route("/v1/placement/auto", post(regions::auto))
        .route("/metrics", get(reads::metrics))
        .merge(identities::routes())
        .merge(rollouts::routes())
        .merge(registration::routes())
        .fallback(error::no_such_path)
        .method_not_allowed_fallback(error::no_such_method)
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .with_state(admin)
}

/// Serves the admin API until `stop`, then finishes the requests in progress.
pub(crate) async fn serve(
    admin: Arc<AdminState>,
    listener: Box<dyn StreamListener>,
    credentials: &NodeCredentials,
    stop: StopToken,
) -> Result<(), rustls::Error> {
    const OPERATORS: &[Role] = &[Role::Operator];
    let config = tls::server_config(credentials, OPERATORS, &[b"http/1.1"])?;
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let (host, router) = (admin.host.clone(), routes(Arc::clone(&admin)));
    let handle_connection = move |stream, peer, stop| {
        serve_operator(Arc::clone(&admin), acceptor.clone(), router.clone(), stream, peer, stop)
    };
    accept_loop(&host, listener, stop, handle_connection).await;
    Ok(())
}

async fn serve_operator(
    admin: Arc<AdminState>,
    acceptor: TlsAcceptor,
    router: Router,
    stream: ByteStream,
    peer: SocketAddr,
    stop: StopToken,
) {
    let stream = match admin.host.timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return tracing::warn!(%error, "admin connection rejected: TLS handshake failed"),
        Err(Elapsed) => return tracing::debug!("admin TLS handshake timed out"),
    };
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let Some(Ok(operator)) = certificate.map(|der| NodeIdentity::from_certificate(der)) else {
        return tracing::warn!("an operator's certificate has no identity");
    };
    let directory = admin.overview.links.endpoint().directory().clone();
    let router = actor::authenticate(router, admin, operator.node, peer);
    let certificate = certificate.map(|der| der.to_vec()).unwrap_or_default();
    serve_http1(identities::refuse_revoked(router, directory, certificate), stream, stop).await;
}

fn parse_json<T: DeserializeOwned>(body: &Bytes) -> Result<T, AdminError> {
    serde_json::from_slice(body)
        .map_err(|error| AdminError::bad_request(format!("invalid request body: {error}")))
}
