//! Client listeners: bound early, served until shutdown, and limited to the node's maximum number of connections.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ::http::HeaderValue;
use base::Mono;
use egress::CpuGate;
use futures_util::FutureExt as _;
use geodns::GeoLocator;
use runtime::{Host, JoinError, StopHandle, StopToken, StreamListener, Task};
use rustls::ServerConfig;
use rustls_pki_types::CertificateDer;
use telemetry::metrics::{EdgeMetrics, GeoMetrics};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_rustls::TlsAcceptor;

use super::accept_queue::AcceptQueue;
use super::certificate::{CertificateReloader, ListenerCertificate, TlsError};
use super::shares::TenantShares;
use super::{
    AcmeSlots, ClientCertificate, ClientLocation, ClientPeer, ConnectionInfo, RequestHandler, forwarded,
    http, http3,
};
use crate::config::{AddressSource, ClientSettings, IngressConfig, NodeLimits, TlsFiles, TlsSource};

/// Attempts to find an ephemeral port that is free for both TCP and UDP.
const PORT_TRIES: u32 = 16;

/// Delay after `accept` fails, for example when file descriptors run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// Least time between two warnings about refused connections, so that a flood cannot fill the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

/// Listeners that may wait to be served.
const MAX_OPENED: usize = 16;

/// A listener cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The address is in use or does not belong to this machine.
    #[error("cannot listen on {at}")]
    Unavailable { at: SocketAddr, source: io::Error },
    /// QUIC cannot be served.
    #[error("cannot serve HTTP/3 on {at}: {why}")]
    Quic { at: SocketAddr, why: String },
    /// The certificate cannot be used.
    #[error("cannot serve TLS on {at}")]
    Tls { at: SocketAddr, source: Box<TlsError> },
    /// TLS cannot be set up.
    #[error("cannot set up TLS")]
    Setup(#[from] rustls::Error),
}

/// State shared by all connections of one listener.
#[derive(Clone)]
pub(super) struct ListenerContext {
    pub(super) host: Host,
    pub(super) limits: NodeLimits,
    pub(super) handler: RequestHandler,
    pub(super) http1: Arc<ConnectionInfo>,
    pub(super) http2: Arc<ConnectionInfo>,
    pub(super) http3: Arc<ConnectionInfo>,
    pub(super) queue: Arc<AcceptQueue>,
    geo: Option<(GeoLocator, GeoMetrics)>,
    shares: TenantShares,
    clients: Arc<ClientSettings>,
}

impl ListenerContext {
    /// Whether a TCP connection from `peer` begins with a header of the PROXY protocol.
    pub(super) fn expects_proxy_header(&self, peer: IpAddr) -> bool {
        self.clients.address_source == AddressSource::ProxyProtocol && self.clients.trusts(peer)
    }

    /// The context for a connection from `address`. Also counts the connection and its requests by country.
    pub(super) fn for_peer(self: &Arc<Self>, address: Option<IpAddr>) -> Arc<Self> {
        let address = address.map(|address| address.to_canonical());
        let country = self.country(address);
        if let Some((_places, metrics)) = &self.geo {
            metrics.record_connection(country.as_ref().map(|country| country.as_str()));
        }
        let share = Some(self.shares.connection());
        let mut context = self.with_connections(|info| {
            info.location = country.map_or(ClientLocation::Unknown, ClientLocation::Country);
            (info.share, info.peer) = (share.clone(), Some(ClientPeer { address, certificate: None }));
        });
        let reads_headers = self.clients.address_source != AddressSource::ProxyProtocol;
        if let Some(proxy) = address.filter(|address| reads_headers && self.clients.trusts(*address)) {
            context.handler = self.handler_behind(proxy);
        } else if let Some((_places, metrics)) = &self.geo {
            let requests = metrics.requests(country.as_ref().map(|country| country.as_str()));
            let handler = Arc::clone(&self.handler);
            context.handler = Arc::new(move |request, via| {
                requests.inc();
                handler(request, via)
            });
        }
        Arc::new(context)
    }

    /// A connection's context with the certificate chain of its handshake.
    pub(super) fn with_chain(self: Arc<Self>, chain: Option<&[CertificateDer<'_>]>) -> Arc<Self> {
        let Some(certificate) = chain.and_then(ClientCertificate::parse).map(Arc::new) else { return self };
        Arc::new(self.with_connections(|info| {
            if let Some(peer) = &mut info.peer {
                peer.certificate = Some(Arc::clone(&certificate));
            }
        }))
    }

    fn with_connections(&self, edit: impl Fn(&mut ConnectionInfo)) -> Self {
        let [http1, http2, http3] = [&self.http1, &self.http2, &self.http3].map(|via| {
            let mut info = ConnectionInfo::clone(via);
            edit(&mut info);
            Arc::new(info)
        });
        Self { http1, http2, http3, ..self.clone() }
    }

    /// A proxy's connection carries many clients, so each request has its own address and location.
    fn handler_behind(self: &Arc<Self>, proxy: IpAddr) -> RequestHandler {
        let listener = Arc::clone(self);
        Arc::new(move |request, via| {
            let address = forwarded::client_address(&listener.clients, proxy, request.headers());
            let mut info = ConnectionInfo::clone(via);
            let country = listener.country(address);
            if let Some((_places, metrics)) = &listener.geo {
                metrics.requests(country.as_ref().map(|country| country.as_str())).inc();
            }
            info.location = country.map_or(ClientLocation::Unknown, ClientLocation::Country);
            if let Some(peer) = &mut info.peer {
                peer.address = address;
            }
            (listener.handler)(request, &Arc::new(info))
        })
    }

    fn country(&self, address: Option<IpAddr>) -> Option<geo::Country> {
        self.geo.as_ref()?.0.locate(address?).country
    }
}

/// Bound addresses, not yet served.
#[derive(Debug)]
pub struct Listeners {
    host: Host,
    limits: NodeLimits,
    bound: Vec<BoundListener>,
    connection_slots: Arc<Semaphore>,
    geo: Option<GeoLocator>,
    opener: ListenerOpener,
    opened: mpsc::Receiver<(BoundListener, StopToken)>,
}

/// Adds listeners while the edge runs. They share its limit of connections, and drain with it.
#[derive(Clone, Debug)]
pub struct ListenerOpener {
    host: Host,
    limits: NodeLimits,
    pub acme: AcmeSlots,
    opened: mpsc::Sender<(BoundListener, StopToken)>,
}

impl ListenerOpener {
    /// Binds a listener, which drains when the result is dropped.
    pub async fn open(&self, ingress: &IngressConfig) -> Result<StopHandle, BindError> {
        let bound = bind(&self.host, ingress, &self.limits, &self.acme).await?;
        let (handle, closed) = StopHandle::new();
        // A draining edge takes no further listener.
        drop(self.opened.send((bound, closed)).await);
        Ok(handle)
    }
}

/// The sockets and TLS settings of one client listener, bound before serving starts.
#[derive(Debug)]
struct BoundListener {
    tcp: Box<dyn StreamListener>,
    udp: Option<quinn::Endpoint>,
    at: SocketAddr,
    reloader: Option<CertificateReloader>,
    tls: Option<Arc<ServerConfig>>,
    public_port: u16,
    metrics: crate::config::MetricsAccess,
    challenges_only: bool,
    clients: Arc<ClientSettings>,
}

impl Listeners {
    /// Binds every address.
    ///
    /// # Errors
    /// [`BindError`] names the address and what is wrong with it.
    pub async fn bind(
        host: &Host,
        configs: &[IngressConfig],
        limits: NodeLimits,
        geo: Option<GeoLocator>,
    ) -> Result<Self, BindError> {
        let mut bound = Vec::with_capacity(configs.len());
        let acme = AcmeSlots::new(configs);
        for ingress in configs {
            bound.push(bind(host, ingress, &limits, &acme).await?);
        }
        let connection_slots = Arc::new(Semaphore::new(limits.connections as usize));
        let (sender, opened) = mpsc::channel(MAX_OPENED);
        let opener = ListenerOpener { host: host.clone(), limits, acme, opened: sender };
        Ok(Self { host: host.clone(), limits, bound, connection_slots, geo, opener, opened })
    }

    pub const fn opener(&self) -> &ListenerOpener {
        &self.opener
    }

    /// The addresses bound, in the configuration's order.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.bound.iter().map(|bound| bound.at).collect()
    }

    /// Serves until `stop`, then waits until every connection has finished its requests.
    pub async fn run(
        mut self,
        handler: &RequestHandler,
        metrics: &EdgeMetrics,
        gates: [Arc<CpuGate>; 2],
        stop: StopToken,
    ) {
        let mut tasks: Vec<Task<()>> = Vec::new();
        let shares = TenantShares::new(&self.limits);
        let mut queues = Vec::new();
        let mut serve = |mut bound: BoundListener, stop: StopToken| {
            tasks.retain(|task| !task.is_finished());
            let challenges = bound.challenges_only.then(|| self.opener.acme.challenge_handler());
            let queue = Arc::new(AcceptQueue::new(&self.host, gates.clone(), self.limits.connections));
            let context = Arc::new(bound.context(
                &self.host,
                (self.limits, shares.clone(), Arc::clone(&queue)),
                challenges.as_ref().unwrap_or(handler),
                metrics,
                self.geo.clone(),
            ));
            queues.push(self.host.spawn("accept-queue", queue.run()).abort_on_drop());
            if let Some(reloader) = bound.reloader.take() {
                let host = self.host.clone();
                let metrics = metrics.certificates.clone();
                let stop = stop.clone();
                let watch = async move { reloader.watch(&host, &metrics, &stop).await };
                tasks.push(self.host.spawn("certificate", watch));
            }
            if let Some(udp) = bound.udp.clone() {
                let accept =
                    accept_quic(udp, Arc::clone(&context), Arc::clone(&self.connection_slots), stop.clone());
                tasks.push(self.host.spawn("accept-quic", accept));
            }
            let accept = accept_tcp(bound, context, Arc::clone(&self.connection_slots), stop);
            tasks.push(self.host.spawn("accept", accept));
        };
        for bound in self.bound {
            serve(bound, stop.clone());
        }
        loop {
            tokio::select! {
                biased;
                () = stop.requested() => break,
                Some((bound, closed)) = self.opened.recv() => serve(bound, either(&self.host, closed, stop.clone())),
            }
        }
        drop(self.opened);
        for task in tasks {
            // A task ends early only if its listener did.
            let _ended: Result<(), JoinError> = task.await;
        }
        drop(self.connection_slots.acquire_many(self.limits.connections).await);
        drop(queues);
    }
}

/// A token that follows the earlier of two.
fn either(host: &Host, one: StopToken, other: StopToken) -> StopToken {
    let (handle, token) = StopHandle::new();
    drop(host.spawn("listener-stop", async move {
        tokio::select! {
            biased;
            () = one.requested() => {}
            () = other.requested() => {}
        }
        handle.stop();
    }));
    token
}

async fn bind(
    host: &Host,
    ingress: &IngressConfig,
    limits: &NodeLimits,
    acme: &AcmeSlots,
) -> Result<BoundListener, BindError> {
    let at = ingress.listen;
    let (certificate, reloader) = match &ingress.tls {
        Some(TlsSource::Files(files)) => {
            let reloader = load(host, files, at).await?;
            (Some(reloader.certificate.clone()), Some(reloader))
        }
        Some(TlsSource::Acme(name)) => (Some(acme.certificate(name)), None),
        None => (None, None),
    };
    let quic = certificate.as_ref().filter(|_| ingress.http3);
    let mut tries = if at.port() == 0 && quic.is_some() { PORT_TRIES } else { 1 };
    let (tcp, udp, at) = loop {
        tries -= 1;
        match bind_pair(host, at, quic, &ingress.clients, limits).await {
            Err(BindError::Unavailable { .. }) if tries > 0 => {}
            done => break done?,
        }
    };
    let tls = certificate.as_ref().map(|certificate| certificate.tcp_config(&ingress.clients)).transpose()?;
    let tls = tls.map(Arc::new);
    let public_port = ingress.public_port.unwrap_or_else(|| at.port());
    let metrics = ingress.metrics;
    let challenges_only = ingress.challenges_only;
    let clients = Arc::new(ingress.clients.clone());
    Ok(BoundListener { tcp, udp, at, reloader, tls, public_port, metrics, challenges_only, clients })
}

async fn load(host: &Host, files: &TlsFiles, at: SocketAddr) -> Result<CertificateReloader, BindError> {
    let loaded = CertificateReloader::load(host, files.clone()).await;
    loaded.map_err(|source| BindError::Tls { at, source: Box::new(source) })
}

type BoundSockets = (Box<dyn StreamListener>, Option<quinn::Endpoint>, SocketAddr);

/// Binds one address for TCP and the same port for UDP.
async fn bind_pair(
    host: &Host,
    at: SocketAddr,
    quic: Option<&ListenerCertificate>,
    clients: &ClientSettings,
    limits: &NodeLimits,
) -> Result<BoundSockets, BindError> {
    let taken = |source| BindError::Unavailable { at, source };
    let tcp = host.listen(at).await.map_err(taken)?;
    let at = tcp.local_addr().map_err(taken)?;
    let udp = match quic {
        Some(certificate) => Some(http3::endpoint(host, at, certificate, clients, limits)?),
        None => None,
    };
    Ok((tcp, udp, at))
}

impl BoundListener {
    fn context(
        &self,
        host: &Host,
        (limits, shares, queue): (NodeLimits, TenantShares, Arc<AcceptQueue>),
        handler: &RequestHandler,
        metrics: &EdgeMetrics,
        geo: Option<GeoLocator>,
    ) -> ListenerContext {
        let advertised = self.udp.as_ref().map(|_| format!("h3=\":{}\"; ma=86400", self.public_port));
        let alt_svc = advertised.and_then(|text| HeaderValue::try_from(text).ok());
        let via = |http, alt_svc| {
            Arc::new(ConnectionInfo {
                http,
                is_tls: self.tls.is_some(),
                alt_svc,
                metrics: self.metrics,
                connections: metrics.connections(http),
                location: ClientLocation::Unknown,
                share: None,
                peer: None,
            })
        };
        ListenerContext {
            host: host.clone(),
            limits,
            handler: Arc::clone(handler),
            http1: via("1.1", alt_svc.clone()),
            http2: via("2", alt_svc),
            http3: via("3", None),
            queue,
            geo: geo.map(|places| (places, metrics.geo.clone())),
            shares,
            clients: Arc::clone(&self.clients),
        }
    }
}

async fn accept_tcp(
    bound: BoundListener,
    context: Arc<ListenerContext>,
    slots: Arc<Semaphore>,
    stop: StopToken,
) {
    let tls = bound.tls.clone().map(TlsAcceptor::from);
    let mut quiet_until = Mono::ZERO;
    loop {
        let accepted = tokio::select! {
            biased;
            () = stop.requested() => return,
            accepted = context.queue.wait_for_room().then(|()| bound.tcp.accept()) => accepted,
        };
        match accepted {
            Ok((stream, peer)) => {
                let Some(permit) = try_acquire_slot(&slots, &context.host, &mut quiet_until) else {
                    continue;
                };
                let serving =
                    http::serve(stream, peer.ip(), tls.clone(), Arc::clone(&context), stop.clone(), permit);
                drop(context.host.spawn("connection", serving));
            }
            Err(error) => {
                tracing::warn!(%error, at = %bound.at, "cannot accept a connection");
                context.host.sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

async fn accept_quic(
    udp: quinn::Endpoint,
    context: Arc<ListenerContext>,
    slots: Arc<Semaphore>,
    stop: StopToken,
) {
    let mut quiet_until = Mono::ZERO;
    loop {
        let accepted = tokio::select! {
            biased;
            () = stop.requested() => return,
            accepted = context.queue.wait_for_room().then(|()| udp.accept()) => accepted,
        };
        let Some(incoming) = accepted else { return };
        // Under load, require address validation first: a spoofed address then costs one packet and no slot.
        let is_under_load = slots.available_permits() < context.limits.connections as usize / 2
            || context.queue.is_backlogged();
        if is_under_load && !incoming.remote_address_validated() {
            if let Err(error) = incoming.retry() {
                tracing::debug!(%error, "failed to send a QUIC retry packet");
            }
            continue;
        }
        match try_acquire_slot(&slots, &context.host, &mut quiet_until) {
            Some(permit) => {
                let serving = http3::serve(incoming, Arc::clone(&context), stop.clone(), permit);
                drop(context.host.spawn("connection", serving));
            }
            None => incoming.refuse(),
        }
    }
}

/// Warns of a refusal unless an earlier warning has set `quiet_until` ahead.
fn try_acquire_slot(
    slots: &Arc<Semaphore>,
    host: &Host,
    quiet_until: &mut Mono,
) -> Option<OwnedSemaphorePermit> {
    let permit = Arc::clone(slots).try_acquire_owned().ok();
    if permit.is_none() && host.now() >= *quiet_until {
        *quiet_until = host.now() + WARNING_INTERVAL;
        tracing::warn!("connection refused: the node is at its connection limit");
    }
    permit
}
