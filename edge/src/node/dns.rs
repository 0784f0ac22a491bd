//! The edge's part in GeoDNS: every edge tells who asks how it is, and one that is a name server asks all of its zone.
//!
//! Word goes over the links between edges; central's verdicts and operators' orders can only take edges out.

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

/// Reads the places and binds the name server, where they are wanted.
pub(crate) async fn bind(
    host: &Host,
    config: &Config,
    home: &RegionName,
) -> Result<Option<GeoService>, GeoStartError> {
    let Some(databases) = &config.geo else { return Ok(None) };
    GeoService::bind(host, databases, config.dns.as_ref(), home).await.map(Some)
}

/// Serves until `stop`, which comes after the drain: an edge that leaves sends callers to the others meanwhile.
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
    let serving = service.run(edge.metrics.edge().geo.clone(), stop.clone());
    drop(edge.host.spawn("dns", async move {
        serving.await;
        drop(monitors);
    }));
}

/// Keeps regions that are down, drained or shifted out of the answers.
async fn follow_verdicts(edge: Arc<Edge>, board: Arc<HealthBoard>) {
    loop {
        board.set_excluded_regions(edge.dispatcher.regions().excluded_regions());
        edge.host.sleep(REPORT_INTERVAL).await;
    }
}

/// Tells a name server how this edge is, for as long as both are there.
pub(crate) async fn report_health(
    host: Host,
    edge: Weak<Edge>,
    mut sender: FrameSender,
    draining: StopToken,
) {
    // Ahead of calls' bodies: a busy link is not to pass for a silent one.
    sender.set_priority(1);
    while let Some(vitals) = edge.upgrade().map(|edge| health(&edge)) {
        if sender.send(FrameKind::RPC_REPLY, &vitals).await.is_err() {
            return;
        }
        tokio::select! {
            biased;
            () = draining.requested(), if vitals.ready => {}
            () = host.sleep(REPORT_INTERVAL) => {}
        }
    }
}

/// Listens to one edge of the zone.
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
            if self.name == edge.node {
                if self.is_in_region(&edge.region, &mut warned) {
                    self.board.record_health(self.number, health(&edge));
                }
            } else if let Some(link) = self.link(&edge, &links)
                && self.is_in_region(&link.peer().region, &mut warned)
                && let Err(error) = self.receive_reports(&link).await
            {
                tracing::debug!(edge = %self.name, %error, "an edge of the zone is not heard");
            }
            edge.host.sleep(REPORT_INTERVAL).await;
        }
    }

    /// Calls keep no link to edges of the own region, so it is asked for here.
    fn link(&self, edge: &Edge, links: &PeerLinks) -> Option<MeshConnection> {
        links.prepare(
            edge.snapshots.nodes().iter().find(|node| node.name == self.name && node.role == Role::Edge)?,
        );
        links.live(&self.name)
    }

    /// An edge that the zone has in the wrong region would get callers whose name is bound to that region.
    fn is_in_region(&self, certified: &RegionName, warned: &mut bool) -> bool {
        let agrees = *certified == self.region;
        if !agrees && !std::mem::replace(warned, true) {
            tracing::error!(edge = %self.name, %certified, "`dns.regions` has an edge in another region than its certificate; it counts as down");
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
    let (limits, (calls, streams)) = (&edge.node_limits, edge.limiter.lock().in_progress());
    let connections: i64 =
        ["1.1", "2", "3"].iter().map(|http| edge.metrics.edge().connections(http).get()).sum();
    let uses = [
        (connections.unsigned_abs(), Some(limits.connections.into())),
        (calls.into(), limits.limits.concurrency.map(u64::from)),
        (streams.into(), limits.limits.streams.map(u64::from)),
        (edge.body_memory.used() as u64, Some(limits.held_bytes as u64)),
    ];
    let load =
        uses.into_iter().filter_map(|(used, bound)| used.saturating_mul(1_000).checked_div(bound?)).max();
    HealthReport {
        ready: info::ready(edge).status().is_success() && !edge.dispatcher.regions().suspects_itself(),
        load_per_mille: u16::try_from(load.unwrap_or(0)).unwrap_or(u16::MAX),
    }
}
