//! The HTTP/1.1 server behind the admin API and the probes: a bounded accept loop, and graceful shutdown of each connection.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use runtime::{ByteStream, Host, StopToken, StreamListener};

/// Timeout for reading a request's headers, and also the idle timeout between requests.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of concurrent connections.
const MAX_CONNECTIONS: usize = 256;

/// Delay after a failed accept, for example when no file descriptor is free.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Spawns a task per connection until `stop`, then waits for the tasks.
pub async fn accept_loop<F>(
    host: &Host,
    listener: Box<dyn StreamListener>,
    stop: StopToken,
    handle_connection: impl Fn(ByteStream, SocketAddr, StopToken) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let slots = Arc::new(tokio::sync::Semaphore::new(MAX_CONNECTIONS));
    while let Some((stream, peer)) = accept_next(host, &*listener, &stop).await {
        let Ok(slot) = Arc::clone(&slots).try_acquire_owned() else { continue };
        let serving = handle_connection(stream, peer, stop.clone());
        drop(host.spawn("admin-connection", async move {
            serving.await;
            drop(slot);
        }));
    }
    drop(listener);
    // All permits are available once every connection has ended.
    drop(slots.acquire_many(u32::try_from(MAX_CONNECTIONS).unwrap_or(u32::MAX)).await);
}

/// The next connection; `None` after `stop`.
pub(crate) async fn accept_next(
    host: &Host,
    listener: &dyn StreamListener,
    stop: &StopToken,
) -> Option<(ByteStream, SocketAddr)> {
    loop {
        let accepted = tokio::select! {
            biased;
            () = stop.requested() => return None,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(connection) => return Some(connection),
            Err(error) => tracing::warn!(%error, "failed to accept a connection"),
        }
        host.sleep(ACCEPT_RETRY_DELAY).await;
    }
}

/// Serves HTTP/1.1 on one stream. On `stop`, closes it after the current request.
pub async fn serve_http1<S>(router: Router, stream: S, stop: StopToken)
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin + 'static,
{
    let service = TowerToHyperService::new(router);
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEADER_READ_TIMEOUT);
    let mut serving = std::pin::pin!(http.serve_connection(TokioIo::new(stream), service));
    let ended = tokio::select! {
        biased;
        ended = serving.as_mut() => ended,
        () = stop.requested() => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "admin connection failed");
    }
}

#[cfg(test)]
mod tests {
    use runtime::StopHandle;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn who_begins_a_request_and_never_ends_it_loses_its_place() {
        let host = Host::real();
        let (mut caller, served) = tokio::io::duplex(1_024);
        let (_stopper, stop) = StopHandle::new();
        let serving = host.spawn("served", serve_http1(Router::new(), served, stop));
        caller.write_all(b"GET /healthz HTTP/1.1\r\nx: ").await.unwrap();
        let mut answer = Vec::new();
        let ended = caller.read_to_end(&mut answer);
        host.timeout(HEADER_READ_TIMEOUT * 2, ended).await.expect("its connection is closed").unwrap();
        drop(serving);
    }
}
