//! The edge's part in GeoDNS. Every edge announces its addresses and reports its health to the name servers, over the
//! links between edges, so answers follow the edges without central.
//!
//! An edge is a name server for the zone of its file, or else for the mesh's managed zone. Central's verdicts and
//! operators' orders can only remove edges from DNS answers.

mod database;
mod name_server;
mod ports;

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Epoch, RegionName, Role};
use edge_front::config::{Config, IngressConfig, TlsSource};
use edge_front::ingress::ListenerOpener;
use edge_pipeline::services::Edge;
use geodns::{GeoService, GeoSources, GeoStartError};
use mesh::FrameSender;
use runtime::{Host, StopHandle, StopToken};
use wire::catalog::ManagedZone;
use wire::dns::{Announcement, DnsProblem, DnsReport};
use wire::frame::FrameKind;
use wire::health::{HealthReport, REPORT_INTERVAL};
use zone::announced::{AddressScope, extend_zone, managed_zone};

use super::acme::AcmeResponder;
use database::DatabaseCache;
use name_server::{KnownEdges, NameServer};
use ports::{OpenPort, PublicPort};

/// The time for every name server to learn that this edge is not ready.
const WITHDRAWAL_DELAY: Duration = Duration::from_secs(1);

/// Loads the geolocation databases and binds the name server of the file, if configured.
pub(crate) async fn bind(
    host: &Host,
    config: &Config,
    home: &RegionName,
) -> Result<Option<GeoService>, GeoStartError> {
    let Some(databases) = &config.geo else { return Ok(None) };
    GeoService::bind(GeoSources::new(host, databases, home), config.dns.as_ref()).await.map(Some)
}

/// Keeps the edge's announcement, its name server and its HTTPS listeners in step with the mesh.
pub(super) struct DnsTask {
    edge: Arc<Edge>,
    config: Box<Config>,
    opener: ListenerOpener,
    acme: Arc<AcmeResponder>,
    /// The address at which other nodes last reached this edge.
    mesh_address: IpAddr,
    https: OpenPort<Vec<StopHandle>>,
    /// The name server of the managed zone.
    dns: OpenPort<NameServer>,
    database: DatabaseCache,
}

impl DnsTask {
    /// Names the zone's certificate at once, so that `acme` restores it from disk when it starts.
    pub(super) fn new(
        edge: &Arc<Edge>,
        config: &Config,
        mesh_address: IpAddr,
        opener: &ListenerOpener,
        acme: &Arc<AcmeResponder>,
    ) -> Self {
        acme.set_managed(zone_object(edge).as_ref().filter(|_| config.managed_dns).map(|zone| &zone.name));
        Self {
            edge: Arc::clone(edge),
            config: Box::new(config.clone()),
            opener: opener.clone(),
            acme: Arc::clone(acme),
            mesh_address,
            https: OpenPort::new("HTTPS"),
            dns: OpenPort::new("DNS"),
            database: DatabaseCache::new(&config.data),
        }
    }

    /// Runs until `stop`, which comes after the drain, so that a draining edge directs clients to the others.
    pub(super) async fn run(mut self, service: Option<GeoService>, stop: StopToken) {
        let edge = Arc::clone(&self.edge);
        let mut changes = edge.snapshots.watch();
        let known = KnownEdges::open(&edge.host, &self.config.data, &stop).await;
        let mut of_file = None;
        if let Some(service) = service {
            if service.zone().is_some() {
                self.acme.set_zone(service.zone());
                of_file = NameServer::start(&edge, service, known.clone());
            } else {
                drop(edge.host.spawn("geo", service.run(edge.node.metrics.geo.clone(), stop.clone())));
            }
        }
        loop {
            let object = zone_object(&edge);
            let mut report = Box::pin(self.update(object.as_ref(), &known)).await;
            if let Some((server, file)) = of_file.as_mut().zip(self.config.dns.as_ref()) {
                server.update(&mut report, |edges| Some(extend_zone(file, edges)));
            }
            self.publish(report);
            tokio::select! {
                biased;
                () = stop.requested() => return,
                () = changes.next() => {}
                () = edge.host.sleep(REPORT_INTERVAL), if object.is_some() || of_file.is_some() => {}
            }
        }
    }

    async fn update(&mut self, object: Option<&ManagedZone>, known: &KnownEdges) -> DnsReport {
        let mut announcement = self.announcement();
        let managed = object.filter(|_| self.config.managed_dns);
        self.acme.set_managed(managed.map(|zone| &zone.name));
        self.update_https(managed, announcement).await;
        announcement.serves_https = object.is_some_and(|zone| self.serves_https(zone));
        let served = managed.filter(|_| self.config.dns.is_none());
        self.update_dns(served, announcement, known).await;
        // Announcements become outdated while no zone is served, and would give a later zone wrong NS records.
        let is_configured = self.edge.snapshots.load().epoch() > Epoch(0);
        if is_configured && served.is_none() && self.config.dns.is_none() {
            known.clear();
        }
        announcement.serves_dns = self.dns.open.is_some();

        let is_reopening = served.is_some() && self.dns.open.is_none() && self.dns.problem.is_none();
        let domain = object.filter(|_| !is_reopening).map(|zone| zone.domain.clone());
        let mut report = DnsReport { announcement, domain, ..DnsReport::default() };
        if let Some((server, zone)) = self.dns.open.as_mut().zip(served) {
            server.update(&mut report, |edges| managed_zone(zone, edges));
        }
        report.problems.extend(self.https.problem.iter().chain(&self.dns.problem).cloned());
        if self.config.managed_dns {
            report.problems.extend(
                self.database.follow(&self.edge, served.and_then(|zone| zone.geo_database.as_deref())),
            );
        }
        if let Some(zone) = object {
            report.problems.extend(self.configuration_problem(zone));
            if announcement.serves_https && is_one_of_several_in_answers(&self.edge) {
                let until = self.edge.host.now() + Duration::from_secs(zone.ttl_s.into()) + WITHDRAWAL_DELAY;
                let mut cached_until = self.edge.dns_cached_until.lock();
                *cached_until = until.max(*cached_until);
            }
        }
        report
    }

    /// The announcement without the services of the managed zone.
    fn announcement(&mut self) -> Announcement {
        let nodes = self.edge.snapshots.nodes();
        if let Some(own) =
            nodes.iter().find(|node| node.role == Role::Edge && node.name == self.edge.node.name)
        {
            self.mesh_address = own.mesh.ip();
        }
        let at = match self.config.public_addresses.as_slice() {
            [] if !self.mesh_address.is_unspecified() => Announcement::at(&[self.mesh_address]),
            given => Announcement::at(given),
        };
        Announcement { has_tls: self.config.ingress.iter().any(|ingress| ingress.tls.is_some()), ..at }
    }

    async fn update_https(&mut self, zone: Option<&ManagedZone>, announcement: Announcement) {
        let zone = zone.filter(|zone| !self.has_listener_for(zone));
        let wanted = zone.map(|zone| PublicPort::new(announcement, zone.https_port, zone.name.as_str()));
        let host = &self.edge.host;
        if let Some((port, zone)) = self.https.due(wanted, host.now()).zip(zone) {
            self.https.finish(port.open_https(host, &self.opener, &zone.name).await);
        }
    }

    async fn update_dns(
        &mut self,
        zone: Option<&ManagedZone>,
        announcement: Announcement,
        known: &KnownEdges,
    ) {
        let wanted = zone.map(|zone| PublicPort::new(announcement, zone.dns_port, &zone.domain));
        let was_open = self.dns.open.is_some();
        let due = self.dns.due(wanted, self.edge.host.now());
        if was_open && self.dns.open.is_none() {
            self.acme.set_zone(None);
        }
        if let Some((port, zone)) = due.zip(zone) {
            let opened =
                self.open_dns(&port, zone, Announcement { serves_dns: true, ..announcement }, known).await;
            self.dns.finish(opened);
        }
    }

    async fn open_dns(
        &self,
        port: &PublicPort,
        zone: &ManagedZone,
        own: Announcement,
        known: &KnownEdges,
    ) -> std::io::Result<NameServer> {
        let edge = &self.edge;
        let invalid = || std::io::Error::other("the domain is invalid");
        let listen = port.local_addresses(&edge.host).await?;
        let mut config = managed_zone(zone, &known.with_own(edge, own)).ok_or_else(invalid)?;
        config.listen = listen;
        let mut databases = self.config.geo.clone().unwrap_or_default();
        databases.push(self.database.path.clone());
        let sources = GeoSources::new(&edge.host, &databases, &edge.node.region).managed();
        let service = GeoService::bind(sources, Some(&config)).await.map_err(|error| match error {
            GeoStartError::Bind(_at, cause) => cause,
            GeoStartError::File(cause) => std::io::Error::other(cause),
        })?;
        self.acme.set_zone(service.zone());
        NameServer::start(edge, service, known.clone()).ok_or_else(invalid)
    }

    /// Whether the file has a listener with the zone's port and certificate.
    fn has_listener_for(&self, zone: &ManagedZone) -> bool {
        self.config.ingress.iter().any(|IngressConfig { listen, tls, public_port, .. }| {
            public_port.unwrap_or_else(|| listen.port()) == zone.https_port
                && matches!(tls, Some(TlsSource::Acme(name)) if *name == zone.name)
        })
    }

    fn serves_https(&self, zone: &ManagedZone) -> bool {
        (self.https.open.is_some() || self.has_listener_for(zone))
            && self.opener.acme.covers(&zone.name, &zone.api_name())
    }

    fn configuration_problem(&self, zone: &ManagedZone) -> Option<DnsProblem> {
        let name = &self.edge.node.name;
        if !self.config.managed_dns && !self.has_listener_for(zone) {
            return Some(DnsProblem {
                message: format!("{name} has no listener for {}", zone.api_name()),
                fix: "set `managed_dns = true` in its edge.toml".to_owned(),
            });
        }
        let address = self.mesh_address;
        (self.config.public_addresses.is_empty() && AddressScope::of(address) < AddressScope::Public).then(|| DnsProblem {
            message: format!("{name} announces {address}, which cannot be reached from the internet"),
            fix: "give the clients' address with `serve --public-address`, or `public_addresses` in edge.toml".to_owned(),
        })
    }

    /// Stores the report, and logs its new problems.
    fn publish(&self, report: DnsReport) {
        let mut current = self.edge.dns.lock();
        for problem in &report.problems {
            if current.as_ref().is_none_or(|known| !known.problems.contains(problem)) {
                tracing::warn!(fix = %problem.fix, "{}", problem.message);
            }
        }
        *current = Some(report);
    }
}

fn zone_object(edge: &Edge) -> Option<ManagedZone> {
    edge.snapshots.load().catalog().dns_zones.values().next().cloned()
}

/// The clients of a mesh's only edge have nowhere to move, so it need not wait for them when it stops.
fn is_one_of_several_in_answers(edge: &Edge) -> bool {
    edge.why_not_ready().is_none()
        && !edge.dispatcher.regions().is_drained()
        && edge.snapshots.nodes().iter().any(|node| node.role == Role::Edge && node.name != edge.node.name)
}

/// Streams this edge's health to a name server until either stops.
pub(crate) async fn report_health(
    host: Host,
    edge: Weak<Edge>,
    mut sender: FrameSender,
    draining: StopToken,
) {
    // Sent ahead of call bodies, so that a busy link is not mistaken for a silent one.
    sender.set_priority(1);
    while let Some(report) = edge.upgrade().map(|edge| health(&edge)) {
        if sender.send(FrameKind::RPC_REPLY, &report).await.is_err() {
            return;
        }
        tokio::select! {
            biased;
            () = draining.requested(), if report.ready => {}
            () = host.sleep(REPORT_INTERVAL) => {}
        }
    }
}

fn health(edge: &Edge) -> HealthReport {
    let local = local_health(edge);
    HealthReport { ready: local.ready && !edge.dispatcher.regions().suspects_itself(), ..local }
}

/// The edge's health, whether or not it reaches other regions.
fn local_health(edge: &Edge) -> HealthReport {
    let limits = &edge.node.limits;
    let (calls, streams) = edge.admission.limiter.lock().in_progress();
    let connections: i64 =
        ["1.1", "2", "3"].iter().map(|http| edge.node.metrics.connections(http).get()).sum();
    let uses = [
        (connections.unsigned_abs(), Some(limits.connections.into())),
        (calls.into(), limits.limits.concurrency.map(u64::from)),
        (streams.into(), limits.limits.streams.map(u64::from)),
        (edge.node.body_memory.used() as u64, Some(limits.held_bytes as u64)),
    ];
    let load =
        uses.into_iter().filter_map(|(used, bound)| used.saturating_mul(1_000).checked_div(bound?)).max();
    HealthReport {
        ready: edge.why_not_ready().is_none(),
        load_per_mille: u16::try_from(load.unwrap_or(0)).unwrap_or(u16::MAX),
        announcement: edge.dns.lock().as_ref().map(|report| report.announcement),
    }
}
