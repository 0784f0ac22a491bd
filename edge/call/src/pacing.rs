//! Holds a request back while the node's processors are saturated. This comes before the body is read, so that shedding costs
//! little; for the same reason a shed request is only counted, and has no record.

mod refusals;

use std::sync::Arc;
use std::time::Duration;

use base::{Code, TenantName};
use edge_front::rejection::Rejection;
use edge_route::arrival::Arrival;
use edge_route::arrival::origin::CallOrigin;
use edge_route::context::NodeContext;
use edge_route::request::CallRequest;
use egress::{CpuGate, NO_PROCESSOR_TIME, ThreadPool};
use http::HeaderMap;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH};
use runtime::Host;
use telemetry::metrics::QueueMetrics;

use refusals::{CallGroup, RecentRefusals};

/// A smaller body is decoded, scanned and counted on the async threads.
const MIN_COMPUTE_BYTES: usize = 1_024;

/// The gates of the node's two pools of threads.
#[derive(Debug)]
pub struct RequestPacer {
    /// The calls that other edges forward pass it too.
    workers: Arc<CpuGate>,
    compute: Arc<CpuGate>,
    refusals: RecentRefusals,
    metrics: QueueMetrics,
    host: Host,
}

impl RequestPacer {
    pub fn new(node: &NodeContext, workers: &Arc<CpuGate>) -> Self {
        Self {
            workers: Arc::clone(workers),
            compute: Arc::new(CpuGate::new(&node.host, ThreadPool::Compute, node.metrics.queue("cpu"))),
            refusals: RecentRefusals::default(),
            metrics: node.metrics.queue("cpu"),
            host: node.host.clone(),
        }
    }

    pub fn gates(&self) -> [Arc<CpuGate>; 2] {
        [Arc::clone(&self.compute), Arc::clone(&self.workers)]
    }

    /// Waits until the node has time for a client's request. Calls that the edge makes itself do not wait.
    pub async fn wait(&self, CallRequest { arrival, caller, .. }: &CallRequest) -> Result<(), Rejection> {
        if !matches!(arrival.origin, CallOrigin::Client | CallOrigin::Endpoint | CallOrigin::Batch(_)) {
            return Ok(());
        }
        let principal = caller.principal();
        let priority = principal.priority.max(arrival.attribution.priority);
        for (gate, applies) in [(&self.compute, may_need_compute(&arrival.headers)), (&self.workers, true)] {
            if !applies || gate.try_pass() {
                continue;
            }
            // A waiting request has one of the node's slots, so it counts against its tenant's share of them.
            let _share = crate::admission::shares::count_call(&arrival.connection, caller)?;
            if !gate.wait(&principal.tenant, principal.weight, priority).await {
                return Err(overloaded("This node has no processor time for more requests. Retry shortly."));
            }
        }
        Ok(())
    }

    /// Records the failure of a call that has no last resort.
    pub fn record_failure(&self, tenant: &TenantName, arrival: &Arrival, model: &str, failure: &Rejection) {
        if failure.code() == Code::Overloaded
            && failure.message() == NO_PROCESSOR_TIME
            && let Some(group) = call_group(arrival, model)
        {
            self.refusals.insert(tenant, group, self.host.now());
        }
    }

    /// Refuses a call if no relay or peer had time for a similar one a moment ago.
    pub fn repeat_refusal(&self, request: &CallRequest, model: &str) -> Result<(), Rejection> {
        if !self.refusals.is_empty()
            && let Some(group) = call_group(&request.arrival, model)
            && self.refusals.contains(&request.caller.principal().tenant, &group, self.host.now())
        {
            self.metrics.record_shed(1);
            return Err(overloaded(NO_PROCESSOR_TIME));
        }
        Ok(())
    }
}

fn overloaded(why: &'static str) -> Rejection {
    Rejection::new(Code::Overloaded, why).retry_after(Duration::from_secs(1))
}

fn call_group(arrival: &Arrival, model: &str) -> Option<CallGroup> {
    let key = arrival.key.ok().filter(|_key| matches!(arrival.origin, CallOrigin::Client))?;
    Some((key, arrival.attribution.priority, model.to_owned()))
}

fn may_need_compute(headers: &HeaderMap) -> bool {
    let length = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<usize>().ok());
    length.is_none_or(|length| length > MIN_COMPUTE_BYTES) || headers.contains_key(CONTENT_ENCODING)
}
