//! The console's listener: optional TLS, HTTP/1.1 and HTTP/2, and the choice between a file and the admin API.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse as _, Redirect, Response};
use futures_util::StreamExt as _;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderValue, Method};
use hyper::server::conn::http2;
use hyper::service::Service as _;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use runtime::{ByteStream, Elapsed, Host, StopToken};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::{Browser, SESSION_COOKIE, session};
use crate::AdminState;
use crate::console_server::ConsoleListener;
use crate::console_server::assets::Assets;
use crate::console_server::site::ConsoleSite;
use crate::http::connections::{ConnectionSlot, ConnectionTable};
use crate::http::error::AdminError;
use crate::http_server::{accept_next, serve_http1};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent requests on one HTTP/2 connection.
const MAX_STREAMS: u32 = 128;
/// Maximum size of a request's headers over HTTP/2, in bytes.
const MAX_HEADER_BYTES: u32 = 64 * 1024;
/// Maximum size of the targets and headers of one connection's requests that wait for a response, in bytes. It holds the
/// largest request of HTTP/1.1, and keeps a connection of HTTP/2 from taking more.
const MAX_WAITING_HEADER_BYTES: usize = 512 * 1024;
/// The interval of the pings that find a dead HTTP/2 connection.
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// The headers of every response. Images may be inline, for those that a user attaches in the playground.
const SECURITY_HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'self'; img-src 'self' data: blob:; object-src 'none'; base-uri 'none'; form-action 'self'; \
         frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// The parts that all connections share.
struct ConsoleServer {
    host: Host,
    api: TowerToHyperService<Router>,
    site: Arc<ConsoleSite>,
    assets: Assets,
    tls: Option<TlsAcceptor>,
    stop: StopToken,
}

/// Runs the requests of an HTTP/2 connection as tasks of the node.
#[derive(Clone)]
struct StreamExecutor(Host);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for StreamExecutor {
    fn execute(&self, request: F) {
        drop(self.0.spawn("console-request", request));
    }
}

/// Serves the console, if the node has one, until `stop`, and then finishes the requests in progress.
pub async fn serve(admin: Arc<AdminState>, listener: Option<ConsoleListener>, stop: StopToken) {
    let Some(ConsoleListener { socket, tls, site, assets }) = listener else { return };
    tracing::info!(address = %site.bound, url = %site.url, "serving the console");
    let host = admin.host.clone();
    let (config, certificate) = tls.unzip();
    let _reloading = certificate.map(|certificate| {
        host.spawn("console-certificate", certificate.watch(admin.metrics.certificates())).abort_on_drop()
    });
    let api = crate::router(Arc::clone(&admin)).layer(from_fn_with_state(admin, session::authenticate));
    let server = Arc::new(ConsoleServer {
        host: host.clone(),
        api: TowerToHyperService::new(api),
        site,
        assets,
        tls: config.map(TlsAcceptor::from),
        stop: stop.clone(),
    });
    let table = ConnectionTable::default();
    let (running, mut ended) = mpsc::channel::<()>(1);
    while let Some((stream, peer)) = accept_next(&host, &*socket, &stop).await {
        let (slot, evicted) = table.admit(peer.ip());
        let server = Arc::clone(&server);
        let running = running.clone();
        drop(host.spawn("console-connection", async move {
            tokio::select! {
                biased;
                () = evicted.requested() => tracing::debug!(%peer, "closed a console connection to admit another"),
                () = Box::pin(server.serve_connection(stream, peer, Arc::new(slot))) => {}
            }
            drop(running);
        }));
    }
    drop((socket, running));
    // The channel closes when the last connection has ended.
    ended.recv().await;
}

impl ConsoleServer {
    async fn serve_connection(
        self: Arc<Self>,
        stream: ByteStream,
        peer: SocketAddr,
        slot: Arc<ConnectionSlot>,
    ) {
        let server = Arc::clone(&self);
        let header_bytes = Arc::new(Semaphore::new(MAX_WAITING_HEADER_BYTES));
        let router: Router = Router::new().fallback(move |request: Request| async move {
            let mut response = server.respond(request, peer, slot, &header_bytes).await.into_response();
            for (name, value) in SECURITY_HEADERS {
                response.headers_mut().insert(name, HeaderValue::from_static(value));
            }
            response
                .headers_mut()
                .entry(CACHE_CONTROL)
                .or_insert_with(|| HeaderValue::from_static("no-store"));
            response
        });
        let Some(acceptor) = &self.tls else { return serve_http1(router, stream, self.stop.clone()).await };
        let stream = match self.host.timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return tracing::debug!(%error, %peer, "console TLS handshake failed"),
            Err(Elapsed) => return tracing::debug!(%peer, "console TLS handshake timed out"),
        };
        if stream.get_ref().1.alpn_protocol() == Some(b"h2".as_slice()) {
            self.serve_http2(router, stream).await;
        } else {
            serve_http1(router, stream, self.stop.clone()).await;
        }
    }

    async fn serve_http2(&self, router: Router, stream: TlsStream<ByteStream>) {
        let mut http = http2::Builder::new(StreamExecutor(self.host.clone()));
        http.timer(TokioTimer::new())
            .max_concurrent_streams(MAX_STREAMS)
            .max_header_list_size(MAX_HEADER_BYTES)
            .keep_alive_interval(PING_INTERVAL);
        let mut serving =
            Box::pin(http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router)));
        let ended = tokio::select! {
            biased;
            ended = serving.as_mut() => ended,
            () = self.stop.requested() => {
                serving.as_mut().graceful_shutdown();
                serving.await
            }
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "console connection failed");
        }
    }

    async fn respond(
        &self,
        request: Request,
        peer: SocketAddr,
        slot: Arc<ConnectionSlot>,
        header_bytes: &Semaphore,
    ) -> Result<Response, AdminError> {
        let (mut head, body) = request.into_parts();
        let _reserved = reserve_headers(header_bytes, &head)?;
        let url = self.site.url_of(&head.headers).ok_or_else(|| {
            AdminError::forbidden(
                "this console is served only at localhost; set `console.url` to its public address, or listen on 0.0.0.0 without a `url`",
            )
        })?;
        if self.site.strip_prefix(head.uri.path()) == Some("") {
            // The page's relative URLs need the final slash.
            return Ok(Redirect::temporary(&url.to_string()).into_response());
        }
        let target = head.uri.path_and_query().and_then(|target| self.site.strip_prefix(target.as_str()));
        if let Some(stripped) = target.and_then(|target| target.parse::<http::Uri>().ok()) {
            head.uri = stripped;
        }
        let is_get = [Method::GET, Method::HEAD].contains(&head.method);
        if !head.uri.path().starts_with("/v1/") {
            let file = if is_get { self.assets.get(head.uri.path(), &head.headers).await } else { None };
            return file.ok_or_else(|| AdminError::not_found("the console has no such file"));
        }
        let session =
            self.site.cookie(&head.headers, SESSION_COOKIE).map(|secret| mesh::join::hash(secret.as_bytes()));
        let client = self.site.client_address(peer.ip(), &head.headers).ok_or_else(|| {
            AdminError::bad_request("the proxy's `X-Forwarded-For` does not end with the client's IP address")
        })?;
        let peer = SocketAddr::new(client, peer.port());
        head.extensions.insert(Browser {
            site: Arc::clone(&self.site),
            url: url.clone(),
            peer,
            slot,
            session,
        });
        let Ok(mut response) = self.api.call(Request::from_parts(head, body)).await;
        self.site.secure_cookies(&url, response.headers_mut());
        Ok(if is_get && is_event_stream(&response) { self.end_at_stop(response) } else { response })
    }

    /// A subscription has no end of its own, so it would hold up the node's drain.
    fn end_at_stop(&self, response: Response) -> Response {
        let stop = self.stop.clone();
        let stopped = async move { stop.requested().await };
        response.map(|body| Body::from_stream(body.into_data_stream().take_until(stopped)))
    }
}

fn reserve_headers<'a>(available: &'a Semaphore, head: &Parts) -> Result<SemaphorePermit<'a>, AdminError> {
    let fields: usize = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    let bytes = fields + head.uri.path_and_query().map_or(0, |target| target.as_str().len());
    available.try_acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX)).map_err(|_full| {
        let kib = MAX_WAITING_HEADER_BYTES / 1024;
        let message =
            format!("the open requests of a connection may have {kib} KiB of headers; retry in a moment");
        AdminError::rate_limited(message).with_retry_after(1)
    })
}

pub(super) fn is_event_stream(response: &Response) -> bool {
    response
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|value| value.as_bytes().starts_with(b"text/event-stream"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_waiting_requests_of_a_connection_share_a_limit_on_headers() {
        let available = Semaphore::new(MAX_WAITING_HEADER_BYTES);
        let request = http::Request::get("/").header("x", "a".repeat(60 * 1024)).body(()).unwrap();
        let head = request.into_parts().0;
        let mut waiting: Vec<_> =
            (0..MAX_STREAMS).filter_map(|_stream| reserve_headers(&available, &head).ok()).collect();
        assert_eq!(waiting.len(), 8);
        drop(waiting.pop());
        assert!(reserve_headers(&available, &head).is_ok());
    }
}
