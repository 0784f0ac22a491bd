//! Sends all turns of a conversation to the same one of a distant region's nodes, which has their bytes.
//!
//! The order by round-trip time differs between edges and changes with every measurement. Rendezvous hashing gives all
//! edges the same choice, spreads conversations evenly, and moves only those of a node that is lost.

use std::time::Duration;

use base::Tokens;
use wire::blocks::{DISTANT_RTT, MIN_ENCODED_BYTES};
use wire::prompt::chain_name;

use super::{NodeLink, UpstreamPath};

/// A shorter input is not worth a reference.
const MIN_INPUT: Tokens = Tokens(MIN_ENCODED_BYTES as u64 / 8);

/// Reorders the equivalent nodes in `paths`, which are best first, so that the conversation's own comes first.
pub fn prefer_receivers(paths: &mut [UpstreamPath], conversation: u64, input: Tokens) {
    let mut rest = paths;
    while input >= MIN_INPUT
        && let Some((first, others)) = rest.split_first_mut()
    {
        if let Some(best) = first.node() {
            let weight = |link: &NodeLink| chain_name(conversation, link.node.as_str().as_bytes());
            let heavier = others.iter_mut().filter(|other| {
                other.node().is_some_and(|link| is_equivalent(best, link) && weight(link) > weight(best))
            });
            if let Some(heaviest) = heavier.max_by_key(|other| other.node().map(weight)) {
                std::mem::swap(first, heaviest);
            }
        }
        rest = others;
    }
}

/// The round trip by which a relay is ranked. An upload raises the `smoothed` time of the distant relay that gets it, which
/// must not send the next turn to another region. A rise by more than half counts.
pub fn steady_rtt(smoothed: Duration, lowest: Duration) -> Duration {
    if lowest >= DISTANT_RTT && smoothed <= lowest + lowest / 2 { lowest } else { smoothed }
}

/// Whether `other` is connected directly, in the same distant region as `best`, and neither much slower nor busier.
fn is_equivalent(best: &NodeLink, other: &NodeLink) -> bool {
    (best.role, &best.region, best.load_step) == (other.role, &other.region, other.load_step)
        && best.via.is_none()
        && other.via.is_none()
        && best.rtt.zip(other.rtt).is_some_and(|(best, other)| best >= DISTANT_RTT && other <= best * 2)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use base::Role;

    use super::*;

    /// The first node for each of 50 conversations. A node is its name, region, round trip in ms and load step.
    fn choices(nodes: &[(&str, &str, u64, usize)]) -> Vec<String> {
        let path = |&(node, region, rtt, load_step): &(&str, &str, u64, usize)| {
            UpstreamPath::Central(Arc::new(NodeLink {
                node: node.parse().unwrap(),
                role: Role::Central,
                region: region.parse().unwrap(),
                mesh: "127.0.0.1:1".parse().unwrap(),
                rtt: Some(Duration::from_millis(rtt)),
                via: None,
                load_step,
            }))
        };
        let first = |conversation| {
            let mut paths: Vec<_> = nodes.iter().map(path).collect();
            prefer_receivers(&mut paths, conversation, MIN_INPUT);
            paths[0].node().unwrap().node.to_string()
        };
        (0..50).map(first).collect()
    }

    #[test]
    fn edges_with_other_measurements_choose_the_same_node_and_use_all() {
        let chosen = choices(&[("a", "eu", 200, 0), ("b", "eu", 201, 0), ("c", "eu", 215, 0)]);
        assert_eq!(chosen, choices(&[("c", "eu", 198, 0), ("a", "eu", 203, 0), ("b", "eu", 204, 0)]));
        assert_eq!(chosen.iter().collect::<BTreeSet<_>>().len(), 3);
    }

    #[test]
    fn a_short_queue_does_not_change_the_rank_of_a_distant_relay() {
        let ms = Duration::from_millis;
        let ranked = [(240, 168), (300, 168), (3, 2)].map(|(now, lowest)| steady_rtt(ms(now), ms(lowest)));
        assert_eq!(ranked, [168, 300, 3].map(ms));
    }

    #[test]
    fn a_node_that_is_slower_busier_or_elsewhere_does_not_come_first() {
        let nodes = [("a", "eu", 100, 0), ("b", "us", 101, 0), ("c", "eu", 210, 0), ("d", "eu", 100, 1)];
        assert_eq!(choices(&nodes), ["a"; 50]);
        assert_eq!(choices(&[("a", "eu", 1, 0), ("b", "eu", 1, 0)]), ["a"; 50]);
    }
}
