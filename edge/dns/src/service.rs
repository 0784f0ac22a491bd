//! Startup and shutdown. Files are loaded and addresses bound before anything is served, and all tasks stop together.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use base::RegionName;
use quinn::AsyncUdpSocket;
use runtime::{Host, StopToken, StreamListener};
use telemetry::metrics::GeoMetrics;
use zone::config::DnsConfig;

use crate::files::Fingerprint;
use crate::maps::GeoSources;
use crate::responder::DnsResponder;
use crate::{GeoFileError, GeoLocator, HealthBoard, LiveZone, tcp, udp};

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
    fingerprints: Vec<Fingerprint>,
    locator: GeoLocator,
    zone: Option<(LiveZone, Arc<HealthBoard>)>,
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
    /// Loads the files and binds the addresses for a node in region `home`.
    ///
    /// # Errors
    /// Fails if a file is unusable or an address cannot be bound.
    pub async fn bind(
        host: &Host,
        databases: &[PathBuf],
        dns: Option<&DnsConfig>,
        home: &RegionName,
    ) -> Result<Self, GeoStartError> {
        let sources = GeoSources {
            host: host.clone(),
            databases: databases.to_vec(),
            round_trips: dns.and_then(|dns| dns.round_trips.clone()),
            regions: dns.map(|dns| dns.regions.clone()).unwrap_or_default(),
        };
        let fingerprints = sources.fingerprints().await;
        let locator = GeoLocator(Arc::new(ArcSwap::from_pointee(sources.load().await?)));
        let mut listeners = Vec::new();
        for &at in dns.map(|dns| dns.listen.as_slice()).unwrap_or_default() {
            listeners
                .push(DnsListener::bind(host, at).await.map_err(|source| GeoStartError::Bind(at, source))?);
        }
        let zone = dns.map(|dns| (LiveZone::new(dns), Arc::new(HealthBoard::new(host, dns, home.clone()))));
        Ok(Self { sources, fingerprints, locator, zone, listeners })
    }

    /// The bound addresses, in configuration order.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.listeners.iter().map(|listener| listener.at).collect()
    }

    /// The handle for GeoIP lookups.
    #[must_use]
    pub fn locator(&self) -> GeoLocator {
        self.locator.clone()
    }

    /// The receiver of health reports, if a DNS server is configured.
    #[must_use]
    pub fn board(&self) -> Option<Arc<HealthBoard>> {
        self.zone.as_ref().map(|(_, board)| Arc::clone(board))
    }

    /// The zone, if a DNS server is configured.
    #[must_use]
    pub fn zone(&self) -> Option<LiveZone> {
        self.zone.as_ref().map(|(zone, _)| zone.clone())
    }

    /// Serves queries and reloads changed files until `stop`.
    pub async fn run(self, metrics: GeoMetrics, stop: StopToken) {
        let Self { sources, fingerprints, locator, zone, listeners } = self;
        let host = sources.host.clone();
        let mut tasks = vec![
            host.spawn("places", sources.watch(fingerprints, locator.clone(), metrics.clone()))
                .abort_on_drop(),
        ];
        if let Some((zone, board)) = zone {
            let config = Arc::clone(&zone.config);
            let responder = Arc::new(DnsResponder::new(zone, locator, Arc::clone(&board), &metrics));
            tasks.push(host.spawn("dns-board", board.run(metrics)).abort_on_drop());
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
