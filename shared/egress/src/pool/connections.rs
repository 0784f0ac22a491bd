//! The connection pool of one upstream instance: dialling, reuse, expiry and pre-warming.

use std::time::Duration;

use base::Mono;
use runtime::{ByteStream, Host};
use upstream::UpstreamFault;
use wire::catalog::Transport;

use crate::UpstreamTls;
use crate::pool::instance::UpstreamInstance;
use crate::transport::connection::UpstreamConnection;

/// Delay after a failed attempt to pre-warm a connection.
const PREWARM_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Connect timeout for pre-warming.
const PREWARM_TIMEOUT: Duration = Duration::from_secs(2);

/// Idle connections, most recently used last.
#[derive(Default)]
pub(super) struct ConnectionPool {
    idle: Vec<UpstreamConnection>,
    /// Earliest time of the next pre-warm. Moved ahead while one is in progress and after a failure.
    not_before: Mono,
    /// When a reused connection last closed under a request.
    stale_at: Option<Mono>,
}

impl std::fmt::Debug for ConnectionPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Kept({})", self.idle.len())
    }
}

/// Connection pool settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeepAliveOptions {
    /// Applies if the peer announces no idle timeout.
    pub(crate) idle_timeout: Duration,
    /// Maximum idle connections.
    pub(crate) max_idle: usize,
    /// Idle connections kept open in advance.
    pub(crate) min_idle: usize,
}

impl UpstreamInstance {
    pub(crate) fn idle(&self) -> usize {
        self.connections().lock().idle.len()
    }

    /// Takes a usable connection from the pool. The most recently used goes first, so that surplus ones expire.
    pub(crate) fn reuse(&self, now: Mono, keep_alive: KeepAliveOptions) -> Option<UpstreamConnection> {
        let mut pool = self.connections().lock();
        while let Some(mut connection) = pool.idle.pop() {
            if connection.is_usable(now, keep_alive.idle_timeout) {
                if let Some(shared) = connection.share() {
                    pool.idle.push(shared);
                }
                return Some(connection);
            }
        }
        None
    }

    /// Records that a reused connection closed under a request.
    pub(crate) fn note_stale_connection(&self, now: Mono) {
        self.connections().lock().stale_at = Some(now);
    }

    /// Whether a connection went stale so recently that a retry should dial: the other idle connections may be closing
    /// too.
    pub(crate) fn had_stale_connection(&self, now: Mono) -> bool {
        /// Longer than a retry's back-off and the round trip to its edge.
        const RECENT: Duration = Duration::from_secs(3);
        self.connections().lock().stale_at.is_some_and(|at| now.since(at) < RECENT)
    }

    /// Returns a connection to the pool after its response was fully read.
    pub(crate) fn return_connection(
        &self,
        mut connection: UpstreamConnection,
        now: Mono,
        keep_alive: KeepAliveOptions,
    ) {
        // A multiplexed connection never left the pool.
        if connection.is_shared() || !connection.release(now) {
            return;
        }
        let mut pool = self.connections().lock();
        if pool.idle.len() < keep_alive.max_idle {
            pool.idle.push(connection);
        }
    }

    /// Adds a new connection to the pool if it is multiplexed.
    pub(crate) fn offer_shared(&self, connection: &UpstreamConnection) {
        if let Some(shared) = connection.share() {
            self.connections().lock().idle.push(shared);
        }
    }

    /// Drops closed and expired connections. Returns true if another should be pre-warmed.
    pub(crate) fn sweep(&self, now: Mono, keep_alive: KeepAliveOptions) -> bool {
        let healthy = self.is_in_service();
        let mut pool = self.connections().lock();
        pool.idle.retain_mut(|connection| connection.is_usable(now, keep_alive.idle_timeout));
        let needs_prewarm = healthy
            && self.spec.origin.transport().is_pooled()
            && pool.idle.len() < keep_alive.min_idle
            && now >= pool.not_before;
        if needs_prewarm {
            pool.not_before = now + PREWARM_TIMEOUT + PREWARM_RETRY_DELAY;
        }
        needs_prewarm
    }

    /// Opens an idle connection in advance.
    pub(crate) async fn prewarm(&self, host: &Host, tls: Option<&UpstreamTls>) {
        match self.dial(host, tls, PREWARM_TIMEOUT).await {
            Ok(mut connection) => {
                let now = host.now();
                connection.mark_idle(now);
                let mut pool = self.connections().lock();
                pool.idle.insert(0, connection);
                pool.not_before = now;
            }
            Err(_fault) => {
                tracing::debug!(upstream = %self.spec.name, model = %self.spec.model, "failed to pre-warm a connection");
                self.connections().lock().not_before = host.now() + PREWARM_RETRY_DELAY;
            }
        }
    }

    /// Opens an HTTP connection within `limit`.
    pub(crate) async fn dial(
        &self,
        host: &Host,
        tls: Option<&UpstreamTls>,
        limit: Duration,
    ) -> Result<UpstreamConnection, UpstreamFault> {
        let dial = async {
            let (stream, h2) = self.connect(host, tls).await?;
            UpstreamConnection::open(host, stream, h2 || self.spec.origin.transport() == Transport::Grpc)
                .await
        };
        host.timeout(limit, dial).await.unwrap_or(Err(UpstreamFault::Connect))
    }

    /// Opens a byte stream. The flag is whether ALPN selected HTTP/2.
    pub(crate) async fn connect(
        &self,
        host: &Host,
        tls: Option<&UpstreamTls>,
    ) -> Result<(ByteStream, bool), UpstreamFault> {
        let origin = &self.spec.origin;
        let stream = host.connect(origin.host(), origin.port()).await.map_err(|error| {
            tracing::debug!(upstream = %self.spec.name, %error, "cannot connect");
            UpstreamFault::Connect
        })?;
        if !origin.is_tls() {
            return Ok((stream, false));
        }
        tls.ok_or(UpstreamFault::Connect)?.handshake(stream, origin.host()).await.map_err(|error| {
            tracing::debug!(upstream = %self.spec.name, %error, "TLS handshake failed");
            UpstreamFault::Connect
        })
    }
}
