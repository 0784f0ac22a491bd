//! The edge's part in GeoDNS: every edge reports its health on request, and an edge that is a name server monitors all
//! edges of its zone.
//!
//! Health reports travel over the links between edges. Central's verdicts and operators' orders can only remove edges
//! from DNS answers.

use std::sync::{Arc, Weak};

use base::{Name, RegionName, Role};
use geodns::{GeoService, GeoStartError, HealthBoard};
use mesh::{FrameSender, MeshConnection, MeshError, PeerLinks};
use runtime::{Host, StopToken};
use wire::control::StreamPurpose;
use wire::frame::FrameKind;
use wire::health::{HealthReport, REPORT_INTERVAL};

use crate::api::info;
use crate::config::Config;
use crate::pipeline::services::Edge;

/// Loads the geolocation databases and binds the name server, if configured.
pub(crate) async fn bind(
    host: &Host,
    config: &Config,
    home: &RegionName,
) -> Result<Option<GeoService>, GeoStartError> {
    let Some(databases) = &config.geo else { return Ok(None) };
    GeoService::bind(host, databases, config.dns.as_ref(), home).await.map(Some)
}

/// Serves DNS until `stop`, which comes after the drain, so that a draining edge directs clients to the others.
pub(crate) fn start(service: Option<GeoService>, edge: &Arc<Edge>, links: &PeerLinks, stop: &StopToken) {
    let Some(service) = service else { return };
    let mut monitors = Vec::new();
    if let Some(board) = service.board() {
        monitors.push(
            edge.host
                .spawn("dns-verdicts", follow_verdicts(Arc::clone(edge), Arc::clone(&board)))
                .abort_on_drop(),
        );
        for (number, (name, region)) in board.edges().iter().cloned().enumerate() {
            let monitor = HealthMonitor { board: Arc::clone(&board), number, name, region };
            monitors.push(
                edge.host.spawn("dns-ear", monitor.run(Arc::clone(edge), links.clone())).abort_on_drop(),
            );
        }
    }
    let serving = service.run(edge.node.metrics.geo.clone(), stop.clone());
    drop(edge.host.spawn("dns", async move {
        serving.await;
        drop(monitors);
    }));
}

/// Keeps regions that are down, drained or shifted out of the DNS answers.
async fn follow_verdicts(edge: Arc<Edge>, board: Arc<HealthBoard>) {
    loop {
        board.set_excluded_regions(edge.dispatcher.regions().excluded_regions());
        edge.host.sleep(REPORT_INTERVAL).await;
    }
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

/// Receives the health reports of one edge of the zone.
struct HealthMonitor {
    board: Arc<HealthBoard>,
    number: usize,
    name: Name,
    region: RegionName,
}

impl HealthMonitor {
    async fn run(self, edge: Arc<Edge>, links: PeerLinks) {
        let mut warned = false;
        loop {
            if self.name == edge.node.name {
                if self.is_in_region(&edge.node.region, &mut warned) {
                    self.board.record_health(self.number, health(&edge));
                }
            } else if let Some(link) = self.link(&edge, &links)
                && self.is_in_region(&link.peer().region, &mut warned)
                && let Err(error) = self.receive_reports(&link).await
            {
                tracing::debug!(edge = %self.name, %error, "lost the health reports of an edge in the DNS zone");
            }
            edge.host.sleep(REPORT_INTERVAL).await;
        }
    }

    /// Dials the edge if necessary: calls keep no links to edges of the same region.
    fn link(&self, edge: &Edge, links: &PeerLinks) -> Option<MeshConnection> {
        links.prepare(
            edge.snapshots.nodes().iter().find(|node| node.name == self.name && node.role == Role::Edge)?,
        );
        links.live(&self.name)
    }

    /// An edge listed under the wrong region would receive clients of that region's DNS name.
    fn is_in_region(&self, certified: &RegionName, warned: &mut bool) -> bool {
        let agrees = *certified == self.region;
        if !agrees && !std::mem::replace(warned, true) {
            tracing::error!(edge = %self.name, %certified, "`dns.regions` lists an edge under a different region than its certificate; treating it as down");
            self.board.record_health(self.number, HealthReport { ready: false, load_per_mille: 0 });
        }
        agrees
    }

    async fn receive_reports(&self, link: &MeshConnection) -> Result<(), MeshError> {
        let (_sender, mut receiver) = link.open(StreamPurpose::Health).await?;
        loop {
            self.board.record_health(self.number, receiver.expect(FrameKind::RPC_REPLY).await?);
        }
    }
}

fn health(edge: &Edge) -> HealthReport {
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
        ready: info::ready(edge).status().is_success() && !edge.dispatcher.regions().suspects_itself(),
        load_per_mille: u16::try_from(load.unwrap_or(0)).unwrap_or(u16::MAX),
    }
}
