//! Opens the ports of the managed zone. A port that cannot be opened is reported, and tried again.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use base::{Mono, Name};
use edge_front::config::{ClientSettings, IngressConfig, TlsSource};
use edge_front::ingress::{BindError, ListenerOpener};
use runtime::{Host, StopHandle};
use wire::dns::{Announcement, DnsProblem};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The time for the tasks of a closed port to release its sockets.
const RELEASE_DELAY: Duration = Duration::from_millis(100);

/// A port at the edge's public addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PublicPort {
    addresses: Vec<SocketAddr>,
    /// The name of what is served there. The port is opened again when it changes.
    subject: String,
}

impl PublicPort {
    pub(super) fn new(announcement: Announcement, port: u16, subject: &str) -> Self {
        let addresses = announcement.addresses().map(|address| SocketAddr::new(address, port)).collect();
        Self { addresses, subject: subject.to_owned() }
    }

    /// The addresses to bind, so that packets to the public ones arrive.
    pub(super) async fn local_addresses(&self, host: &Host) -> io::Result<Vec<SocketAddr>> {
        let mut local = Vec::new();
        // Held to the end, because an IPv6 wildcard conflicts with any IPv4 address.
        let mut held = Vec::new();
        for &public in &self.addresses {
            let listener = listen_behind(host, public).await?;
            local.push(listener.local_addr()?);
            held.push(listener);
        }
        Ok(local)
    }

    pub(super) async fn open_https(
        &self,
        host: &Host,
        opener: &ListenerOpener,
        certificate: &Name,
    ) -> io::Result<Vec<StopHandle>> {
        let mut listeners = Vec::new();
        for listen in self.local_addresses(host).await? {
            let ingress = IngressConfig {
                listen,
                tls: Some(TlsSource::Acme(certificate.clone())),
                http3: true,
                public_port: None,
                metrics: edge_front::config::MetricsAccess::Off,
                challenges_only: false,
                clients: ClientSettings::default(),
            };
            listeners.push(opener.open(&ingress).await.map_err(|error| match error {
                BindError::Unavailable { source, .. } => source,
                other => io::Error::other(other),
            })?);
            tracing::info!(https = %listen, "the edge listens for the clients of its DNS zone");
        }
        Ok(listeners)
    }
}

/// Behind NAT, a machine does not have its public address, and listens on all of its own. If a local resolver such as
/// systemd-resolved has the port on one of them, it listens on that of its outbound route.
async fn listen_behind(host: &Host, public: SocketAddr) -> io::Result<Box<dyn runtime::StreamListener>> {
    match host.listen(public).await {
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {}
        result => return result,
    }
    let any: IpAddr =
        if public.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    match host.listen(SocketAddr::new(any, public.port())).await {
        Err(error) if error.kind() == ErrorKind::AddrInUse => {
            let source = host.parts().net.source_address(public).ok_or(error)?;
            host.listen(SocketAddr::new(source.ip(), public.port())).await
        }
        result => result,
    }
}

/// A service that runs while its port is wanted.
pub(super) struct OpenPort<T> {
    protocol: &'static str,
    wanted: Option<PublicPort>,
    retry_at: Mono,
    pub(super) open: Option<T>,
    pub(super) problem: Option<DnsProblem>,
}

impl<T> OpenPort<T> {
    pub(super) const fn new(protocol: &'static str) -> Self {
        Self { protocol, wanted: None, retry_at: Mono::ZERO, open: None, problem: None }
    }

    /// Closes a port that is no longer `wanted`. Returns the port to open now, if any.
    pub(super) fn due(&mut self, wanted: Option<PublicPort>, now: Mono) -> Option<PublicPort> {
        if self.wanted != wanted {
            self.retry_at = if self.open.take().is_some() { now + RELEASE_DELAY } else { now };
            self.problem = None;
            self.wanted = wanted;
        }
        if self.open.is_some() || now < self.retry_at {
            return None;
        }
        self.retry_at = now + RETRY_INTERVAL;
        self.wanted.clone()
    }

    /// Takes the result of an attempt to open the port.
    pub(super) fn finish(&mut self, result: io::Result<T>) {
        self.problem = result.as_ref().err().map(|error| {
            let at: Vec<_> =
                self.wanted.iter().flat_map(|port| &port.addresses).map(ToString::to_string).collect();
            let fix = match error.kind() {
                ErrorKind::PermissionDenied => "give the process CAP_NET_BIND_SERVICE, and restart it",
                ErrorKind::AddrInUse => {
                    "stop the listener that `ss -tulpn` shows on that port; the edge keeps trying"
                }
                _other => "check the edge's public addresses",
            };
            let message = format!("cannot serve {} on {}: {error}", self.protocol, at.join(" and "));
            DnsProblem { message, fix: fix.to_owned() }
        });
        self.open = result.ok();
    }
}
