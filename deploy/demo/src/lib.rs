//! Demo model server with an OpenAI-compatible API. Its responses identify the server, which shows where a call was
//! routed.
//!
//! The server is stateless and validates only the shape of a request. It accepts any model name, replies with its name,
//! its region and the prompt, and emits tokens at the configured rate. It runs on a [`Host`], so the simulator runs the
//! same code.

mod chat;
mod embedding;
mod handler;
mod mcp;
mod problem;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use runtime::{ByteStream, Host, StopToken, StreamListener};
use tokio::sync::mpsc;

use handler::DemoHandler;

/// Context length in tokens; longer prompts are rejected.
pub const CONTEXT_TOKENS: u64 = 8192;

/// A chat request with this text in a message gets status 503.
pub const FAIL_MARKER: &str = "[demo:fail]";
/// A chat request with this text in a message gets status 503 half of the time.
pub const FLAKY_MARKER: &str = "[demo:flaky]";
/// The tokens of a message with this text are reported as cached input.
pub const CACHED_MARKER: &str = "[demo:cached]";

/// Time allowed for in-flight responses to finish after shutdown begins.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay after a failed accept, such as when file descriptors run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// Settings of a demo model server.
#[derive(Clone, Debug)]
pub struct DemoOptions {
    /// Listen address; port 0 picks a free port.
    pub listen: SocketAddr,
    /// Server name, included in responses and in the model list.
    pub name: String,
    /// Region, included in responses.
    pub region: String,
    /// Required bearer key; `None` disables authentication.
    pub key: Option<String>,
    /// Time to first token.
    pub first_token: Duration,
    /// Token rate after the first token; zero sends all tokens at once.
    pub tokens_per_s: u32,
}

/// A demo model server that is bound to its port.
#[derive(Debug)]
pub struct DemoServer {
    host: Host,
    listener: Box<dyn StreamListener>,
    addr: SocketAddr,
    handler: Arc<DemoHandler>,
}

/// Binds and serves until `stop`.
///
/// # Errors
/// Fails if the address cannot be bound.
pub async fn run(host: &Host, options: DemoOptions, stop: StopToken) -> io::Result<()> {
    DemoServer::bind(host, options).await?.run(stop).await;
    Ok(())
}

impl DemoServer {
    /// Binds the port. Connections are not served until [`DemoServer::run`].
    ///
    /// # Errors
    /// Fails if the address cannot be bound.
    pub async fn bind(host: &Host, options: DemoOptions) -> io::Result<Self> {
        let listener = host.listen(options.listen).await?;
        let addr = listener.local_addr()?;
        let handler = Arc::new(DemoHandler::new(host.clone(), options));
        Ok(Self { host: host.clone(), listener, addr, handler })
    }

    /// The bound address.
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Serves until `stop`, then gives in-flight responses up to five seconds to finish.
    pub async fn run(self, stop: StopToken) {
        let (alive, mut ended) = mpsc::channel::<()>(1);
        loop {
            tokio::select! {
                biased;
                () = stop.requested() => break,
                accepted = self.listener.accept() => match accepted {
                    Ok((stream, _peer)) => self.serve(stream, stop.clone(), alive.clone()),
                    Err(error) => {
                        tracing::warn!(%error, "the demo model server could not accept a connection");
                        self.host.sleep(ACCEPT_BACKOFF).await;
                    }
                },
            }
        }
        drop((self.listener, alive));
        // Nothing is ever sent: `recv` returns when the last connection drops its sender.
        ended.recv().await;
    }

    fn serve(&self, stream: ByteStream, stop: StopToken, alive: mpsc::Sender<()>) {
        let host = self.host.clone();
        let handler = Arc::clone(&self.handler);
        drop(self.host.spawn("demo connection", async move {
            serve_connection(&host, handler, stream, stop).await;
            drop(alive);
        }));
    }
}

async fn serve_connection(host: &Host, handler: Arc<DemoHandler>, stream: ByteStream, stop: StopToken) {
    let service = service_fn(move |request| {
        let handler = Arc::clone(&handler);
        async move { handler.handle(request).await }
    });
    let connection = http1::Builder::new()
        // The `Date` header would read the system clock instead of the host's.
        .auto_date_header(false)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);
    let result = tokio::select! {
        biased;
        result = connection.as_mut() => result,
        () = stop.requested() => {
            connection.as_mut().graceful_shutdown();
            host.timeout(DRAIN_TIMEOUT, connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "a connection to the demo model server ended early");
    }
}

#[cfg(test)]
mod tests;
