//! The demo model server: it speaks OpenAI and answers who it is, so that a demonstration shows which server a call
//! reached.
//!
//! It keeps no state and judges nothing but the shape of a request: any model name is accepted, the reply names the
//! server, its region and what was asked, and tokens come at the configured pace. It runs on a [`Host`], so that the
//! simulator runs the same server.

mod chat;
mod embedding;
mod handler;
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

/// Tokens that its models read; longer prompts are refused.
pub const CONTEXT_TOKENS: u64 = 8192;

/// How long replies under way may go on after a stop.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause after a failed accept, such as one without a free descriptor.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// What a demo model server is.
#[derive(Clone, Debug)]
pub struct DemoOptions {
    /// Where it listens; port 0 takes a free one.
    pub listen: SocketAddr,
    /// Its name, which its answers say and its list of models holds.
    pub name: String,
    /// Its region, which its answers say.
    pub region: String,
    /// The bearer key it demands; none lets everybody in.
    pub key: Option<String>,
    /// From the request to the first token.
    pub first_token: Duration,
    /// Pace of the tokens after the first; zero sends them all at once.
    pub tokens_per_s: u32,
}

/// A demo model server that holds its port.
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
/// What the network said to the address.
pub async fn run(host: &Host, options: DemoOptions, stop: StopToken) -> io::Result<()> {
    DemoServer::bind(host, options).await?.run(stop).await;
    Ok(())
}

impl DemoServer {
    /// Takes the port; calls wait until [`DemoServer::run`].
    ///
    /// # Errors
    /// What the network said to the address.
    pub async fn bind(host: &Host, options: DemoOptions) -> io::Result<Self> {
        let listener = host.listen(options.listen).await?;
        let addr = listener.local_addr()?;
        let handler = Arc::new(DemoHandler::new(host.clone(), options));
        Ok(Self { host: host.clone(), listener, addr, handler })
    }

    /// The address bound.
    #[must_use]
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Serves until `stop`, then lets replies under way end for at most five seconds.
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
        // Nothing is ever sent: this ends when the last connection drops its sender.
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
        // The date would come from the operating system's clock.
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
