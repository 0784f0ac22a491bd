//! Sends one JSON query to several nodes at once, for the data that only they keep.

use std::time::Duration;

use base::Role;
use central_core::ReplicatedState;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use mesh::MeshError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::SemaphorePermit;
use wire::control::{NodeAddr, StreamPurpose};
use wire::frame::FrameKind;

use super::AdminState;
use super::error::AdminError;

/// The most admin requests that query other nodes at the same time.
pub(crate) const MAX_FAN_OUTS: usize = 32;
/// The most nodes that one of them queries at the same time.
const MAX_CONCURRENT_NODES: usize = 64;
/// The format level from which nodes answer these queries.
const MIN_LEVEL: u16 = 2;

impl AdminState {
    /// Admits an admin request that queries other nodes. `feature` names it in the error.
    pub(super) fn begin_fan_out(&self, feature: &str) -> Result<SemaphorePermit<'_>, AdminError> {
        if self.consensus.read(ReplicatedState::level) < MIN_LEVEL {
            return Err(AdminError::conflict(format!(
                "{feature} needs format level {MIN_LEVEL}; upgrade every node, then run `portolan level {MIN_LEVEL}`"
            )));
        }
        self.fan_outs.try_acquire().map_err(|_full| {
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
        purpose: StreamPurpose,
        query: &impl Serialize,
        timeout: Duration,
    ) -> BoxStream<'_, (NodeAddr, Option<R>)> {
        // A query has only strings, numbers and lists, so serialization cannot fail.
        let json = serde_json::to_string(query).unwrap_or_default();
        let queries = stream::iter(nodes).map(move |node| {
            let json = json.clone();
            async move {
                let reply = match self.host.timeout(timeout, self.ask_node(&node, purpose, json)).await {
                    Ok(Ok(reply)) => serde_json::from_str::<R>(&reply).ok(),
                    Ok(Err(error)) => {
                        tracing::debug!(node = %node.name, ?purpose, %error, "failed to query a node");
                        None
                    }
                    Err(runtime::Elapsed) => None,
                };
                (node, reply)
            }
        });
        queries.buffer_unordered(MAX_CONCURRENT_NODES).boxed()
    }

    async fn ask_node(
        &self,
        node: &NodeAddr,
        purpose: StreamPurpose,
        json: String,
    ) -> Result<String, MeshError> {
        let connection = self.overview.links.connect(node).await?;
        let (mut sender, mut receiver) = connection.open(purpose).await?;
        sender.send(FrameKind::RPC_REQUEST, &json).await?;
        sender.finish()?;
        receiver.expect(FrameKind::RPC_REPLY).await
    }
}
