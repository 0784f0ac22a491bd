//! Load signals of other edges, and detection of silent edges and central nodes.
//!
//! Any packet is a sign of life, so a lossy link does not pass for a dead one; beacons make sure that there are four a second each way.
//! An edge that hears nothing of another says so in its beacons, which shows a link that is cut one way.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Mono, Name};
use mesh::{Connection, Links};
use wire::control::NodeAddr;
use wire::regions::{Beacon, Load, PoolId, Signal};

use super::Regions;

/// Four beacons and their acknowledgements.
const SILENCE: Duration = Duration::from_secs(1);
/// After this long an edge says that it is deaf; it is believed when it keeps saying so for [`INSISTED`].
const DEAF: Duration = Duration::from_millis(700);
const INSISTED: Duration = Duration::from_millis(400);
/// What a new edge has beyond that for its link to stand.
const GRACE: Duration = Duration::from_secs(3);
/// How long an edge's word on its calls counts.
const COUNTED: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Neighbours {
    all: BTreeMap<Name, Neighbour>,
    looked: Mono,
}

#[derive(Debug, Default)]
struct Neighbour {
    packets: u64,
    heard: Mono,
    deaf_since: Option<Mono>,
    /// Not yet handed to routers, and when each came.
    loads: BTreeMap<PoolId, (Load, Mono)>,
    in_flight: BTreeMap<u64, (u32, Duration, Mono)>,
}

impl Regions {
    /// Whether no packet has come from a node for most of the time that makes it silent.
    pub(crate) fn is_nearly_silent(&self, node: &Name) -> bool {
        self.neighbours.lock().is_deaf_to(node, self.host.now())
    }

    /// Takes the beacons of a connection until it ends.
    pub(crate) async fn listen(&self, connection: &Connection) {
        let (peer, mut newest) = (connection.peer(), 0);
        while let Some(beacon) = connection.datagram::<Beacon>().await {
            if beacon.sequence >= newest
                && let Some(neighbour) = self.neighbours.lock().all.get_mut(&peer.node)
            {
                newest = beacon.sequence;
                neighbour.hear(beacon, peer.region == self.home, self.host.now());
            }
        }
    }
}

impl Neighbour {
    fn hear(&mut self, beacon: Beacon, is_sibling: bool, now: Mono) {
        self.deaf_since = beacon.is_deaf.then(|| self.deaf_since.unwrap_or(now));
        for signal in beacon.signals {
            match signal {
                Signal::Load(pool, load) => drop(self.loads.insert(pool, (load, now))),
                Signal::InFlight { replica, calls, prefill_us } if is_sibling => {
                    self.in_flight.insert(replica, (calls, Duration::from_micros(prefill_us.into()), now));
                }
                Signal::InFlight { .. } => {}
            }
        }
    }
}

impl Neighbours {
    /// Which of `edges`, which may include central nodes, are silent.
    pub(super) fn look(&mut self, edges: &[&NodeAddr], links: &Links, now: Mono) -> BTreeSet<Name> {
        // A node that stood still has not listened, and was not heard.
        let stood_still = now.since(std::mem::replace(&mut self.looked, now)) > INSISTED;
        self.all.retain(|name, _| edges.iter().any(|edge| edge.name == *name));
        let mut silent = BTreeSet::new();
        for edge in edges {
            let neighbour = self
                .all
                .entry(edge.name.clone())
                .or_insert_with(|| Neighbour { heard: now + GRACE, ..Neighbour::default() });
            match links.live(&edge.name).map(|link| link.received()) {
                Some(packets) if packets != neighbour.packets || stood_still => {
                    (neighbour.packets, neighbour.heard) = (packets, now);
                }
                Some(_) => {}
                None => links.prepare(edge),
            }
            neighbour.deaf_since.take_if(|_| stood_still);
            neighbour.in_flight.retain(|_, (.., at)| now < *at + COUNTED);
            if now >= neighbour.heard + SILENCE
                || neighbour.deaf_since.is_some_and(|since| now >= since + INSISTED)
            {
                silent.insert(edge.name.clone());
            }
        }
        if base::mutant!(SilenceUnheard) { BTreeSet::new() } else { silent }
    }

    pub(super) fn is_deaf_to(&self, edge: &Name, now: Mono) -> bool {
        self.all.get(edge).is_some_and(|neighbour| now >= neighbour.heard + DEAF)
    }

    /// What an edge has reported since it was last asked, each with the time it has waited here in its age.
    pub(super) fn take_loads(&mut self, edge: &Name, now: Mono) -> BTreeMap<PoolId, Load> {
        let loads =
            self.all.get_mut(edge).map(|neighbour| std::mem::take(&mut neighbour.loads)).unwrap_or_default();
        let aged = |load: Load, at| Load {
            age_ms: load.age_ms.saturating_add(u32::try_from(now.since(at).as_millis()).unwrap_or(u32::MAX)),
            ..load
        };
        loads.into_iter().map(|(pool, (load, at))| (pool, aged(load, at))).collect()
    }

    /// The calls and the unread input that this region's other edges have at a replica; `None` when none of them uses it.
    pub(crate) fn in_flight(&self, replica: u64) -> Option<(u32, Duration)> {
        let told = self.all.values().filter_map(|neighbour| neighbour.in_flight.get(&replica));
        told.map(|(calls, prefill, _)| (*calls, *prefill))
            .reduce(|sum, one| (sum.0.saturating_add(one.0), sum.1 + one.1))
    }
}
