//! Tells a region that has vanished from a paused node, a cut link, and this edge's own isolation.
//!
//! Calls outlast the silence of a single node, because ending them costs money. Once other nodes confirm that a whole
//! region is unreachable, waiting is unlikely to help.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Name, RegionName, Role};
use edge_core::plan::Detours;
use mesh::{GONE_AFTER, SUSPECT_AFTER};
use wire::control::NodeAddr;

/// The regions with edges in which every node is gone, while this edge reaches nodes elsewhere and no detour through those
/// works. `nodes` excludes this edge.
pub(super) fn lost_regions(
    nodes: &[&NodeAddr],
    home: &RegionName,
    silence: impl Fn(&Name) -> Duration,
    detours: &Detours,
) -> BTreeSet<RegionName> {
    let is_gone = |node: &NodeAddr| {
        silence(&node.name) >= GONE_AFTER && detours.keys().all(|detour| detour.to != node.name)
    };
    let edges = nodes.iter().filter(|node| node.role == Role::Edge && node.region != *home);
    let mut regions: BTreeSet<_> = edges.map(|edge| edge.region.clone()).collect();
    regions.retain(|region| {
        let (inside, mut witnesses): (Vec<&NodeAddr>, Vec<_>) =
            nodes.iter().copied().partition(|node| node.region == *region);
        // Nodes of this edge's region share its uplink, so they count only in a mesh of two regions.
        if witnesses.iter().any(|node| node.region != *home) {
            witnesses.retain(|node| node.region != *home);
        }
        inside.into_iter().all(is_gone) && witnesses.iter().any(|node| silence(&node.name) < SUSPECT_AFTER)
    });
    regions
}

#[cfg(test)]
mod tests {
    use edge_core::plan::Detour;

    use super::*;

    #[test]
    fn a_region_is_lost_only_if_all_its_nodes_are_gone_and_a_witness_is_not() {
        for (reached, gone, expected) in [
            ("eu-c ap-1", "us-1 us-c", "us"),
            ("eu-c", "us-1", "us"),
            ("eu-c ap-1 us-c", "us-1", ""),
            ("eu-c", "us-1 ap-1", ""),
            ("", "eu-c us-1", ""),
            ("eu-c ap-1", "us-c", ""),
            ("us-1", "eu-2 eu-c", ""),
        ] {
            assert_eq!(lost(reached, gone, &Detours::new()), expected, "{reached}; {gone}");
        }
    }

    #[test]
    fn a_region_that_another_one_reaches_is_not_lost() {
        let detour = Detour { to: "us-1".parse().unwrap(), via: "ap-1".parse().unwrap() };
        assert_eq!(lost("ap-1", "us-1 us-c", &Detours::from([(detour, Duration::ZERO)])), "");
    }

    /// The verdict of an edge in `eu`.
    fn lost(reached: &str, gone: &str, detours: &Detours) -> String {
        let node = |name: &str| NodeAddr {
            name: name.parse().unwrap(),
            role: if name.ends_with('c') { Role::Central } else { Role::Edge },
            region: name[..2].parse().unwrap(),
            mesh: ([127, 0, 0, 1], 1).into(),
        };
        let nodes: Vec<_> = reached.split_whitespace().chain(gone.split_whitespace()).map(node).collect();
        let silence = |name: &Name| if gone.contains(name.as_str()) { GONE_AFTER } else { Duration::ZERO };
        let lost = lost_regions(&Vec::from_iter(&nodes), &"eu".parse().unwrap(), silence, detours);
        lost.iter().map(RegionName::as_str).collect()
    }
}
