//! Serves central's queries about recent requests and refusals.

use std::sync::Arc;

use base::{RegionName, RequestId, Role};
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError};
use telemetry::recent::{FindQuery, FindReply, RecentQuery, RequestMark};
use wire::frame::FrameKind;

use crate::pipeline::observe::CallReporter;

impl CallReporter {
    /// Serves one query of central.
    pub(crate) async fn serve_search(
        self: Arc<Self>,
        origin: MeshConnection,
        sender: FrameSender,
        receiver: FrameReceiver,
    ) {
        if origin.peer().role != Role::Central {
            return tracing::warn!(peer = %origin.peer(), "rejected a request search from a node that is not central");
        }
        if let Err(error) = answer(&self, origin.peer().region.clone(), sender, receiver).await {
            tracing::debug!(%error, "failed to serve a request search");
        }
    }

    /// Serves central's lookup of one request: first its refusal, then its record in the failure log as JSON. Central nodes
    /// of the first release read only the refusal.
    pub(crate) async fn serve_lookup(
        &self,
        connection: &MeshConnection,
        mut sender: FrameSender,
        mut receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        if connection.peer().role != Role::Central {
            tracing::warn!(peer = %connection.peer(), "rejected a refusal lookup from a node that is not central");
            return Ok(());
        }
        let request: RequestId = receiver.expect(FrameKind::RPC_REQUEST).await?;
        let mut failure = self.find_failure(request).await;
        let logged = failure.as_mut().and_then(|failure| failure.refusal.take());
        sender.send(FrameKind::RPC_REPLY, &logged.or_else(|| self.refusals.find(request))).await?;
        sender
            .send(FrameKind::RPC_REPLY, &failure.and_then(|failure| serde_json::to_string(&failure).ok()))
            .await?;
        sender.finish()
    }
}

async fn answer(
    reporter: &CallReporter,
    reader: RegionName,
    mut sender: FrameSender,
    mut receiver: FrameReceiver,
) -> Result<(), MeshError> {
    let json: String = receiver.expect(FrameKind::RPC_REQUEST).await?;
    let reply = match serde_json::from_str::<RecentQuery>(&json) {
        Ok(RecentQuery::Search(query)) => {
            let recent = reporter.recent.clone();
            let searching = move || serde_json::to_string(&recent.search(&query, &reader)).ok();
            reporter.node.host.compute(searching).await.ok().flatten()
        }
        Ok(RecentQuery::Find(query)) => serde_json::to_string(&find(reporter, &query, &reader).await).ok(),
        Err(_unreadable) => None,
    };
    // Without a reply, central lists this edge as unresponsive.
    let Some(reply) = reply else { return Ok(()) };
    sender.send(FrameKind::RPC_REPLY, &reply).await?;
    sender.finish()
}

/// Looks a request up among the recent ones, and else in the failure log, which also has the reason for a rejection.
pub(crate) async fn find(reporter: &CallReporter, query: &FindQuery, reader: &RegionName) -> FindReply {
    let (recent, sought, region) = (reporter.recent.clone(), query.clone(), reader.clone());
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
    // The log does not say which country's rule applied, so all that may have are respected.
    let snapshot = reporter.node.snapshots.load();
    let tenant = failure.tenant.as_ref().and_then(|name| snapshot.catalog().tenants.get(name));
    let may_leave =
        tenant.is_none_or(|tenant| tenant.steering.of_work_in(&reporter.node.region).allows(reader));
    if reply.recent.is_none() && !may_leave {
        return FindReply::withheld();
    }
    FindReply { refusal: failure.refusal.take(), failure: Some(failure), ..reply }
}
