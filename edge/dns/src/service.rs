//! Startup and shutdown. Files are loaded and addresses bound before anything is served, and all tasks stop together.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use quinn::AsyncUdpSocket;
use runtime::{Host, StopToken, StreamListener};
use telemetry::metrics::GeoMetrics;
use zone::config::DnsConfig;

use crate::maps::{GeoFiles, GeoSources};
use crate::responder::DnsResponder;
use crate::{GeoFileError, GeoLocator, LiveZone, tcp, udp};

/// Attempts to find a port that is free for both TCP and UDP.
const PORT_TRIES: u32 = 16;

/// The service failed to start.
#[derive(Debug, thiserror::Error)]
pub enum GeoStartError {
    /// A file cannot be used.
    #[error("cannot load the GeoIP data")]
    File(#[from] GeoFileError),
    /// The address is in use, not local, or requires privileges.
    #[error("cannot serve DNS on {0}")]
    Bind(SocketAddr, #[source] io::Error),
}

/// Loaded GeoIP data and, if configured, a DNS server that is bound but not yet serving.
#[derive(Debug)]
pub struct GeoService {
    sources: GeoSources,
    files: GeoFiles,
    locator: GeoLocator,
    zone: Option<LiveZone>,
    listeners: Vec<DnsListener>,
}

/// The TCP listener and UDP socket bound to one address.
#[derive(Debug)]
struct DnsListener {
    at: SocketAddr,
    tcp: Box<dyn StreamListener>,
    udp: Arc<dyn AsyncUdpSocket>,
}

impl GeoService {
    /// Loads the files and binds the addresses.
    ///
    /// # Errors
    /// Fails if a file is unusable or an address cannot be bound.
    pub async fn bind(mut sources: GeoSources, dns: Option<&DnsConfig>) -> Result<Self, GeoStartError> {
        sources.round_trips = dns.and_then(|dns| dns.round_trips.clone());
        let host = &sources.host;
        let files = if sources.is_managed { GeoFiles::default() } else { sources.load().await? };
        let locator = GeoLocator(Arc::new(ArcSwap::new(Arc::clone(&files.atlas))));
        let mut zone = None;
        if let Some(dns) = dns {
            let located = files.locate(dns.clone());
            let proximity = sources.proximity(&files, &located).await?;
            zone = Some(LiveZone::new(host, sources.home.clone(), dns.clone(), located, proximity));
        }
        let mut listeners = Vec::new();
        for &at in dns.map(|dns| dns.listen.as_slice()).unwrap_or_default() {
            listeners
                .push(DnsListener::bind(host, at).await.map_err(|source| GeoStartError::Bind(at, source))?);
        }
        Ok(Self { sources, files, locator, zone, listeners })
    }

    /// The bound addresses, in configuration order.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.listeners.iter().map(|listener| listener.at).collect()
    }

    /// The handle for GeoIP lookups.
    pub fn locator(&self) -> GeoLocator {
        self.locator.clone()
    }

    /// The zone, if a DNS server is configured.
    pub fn zone(&self) -> Option<LiveZone> {
        self.zone.clone()
    }

    /// Serves queries and reloads changed files until `stop`.
    pub async fn run(self, metrics: GeoMetrics, stop: StopToken) {
        let Self { sources, files, locator, zone, listeners } = self;
        let host = sources.host.clone();
        let watching = sources.watch(files, locator, zone.clone(), metrics.clone());
        let mut tasks = vec![host.spawn("places", watching).abort_on_drop()];
        if let Some(zone) = zone {
            let config = zone.config();
            let responder = Arc::new(DnsResponder::new(zone.clone(), &metrics));
            tasks.push(host.spawn("dns-board", async move { zone.evaluate(&metrics).await }).abort_on_drop());
            for DnsListener { at, tcp, udp } in listeners {
                tracing::info!(zone = %config.zone, dns = %at, "the edge answers DNS queries");
                let udp = udp::serve(host.clone(), udp, Arc::clone(&responder), config.answers_per_s);
                let tcp = tcp::serve(host.clone(), tcp, Arc::clone(&responder));
                tasks.extend([
                    host.spawn("dns-udp", udp).abort_on_drop(),
                    host.spawn("dns-tcp", tcp).abort_on_drop(),
                ]);
            }
        }
        stop.requested().await;
    }
}

impl DnsListener {
    async fn bind(host: &Host, wanted: SocketAddr) -> io::Result<Self> {
        let mut tries = if wanted.port() == 0 { PORT_TRIES } else { 1 };
        loop {
            tries -= 1;
            let tcp = host.listen(wanted).await?;
            let at = tcp.local_addr()?;
            match host.datagram(at) {
                Err(_taken) if tries > 0 => {}
                udp => return Ok(Self { at, tcp, udp: udp? }),
            }
        }
    }
}
