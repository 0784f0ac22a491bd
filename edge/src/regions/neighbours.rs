//! Load signals of other edges, and detection of silent edges and central nodes.
//!
//! A node is *silent* while it acknowledges none of this edge's packets, which covers a link that is cut in either
//! direction. Load reports ensure four packets a second, and one acknowledgement suffices, so a lossy link is not mistaken
//! for a dead one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Mono, Name};
use egress::SharedPrefixes;
use mesh::{MeshConnection, PeerLinks};
use wire::catalog::SpeedProfile;
use wire::control::NodeAddr;
use wire::regions::{LoadDatagram, LoadSignal, PoolId, PoolLoadReport};

use super::RegionSteering;

/// Four load reports and their acknowledgements.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(1);
/// A node that is silent for this long is no alternative to another. Load reports flag that for edges of release 0.3 and
/// earlier, which count any packet as a heartbeat.
pub(super) const NEARLY_SILENT_AFTER: Duration = Duration::from_millis(700);
/// A node that is silent for this long is not waited for. A link that was out for 2 s has recovered by then.
pub(crate) const GONE_AFTER: Duration = Duration::from_millis(3_250);
/// A longer gap between two checks means that this process was stalled.
const MAX_CHECK_GAP: Duration = Duration::from_millis(400);
/// Extra time for the link to a new edge to connect.
const CONNECT_GRACE: Duration = Duration::from_secs(3);
/// How long an edge's report of its calls in flight stays valid.
const IN_FLIGHT_TTL: Duration = Duration::from_secs(2);

/// The last contact with other nodes and the loads that they reported, by node name.
#[derive(Debug, Default)]
pub(crate) struct Neighbours {
    all: BTreeMap<Name, Neighbour>,
    last_check: Mono,
}

/// The last contact with one other node and the loads that it reported.
#[derive(Debug, Default)]
struct Neighbour {
    acknowledged: Option<u64>,
    last_seen: Mono,
    /// Loads not yet passed to routers, with their arrival times.
    loads: BTreeMap<PoolId, (PoolLoadReport, Mono)>,
    /// Speeds not yet passed to routers.
    speeds: BTreeMap<PoolId, SpeedProfile>,
    in_flight: BTreeMap<u64, (u32, Duration, Mono)>,
}

impl RegionSteering {
    /// Whether most of the silence timeout has passed without an acknowledgement from a node.
    pub(crate) fn is_nearly_silent(&self, node: &Name) -> bool {
        self.neighbours.lock().is_deaf_to(node, self.host.now())
    }

    /// How long the link to a node has not worked both ways, at least.
    pub(crate) fn silence(&self, node: &Name) -> Duration {
        self.neighbours.lock().silence(node, self.host.now())
    }

    /// Receives a connection's load reports until it ends.
    pub(crate) async fn receive_load_reports(&self, connection: &MeshConnection, prefixes: &SharedPrefixes) {
        let peer = connection.peer();
        let mut newest = 0;
        while let Some(report) = connection.datagram::<LoadDatagram>().await {
            let is_sibling = peer.region == self.home;
            let now = self.host.now();
            let mut changed = Vec::new();
            let mut neighbours = self.neighbours.lock();
            let Some(neighbour) = neighbours.all.get_mut(&peer.node) else { continue };
            report.prefixes.iter().for_each(|note| prefixes.apply(note, now));
            if is_sibling {
                for signal in &report.signals {
                    if let LoadSignal::Limit(limit) = signal {
                        prefixes.adopt_limit(limit.0, now);
                    }
                }
                changed.extend(report.signals.iter().filter_map(|signal| {
                    if let LoadSignal::InFlight { replica, .. } = signal { Some(*replica) } else { None }
                }));
            }
            if report.sequence >= newest {
                newest = report.sequence;
                if let Some(LoadSignal::Impairments(theirs)) = report.signals.last().filter(|_| is_sibling) {
                    self.readiness.lock().on_report(&peer.node, theirs.0, now);
                }
                neighbour.apply_report(report, is_sibling, now);
            }
            for replica in changed {
                prefixes.set_remote_load(replica, neighbours.in_flight(replica).unwrap_or_default(), now);
            }
        }
    }
}

impl Neighbour {
    fn apply_report(&mut self, report: LoadDatagram, is_sibling: bool, now: Mono) {
        for signal in report.signals {
            match signal {
                LoadSignal::Load(pool, load) => drop(self.loads.insert(pool, (load, now))),
                LoadSignal::InFlight { replica, calls, prefill_us } if is_sibling => {
                    self.in_flight.insert(replica, (calls, Duration::from_micros(prefill_us.into()), now));
                }
                LoadSignal::InFlight { .. } | LoadSignal::Impairments(_) | LoadSignal::Limit(_) => {}
                LoadSignal::Speed(speed) => self.speeds.extend([speed.0]),
            }
        }
    }
}

impl Neighbours {
    /// The silent nodes among `edges`, which may include central nodes.
    pub(super) fn find_silent(
        &mut self,
        edges: &[&NodeAddr],
        links: &PeerLinks,
        now: Mono,
    ) -> BTreeSet<Name> {
        // If this process was stalled, it could neither receive nor send, so the gap proves nothing.
        let was_stalled = now.since(std::mem::replace(&mut self.last_check, now)) > MAX_CHECK_GAP;
        self.all.retain(|name, _| edges.iter().any(|edge| edge.name == *name));
        let mut silent = BTreeSet::new();
        for edge in edges {
            let neighbour = self
                .all
                .entry(edge.name.clone())
                .or_insert_with(|| Neighbour { last_seen: now + CONNECT_GRACE, ..Neighbour::default() });
            match links.live(&edge.name).map(|link| link.acknowledged()) {
                Some(packet) if packet != neighbour.acknowledged || was_stalled => {
                    neighbour.acknowledged = packet;
                    neighbour.last_seen = now;
                }
                Some(_) => {}
                None => links.prepare(edge),
            }
            neighbour.in_flight.retain(|_, (.., at)| now < *at + IN_FLIGHT_TTL);
            if now >= neighbour.last_seen + SILENCE_TIMEOUT {
                silent.insert(edge.name.clone());
            }
        }
        if base::mutant!(SilenceUnheard) { BTreeSet::new() } else { silent }
    }

    pub(super) fn is_deaf_to(&self, edge: &Name, now: Mono) -> bool {
        self.silence(edge, now) >= NEARLY_SILENT_AFTER
    }

    fn silence(&self, node: &Name, now: Mono) -> Duration {
        self.all.get(node).map_or(Duration::ZERO, |neighbour| now.since(neighbour.last_seen))
    }

    /// Takes the loads that an edge has reported since the last call, adding the time spent here to their age.
    pub(super) fn take_loads(&mut self, edge: &Name, now: Mono) -> BTreeMap<PoolId, PoolLoadReport> {
        let loads =
            self.all.get_mut(edge).map(|neighbour| std::mem::take(&mut neighbour.loads)).unwrap_or_default();
        let aged = |load: PoolLoadReport, at| PoolLoadReport {
            age_ms: load.age_ms.saturating_add(u32::try_from(now.since(at).as_millis()).unwrap_or(u32::MAX)),
            ..load
        };
        loads.into_iter().map(|(pool, (load, at))| (pool, aged(load, at))).collect()
    }

    /// Takes the speeds that an edge has reported since the last call.
    pub(super) fn take_speeds(&mut self, edge: &Name) -> BTreeMap<PoolId, SpeedProfile> {
        self.all.get_mut(edge).map(|neighbour| std::mem::take(&mut neighbour.speeds)).unwrap_or_default()
    }

    /// The calls and the pending prefill time that this region's other edges have at a replica; `None` if none of them
    /// uses it.
    pub(crate) fn in_flight(&self, replica: u64) -> Option<(u32, Duration)> {
        let reports = self.all.values().filter_map(|neighbour| neighbour.in_flight.get(&replica));
        reports
            .map(|(calls, prefill, _)| (*calls, *prefill))
            .reduce(|sum, one| (sum.0.saturating_add(one.0), sum.1 + one.1))
    }
}
