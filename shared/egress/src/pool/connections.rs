//! The connection pool of one server, which all of its models share: dialling, reuse, expiry and pre-warming.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name};
use runtime::{ByteStream, Host, Lock};
use wire::catalog::{Dialect, Transport};

use crate::pool::instance::UpstreamInstance;
use crate::pool::multiplexed::{DialPlan, MultiplexedPool};
use crate::transport::connection::{Http1Connection, UpstreamConnection};
use crate::transport::dial::{self, DialError};
use crate::transport::http2::Http2Options;
use crate::{Origin, ProxyError, UpstreamTls};

/// Delay after a failed attempt to pre-warm a connection.
const PREWARM_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The same delay after a proxy's refusal, because frequent attempts with a wrong password can lock the account.
const PREWARM_REFUSED_DELAY: Duration = Duration::from_secs(300);

/// Connect timeout for pre-warming.
const PREWARM_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest idle time after which an HTTP/1.1 connection to an MCP server is reused, unless the server announces its
/// own. Servers often close after a few seconds without notice, and a tool call that meets the close cannot be sent again.
const MCP_IDLE_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The instances at each server, by its host and port. Those in one list share a pool.
#[derive(Debug, Default)]
pub(super) struct ServerPools(BTreeMap<String, Vec<Vec<Arc<UpstreamInstance>>>>);

/// The open connections to a server that can take a call.
#[derive(Default)]
pub(crate) struct ConnectionPool {
    /// Idle HTTP/1.1 connections, most recently used last.
    #[expect(clippy::vec_box, reason = "a connection is large, and stays boxed while a call uses it")]
    idle: Vec<Box<Http1Connection>>,
    multiplexed: MultiplexedPool,
    /// Earliest time of the next pre-warm. Moved ahead while one is in progress and after a failure.
    not_before: Mono,
    /// When a reused connection last closed under a request.
    stale_at: Option<Mono>,
    /// When and why a call last failed to connect, unless a later dial succeeded.
    connect_error: Option<(Mono, String)>,
    /// When a response was last read to its end.
    answered: Mono,
}

impl ServerPools {
    /// The pool for `origin`: that of an instance here or `before`, or else a new one.
    pub(super) fn pool_for(&self, origin: &Origin, before: &Self) -> Arc<Lock<ConnectionPool>> {
        let known = [self, before].into_iter().filter_map(|pools| pools.0.get(&origin.address())).flatten();
        let same = known
            .filter_map(|instances| instances.first())
            .find(|one| one.spec.origin.shares_connections(origin));
        same.map(|instance| Arc::clone(instance.connections())).unwrap_or_default()
    }

    pub(super) fn add(&mut self, instance: &Arc<UpstreamInstance>) {
        let pools = self.0.entry(instance.spec.origin.address()).or_default();
        let is_same =
            |other: &Arc<UpstreamInstance>| Arc::ptr_eq(other.connections(), instance.connections());
        match pools.iter_mut().find(|instances| instances.first().is_some_and(is_same)) {
            Some(instances) => instances.push(Arc::clone(instance)),
            None => pools.push(vec![Arc::clone(instance)]),
        }
    }

    /// Drops closed and expired connections. Returns an instance in service of each pool that should be pre-warmed.
    pub(super) fn sweep(&self, now: Mono, keep_alive: KeepAliveOptions) -> Vec<Arc<UpstreamInstance>> {
        let pools = self.0.values().flatten();
        let chosen =
            pools.filter_map(|all| all.iter().find(|one| one.is_in_service()).or_else(|| all.first()));
        chosen.filter(|instance| instance.sweep(now, keep_alive)).cloned().collect()
    }
}

impl ConnectionPool {
    const fn len(&self) -> usize {
        self.idle.len() + self.multiplexed.len()
    }
}

impl std::fmt::Debug for ConnectionPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Kept({})", self.len())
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

impl crate::Egress {
    /// The upstreams that calls failed to connect to in the last five minutes and that have not been reached since, for any
    /// of their models. Each comes with its error.
    pub fn connect_errors(&self) -> BTreeMap<Name, String> {
        const RECENT: Duration = Duration::from_secs(300);
        let groups = self.shared.groups.load();
        let now = self.shared.host.now();
        let instances = || groups.values().flat_map(|group| &group.instances);
        let errors = instances().filter_map(|instance| {
            let (at, error) = instance.connections().lock().connect_error.clone()?;
            let mut same = instances().filter(|other| other.spec.name == instance.spec.name);
            (now < at + RECENT && same.all(|other| other.connections().lock().answered <= at))
                .then(|| (instance.spec.name.clone(), error))
        });
        errors.collect()
    }
}

impl UpstreamInstance {
    pub(crate) fn note_connect_error(&self, error: &str, now: Mono) {
        self.connections().lock().connect_error = Some((now, error.to_owned()));
    }

    pub(crate) fn idle(&self) -> usize {
        self.connections().lock().len()
    }

    /// Takes a usable connection from the pool. The most recently used goes first, so that surplus ones expire.
    pub(crate) fn reuse(&self, now: Mono, keep_alive: KeepAliveOptions) -> Option<UpstreamConnection> {
        let http1_idle =
            if self.spec.dialect == Dialect::Mcp { MCP_IDLE_TIMEOUT } else { keep_alive.idle_timeout };
        let mut pool = self.connections().lock();
        if let Some(stream) = pool.multiplexed.free_stream(now, keep_alive.idle_timeout) {
            return Some(UpstreamConnection::Http2(stream));
        }
        while let Some(mut connection) = pool.idle.pop() {
            if connection.is_usable(now, http1_idle) {
                return Some(UpstreamConnection::Http1(connection));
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
        connection: UpstreamConnection,
        now: Mono,
        keep_alive: KeepAliveOptions,
    ) {
        let released = connection.release(now);
        let mut pool = self.connections().lock();
        pool.answered = now;
        if let Some(connection) = released
            && pool.idle.len() < keep_alive.max_idle
        {
            pool.idle.push(connection);
        }
    }

    /// Drops closed and expired connections. Returns true if another should be pre-warmed.
    fn sweep(&self, now: Mono, keep_alive: KeepAliveOptions) -> bool {
        let healthy = self.is_in_service();
        let mut pool = self.connections().lock();
        pool.idle.retain_mut(|connection| connection.is_usable(now, keep_alive.idle_timeout));
        pool.multiplexed.sweep(now, keep_alive.idle_timeout);
        let needs_prewarm = healthy
            && self.spec.origin.transport().is_pooled()
            && pool.len() < keep_alive.min_idle
            && now >= pool.not_before;
        if needs_prewarm {
            pool.not_before = now + PREWARM_TIMEOUT + PREWARM_RETRY_DELAY;
        }
        needs_prewarm
    }

    /// Opens an idle connection in advance.
    pub(crate) async fn prewarm(&self, host: &Host, tls: Option<&UpstreamTls>) {
        let opened = host.timeout(PREWARM_TIMEOUT, self.open(host, tls, None)).await;
        let now = host.now();
        let mut pool = self.connections().lock();
        pool.not_before = now;
        match opened {
            Ok(Ok(UpstreamConnection::Http1(mut connection))) => {
                connection.mark_idle(now);
                pool.idle.insert(0, connection);
            }
            Ok(Ok(UpstreamConnection::Http2(mut already_pooled))) => already_pooled.mark_complete(),
            Ok(Err(DialError::Proxy(ProxyError::Unauthenticated(_) | ProxyError::Refused(..)))) => {
                pool.not_before = now + PREWARM_REFUSED_DELAY;
            }
            Ok(Err(_)) | Err(_) => {
                tracing::debug!(upstream = %self.spec.name, model = %self.spec.model, "failed to pre-warm a connection");
                pool.not_before = now + PREWARM_RETRY_DELAY;
            }
        }
    }

    /// Returns a new connection for a call. Calls that find every HTTP/2 connection full share the new ones. The caller
    /// enforces timeouts.
    pub(crate) async fn dial(
        &self,
        host: &Host,
        tls: Option<&UpstreamTls>,
        keep_alive: KeepAliveOptions,
    ) -> Result<UpstreamConnection, DialError> {
        loop {
            let plan = self.connections().lock().multiplexed.plan_dial(host.now(), keep_alive.idle_timeout);
            match plan {
                DialPlan::Dial { notify, expected_streams } => {
                    let opened = self.open(host, tls, expected_streams).await;
                    drop(notify);
                    return opened;
                }
                DialPlan::Queue(stream) => return Ok(UpstreamConnection::Http2(stream)),
                DialPlan::Wait(mut ended) => while ended.changed().await.is_ok() {},
            }
            let free = self.connections().lock().multiplexed.free_stream(host.now(), keep_alive.idle_timeout);
            if let Some(stream) = free {
                return Ok(UpstreamConnection::Http2(stream));
            }
        }
    }

    /// Opens an HTTP connection, and adds it to the pool if it is multiplexed.
    async fn open(
        &self,
        host: &Host,
        tls: Option<&UpstreamTls>,
        expected_streams: Option<usize>,
    ) -> Result<UpstreamConnection, DialError> {
        let began = host.now();
        let (stream, h2) = self.connect(host, tls).await?;
        let has_large_windows =
            self.connections().lock().multiplexed.needs_large_windows(host.now().since(began));
        let is_grpc = self.spec.origin.transport() == Transport::Grpc;
        let h2 = (h2 || is_grpc).then_some(Http2Options { is_grpc, has_large_windows, expected_streams });
        let opened = UpstreamConnection::open(host, stream, h2).await;
        let connection = opened.map_err(|error| DialError::Connect(std::io::Error::other(error)))?;
        let mut pool = self.connections().lock();
        match &connection {
            UpstreamConnection::Http2(stream) => pool.multiplexed.add(&stream.connection),
            UpstreamConnection::Http1(_) => pool.multiplexed.forget_stream_limit(),
        }
        Ok(connection)
    }

    /// Opens a byte stream. The flag is whether ALPN selected HTTP/2.
    pub(crate) async fn connect(
        &self,
        host: &Host,
        tls: Option<&UpstreamTls>,
    ) -> Result<(ByteStream, bool), DialError> {
        let connected = dial::connect(host, tls, &self.spec.origin).await;
        if connected.is_ok() {
            self.connections().lock().connect_error = None;
        }
        connected.inspect_err(|error| tracing::debug!(upstream = %self.spec.name, %error, "cannot connect"))
    }
}
