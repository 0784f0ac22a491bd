//! Asks the other edges of this region for what they have in memory. Nothing depends on an answer, so the wait is short.

use std::time::Duration;

use base::Role;
use edge_route::context::NodeContext;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use mesh::{FrameReceiver, FrameSender, MeshConnection};
use serde::de::DeserializeOwned;
use wire::exchange::{Exchange, SIBLING_CHUNKS};
use wire::siblings::SiblingQuery;

use super::Dispatcher;

const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);

impl Dispatcher {
    /// The first answer that `accepts`, with its stream.
    pub async fn ask_siblings<T: DeserializeOwned>(
        &self,
        edge: &NodeContext,
        exchange: &Exchange<SiblingQuery, Option<T>>,
        query: &SiblingQuery,
        accepts: impl Fn(&T) -> bool,
    ) -> Option<(T, FrameSender, FrameReceiver)> {
        let mut asking = FuturesUnordered::new();
        for connection in self.sibling_connections(edge) {
            asking.push(ask(connection, exchange, query));
        }
        let first = async move {
            loop {
                if let Some(found) = asking.next().await?
                    && accepts(&found.0)
                {
                    return Some(found);
                }
            }
        };
        edge.host.timeout(ANSWER_TIMEOUT, first).await.ok()?
    }

    /// Sends a message that has no answer. Returns the number of siblings.
    pub async fn tell_siblings(&self, edge: &NodeContext, message: &SiblingQuery) -> usize {
        let mut telling = FuturesUnordered::new();
        for connection in self.sibling_connections(edge) {
            telling.push(tell(connection, message));
        }
        let siblings = telling.len();
        let all = async move { while telling.next().await.is_some() {} };
        let _sent_or_late = edge.host.timeout(ANSWER_TIMEOUT, all).await;
        siblings
    }

    /// The connections to the siblings that respond.
    pub fn sibling_connections(&self, edge: &NodeContext) -> Vec<MeshConnection> {
        let nodes = edge.snapshots.nodes();
        let siblings = nodes
            .iter()
            .filter(|node| node.role == Role::Edge && node.region == edge.region && node.name != edge.name);
        siblings
            .filter(|node| !self.regions().is_nearly_silent(&node.name))
            .filter_map(|node| self.mesh().live(&node.name))
            .collect()
    }
}

async fn ask<T: DeserializeOwned>(
    connection: MeshConnection,
    exchange: &Exchange<SiblingQuery, Option<T>>,
    query: &SiblingQuery,
) -> Option<(T, FrameSender, FrameReceiver)> {
    let (sender, mut receiver) = connection.open_request(exchange, query).await.ok()?;
    let answer = receiver.receive_reply(exchange).await.ok()??;
    Some((answer, sender, receiver))
}

async fn tell(connection: MeshConnection, message: &SiblingQuery) -> Option<()> {
    let (mut sender, _receiver) = connection.open_request(&SIBLING_CHUNKS, message).await.ok()?;
    sender.finish().ok()
}
