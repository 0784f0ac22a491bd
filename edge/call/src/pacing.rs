//! Holds a request back while the node's processors are saturated. This comes before the body is read, so that shedding costs
//! little; for the same reason a shed request is only counted, and has no record.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Code, KeyHash, Mono, Priority, TenantLru, TenantName};
use edge_front::rejection::Rejection;
use edge_route::arrival::Arrival;
use edge_route::arrival::origin::CallOrigin;
use edge_route::context::NodeContext;
use edge_route::request::CallRequest;
use egress::{CpuGate, NO_PROCESSOR_TIME, ThreadPool};
use http::HeaderMap;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH};
use runtime::{Host, Lock};
use telemetry::metrics::QueueMetrics;

/// A smaller body is decoded, scanned and counted on the async threads.
const MIN_COMPUTE_BYTES: usize = 1_024;
/// A fifth of the work in a limited queue, which therefore does not run empty.
const REPEAT_FOR: Duration = Duration::from_millis(100);
/// Beyond this many, the tenant with the most loses its oldest.
const MAX_REFUSALS: usize = 1_024;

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

/// The key, requested priority and model name of calls that share a refusal.
type CallGroup = (KeyHash, Priority, String);

/// The groups of calls that were refused a moment ago. They are refused again before admission, because every admitted call
/// has a receipt, and storing those of a flood would take the time that the relay lacks.
#[derive(Debug)]
struct RecentRefusals {
    /// Requests take no lock while this is false.
    is_used: AtomicBool,
    table: Lock<RefusalTable>,
}

#[derive(Debug)]
struct RefusalTable {
    groups: TenantLru<CallGroup, (), Mono>,
    next_sweep: Mono,
}

impl Default for RecentRefusals {
    fn default() -> Self {
        let table = RefusalTable { groups: TenantLru::with_capacity(MAX_REFUSALS), next_sweep: Mono::ZERO };
        Self { is_used: AtomicBool::new(false), table: Lock::new(table) }
    }
}

impl RecentRefusals {
    fn is_empty(&self) -> bool {
        !self.is_used.load(Ordering::Relaxed)
    }

    fn insert(&self, tenant: &TenantName, group: CallGroup, now: Mono) {
        let mut table = self.table.lock();
        table.groups.put(tenant, group, (), 1, now);
        self.is_used.store(true, Ordering::Relaxed);
    }

    fn contains(&self, tenant: &TenantName, group: &CallGroup, now: Mono) -> bool {
        let mut table = self.table.lock();
        if now >= table.next_sweep {
            table.next_sweep = now + REPEAT_FOR;
            table.groups.expire(now, REPEAT_FOR);
            self.is_used.store(table.groups.count() > 0, Ordering::Relaxed);
        }
        table.groups.peek(tenant, group).is_some_and(|((), refused)| now.since(refused) < REPEAT_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_repeated_briefly_and_only_for_its_key_and_model() {
        let refusals = RecentRefusals::default();
        let tenant = "acme".parse().unwrap();
        refusals.insert(&tenant, group(1, "a"), Mono::ZERO);
        let groups = [group(1, "a"), group(1, "b"), group(2, "a")];
        assert_eq!(groups.map(|group| refusals.contains(&tenant, &group, Mono::ZERO)), [true, false, false]);
        assert!(!refusals.is_empty());
        assert!(!refusals.contains(&tenant, &group(1, "a"), Mono::ZERO + REPEAT_FOR));
        assert!(refusals.is_empty());
    }

    #[test]
    fn other_tenants_refusals_do_not_evict_a_refusal() {
        let refusals = RecentRefusals::default();
        let [quiet, loud]: [TenantName; 2] = ["quiet", "loud"].map(|name| name.parse().unwrap());
        refusals.insert(&quiet, group(1, "a"), Mono::ZERO);
        for model in 0..MAX_REFUSALS {
            refusals.insert(&loud, group(2, &model.to_string()), Mono::ZERO);
        }
        assert!(refusals.contains(&quiet, &group(1, "a"), Mono::ZERO));
        assert!(!refusals.contains(&loud, &group(2, "0"), Mono::ZERO));
    }

    fn group(key: u8, model: &str) -> CallGroup {
        (KeyHash([key; 32]), Priority::Interactive, model.to_owned())
    }
}
