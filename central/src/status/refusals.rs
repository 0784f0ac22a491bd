//! Who refused a call, and why: the edge that did remembers it for a while.

use std::pin::pin;
use std::time::Duration;

use base::{Name, RequestId, Role};
use central_core::ReplicatedState;
use futures_util::{StreamExt as _, stream};
use mesh::MeshError;
use wire::control::{NodeAddr, StreamPurpose};
use wire::frame::FrameKind;
use wire::refusal::RefusalRecord;

use crate::status::StatusCollector;

/// How long an edge may take to answer.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Edges asked at once.
const MAX_CONCURRENT_QUERIES: usize = 32;

/// What the edges said of one call.
#[derive(Debug)]
pub(crate) struct RefusalSearch {
    /// Who refused it, and why.
    pub(crate) found: Option<(NodeAddr, RefusalRecord)>,
    /// Edges that were asked and did not answer.
    pub(crate) unresponsive: Vec<Name>,
    /// How many edges answered.
    pub(crate) responded: usize,
}

impl StatusCollector {
    /// Asks the edges whether they refused a call, until one did.
    pub(crate) async fn find_refusal(&self, request: RequestId) -> RefusalSearch {
        let nodes = self.consensus.read(|state: &ReplicatedState| state.registry().nodes());
        let edges = nodes.into_iter().filter(|node| node.role == Role::Edge);
        let queries = stream::iter(edges).map(|edge| async move {
            let response = self.host.timeout(QUERY_TIMEOUT, self.query_refusal(&edge, request)).await;
            (edge, response)
        });
        let mut responses = pin!(queries.buffer_unordered(MAX_CONCURRENT_QUERIES));
        let mut search = RefusalSearch { found: None, unresponsive: Vec::new(), responded: 0 };
        while let Some((edge, response)) = responses.next().await {
            match response {
                Ok(Ok(Some(refusal))) => {
                    search.found = Some((edge, refusal));
                    break;
                }
                Ok(Ok(None)) => search.responded += 1,
                Ok(Err(error)) => {
                    tracing::debug!(edge = %edge.name, %error, "an edge does not tell its refusals");
                    search.unresponsive.push(edge.name);
                }
                Err(runtime::Elapsed) => search.unresponsive.push(edge.name),
            }
        }
        search
    }

    async fn query_refusal(
        &self,
        edge: &NodeAddr,
        request: RequestId,
    ) -> Result<Option<RefusalRecord>, MeshError> {
        let connection = self.links.connect(edge).await?;
        let (mut sender, mut receiver) = connection.open(StreamPurpose::Refusal).await?;
        sender.send(FrameKind::RPC_REQUEST, &request).await?;
        sender.finish()?;
        receiver.expect(FrameKind::RPC_REPLY).await
    }
}
