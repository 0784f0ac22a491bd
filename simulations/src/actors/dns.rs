//! Stands in for name servers and load balancers. It probes each edge's readiness once per second and lists edges for
//! clients, the nearest ready one first.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use http_body_util::Full;
use runtime::{Host, Lock, StopToken};

use crate::deployment::{CALLS, NodeLocation};
use crate::http::exchange;
use crate::scenario::Balance;

/// Between two probes of an edge.
const EVERY: Duration = Duration::from_secs(1);
/// An edge that takes longer to accept, or to answer, is not ready.
const PATIENCE: Duration = Duration::from_secs(1);

/// Chooses edges for clients. Clones share state.
#[derive(Clone, Debug)]
pub struct EdgeResolver {
    /// One way in microseconds, between two regions.
    distances: Arc<Vec<(String, String, u64)>>,
    balance: Balance,
    targets: Arc<Lock<Targets>>,
}

#[derive(Debug, Default)]
struct Targets {
    /// Oldest first. An added edge is listed once it has been ready.
    edges: Vec<NodeLocation>,
    unready: BTreeSet<String>,
    /// The edges that leave the list at their next failed probe.
    retired: BTreeSet<String>,
}

impl EdgeResolver {
    /// Names all of `edges`.
    pub fn new(edges: Vec<NodeLocation>, distances: Vec<(String, String, u64)>, balance: Balance) -> Self {
        let targets = Arc::new(Lock::new(Targets { edges, ..Targets::default() }));
        Self { distances: Arc::new(distances), balance, targets }
    }

    /// Probes all edges from `host` until `stop`.
    pub fn start(&self, host: &Host, stop: &StopToken) {
        let edges = self.targets.lock().edges.clone();
        for edge in edges {
            self.watch(edge, host, stop);
        }
    }

    /// Probes one edge from `host` until `stop`.
    pub fn watch(&self, edge: NodeLocation, host: &Host, stop: &StopToken) {
        let dns = self.clone();
        let prober = host.clone();
        let stop = stop.clone();
        drop(host.spawn("dns probe", async move {
            while !stop.is_requested() {
                let is_ready = probe(&prober, &edge.name).await == Some(true);
                if !dns.record(&edge, is_ready) {
                    break;
                }
                prober.sleep(EVERY).await;
            }
        }));
    }

    /// Says that an edge will not return. It gets calls until a probe fails.
    pub fn retire(&self, edge: &str) {
        self.targets.lock().retired.insert(edge.to_owned());
    }

    /// The edges for a caller in `region`: the ready ones first, the nearest first; `turn` spreads callers over
    /// edges that are as near.
    pub fn edges(&self, region: &str, turn: u64) -> Vec<String> {
        let targets = self.targets.lock();
        let rank =
            |edge: &NodeLocation| (targets.unready.contains(&edge.name), self.distance(region, &edge.region));
        let mut ranked = targets.edges.clone();
        ranked.sort_by_key(rank);
        if self.balance == Balance::Even {
            for equals in ranked.chunk_by_mut(|one, other| rank(one) == rank(other)) {
                let first = usize::try_from(turn).unwrap_or(0) % equals.len();
                equals.rotate_left(first);
            }
        }
        ranked.into_iter().map(|edge| edge.name).collect()
    }

    /// Records a probe. Returns whether the edge is probed again.
    fn record(&self, edge: &NodeLocation, is_ready: bool) -> bool {
        let mut targets = self.targets.lock();
        if is_ready {
            targets.unready.remove(&edge.name);
            if !targets.edges.contains(edge) {
                targets.edges.push(edge.clone());
            }
        } else if targets.retired.contains(&edge.name) {
            targets.edges.retain(|other| other != edge);
            return false;
        } else {
            targets.unready.insert(edge.name.clone());
        }
        true
    }

    fn distance(&self, one: &str, other: &str) -> u64 {
        let joins = |ends: &(String, String, u64)| {
            (ends.0 == one && ends.1 == other) || (ends.0 == other && ends.1 == one)
        };
        if one == other {
            0
        } else {
            self.distances.iter().find(|ends| joins(ends)).map_or(u64::MAX, |ends| ends.2)
        }
    }
}

/// Whether an edge is ready; `None` if it does not answer.
async fn probe(host: &Host, edge: &str) -> Option<bool> {
    let stream = host.timeout(PATIENCE, host.connect(edge, CALLS)).await.ok()?.ok()?;
    let request = Request::get("/readyz").header("host", edge).body(Full::default()).ok()?;
    Some(exchange(host, stream, request, PATIENCE).await.ok()?.status().is_success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_edge_that_answers_comes_first() {
        let spot =
            |name: &str, region: &str| NodeLocation { name: name.to_owned(), region: region.to_owned() };
        let edges = vec![spot("a", "eu"), spot("b", "us"), spot("c", "ap")];
        let distance = |one: &str, other: &str, us| (one.to_owned(), other.to_owned(), us);
        let dns = EdgeResolver::new(
            edges,
            vec![distance("eu", "us", 40), distance("ap", "eu", 90), distance("us", "ap", 80)],
            Balance::Even,
        );
        assert_eq!(dns.edges("eu", 0), ["a", "b", "c"]);
        dns.record(&spot("a", "eu"), false);
        assert_eq!(dns.edges("eu", 0), ["b", "c", "a"]);
        assert_eq!(dns.edges("ap", 5), ["c", "b", "a"]);

        dns.record(&spot("d", "us"), false);
        dns.retire("a");
        dns.record(&spot("a", "eu"), false);
        assert_eq!(dns.edges("us", 1), ["b", "c"], "neither a retired edge nor one that was never ready");
        dns.record(&spot("d", "us"), true);
        assert_eq!([0, 1].map(|turn| dns.edges("us", turn).remove(0)), ["b", "d"]);
    }
}
