//! Serves central's queries about recent requests and refusals.

use std::sync::Arc;

use base::{RegionName, TenantId, TenantName};
use edge_route::context::NodeContext;
use mesh::{FrameReceiver, FrameSender, MeshError};
use telemetry::recent::{FindQuery, FindReply, RecentQuery, RequestMark, SearchQuery, SearchReply};
use wire::exchange;
use wire::frame::FrameKind;

use crate::observe::CallReporter;

impl CallReporter {
    /// Serves one query of a central node in the region `reader`.
    pub async fn serve_search(
        self: Arc<Self>,
        reader: RegionName,
        sender: FrameSender,
        receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        let handle = |json: String| async move { answer(&self, reader, &json).await };
        mesh::serve(&exchange::REQUESTS, sender, receiver, handle).await
    }

    /// Serves central's lookup of one request: first its refusal, then its record in the failure log as JSON.
    pub async fn serve_lookup(
        self: Arc<Self>,
        mut sender: FrameSender,
        mut receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        let request = receiver.receive_request(&exchange::REFUSAL).await?;
        let mut failure = self.find_failure(request).await;
        let logged = failure.as_mut().and_then(|failure| failure.refusal.take());
        sender.send_reply(&exchange::REFUSAL, &logged.or_else(|| self.refusals.find(request))).await?;
        sender
            .send(FrameKind::RPC_REPLY, &failure.and_then(|failure| serde_json::to_string(&failure).ok()))
            .await?;
        sender.finish()
    }
}

/// Without an answer, central lists this edge as unresponsive.
async fn answer(reporter: &CallReporter, reader: RegionName, json: &str) -> Option<String> {
    match serde_json::from_str(json).ok()? {
        RecentQuery::Search(query) => serde_json::to_string(&search(reporter, query, reader).await?).ok(),
        RecentQuery::Find(query) => serde_json::to_string(&find(reporter, &query, &reader).await).ok(),
    }
}

/// Searches the recent requests, and the failure log for the time before them.
async fn search(reporter: &CallReporter, query: SearchQuery, reader: RegionName) -> Option<SearchReply> {
    let recent = reporter.recent.clone();
    let sought = query.clone();
    let region = reader.clone();
    let searching = move || (recent.search(&sought, &region), recent.coverage());
    let in_memory = reporter.node.host.compute(searching).await.ok()?;
    let node = Arc::clone(&reporter.node);
    let may_send =
        move |id: &TenantId| node.snapshots.has_tenant(id).then(|| may_leave(&node, &id.name, &reader));
    reporter.failures.search(query, in_memory, Arc::new(may_send)).await
}

/// Whether a tenant's logged records may go to `reader`. The log does not say which country's rule applied, so all that
/// may have are respected.
fn may_leave(node: &NodeContext, tenant: &TenantName, reader: &RegionName) -> bool {
    let snapshot = node.snapshots.load();
    snapshot
        .catalog()
        .tenants
        .get(tenant)
        .is_none_or(|tenant| tenant.steering.of_work_in(&node.region).allows(reader))
}

/// Looks a request up among the recent ones, and else in the failure log, which also has the reason for a rejection.
pub async fn find(reporter: &CallReporter, query: &FindQuery, reader: &RegionName) -> FindReply {
    let recent = reporter.recent.clone();
    let sought = query.clone();
    let region = reader.clone();
    let mut reply =
        reporter.node.host.compute(move || recent.find(&sought, &region)).await.unwrap_or_default();
    if let Some((row, _timeline)) = &reply.recent {
        reply.refusal = reporter.refusals.find(query.request);
        if reply.refusal.is_some() || !row.marks.contains(&RequestMark::Refused) {
            return reply;
        }
    } else if reply.is_withheld || !query.reads_failure_log {
        return reply;
    }
    let logged = reporter.find_failure(query.request).await;
    let Some(mut failure) = logged.filter(|failure| query.tenants.includes(failure.tenant.as_ref())) else {
        return reply;
    };
    let must_stay = failure.tenant.as_ref().is_some_and(|name| !may_leave(&reporter.node, name, reader));
    if reply.recent.is_none() && must_stay {
        return FindReply::withheld();
    }
    FindReply { refusal: failure.refusal.take(), failure: Some(failure), ..reply }
}
