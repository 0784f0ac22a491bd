//! Finds detours to nodes that this edge cannot reach, by pinging each of them through the nodes that it can reach.
//!
//! Calls use a detour only while its pings are answered. A node that is down therefore has none, and costs calls no extra attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Name, RegionName, Role};
use edge_core::plan::Detour;
use edge_link::regions::reachability::LinkView;
use mesh::PeerLinks;
use runtime::{AbortOnDrop, Host, StopToken};
use wire::control::NodeAddr;

use crate::routing::Router;

/// Time for the links of a starting edge to open before a missing one counts as cut.
const STARTUP_DELAY: Duration = Duration::from_secs(2);
/// Interval between checks of which links are closed.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between pings of one detour; it doubles with each failure, up to [`MAX_PING_INTERVAL`].
const PING_INTERVAL: Duration = Duration::from_millis(250);
const MAX_PING_INTERVAL: Duration = Duration::from_secs(2);
/// A ping crosses two wide-area links, and the middle node may have to dial first.
const PING_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Most detours tried for one destination, nearest middle node first.
const MAX_DETOURS: usize = 16;

/// Keeps the detours in `view` up to date until `stop`.
pub async fn maintain(router: Arc<Router>, links: PeerLinks, stop: StopToken) {
    let host = &router.node.host;
    let view = &router.view;
    let mut silences = router.regions.watch_silent_nodes();
    let mut pingers: BTreeMap<Detour, AbortOnDrop<()>> = BTreeMap::new();
    let _early_stop = host.timeout(STARTUP_DELAY, stop.requested()).await;
    while !stop.is_requested() {
        let silent = Arc::clone(&silences.borrow_and_update());
        let mut reachable = links.rtts();
        reachable.retain(|(node, _)| !silent.contains(node));
        let wanted = candidates(&router.node.snapshots.nodes(), &router.node.region, reachable);
        pingers.retain(|detour, _| wanted.contains(detour));
        view.detours.send_if_modified(|working| {
            let before = working.len();
            working.retain(|detour, _| wanted.contains(detour));
            working.len() < before
        });
        for detour in wanted {
            pingers.entry(detour).or_insert_with_key(|detour| {
                host.spawn("detour", ping(host.clone(), links.clone(), view.clone(), detour.clone()))
                    .abort_on_drop()
            });
        }
        let _changed_or_due = host.timeout(CHECK_INTERVAL, silences.changed()).await;
    }
}

/// The detours worth trying. A node needs none while another of its role and region is reachable. Central nodes forward to edges only.
fn candidates(
    nodes: &[NodeAddr],
    home: &RegionName,
    mut reachable: Vec<(Name, Duration)>,
) -> BTreeSet<Detour> {
    reachable.sort_by_key(|(_, rtt)| *rtt);
    let reachable: Vec<_> =
        reachable.iter().filter_map(|(name, _)| nodes.iter().find(|node| node.name == *name)).collect();
    let is_cut = |to: &&NodeAddr| {
        (to.role == Role::Central || to.region != *home)
            && !reachable.iter().any(|other| other.role == to.role && other.region == to.region)
    };
    let mut detours = BTreeSet::new();
    for to in nodes.iter().filter(is_cut) {
        let middles = reachable.iter().filter(|via| via.role == Role::Edge || to.role == Role::Edge);
        detours.extend(
            middles.take(MAX_DETOURS).map(|via| Detour { to: to.name.clone(), via: via.name.clone() }),
        );
    }
    detours
}

async fn ping(host: Host, links: PeerLinks, view: LinkView, detour: Detour) {
    let mut interval = PING_INTERVAL;
    loop {
        let rtt = round_trip(&host, &links, &detour).await;
        view.detours.send_if_modified(|working| {
            let before = match rtt {
                Some(rtt) => working.insert(detour.clone(), rtt),
                None => working.remove(&detour),
            };
            if before.is_none() && rtt.is_some() {
                tracing::info!(to = %detour.to, via = %detour.via, "a cut link is routed around");
            }
            before.is_some() != rtt.is_some()
        });
        interval = if rtt.is_some() { PING_INTERVAL } else { MAX_PING_INTERVAL.min(interval * 2) };
        host.sleep(interval).await;
    }
}

async fn round_trip(host: &Host, links: &PeerLinks, detour: &Detour) -> Option<Duration> {
    let connection = links.live(&detour.via)?.toward(detour.to.clone());
    let sent = host.now();
    host.timeout(PING_TIMEOUT, connection.ping()).await.ok()?.ok()?;
    Some(host.now().since(sent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unreachable_places_get_detours_and_central_forwards_to_edges_only() {
        assert_eq!(wanted(&["eu-2", "us-1", "us-2", "c-eu", "c-us"]), [""; 0]);
        assert_eq!(wanted(&["us-2", "c-eu", "c-us"]), [""; 0], "each place has a reachable node");
        assert_eq!(wanted(&["us-1", "c-eu"]), ["c-us via us-1"]);
        assert_eq!(
            wanted(&["eu-2", "c-eu"]),
            ["c-us via eu-2", "us-1 via c-eu", "us-1 via eu-2", "us-2 via c-eu", "us-2 via eu-2"]
        );
    }

    /// The detours of edge `eu-1`.
    fn wanted(reachable: &[&str]) -> Vec<String> {
        let node = |name: &str| NodeAddr {
            name: name.parse().unwrap(),
            role: if name.starts_with("c-") { Role::Central } else { Role::Edge },
            region: if name.contains("eu") { "eu" } else { "us" }.parse().unwrap(),
            mesh: ([127, 0, 0, 1], 1).into(),
        };
        let nodes = ["eu-1", "eu-2", "us-1", "us-2", "c-eu", "c-us"].map(node);
        let reachable = reachable.iter().map(|name| (name.parse().unwrap(), Duration::ZERO)).collect();
        let detours = candidates(&nodes, &"eu".parse().unwrap(), reachable);
        detours.iter().map(|detour| format!("{} via {}", detour.to, detour.via)).collect()
    }
}
