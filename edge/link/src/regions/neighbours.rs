//! Load signals of other edges, and the silence of each edge and central node.
//!
//! The mesh measures the silence of a connection. It is kept here by node, so that it also runs while there is none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Mono, Name};
use egress::SharedPrefixes;
use mesh::{GONE_AFTER, MeshConnection, PeerLinks, SILENT_AFTER, SUSPECT_AFTER};
use wire::catalog::SpeedProfile;
use wire::control::NodeAddr;
use wire::regions::{LoadDatagram, LoadSignal, PoolId, PoolLoadReport};

use super::{RegionSteering, reporting};

/// An acknowledgement that takes longer is late, which is a reason to probe more often.
const LATE_AFTER: Duration = Duration::from_millis(600);
/// How long an edge's report of calls in flight stays valid.
const CALLS_TTL: Duration = Duration::from_secs(2);
/// Extra time for the link to a new edge to connect.
const CONNECT_GRACE: Duration = Duration::from_secs(3);

/// The last contact with other nodes and the loads that they reported, by node name.
#[derive(Debug, Default)]
pub struct Neighbours {
    all: BTreeMap<Name, Neighbour>,
}

/// The last contact with one other node and the loads that it reported.
#[derive(Debug, Default)]
struct Neighbour {
    last_seen: Mono,
    /// Idle loads, and others that were not yet passed to routers, with their arrival times.
    loads: BTreeMap<PoolId, (PoolLoadReport, Mono)>,
    speeds: BTreeMap<PoolId, (SpeedProfile, Mono)>,
    impairments: Option<(u8, Mono)>,
    in_flight: BTreeMap<u64, (u32, Duration, Mono)>,
}

impl RegionSteering {
    /// Whether a node is suspect.
    pub fn is_nearly_silent(&self, node: &Name) -> bool {
        self.neighbours.lock().is_deaf_to(node, self.host.now())
    }

    /// How long the link to a node has not worked both ways, at least.
    pub fn silence(&self, node: &Name) -> Duration {
        self.neighbours.lock().silence(node, self.host.now())
    }

    /// Receives a connection's load reports until it ends.
    pub async fn receive_load_reports(&self, connection: &MeshConnection, prefixes: &SharedPrefixes) {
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
                    match *signal {
                        LoadSignal::InFlight { replica, .. } => changed.push(replica),
                        LoadSignal::Limit(limit) => prefixes.adopt_limit(limit, now),
                        LoadSignal::Timing(timing) => prefixes.add_remote_timing(timing, now),
                        LoadSignal::Load(..) | LoadSignal::Speed(_) | LoadSignal::Impairments(_) => {}
                    }
                }
            }
            if report.sequence >= newest {
                newest = report.sequence;
                neighbour.apply_report(report, is_sibling, now);
            }
            for replica in changed {
                prefixes.set_remote_load(replica, neighbours.in_flight(replica).unwrap_or_default(), now);
            }
        }
    }
}

impl Neighbour {
    /// Drops the signals that are older than `validity`, and the calls of an edge that has stopped reporting them.
    fn expire(&mut self, validity: Duration, now: Mono) {
        let is_valid = |at: &Mono| now < *at + validity;
        self.loads.retain(|_, (_, at)| is_valid(at));
        self.speeds.retain(|_, (_, at)| is_valid(at));
        self.impairments.take_if(|(_, at)| !is_valid(at));
        self.in_flight.retain(|_, (.., at)| is_valid(at));
        for (calls, prefill, _) in self.in_flight.values_mut().filter(|(.., at)| now >= *at + CALLS_TTL) {
            *calls = 0;
            *prefill = Duration::ZERO;
        }
    }

    fn apply_report(&mut self, report: LoadDatagram, is_sibling: bool, now: Mono) {
        for signal in report.signals {
            match signal {
                LoadSignal::Load(pool, load) => drop(self.loads.insert(pool, (load, now))),
                LoadSignal::InFlight { replica, calls, prefill_us } if is_sibling => {
                    self.in_flight.insert(replica, (calls, Duration::from_micros(prefill_us.into()), now));
                }
                LoadSignal::Impairments(theirs) if is_sibling => self.impairments = Some((theirs, now)),
                LoadSignal::InFlight { .. }
                | LoadSignal::Impairments(_)
                | LoadSignal::Limit(_)
                | LoadSignal::Timing(_) => {}
                LoadSignal::Speed((pool, speed)) => self.speeds.extend([(pool, (speed, now))]),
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
        let validity = reporting::validity(edges.iter().filter(|node| node.role == base::Role::Edge).count());
        self.all.retain(|name, _| edges.iter().any(|edge| edge.name == *name));
        let mut silent = BTreeSet::new();
        for edge in edges {
            let neighbour = self
                .all
                .entry(edge.name.clone())
                .or_insert_with(|| Neighbour { last_seen: now + CONNECT_GRACE, ..Neighbour::default() });
            match links.live(&edge.name) {
                Some(link) => neighbour.last_seen = Mono::ZERO + now.since(Mono::ZERO + link.silence()),
                None => links.prepare(edge),
            }
            neighbour.expire(validity, now);
            if now >= neighbour.last_seen + SILENT_AFTER {
                silent.insert(edge.name.clone());
            }
        }
        if base::mutant!(SilenceUnheard) { BTreeSet::new() } else { silent }
    }

    pub(super) fn is_deaf_to(&self, edge: &Name, now: Mono) -> bool {
        self.silence(edge, now) >= SUSPECT_AFTER
    }

    fn silence(&self, node: &Name, now: Mono) -> Duration {
        self.all.get(node).map_or(Duration::ZERO, |neighbour| now.since(neighbour.last_seen))
    }

    /// Whether a node's acknowledgement is late, and its verdict still open.
    pub(super) fn is_late(&self, node: &Name, now: Mono) -> bool {
        (LATE_AFTER..GONE_AFTER).contains(&self.silence(node, now))
    }

    /// Takes the loads that an edge has reported since the last call, adding the time spent here to their age. With
    /// `repeats_idle`, the loads of its idle pools count as just reported while it responds.
    pub(super) fn take_loads(
        &mut self,
        edge: &Name,
        repeats_idle: bool,
        now: Mono,
    ) -> BTreeMap<PoolId, PoolLoadReport> {
        let repeats_idle = repeats_idle && self.silence(edge, now) < LATE_AFTER;
        let mut taken = BTreeMap::new();
        let Some(neighbour) = self.all.get_mut(edge) else { return taken };
        neighbour.loads.retain(|pool, (load, at)| {
            let is_idle = reporting::is_idle(load);
            if !is_idle {
                let waited_ms = u32::try_from(now.since(*at).as_millis()).unwrap_or(u32::MAX);
                load.age_ms = load.age_ms.saturating_add(waited_ms);
            }
            taken.extend((!is_idle || repeats_idle).then_some((*pool, *load)));
            is_idle
        });
        taken
    }

    /// The speeds that an edge has reported.
    pub(super) fn speeds(&self, edge: &Name) -> Vec<(PoolId, SpeedProfile)> {
        let speeds = self.all.get(edge).into_iter().flat_map(|neighbour| &neighbour.speeds);
        speeds.map(|(pool, (speed, _at))| (*pool, *speed)).collect()
    }

    /// The impairments of each sibling, with the last time at which it was alive.
    pub(super) fn impairments(&self) -> impl Iterator<Item = (&Name, u8, Mono)> {
        self.all.iter().filter_map(|(name, neighbour)| {
            let (impairments, at) = neighbour.impairments?;
            Some((name, impairments, at.max(neighbour.last_seen)))
        })
    }

    /// The calls and the pending prefill time that this region's other edges have at a replica; `None` if none of them
    /// uses it.
    pub fn in_flight(&self, replica: u64) -> Option<(u32, Duration)> {
        let reports = self.all.values().filter_map(|neighbour| neighbour.in_flight.get(&replica));
        reports
            .map(|(calls, prefill, _)| (*calls, *prefill))
            .reduce(|sum, one| (sum.0.saturating_add(one.0), sum.1 + one.1))
    }
}
