//! Queueing for a slot while every instance of a model is at capacity.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name};
use upstream::{Availability, KeyRequest, QueueFullError, QueueRequest, ResourceId};
use wire::call::{CallHead, CallPurpose, McpCall, McpCallKind, SessionOwner};

use crate::forward::queue::{FairQueue, NotReady, WaitResult};
use crate::pool::instance::UpstreamInstance;
use crate::pool::{EgressState, SlotResult};

/// A per-minute rate admits a call within this time. A stream does not queue for a daily limit that is further away.
const MAX_RATE_WAIT: Duration = Duration::from_secs(60);
/// How long a call that does not queue may look for an instance that other nodes have not filled.
const MIN_SEARCH: Duration = Duration::from_secs(1);

/// The queue for one model's instances.
pub(crate) type SlotQueue = FairQueue<QueuedSlotRequest, SlotResult>;

/// A call's request for a slot on one of its model's instances.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotRequest<'a> {
    pub(crate) call: &'a CallHead,
    pub(crate) tried: &'a TriedTargets,
    /// The learned limit of the instance in question. Health checks are exempt from it.
    pub(super) learned_limit: Option<u32>,
    /// Set if that limit is known to be reached, or the server has just refused calls.
    pub(super) full: Option<Availability>,
    pub(super) is_queued: bool,
}

/// The instances and keys with which a call has already failed.
#[derive(Clone, Debug, Default)]
pub(crate) struct TriedTargets {
    pub(crate) instances: Vec<Arc<UpstreamInstance>>,
    /// Key names by upstream name.
    pub(crate) keys: BTreeMap<Name, Vec<Name>>,
    /// The indices of the instances that have just refused the call as busy. They count as full.
    pub(crate) busy: Vec<usize>,
    /// All such refusals of the call.
    pub(crate) refusals: u32,
}

/// An owned [`SlotRequest`], stored while the call is queued.
#[derive(Debug)]
pub(crate) struct QueuedSlotRequest {
    call: CallHead,
    tried: TriedTargets,
}

impl<'a> SlotRequest<'a> {
    pub(crate) const fn new(call: &'a CallHead, tried: &'a TriedTargets) -> Self {
        Self { call, tried, learned_limit: None, full: None, is_queued: false }
    }

    pub(crate) fn may_use(self, instance: &Arc<UpstreamInstance>) -> bool {
        let spec = &instance.spec;
        let call = self.call;
        spec.at == call.serve_at
            && (spec.speaks(call) || instance.has_detected_api(call.dialect))
            && spec.policy.has_tags(&call.replica_tags)
            && !(spec.policy.standby && call.purpose == CallPurpose::Shadow)
            && call.residency.allows(&spec.region)
            && crate::credential::client::matches_upstream(call, spec)
            && !self.tried.contains(instance)
            && call.passthrough().and_then(|line| line.replica.as_ref()).is_none_or(|only| *only == spec.name)
            && !matches!(&call.purpose, CallPurpose::Continuation(failed) if failed.contains(&spec.name))
            && !matches!(call.mcp(), Some(McpCall { owner: Some(SessionOwner::Replica(only)), .. }) if *only != spec.name)
    }

    pub(crate) fn key_request(self, model: &'a base::ModelName) -> KeyRequest<'a> {
        KeyRequest {
            model,
            tenant: &self.call.tenant,
            tokens: self.call.tokens,
            input: self.call.input,
            stream: self.call.stream,
            preferred: &self.call.keys.preferred,
            is_batch_line: self.call.batch_line.is_some(),
            is_awaited: matches!(
                self.call.mcp(),
                Some(McpCall { kind: McpCallKind::Control, owner: Some(_), .. })
            ),
        }
    }
}

impl TriedTargets {
    /// The keys that a call must not use: those that the edge excludes, and all but the one that opened its MCP session
    /// or started its background response.
    pub(crate) fn excluded_for(shared: &EgressState, call: &CallHead) -> Self {
        let only = if let Some(McpCall { owner: Some(SessionOwner::Provider(key)), .. }) = call.mcp() {
            key.as_ref()
        } else if let CallPurpose::Resumption(response) = &call.purpose {
            response.key.as_ref()
        } else {
            None
        };
        let mut excluded = Self::default();
        if only.is_some() || !call.keys.excluded.is_empty() {
            let is_excluded =
                |key: &&Name| only.is_some_and(|only| only != *key) || call.keys.excluded.contains(key);
            for instance in shared.groups.load().get(&call.model).iter().flat_map(|group| &group.instances) {
                let keys = instance.spec.keys.iter().map(|key| &key.settings.name).filter(is_excluded);
                excluded.keys.insert(instance.spec.name.clone(), keys.cloned().collect());
            }
        }
        excluded
    }

    pub(crate) fn contains(&self, instance: &Arc<UpstreamInstance>) -> bool {
        self.instances.iter().any(|used| Arc::ptr_eq(used, instance))
    }

    /// The keys of `upstream` with which the call has failed.
    pub(crate) fn keys_of(&self, upstream: &Name) -> &[Name] {
        self.keys.get(upstream).map_or(&[], Vec::as_slice)
    }
}

impl QueuedSlotRequest {
    fn as_request(&self) -> SlotRequest<'_> {
        SlotRequest { is_queued: true, ..SlotRequest::new(&self.call, &self.tried) }
    }
}

impl EgressState {
    /// Acquires a slot under this node's limits and the shared ones, and queues for it if the call may, at most `until`.
    pub(crate) async fn obtain_slot(
        self: &Arc<Self>,
        call: &CallHead,
        tried: &TriedTargets,
        start: Mono,
        until: Mono,
    ) -> SlotResult {
        let mut now = start;
        loop {
            let ready = match self.acquire(call, tried, now) {
                SlotResult::Full { .. } if call.queue_timeout_ms > 0 && tried.busy.is_empty() => {
                    // Only a stream queues for a configured rate. Other clients are told when to return.
                    let ready = self.over_rate_until(SlotRequest::new(call, tried), now);
                    ready
                        .filter(|ready| !call.stream || *ready > until.max(now + MAX_RATE_WAIT))
                        .map(SlotResult::OverRate)
                }
                decided => Some(decided),
            };
            let mut slot = match ready {
                Some(slot) => slot,
                None => Box::pin(self.wait_for_slot(call, tried, until)).await,
            };
            let SlotResult::Acquired(permit) = &mut slot else { return slot };
            if permit.confirm(call.tokens, false).await {
                return slot;
            }
            // The refusal is remembered, so the next choice is another instance or the queue.
            now = self.host.now();
            if now >= until.max(start + MIN_SEARCH) {
                return SlotResult::Full { until: None };
            }
        }
    }

    /// Queues `call` for a slot until the deadline `until`. Fails at once if the queue is full.
    async fn wait_for_slot(
        self: &Arc<Self>,
        call: &CallHead,
        tried: &TriedTargets,
        until: Mono,
    ) -> SlotResult {
        let Some(queue) = self.queue(&call.model) else { return SlotResult::None };
        if queue.is_full_for(&call.tenant) {
            let groups = self.groups.load();
            groups
                .get(&call.model)
                .iter()
                .for_each(|group| group.replicas.lock().remove_lapsed_limits(self.host.now()));
            self.dispatch_queue(&queue);
        }
        let tenant = call.tenant.clone();
        let weight = call.weight;
        let priority = call.priority;
        let waiter = QueueRequest { tenant, weight, priority, until, resource: ResourceId::default() };
        let waiting = QueuedSlotRequest { call: call.clone(), tried: tried.clone() };
        match queue.wait(waiter, waiting, || self.dispatch_queue(&queue)).await {
            WaitResult::Served(slot) => slot,
            WaitResult::TimedOut => SlotResult::Full { until: None },
            WaitResult::QueueFull(QueueFullError { after }) => SlotResult::QueueFull { after },
        }
    }

    /// Hands free slots to queued calls, and schedules another dispatch for when a rate limit next admits one.
    pub(crate) fn dispatch_queue(self: &Arc<Self>, queue: &Arc<SlotQueue>) {
        let retry_at = queue.dispatch(|waiting, now| match self.acquire_now(waiting.as_request(), now) {
            // All calls in this queue wait for the same model.
            SlotResult::Full { until } => Err(NotReady { retry_at: until, resource: ResourceId::default() }),
            decided => Ok(decided),
        });
        let Some(retry_at) = retry_at else { return };
        let host = self.host.clone();
        let shared = Arc::downgrade(self);
        let queue = Arc::clone(queue);
        drop(self.host.spawn("egress-line", async move {
            host.sleep_until(retry_at).await;
            if let Some(shared) = shared.upgrade() {
                shared.dispatch_queue(&queue);
            }
        }));
    }
}
