//! Sends one JSON query to several nodes at once, for the data that only they keep.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{Name, Role};
use central_consensus::Consensus;
use central_core::ReplicatedState;
use central_monitor::live::LiveView;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use mesh::{MeshError, PeerLinks};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, SemaphorePermit};
use wire::control::NodeAddr;
use wire::edge_query::EdgeQuery;
use wire::exchange::{EDGE_QUERY, JsonExchange};

use super::http::error::AdminError;

/// The most admin requests that query other nodes at the same time.
const MAX_FAN_OUTS: usize = 32;
/// The most nodes that one of them queries at the same time.
const MAX_CONCURRENT_NODES: usize = 64;
/// The time for an edge to answer an [`EdgeQuery`], for which it may wait five seconds for an MCP server.
const EDGE_QUERY_TIMEOUT: Duration = Duration::from_secs(8);

/// Queries other nodes on behalf of admin requests, and limits how many do so at once.
#[derive(Debug)]
pub struct NodeQueries {
    consensus: Consensus,
    links: PeerLinks,
    live: Arc<LiveView>,
    permits: Semaphore,
}

impl NodeQueries {
    pub const fn new(consensus: Consensus, links: PeerLinks, live: Arc<LiveView>) -> Self {
        Self { consensus, links, live, permits: Semaphore::const_new(MAX_FAN_OUTS) }
    }

    /// Admits an admin request that queries other nodes.
    pub(super) fn begin(&self) -> Result<SemaphorePermit<'_>, AdminError> {
        self.permits.try_acquire().map_err(|_full| {
            let why = format!("this node already runs {MAX_FAN_OUTS} searches; try again shortly");
            AdminError::rate_limited(why).with_retry_after(1)
        })
    }

    /// The mesh's edges.
    pub(super) fn edge_nodes(&self) -> Vec<NodeAddr> {
        let mut nodes = self.consensus.read(ReplicatedState::nodes);
        nodes.retain(|node| node.role == Role::Edge);
        nodes
    }

    /// Each node with its reply, in the order of arrival; `None` if no reply came within `timeout`.
    pub(super) fn fan_out<R: DeserializeOwned + Send + 'static>(
        &self,
        nodes: Vec<NodeAddr>,
        exchange: &'static JsonExchange,
        query: &impl Serialize,
        timeout: Duration,
    ) -> BoxStream<'_, (NodeAddr, Option<R>)> {
        // A query has only strings, numbers and lists, so serialization cannot fail.
        let json = serde_json::to_string(query).unwrap_or_default();
        let queries = stream::iter(nodes).map(move |node| {
            let json = json.clone();
            async move {
                let reply = match self.links.request(&node, exchange, &json, timeout).await {
                    Ok(reply) => serde_json::from_str::<R>(&reply).ok(),
                    Err(MeshError::TimedOut) => None,
                    Err(error) => {
                        let purpose = exchange.purpose;
                        tracing::debug!(node = %node.name, ?purpose, %error, "failed to query a node");
                        None
                    }
                };
                (node, reply)
            }
        });
        queries.buffer_unordered(MAX_CONCURRENT_NODES).boxed()
    }

    /// As [`Self::fan_out`], but an edge whose reports have stopped is not asked, and has `None` at once.
    pub(super) fn fan_out_unless_silent<R: DeserializeOwned + Send + 'static>(
        &self,
        edges: Vec<NodeAddr>,
        exchange: &'static JsonExchange,
        query: &impl Serialize,
        timeout: Duration,
    ) -> BoxStream<'_, (NodeAddr, Option<R>)> {
        skip_silent(edges, &self.live.silent_edges(), |others| self.fan_out(others, exchange, query, timeout))
    }

    /// Passes each edge's reply to `merge` as it arrives. Returns the edges that did not respond, by name.
    pub(super) async fn query_edges<R: DeserializeOwned + Send + 'static>(
        &self,
        query: &EdgeQuery,
        mut merge: impl FnMut(NodeAddr, R) + Send,
    ) -> Vec<Name> {
        let mut replies =
            self.fan_out_unless_silent(self.edge_nodes(), &EDGE_QUERY, query, EDGE_QUERY_TIMEOUT);
        let mut unresponsive = Vec::new();
        while let Some((node, reply)) = replies.next().await {
            match reply {
                Some(reply) => merge(node, reply),
                None => unresponsive.push(node.name),
            }
        }
        unresponsive.sort();
        unresponsive
    }
}

/// The `silent` edges without a reply, followed by the replies that `ask` gets from the others.
fn skip_silent<'a, R: Send + 'static>(
    edges: Vec<NodeAddr>,
    silent: &BTreeSet<Name>,
    ask: impl FnOnce(Vec<NodeAddr>) -> BoxStream<'a, (NodeAddr, Option<R>)>,
) -> BoxStream<'a, (NodeAddr, Option<R>)> {
    let (skipped, others): (Vec<_>, Vec<_>) = edges.into_iter().partition(|edge| silent.contains(&edge.name));
    let missing: Vec<(NodeAddr, Option<R>)> = skipped.into_iter().map(|edge| (edge, None)).collect();
    stream::iter(missing).chain(ask(others)).boxed()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_silent_edge_is_not_asked_and_is_missing_at_once() {
        let edge = |name: &str| NodeAddr {
            name: name.parse().unwrap(),
            role: Role::Edge,
            region: "eu".parse().unwrap(),
            mesh: ([127, 0, 0, 1], 1).into(),
        };
        let replies = skip_silent(vec![edge("a"), edge("b")], &BTreeSet::from([edge("b").name]), |asked| {
            stream::iter(asked).map(|node| (node, Some(7_u8))).boxed()
        });
        let replies = replies.collect::<Vec<_>>().now_or_never().unwrap();
        assert_eq!(replies, [(edge("b"), None), (edge("a"), Some(7))]);
    }
}
