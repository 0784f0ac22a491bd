//! Finds the edge that has a request's refusal or failure record.

use std::pin::pin;
use std::time::Duration;

use base::{Name, RequestId, Role};
use central_core::ReplicatedState;
use futures_util::{StreamExt as _, stream};
use mesh::MeshError;
use telemetry::failures::FailureRecord;
use wire::control::NodeAddr;
use wire::exchange;
use wire::refusal::RefusalRecord;

use crate::status::StatusCollector;

/// An edge may have to read its whole failure log.
const QUERY_TIMEOUT: Duration = Duration::from_secs(4);

/// Maximum number of edges queried concurrently.
const MAX_CONCURRENT_QUERIES: usize = 32;

/// The result of querying the edges about one call.
#[derive(Debug)]
pub struct RefusalSearch {
    /// The edge that refused the call, and its reason.
    pub found: Option<(NodeAddr, RefusalRecord)>,
    /// The call's record in an edge's failure log.
    pub failure: Option<FailureRecord>,
    /// Edges that were queried and did not respond.
    pub unresponsive: Vec<Name>,
    /// Number of edges that responded.
    pub responded: usize,
}

impl StatusCollector {
    /// Queries the edges until one knows the call.
    pub async fn find_refusal(&self, request: RequestId) -> RefusalSearch {
        let nodes = self.consensus.read(|state: &ReplicatedState| state.registry().nodes());
        let edges = nodes.into_iter().filter(|node| node.role == Role::Edge);
        let queries = stream::iter(edges).map(|edge| async move {
            let response = self.host.timeout(QUERY_TIMEOUT, self.query_refusal(&edge, request)).await;
            (edge, response)
        });
        let mut responses = pin!(queries.buffer_unordered(MAX_CONCURRENT_QUERIES));
        let mut search = RefusalSearch { found: None, failure: None, unresponsive: Vec::new(), responded: 0 };
        while let Some((edge, response)) = responses.next().await {
            match response {
                Ok(Ok((None, None))) => search.responded += 1,
                Ok(Ok((refusal, failure))) => {
                    (search.found, search.failure) = (refusal.map(|refusal| (edge, refusal)), failure);
                    search.unresponsive.clear();
                    break;
                }
                Ok(Err(error)) => {
                    tracing::debug!(edge = %edge.name, %error, "failed to query an edge's refusals");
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
    ) -> Result<(Option<RefusalRecord>, Option<FailureRecord>), MeshError> {
        let connection = self.links.connect(edge).await?;
        let (refusal, mut receiver) = connection.send_request(&exchange::REFUSAL, &request).await?;
        let json: Option<String> = receiver.expect(wire::frame::FrameKind::RPC_REPLY).await?;
        Ok((refusal, json.and_then(|json| serde_json::from_str(&json).ok())))
    }
}
