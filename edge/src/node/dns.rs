//! The edge's part in GeoDNS: every edge tells who asks how it is, and one that is a name server asks all of its zone.
//!
//! Word goes over the links between edges; central's verdicts and operators' orders can only take edges out.

use std::sync::{Arc, Weak};

use base::{Name, RegionName, Role};
use geodns::{Board, Service, StartError};
use mesh::{Connection, Links, MeshError, Sender};
use runtime::{Host, Stop};
use wire::control::Opening;
use wire::frame::Kind;
use wire::health::{BEAT, Vitals};

use crate::api::info;
use crate::config::Config;
use crate::pipeline::services::Edge;

/// Reads the places and binds the name server, where they are wanted.
pub(crate) async fn bind(
    host: &Host,
    config: &Config,
    home: &RegionName,
) -> Result<Option<Service>, StartError> {
    let Some(databases) = &config.geo else { return Ok(None) };
    Service::bind(host, databases, config.dns.as_ref(), home).await.map(Some)
}

/// Serves until `stop`, which comes after the drain: an edge that leaves sends callers to the others meanwhile.
pub(crate) fn start(service: Option<Service>, edge: &Arc<Edge>, links: &Links, stop: &Stop) {
    let Some(service) = service else { return };
    let mut hearing = Vec::new();
    if let Some(board) = service.board() {
        hearing.push(
            edge.host.spawn("dns-verdicts", follow_verdicts(Arc::clone(edge), Arc::clone(&board))).bound(),
        );
        for (number, (name, region)) in board.edges().iter().cloned().enumerate() {
            let ear = Ear { board: Arc::clone(&board), number, name, region };
            hearing.push(edge.host.spawn("dns-ear", ear.listen(Arc::clone(edge), links.clone())).bound());
        }
    }
    let serving = service.run(edge.metrics.edge().geo.clone(), stop.clone());
    drop(edge.host.spawn("dns", async move {
        serving.await;
        drop(hearing);
    }));
}

/// Keeps regions that are down, drained or shifted out of the answers.
async fn follow_verdicts(edge: Arc<Edge>, board: Arc<Board>) {
    loop {
        board.rule_out(edge.dispatcher.regions().ruled_out());
        edge.host.sleep(BEAT).await;
    }
}

/// Tells a name server how this edge is, for as long as both are there.
pub(crate) async fn tell(host: Host, edge: Weak<Edge>, mut sender: Sender, draining: Stop) {
    // Ahead of calls' bodies: a busy link is not to pass for a silent one.
    sender.set_priority(1);
    while let Some(vitals) = edge.upgrade().map(|edge| vitals(&edge)) {
        if sender.send(Kind::RPC_REPLY, &vitals).await.is_err() {
            return;
        }
        tokio::select! {
            biased;
            () = draining.wanted(), if vitals.ready => {}
            () = host.sleep(BEAT) => {}
        }
    }
}

/// Listens to one edge of the zone.
struct Ear {
    board: Arc<Board>,
    number: usize,
    name: Name,
    region: RegionName,
}

impl Ear {
    async fn listen(self, edge: Arc<Edge>, links: Links) {
        let mut warned = false;
        loop {
            if self.name == edge.node {
                if self.is_in(&edge.region, &mut warned) {
                    self.board.heard(self.number, vitals(&edge));
                }
            } else if let Some(link) = self.link(&edge, &links)
                && self.is_in(&link.peer().region, &mut warned)
                && let Err(error) = self.hear(&link).await
            {
                tracing::debug!(edge = %self.name, %error, "an edge of the zone is not heard");
            }
            edge.host.sleep(BEAT).await;
        }
    }

    /// Calls keep no link to edges of the own region, so it is asked for here.
    fn link(&self, edge: &Edge, links: &Links) -> Option<Connection> {
        links.prepare(
            edge.snapshots.nodes().iter().find(|node| node.name == self.name && node.role == Role::Edge)?,
        );
        links.live(&self.name)
    }

    /// An edge that the zone has in the wrong region would get callers whose name is bound to that region.
    fn is_in(&self, certified: &RegionName, warned: &mut bool) -> bool {
        let agrees = *certified == self.region;
        if !agrees && !std::mem::replace(warned, true) {
            tracing::error!(edge = %self.name, %certified, "`dns.regions` has an edge in another region than its certificate; it counts as down");
            self.board.heard(self.number, Vitals { ready: false, load_per_mille: 0 });
        }
        agrees
    }

    async fn hear(&self, link: &Connection) -> Result<(), MeshError> {
        let (_sender, mut receiver) = link.open(Opening::Vitals).await?;
        loop {
            self.board.heard(self.number, receiver.expect(Kind::RPC_REPLY).await?);
        }
    }
}

fn vitals(edge: &Edge) -> Vitals {
    let (guard, (calls, streams)) = (&edge.guard, edge.gate.lock().in_progress());
    let connections: i64 =
        ["1.1", "2", "3"].iter().map(|http| edge.metrics.edge().connections(http).get()).sum();
    let uses = [
        (connections.unsigned_abs(), Some(guard.connections.into())),
        (calls.into(), guard.limits.concurrency.map(u64::from)),
        (streams.into(), guard.limits.streams.map(u64::from)),
        (edge.bodies.held() as u64, Some(guard.held_bytes as u64)),
    ];
    let load =
        uses.into_iter().filter_map(|(used, bound)| used.saturating_mul(1_000).checked_div(bound?)).max();
    Vitals {
        ready: info::ready(edge).status().is_success() && !edge.dispatcher.regions().suspects_itself(),
        load_per_mille: u16::try_from(load.unwrap_or(0)).unwrap_or(u16::MAX),
    }
}
