//! The listener of `--metrics-listen`. It forwards probes and scrapes to the two nodes, and gives no access to the API.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commands::failure::CliError;
use egress::HttpClient;
use http::header::{ACCEPT, CONTENT_TYPE, USER_AGENT};
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use runtime::{AbortOnDrop, Host, StreamListener};
use tokio::sync::Semaphore;
use wire::catalog::ProxyChoice;

use super::state::reachable;

const MAX_CONNECTIONS: usize = 256;
const MAX_PAGE_BYTES: usize = 256 * 1024 * 1024;
/// Timeout for a request's headers, which is also the idle timeout, and for a node's response.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed accept, for example when no file descriptor is free.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves at `at` until the task is dropped, and returns the bound address. `edge` and `central` are the nodes' own
/// cleartext listeners.
pub(crate) async fn start(
    host: &Host,
    at: SocketAddr,
    edge: SocketAddr,
    central: Option<SocketAddr>,
) -> Result<(SocketAddr, AbortOnDrop<!>), CliError> {
    let failed =
        |error| CliError::local(format!("cannot listen at {at}: {error}")).hint("check --metrics-listen");
    let listener = host.listen(at).await.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    let nodes = Nodes { host: host.clone(), edge, central: central.map(reachable) };
    Ok((bound, host.spawn("metrics", nodes.accept(listener)).abort_on_drop()))
}

/// The nodes behind the listener.
#[derive(Clone)]
struct Nodes {
    host: Host,
    edge: SocketAddr,
    central: Option<SocketAddr>,
}

impl Nodes {
    async fn accept(self, listener: Box<dyn StreamListener>) -> ! {
        let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        loop {
            let Ok((stream, _peer)) = listener.accept().await else {
                self.host.sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            let Ok(slot) = Arc::clone(&slots).try_acquire_owned() else { continue };
            let nodes = self.clone();
            let service = service_fn(move |request| nodes.clone().respond(request));
            let mut http = http1::Builder::new();
            http.timer(TokioTimer::new()).header_read_timeout(TIMEOUT);
            let connection = http.serve_connection(TokioIo::new(stream), service);
            drop(self.host.spawn("metrics-connection", async move {
                if let Err(error) = connection.await {
                    tracing::debug!(%error, "metrics connection failed");
                }
                drop(slot);
            }));
        }
    }

    async fn respond(self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, !> {
        let (node, path) = match request.uri().path() {
            // A draining edge no longer listens, but the process is alive.
            "/healthz" => return Ok(text(StatusCode::OK, "alive\n")),
            "/readyz" => (self.edge, "/readyz"),
            "/metrics" => (self.edge, "/metrics"),
            "/metrics/central" => match self.central {
                Some(central) => (central, "/metrics"),
                None => return Ok(text(StatusCode::NOT_FOUND, "this machine is only an edge\n")),
            },
            _other => {
                return Ok(text(
                    StatusCode::NOT_FOUND,
                    "try /healthz, /readyz, /metrics or /metrics/central\n",
                ));
            }
        };
        // The query and the user agent decide whether `/readyz` reports a drain.
        let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
        let agent =
            request.headers().get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let url = format!("http://{node}{path}{query}");
        let mut call = HttpClient::new(&self.host, None).get(&url).header("user-agent", agent);
        if let Some(accept) = request.headers().get(ACCEPT).and_then(|value| value.to_str().ok()) {
            call = call.header("accept", accept);
        }
        let Ok(page) =
            call.proxy(ProxyChoice::Direct).timeout(TIMEOUT).max_bytes(MAX_PAGE_BYTES).send().await
        else {
            return Ok(text(StatusCode::SERVICE_UNAVAILABLE, "not serving\n"));
        };
        let (head, body) = page.into_parts();
        let mut response = text(head.status, body);
        response
            .headers_mut()
            .extend(head.headers.get(CONTENT_TYPE).map(|kind| (CONTENT_TYPE, kind.clone())));
        Ok(response)
    }
}

fn text(status: StatusCode, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response
}
