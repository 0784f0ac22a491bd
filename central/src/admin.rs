//! The operators' door: JSON over HTTPS, let in by a certificate of the mesh with the operator role.
//!
//! Any node answers. Changes are proposed to the log wherever they arrive, and each leaves one audit line (target
//! `audit`) with who asked, what, and what came of it. Reads of configuration and money miss nothing that was
//! acknowledged; the status shows what this node can see, even without a majority. Nothing here holds state.

mod catalog;
mod credit;
mod error;
mod extract;
mod members;
mod propose;
mod reads;
mod refusals;
mod regions;
mod staging;
mod usage;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::{delete, get, post};
use base::Role;
use bytes::Bytes;
use mesh::{Credentials, Identity, tls};
use runtime::{ByteStream, Host, Late, Listener, Stop};
use serde::de::DeserializeOwned;
use tokio_rustls::TlsAcceptor;

use crate::consensus::Consensus;
use crate::http_server::{accept, exchange};
use crate::metrics::Metrics;
use crate::regions::Regions;
use crate::seal::SealKeys;
use crate::status::Overview;
use crate::usage::Usage;
use error::Refused;

/// Largest request with files, in bytes. `portolan get` prints about 140 bytes for a key or a budget.
const LARGEST_FILES: usize = 256 * 1024 * 1024;

/// Largest other request, in bytes.
const LARGEST: usize = 16 * 1024 * 1024;

/// How long a handshake may take.
const HANDSHAKE: Duration = Duration::from_secs(5);

/// What the handlers need.
#[derive(Debug)]
pub(crate) struct Door {
    pub(crate) host: Host,
    pub(crate) consensus: Consensus,
    pub(crate) overview: Overview,
    pub(crate) keys: Option<Arc<SealKeys>>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) usage: Usage,
    pub(crate) regions: Arc<Regions>,
    /// Held while large files are read, which takes about thirty times their size in memory.
    pub(crate) large_files: tokio::sync::Mutex<()>,
}

/// Who asks, as the certificate names them.
#[derive(Clone, Debug)]
pub(crate) struct Operator(pub(crate) String);

type Shared = axum::extract::State<Arc<Door>>;
type By = axum::Extension<Operator>;
type Answer<T> = Result<axum::Json<T>, Refused>;

fn routes(door: Arc<Door>) -> Router {
    Router::new()
        .route("/v1/status", get(reads::status))
        .route("/v1/catalog", get(reads::catalog))
        .route("/v1/epochs", get(reads::epochs))
        .route("/v1/ledger", get(reads::ledger))
        .route("/v1/leases", get(reads::leases))
        .route("/v1/budgets", get(reads::budgets))
        .route("/v1/budgets/{name}/corrections", post(credit::correct))
        .route("/v1/edges/{name}/lost", post(credit::lost))
        .route("/v1/crashes", get(credit::crashes))
        .route("/v1/edges/{name}/crashes/{life}/refund", post(credit::refund_crash))
        .route("/v1/decisions", get(credit::decisions))
        .route("/v1/refusals/{request}", get(refusals::refusal))
        .route("/v1/usage", get(usage::totals))
        .route("/v1/receipts", get(usage::receipts))
        .route("/v1/plan", post(catalog::plan).layer(DefaultBodyLimit::max(LARGEST_FILES)))
        .route("/v1/apply", post(catalog::apply).layer(DefaultBodyLimit::max(LARGEST_FILES)))
        .route("/v1/rollback", post(catalog::roll_back))
        .route("/v1/keys/{name}/revoke", post(catalog::revoke))
        .route("/v1/level", post(catalog::raise_level))
        .route("/v1/members", get(members::list).post(members::add))
        .route("/v1/members/{id}", delete(members::remove))
        .route("/v1/members/transfer", post(members::transfer))
        .route("/v1/regions", get(regions::list))
        .route("/v1/regions/plan", get(regions::plan))
        .route("/v1/regions/{site}/drain", post(regions::drain))
        .route("/v1/regions/{site}/shift", post(regions::shift))
        .route("/v1/regions/{site}/latch", post(regions::latch))
        .route("/v1/regions/{site}/return", post(regions::give_back))
        .route("/v1/placement", get(regions::placement))
        .route("/v1/placement/plan", post(regions::propose))
        .route("/v1/placement/apply", post(regions::apply))
        .route("/v1/placement/auto", post(regions::auto))
        .route("/metrics", get(reads::metrics))
        .fallback(error::no_such_path)
        .method_not_allowed_fallback(error::no_such_method)
        .layer(DefaultBodyLimit::max(LARGEST))
        .with_state(door)
}

/// Serves operators until `stop`; requests that came in are answered.
pub(crate) async fn serve(
    door: Arc<Door>,
    listener: Box<dyn Listener>,
    credentials: &Credentials,
    stop: Stop,
) -> Result<(), rustls::Error> {
    const OPERATORS: &[Role] = &[Role::Operator];
    let config = tls::server_config(credentials, OPERATORS, &[b"http/1.1"])?;
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let (host, router) = (door.host.clone(), routes(door));
    let each = {
        let host = host.clone();
        move |stream, stop| connection(host.clone(), acceptor.clone(), router.clone(), stream, stop)
    };
    accept(&host, listener, stop, each).await;
    Ok(())
}

async fn connection(host: Host, acceptor: TlsAcceptor, router: Router, stream: ByteStream, stop: Stop) {
    let stream = match host.timeout(HANDSHAKE, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return tracing::warn!(%error, "an operator's connection was refused"),
        Err(Late) => return tracing::debug!("an operator's handshake took too long"),
    };
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let Some(Ok(operator)) = certificate.map(|der| Identity::of_certificate(der)) else {
        return tracing::warn!("an operator's certificate has no identity");
    };
    let router = router.layer(axum::Extension(Operator(operator.node.to_string())));
    exchange(router, stream, stop).await;
}

fn parsed<T: DeserializeOwned>(body: &Bytes) -> Result<T, Refused> {
    serde_json::from_slice(body)
        .map_err(|error| Refused::bad_request(format!("the body does not fit: {error}")))
}
