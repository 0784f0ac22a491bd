//! A running name server: it monitors every edge of the mesh, and derives its zone from their announcements.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name, RegionName, Role};
use edge_pipeline::services::Edge;
use geo::GeoPoint;
use geodns::{GeoService, LiveZone};
use mesh::{MeshConnection, MeshError};
use runtime::{AbortOnDrop, Host, Lock, StopHandle, StopToken};
use tokio::sync::watch;
use wire::codec;
use wire::control::StreamPurpose;
use wire::dns::{Announcement, DnsProblem, DnsReport};
use wire::frame::FrameKind;
use wire::health::{HealthReport, REPORT_INTERVAL};
use zone::EdgeDnsState;
use zone::announced::AnnouncedEdges;
use zone::config::DnsConfig;

/// Name of the saved announcements in the data directory.
const FILE: &str = "dns-edges";

/// An edge that central no longer lists is down, and not merely doubted, after this much silence.
const UNLISTED_TIMEOUT: Duration = Duration::from_secs(1);

/// Unless it is revoked, such an edge stays in the zone for this long, so that a restart changes no NS record.
const RETENTION: Duration = Duration::from_secs(600);

/// The last announcement of each edge. They are saved, so that a name server starts with its whole zone.
#[derive(Clone)]
pub(super) struct KnownEdges {
    edges: watch::Sender<AnnouncedEdges>,
}

impl KnownEdges {
    /// Reads the file in `data`, and saves each change to it. Without a readable file, the edges' next reports fill the
    /// table.
    pub(super) async fn open(host: &Host, data: &Path, stop: &StopToken) -> Self {
        let (disk, path) = (Arc::clone(host.disk()), data.join(FILE));
        let saved = disk.read(&path).await.ok().and_then(|bytes| codec::decode(&bytes).ok());
        let (edges, mut changes) = watch::channel::<AnnouncedEdges>(saved.unwrap_or_default());
        let known = Self { edges: edges.clone() };
        // The writer holds a sender, so the channel stays open.
        let changed = async move || changes.changed().await.unwrap_or_default();
        let save = async move || {
            let bytes = codec::encode(&*edges.borrow()).map_err(std::io::Error::other)?;
            runtime::write_atomic(disk.as_ref(), &path, bytes.into()).await
        };
        drop(host.spawn("dns-edges-file", runtime::keep_saved(host, &data.join(FILE), stop, changed, save)));
        known
    }

    /// Forgets all announcements.
    pub(super) fn clear(&self) {
        self.edges.send_if_modified(|edges| !std::mem::take(edges).is_empty());
    }

    /// Records this edge's announcement, and returns all.
    pub(super) fn with_own(&self, edge: &Edge, own: Announcement) -> AnnouncedEdges {
        self.record(&edge.node.name, &edge.node.region, own);
        self.edges.borrow().clone()
    }

    fn record(&self, name: &Name, region: &RegionName, announcement: Announcement) {
        let entry = (region.clone(), announcement);
        self.edges.send_if_modified(|edges| edges.insert(name.clone(), entry.clone()) != Some(entry));
    }
}

/// Answers queries until it is dropped.
pub(super) struct NameServer {
    edge: Arc<Edge>,
    zone: LiveZone,
    known: KnownEdges,
    monitors: BTreeMap<Name, (Arc<HealthMonitor>, AbortOnDrop<()>)>,
    _serving: StopHandle,
}

impl NameServer {
    /// `None` if `service` has no zone.
    pub(super) fn start(edge: &Arc<Edge>, service: GeoService, known: KnownEdges) -> Option<Self> {
        let zone = service.zone()?;
        let host = &edge.host;
        let (_serving, stop) = StopHandle::new();
        drop(host.spawn("name-server", service.run(edge.node.metrics.geo.clone(), stop)));
        Some(Self { edge: Arc::clone(edge), zone, known, monitors: BTreeMap::new(), _serving })
    }

    /// Serves the zone that `derive` makes of the announcements, and adds its state to `report`.
    pub(super) fn update(
        &mut self,
        report: &mut DnsReport,
        derive: impl FnOnce(&AnnouncedEdges) -> Option<DnsConfig>,
    ) {
        self.follow_nodes();
        let edge = &self.edge;
        let announced = self.known.with_own(edge, report.announcement);
        let Some(mut config) = derive(&announced) else { return };
        let snapshot = edge.snapshots.load();
        for region in config.regions.iter_mut().filter(|region| region.point.is_none()) {
            let degrees = snapshot.catalog().regions.get(&region.name).map(|object| object.at.degrees());
            region.point = degrees.and_then(|[north, east]| GeoPoint::new(north, east));
        }
        if report.announcement.serves_dns {
            let servers =
                config.records.iter().map(|server| (server.name.to_string(), server.addresses.clone()));
            report.name_servers = servers.collect();
        }
        report.problems.extend(omissions(&config, &announced, report.announcement.serves_dns));
        report.problems.extend(self.zone.unlocated_regions().iter().map(|region| DnsProblem {
            message: format!(
                "the position of region {region} is unknown, so clients near it are sent elsewhere"
            ),
            fix: format!("run `portolan regions create {region} 'at=[LATITUDE, LONGITUDE]'`"),
        }));
        self.zone.set_config(config);
        self.zone.set_excluded_regions(edge.dispatcher.regions().excluded_regions());
        let up = self.zone.states().into_iter().filter(|(_, (state, _shed))| *state == EdgeDnsState::Up);
        report.answers = Some(up.map(|(name, _)| name).collect());
    }

    /// Monitors the edges that central lists or that have announced themselves, and forgets those that are gone.
    fn follow_nodes(&mut self) {
        let edge = &self.edge;
        let now = edge.host.now();
        let nodes = edge.snapshots.nodes();
        let edges = nodes.iter().filter(|node| node.role == Role::Edge).map(|node| &node.name);
        let listed: BTreeSet<&Name> = edges.chain([&edge.node.name]).collect();
        let announced: Vec<Name> = self.known.edges.borrow().keys().cloned().collect();
        for name in listed.iter().copied().chain(&announced) {
            self.monitors.entry(name.clone()).or_insert_with(|| {
                let zone = self.zone.clone();
                let known = self.known.clone();
                let monitor =
                    Arc::new(HealthMonitor { zone, known, name: name.clone(), heard: Lock::new(now) });
                let task = edge.host.spawn("dns-health", Arc::clone(&monitor).run(Arc::clone(edge)));
                (monitor, task.abort_on_drop())
            });
        }
        let directory = edge.dispatcher.mesh().endpoint().directory().current();
        self.monitors.retain(|name, (monitor, _task)| {
            let silence = now.since(*monitor.heard.lock());
            if listed.contains(name) || silence < UNLISTED_TIMEOUT {
                return true;
            }
            self.zone.record_departure(name);
            let mut revoked = directory.revoked.iter().filter(|one| one.readmitted.is_none());
            let is_gone =
                silence >= RETENTION || revoked.any(|one| one.role == Role::Edge && one.node == *name);
            self.known.edges.send_if_modified(|edges| is_gone && edges.remove(name).is_some());
            !is_gone
        });
    }
}

/// The announced edges that the zone lacks. An edge reports by itself why it cannot serve a managed zone.
fn omissions(config: &DnsConfig, announced: &AnnouncedEdges, is_managed: bool) -> Vec<DnsProblem> {
    let members: BTreeSet<&Name> = config.edges().map(|(_, _, edge)| &edge.name).collect();
    let omitted = announced
        .iter()
        .filter(|(name, (_, one))| !members.contains(name) && (one.serves_https || !is_managed));
    omitted
        .map(|(name, _)| DnsProblem {
            message: format!(
                "{name} is not in the zone {}: unlike its edges, it lacks a public address or TLS",
                config.zone
            ),
            fix: "give it a listener with TLS, and `--public-address` or `public_addresses`".to_owned(),
        })
        .collect()
}

/// Receives the health reports of one edge.
struct HealthMonitor {
    zone: LiveZone,
    known: KnownEdges,
    name: Name,
    /// The time of the last report, or else of the monitor's start.
    heard: Lock<Mono>,
}

impl HealthMonitor {
    async fn run(self: Arc<Self>, edge: Arc<Edge>) {
        let mut warned = false;
        loop {
            if self.name == edge.node.name {
                // A query that arrives here shows that this edge can be reached, even if all other regions are lost.
                self.record(&edge.node.region, super::local_health(&edge), &mut warned);
            } else if let Some(link) = self.link(&edge)
                && let Err(error) = self.receive_reports(&edge.host, &link, &mut warned).await
            {
                tracing::debug!(edge = %self.name, %error, "lost the health reports of an edge");
            }
            edge.host.sleep(REPORT_INTERVAL).await;
        }
    }

    /// Dials the edge if necessary: calls keep no links to edges of the same region.
    fn link(&self, edge: &Edge) -> Option<MeshConnection> {
        let links = edge.dispatcher.mesh();
        links.prepare(
            edge.snapshots.nodes().iter().find(|node| node.name == self.name && node.role == Role::Edge)?,
        );
        links.live(&self.name)
    }

    async fn receive_reports(
        &self,
        host: &Host,
        link: &MeshConnection,
        warned: &mut bool,
    ) -> Result<(), MeshError> {
        let (_sender, mut receiver) = link.open(StreamPurpose::Health).await?;
        loop {
            let report: HealthReport = receiver.expect(FrameKind::RPC_REPLY).await?;
            *self.heard.lock() = host.now();
            if let Some(announcement) = report.announcement {
                self.known.record(&self.name, &link.peer().region, announcement);
            }
            self.record(&link.peer().region, report, warned);
        }
    }

    /// An edge listed under the wrong region would receive clients of that region's DNS name, so it counts as down.
    fn record(&self, certified: &RegionName, report: HealthReport, warned: &mut bool) {
        let config = self.zone.config();
        let is_misplaced =
            config.edges().any(|(_, region, edge)| edge.name == self.name && region.name != *certified);
        if is_misplaced && !std::mem::replace(warned, true) {
            tracing::error!(edge = %self.name, %certified, "`dns.regions` lists an edge under a different region than its certificate; treating it as down");
        }
        self.zone.record_health(&self.name, HealthReport { ready: report.ready && !is_misplaced, ..report });
    }
}
