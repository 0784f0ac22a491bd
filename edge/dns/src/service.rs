//! Start and end: files are read and addresses bound before anything is served, and all tasks end together.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use base::RegionName;
use quinn::AsyncUdpSocket;
use runtime::{Host, Listener, Stop};
use telemetry::metrics::GeoMetrics;
use zone::Zone;
use zone::config::Config;

use crate::files::Mark;
use crate::maps::Sources;
use crate::responder::Responder;
use crate::{Board, FileError, Places, datagrams, streams};

/// Ports tried when a free one must be free for TCP and for UDP.
const PORT_TRIES: u32 = 16;

/// The service cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A file cannot be used.
    #[error("places of addresses cannot be read")]
    File(#[from] FileError),
    /// The address is taken, not of this machine, or needs a privilege.
    #[error("cannot serve DNS on {0}")]
    Bind(SocketAddr, #[source] io::Error),
}

/// Places that are read, and a name server, if one is wanted, that is bound and does not answer yet.
#[derive(Debug)]
pub struct Service {
    sources: Sources,
    marks: Vec<Mark>,
    places: Places,
    zone: Option<(Config, Arc<Board>)>,
    doors: Vec<Door>,
}

#[derive(Debug)]
struct Door {
    at: SocketAddr,
    tcp: Box<dyn Listener>,
    udp: Arc<dyn AsyncUdpSocket>,
}

impl Service {
    /// Reads the files and binds the addresses of a node in region `home`.
    ///
    /// # Errors
    /// [`StartError`] names the file or the address.
    pub async fn bind(
        host: &Host,
        databases: &[PathBuf],
        dns: Option<&Config>,
        home: &RegionName,
    ) -> Result<Self, StartError> {
        let sources = Sources {
            host: host.clone(),
            databases: databases.to_vec(),
            round_trips: dns.and_then(|dns| dns.round_trips.clone()),
            regions: dns.map(|dns| dns.regions.clone()).unwrap_or_default(),
        };
        let marks = sources.marks().await;
        let places = Places(Arc::new(ArcSwap::from_pointee(sources.load().await?)));
        let mut doors = Vec::new();
        for &at in dns.map(|dns| dns.listen.as_slice()).unwrap_or_default() {
            doors.push(Door::bind(host, at).await.map_err(|source| StartError::Bind(at, source))?);
        }
        let zone = dns.map(|dns| (dns.clone(), Arc::new(Board::new(host, dns, home.clone()))));
        Ok(Self { sources, marks, places, zone, doors })
    }

    /// The addresses bound, in the configuration's order.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.doors.iter().map(|door| door.at).collect()
    }

    /// Where addresses are.
    #[must_use]
    pub fn places(&self) -> Places {
        self.places.clone()
    }

    /// Where the name server, if there is one, takes word of edges and regions.
    #[must_use]
    pub fn board(&self) -> Option<Arc<Board>> {
        self.zone.as_ref().map(|(_, board)| Arc::clone(board))
    }

    /// Answers and follows the files until `stop`.
    pub async fn run(self, metrics: GeoMetrics, stop: Stop) {
        let Self { sources, marks, places, zone, doors } = self;
        let host = sources.host.clone();
        let mut tasks =
            vec![host.spawn("places", sources.follow(marks, places.clone(), metrics.clone())).bound()];
        if let Some((config, board)) = zone {
            let responder =
                Arc::new(Responder::new(Zone::new(&config), places, Arc::clone(&board), &metrics));
            tasks.push(host.spawn("dns-board", board.keep(metrics)).bound());
            for Door { at, tcp, udp } in doors {
                tracing::info!(zone = %config.zone, dns = %at, "the edge answers DNS queries");
                let udp = datagrams::serve(host.clone(), udp, Arc::clone(&responder), config.answers_per_s);
                let tcp = streams::serve(host.clone(), tcp, Arc::clone(&responder));
                tasks.extend([host.spawn("dns-udp", udp).bound(), host.spawn("dns-tcp", tcp).bound()]);
            }
        }
        stop.wanted().await;
    }
}

impl Door {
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
