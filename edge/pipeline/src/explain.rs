//! Answers `portolan routes test`. The call runs through the pipeline's own stages up to admission, as a dry run:
//! no upstream is called, and no limit, hold, record or metric is touched.

mod request;

use std::sync::Arc;
use std::time::Duration;

use base::Code;
use edge_core::decision::{ExplainedError, Explanation};
use edge_core::plan::TargetAttempt;
use edge_front::rejection::Rejection;
use edge_route::arrival::origin::DryRun;
use edge_route::routing::served_by;
use mesh::{FrameReceiver, FrameSender, MeshError};
use wire::catalog::Timeouts;
use wire::exchange;
use wire::explain::{RouteAnswer, RouteQuery, RouteReply};

use super::services::Edge;
use request::ExplainedRequest;

/// The longest wait for the configuration that central had when it was asked.
const EPOCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves one query of a central node.
pub async fn serve(edge: Arc<Edge>, sender: FrameSender, receiver: FrameReceiver) -> Result<(), MeshError> {
    let handle = |query| async move { Some(Box::pin(explain(&edge, query)).await) };
    mesh::serve(&exchange::ROUTE_QUERY, sender, receiver, handle).await
}

/// Explains what this edge would do with a call.
pub async fn explain(edge: &Arc<Edge>, mut query: RouteQuery) -> RouteReply {
    let mut configurations = edge.snapshots.watch();
    let current = async {
        while edge.snapshots.load().epoch() < query.epoch {
            configurations.next().await;
        }
    };
    // The answer states its epoch, so an edge that lags is explained as it is.
    let _current_or_late = edge.host.timeout(EPOCH_TIMEOUT, current).await;

    let dry_run = Arc::new(DryRun::new(std::mem::take(&mut query.balances)));
    let request = ExplainedRequest::new(edge, query)?;

    let mut explanation = Explanation {
        node: edge.node.name.to_string(),
        region: edge.node.region.to_string(),
        epoch: edge.snapshots.load().epoch().0,
        path: request.path(),
        ..Explanation::default()
    };
    match run(edge, request, &dry_run).await {
        Ok((attempt, timeouts)) => {
            explanation.model = Some(attempt.candidate.served_name().to_string());
            (explanation.served_by, explanation.timeouts) = (Some(served_by(&attempt.path)), Some(timeouts));
        }
        Err(rejection) => {
            let code = rejection.code().as_str().to_owned();
            let message = rejection.message().to_owned();
            explanation.error = Some(ExplainedError { status: rejection.status(), code, message });
        }
    }
    explanation.decision = dry_run.trace.decision().unwrap_or_default();
    let json = serde_json::to_string(&explanation).map_err(|error| error.to_string())?;
    Ok(RouteAnswer { json, accounts: dry_run.accounts.get().cloned().unwrap_or_default() })
}

/// Runs the request through the pipeline, which ends a dry run before dispatch.
async fn run(
    edge: &Arc<Edge>,
    request: ExplainedRequest,
    dry_run: &Arc<DryRun>,
) -> Result<(TargetAttempt, Timeouts), Rejection> {
    let (arrival, body) = request.arrive(edge, dry_run)?;
    super::call_boxed(edge, arrival, body).await?;
    dry_run
        .target
        .get()
        .cloned()
        .ok_or_else(|| Rejection::new(Code::Internal, "A request without an idempotency key was replayed."))
}
