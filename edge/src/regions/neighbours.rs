//! Load signals of other edges, and detection of silent edges and central nodes.
//!
//! Any packet is a sign of life, so a lossy link does not pass for a dead one; beacons make sure that there are four a second each way.
//! An edge that hears nothing of another says so in its beacons, which shows a link that is cut one way.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Mono, Name};
use mesh::{MeshConnection, PeerLinks};
use wire::control::NodeAddr;
use wire::regions::{LoadDatagram, LoadSignal, PoolId, PoolLoadReport};

use super::RegionSteering;

/// Four beacons and their acknowledgements.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(1);
/// After this long an edge says that it is deaf; it is believed when it keeps saying so for [`ONE_WAY_CONFIRMATION`].
const ONE_WAY_TIMEOUT: Duration = Duration::from_millis(700);
const ONE_WAY_CONFIRMATION: Duration = Duration::from_millis(400);
/// What a new edge has beyond that for its link to stand.
const CONNECT_GRACE: Duration = Duration::from_secs(3);
/// How long an edge's word on its calls counts.
const IN_FLIGHT_TTL: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Neighbours {
    all: BTreeMap<Name, Neighbour>,
    last_check: Mono,
}

#[derive(Debug, Default)]
struct Neighbour {
    packets: u64,
    last_seen: Mono,
    deaf_since: Option<Mono>,
    /// Not yet handed to routers, and when each came.
    loads: BTreeMap<PoolId, (PoolLoadReport, Mono)>,
    in_flight: BTreeMap<u64, (u32, Duration, Mono)>,
}

impl RegionSteering {
    /// Whether no packet has come from a node for most of the time that makes it silent.
    pub(crate) fn is_nearly_silent(&self, node: &Name) -> bool {
        self.neighbours.lock().is_deaf_to(node, self.host.now())
    }

    /// Takes the beacons of a connection until it ends.
    pub(crate) async fn receive_load_reports(&self, connection: &MeshConnection) {
        let (peer, mut newest) = (connection.peer(), 0);
        while let Some(report) = connection.datagram::<LoadDatagram>().await {
            if report.sequence >= newest
                && let Some(neighbour) = self.neighbours.lock().all.get_mut(&peer.node)
            {
                newest = report.sequence;
                neighbour.apply_report(report, peer.region == self.home, self.host.now());
            }
        }
    }
}

impl Neighbour {
    fn apply_report(&mut self, report: LoadDatagram, is_sibling: bool, now: Mono) {
        self.deaf_since = report.receives_nothing.then(|| self.deaf_since.unwrap_or(now));
        for signal in report.signals {
            match signal {
                LoadSignal::Load(pool, load) => drop(self.loads.insert(pool, (load, now))),
                LoadSignal::InFlight { replica, calls, prefill_us } if is_sibling => {
                    self.in_flight.insert(replica, (calls, Duration::from_micros(prefill_us.into()), now));
                }
                LoadSignal::InFlight { .. } => {}
            }
        }
    }
}

impl Neighbours {
    /// Which of `edges`, which may include central nodes, are silent.
    pub(super) fn find_silent(
        &mut self,
        edges: &[&NodeAddr],
        links: &PeerLinks,
        now: Mono,
    ) -> BTreeSet<Name> {
        // A node that stood still has not listened, and was not heard.
        let was_stalled = now.since(std::mem::replace(&mut self.last_check, now)) > ONE_WAY_CONFIRMATION;
        self.all.retain(|name, _| edges.iter().any(|edge| edge.name == *name));
        let mut silent = BTreeSet::new();
        for edge in edges {
            let neighbour = self
                .all
                .entry(edge.name.clone())
                .or_insert_with(|| Neighbour { last_seen: now + CONNECT_GRACE, ..Neighbour::default() });
            match links.live(&edge.name).map(|link| link.received()) {
                Some(packets) if packets != neighbour.packets || was_stalled => {
                    (neighbour.packets, neighbour.last_seen) = (packets, now);
                }
                Some(_) => {}
                None => links.prepare(edge),
            }
            neighbour.deaf_since.take_if(|_| was_stalled);
            neighbour.in_flight.retain(|_, (.., at)| now < *at + IN_FLIGHT_TTL);
            if now >= neighbour.last_seen + SILENCE_TIMEOUT
                || neighbour.deaf_since.is_some_and(|since| now >= since + ONE_WAY_CONFIRMATION)
            {
                silent.insert(edge.name.clone());
            }
        }
        if base::mutant!(SilenceUnheard) { BTreeSet::new() } else { silent }
    }

    pub(super) fn is_deaf_to(&self, edge: &Name, now: Mono) -> bool {
        self.all.get(edge).is_some_and(|neighbour| now >= neighbour.last_seen + ONE_WAY_TIMEOUT)
    }

    /// What an edge has reported since it was last asked, each with the time it has waited here in its age.
    pub(super) fn take_loads(&mut self, edge: &Name, now: Mono) -> BTreeMap<PoolId, PoolLoadReport> {
        let loads =
            self.all.get_mut(edge).map(|neighbour| std::mem::take(&mut neighbour.loads)).unwrap_or_default();
        let aged = |load: PoolLoadReport, at| PoolLoadReport {
            age_ms: load.age_ms.saturating_add(u32::try_from(now.since(at).as_millis()).unwrap_or(u32::MAX)),
            ..load
        };
        loads.into_iter().map(|(pool, (load, at))| (pool, aged(load, at))).collect()
    }

    /// The calls and the unread input that this region's other edges have at a replica; `None` when none of them uses it.
    pub(crate) fn in_flight(&self, replica: u64) -> Option<(u32, Duration)> {
        let reports = self.all.values().filter_map(|neighbour| neighbour.in_flight.get(&replica));
        reports
            .map(|(calls, prefill, _)| (*calls, *prefill))
            .reduce(|sum, one| (sum.0.saturating_add(one.0), sum.1 + one.1))
    }
}
