//! Calls that wait for a place while every instance of a model is full.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Mono, Name};
use upstream::{KeyRequest, QueueFullError, QueueRequest, ResourceId};
use wire::call::CallHead;

use crate::forward::queue::{FairQueue, NotReady, WaitResult};
use crate::pool::instance::UpstreamInstance;
use crate::pool::{EgressState, SlotResult};

/// The line before one model's instances.
pub(crate) type SlotQueue = FairQueue<QueuedSlotRequest, SlotResult>;

/// What a call wants of a model's instances.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotRequest<'a> {
    pub(crate) call: &'a CallHead,
    pub(crate) tried: &'a TriedTargets,
}

/// What failed a call so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct TriedTargets {
    pub(crate) instances: Vec<Arc<UpstreamInstance>>,
    /// Names of keys, by the upstream's.
    pub(crate) keys: BTreeMap<Name, Vec<Name>>,
}

/// The same, while it waits.
#[derive(Debug)]
pub(crate) struct QueuedSlotRequest {
    call: CallHead,
    tried: TriedTargets,
}

impl<'a> SlotRequest<'a> {
    pub(crate) const fn new(call: &'a CallHead, tried: &'a TriedTargets) -> Self {
        Self { call, tried }
    }

    pub(crate) fn may_use(self, instance: &Arc<UpstreamInstance>) -> bool {
        let (spec, call) = (&instance.spec, self.call);
        (spec.at, spec.dialect) == (call.serve_at, call.dialect)
            && call.residency.allows(&spec.region)
            && !self.tried.contains(instance)
    }

    /// What it wants of a key.
    pub(crate) const fn key_request(self) -> KeyRequest<'a> {
        KeyRequest { model: &self.call.model, tokens: self.call.tokens }
    }
}

impl TriedTargets {
    pub(crate) fn contains(&self, instance: &Arc<UpstreamInstance>) -> bool {
        self.instances.iter().any(|used| Arc::ptr_eq(used, instance))
    }

    /// Keys of an upstream that failed the call.
    pub(crate) fn keys_of(&self, upstream: &Name) -> &[Name] {
        self.keys.get(upstream).map_or(&[], Vec::as_slice)
    }
}

impl QueuedSlotRequest {
    fn as_request(&self) -> SlotRequest<'_> {
        SlotRequest::new(&self.call, &self.tried)
    }
}

impl EgressState {
    /// A place for `call` as soon as it is its turn, within `until`; refused at once when the line is full.
    pub(crate) async fn wait_for_slot(
        self: &Arc<Self>,
        call: &CallHead,
        tried: &TriedTargets,
        until: Mono,
    ) -> SlotResult {
        let Some(queue) = self.queue(&call.model) else { return SlotResult::None };
        let (tenant, weight, priority) = (call.tenant.clone(), call.weight, call.priority);
        let waiter = QueueRequest { tenant, weight, priority, until, resource: ResourceId::default() };
        let waiting = QueuedSlotRequest { call: call.clone(), tried: tried.clone() };
        match queue.wait(waiter, waiting, || self.dispatch_queue(&queue)).await {
            WaitResult::Served(slot) => slot,
            WaitResult::TimedOut => SlotResult::Full { until: None },
            WaitResult::QueueFull(QueueFullError { after }) => SlotResult::QueueFull { after },
        }
    }

    /// Hands places that are free to the calls whose turn it is, and again when rates let the first of the others pass.
    pub(crate) fn dispatch_queue(self: &Arc<Self>, queue: &Arc<SlotQueue>) {
        let retry_at = queue.dispatch(|waiting, now| match self.acquire_now(waiting.as_request(), now) {
            // All wait for the same model.
            SlotResult::Full { until } => Err(NotReady { retry_at: until, resource: ResourceId::default() }),
            decided => Ok(decided),
        });
        let Some(retry_at) = retry_at else { return };
        let (host, shared, queue) = (self.host.clone(), Arc::downgrade(self), Arc::clone(queue));
        drop(self.host.spawn("egress-line", async move {
            host.sleep_until(retry_at).await;
            if let Some(shared) = shared.upgrade() {
                shared.dispatch_queue(&queue);
            }
        }));
    }
}
