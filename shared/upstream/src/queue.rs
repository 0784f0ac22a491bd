//! A weighted fair queue: fair between tenants, interactive before batch, and free of starvation.
//!
//! The algorithm is start-time fair queueing. Each served call advances its tenant's tag by 1/weight, and the tenant
//! with the lowest tag is next; within a tenant the order is FIFO, or LIFO under overload (`shedding`).
//! Backlogged tenants are therefore served in proportion to their weights, to within one call each, and an occasional
//! tenant is served quickly. A cancelled call advances no tag.
//! Batch calls are served only if no interactive call can be. After [`QueueLimits::batch_aging`] a
//! batch call counts as an interactive call of its tenant, but at equal tags a tenant with interactive calls is first.
//! When a batch call is served before it has aged, the tenants without interactive calls lose their interactive tags.
//!
//! Not every call can use a freed resource, so the caller of `next` decides which can, and names the resource that the
//! others wait for. Tags are kept per resource ([`ResourceId`]): weights apply among tenants that compete for the same
//! resource, and serving one resource does not affect the order for another. The queue reads no clock, wakes no task
//! and treats resources as opaque.

mod shedding;

use std::collections::{BTreeMap, VecDeque, vec_deque};
use std::time::Duration;

use base::{Mono, Priority, TenantName};
use wire::catalog::policy::replica::QueueSettings;

use crate::overload::OverloadDetector;

/// The tag increment for a call of weight 1.
const STRIDE: u64 = 1 << 32;

/// The minimum retry delay suggested when the queue is full.
const MIN_RETRY_AFTER: Duration = Duration::from_secs(1);
/// A limit outlives an empty queue for this long, because refusing the backlog holds up new arrivals.
const LIMIT_MEMORY: Duration = Duration::from_secs(5);
/// A refusal behind a shorter delay is part of a burst, and does not renew the limit.
const MIN_DELAY: Duration = Duration::from_millis(125);
/// Older calls are dropped from a limited queue, whose service has then become slower.
const MAX_DELAY: Duration = Duration::from_secs(2);
const MIN_DEPTH: usize = 16;

/// The size limits and batch aging time of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueLimits {
    /// Maximum queued calls across all tenants.
    pub total: usize,
    /// Maximum queued calls per tenant.
    pub per_tenant: usize,
    /// A batch call counts as interactive after waiting this long.
    pub batch_aging: Duration,
}

impl QueueLimits {
    /// These limits with the depths that a model sets. One tenant may fill a depth unless it has its own.
    #[must_use]
    pub fn with_settings(self, settings: QueueSettings) -> Self {
        let depth = |given: Option<u32>, default| given.map_or(default, |depth| depth as usize);
        Self {
            total: depth(settings.depth, self.total),
            per_tenant: depth(settings.tenant_depth.or(settings.depth), self.per_tenant),
            ..self
        }
    }
}

/// An opaque id of the resource that a call waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResourceId(pub u64);

/// The scheduling attributes of a call that joins a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueRequest {
    pub tenant: TenantName,
    /// The tenant's relative share. 0 counts as 1.
    pub weight: u32,
    pub priority: Priority,
    /// The call is not served after this deadline. Its owner must remove it.
    pub until: Mono,
    /// The resource that the call initially waits for.
    pub resource: ResourceId,
}

/// The queue, or the tenant's share of it, is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the queue is full")]
pub struct QueueFullError {
    /// Suggested retry delay: the wait of the most recently served call, and at least a second.
    pub after: Duration,
}

/// Identifies a queued call. Ids increase in arrival order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueEntryId(u64);

/// A weighted fair queue of calls. Each carries a `T` that its owner needs to serve it.
#[derive(Debug)]
pub struct WeightedFairQueue<T> {
    limits: QueueLimits,
    flows: BTreeMap<TenantName, TenantFlow<T>>,
    resources: BTreeMap<ResourceId, ResourceState>,
    depth_limits: BTreeMap<(TenantName, Priority), DepthLimit>,
    last_id: u64,
    depths: [usize; 2],
    waited: Duration,
}

/// The scheduling state of one resource.
#[derive(Clone, Copy, Debug, Default)]
struct ResourceState {
    /// Number of calls waiting; at least one.
    waiting: usize,
    /// Virtual time: the last served tag of each priority.
    clocks: [u64; 2],
    detector: OverloadDetector,
}

/// The queued calls of one tenant.
#[derive(Debug)]
struct TenantFlow<T> {
    weight: u32,
    queues: [VecDeque<QueueEntry<T>>; 2],
    /// The next start tag, per resource and priority.
    tags: BTreeMap<ResourceId, [u64; 2]>,
    detectors: BTreeMap<(ResourceId, Priority), OverloadDetector>,
}

/// A queued item with its arrival time, its deadline and the resource that it waits for.
#[derive(Debug)]
struct QueueEntry<T> {
    id: QueueEntryId,
    since: Mono,
    until: Mono,
    resource: ResourceId,
    item: T,
}

/// A call that may be served next. The smallest goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    tag: u64,
    /// Whether the tenant has only batch calls.
    has_only_batch: bool,
    /// If the resource is overloaded, the tenant with the fewest calls is first, and then that with the newest.
    among_tenants: (usize, u64),
    /// The tenant's index in name order.
    flow: usize,
    /// The order within the tenant.
    position: u64,
    id: QueueEntryId,
    /// The priority with which the call was enqueued.
    priority: Priority,
}

/// A call that was served and removed from the queue.
#[derive(Debug, PartialEq, Eq)]
pub struct Dequeued<T, S> {
    /// The value that was enqueued.
    pub item: T,
    /// The resource that the call acquired.
    pub granted: S,
    /// The priority with which the call was enqueued.
    pub priority: Priority,
    /// Time spent in the queue.
    pub waited: Duration,
}

impl<T> WeightedFairQueue<T> {
    /// Creates an empty queue.
    pub const fn new(limits: QueueLimits) -> Self {
        Self {
            limits,
            flows: BTreeMap::new(),
            resources: BTreeMap::new(),
            depth_limits: BTreeMap::new(),
            last_id: 0,
            depths: [0; 2],
            waited: Duration::ZERO,
        }
    }

    /// Changes the limits. Calls that are queued already stay.
    pub const fn set_limits(&mut self, limits: QueueLimits) {
        self.limits = limits;
    }

    /// Whether no call is queued.
    pub const fn is_empty(&self) -> bool {
        self.depth(Priority::Interactive) + self.depth(Priority::Batch) == 0
    }

    /// The number of queued calls that were enqueued with `priority`.
    pub const fn depth(&self, priority: Priority) -> usize {
        let [interactive, batch] = self.depths;
        match priority {
            Priority::Interactive => interactive,
            Priority::Batch => batch,
        }
    }

    /// Adds a call to the queue.
    ///
    /// # Errors
    /// [`QueueFullError`] if the total or per-tenant limit is reached.
    pub fn enqueue(
        &mut self,
        waiter: QueueRequest,
        item: T,
        now: Mono,
    ) -> Result<QueueEntryId, QueueFullError> {
        let QueueRequest { tenant, weight, mut priority, until, resource } = waiter;
        if base::mutant!(BatchUnyielding) {
            priority = Priority::Interactive;
        }
        if self.is_full_for(&tenant) {
            return Err(QueueFullError { after: self.waited.max(MIN_RETRY_AFTER) });
        }
        self.last_id += 1;
        let id = QueueEntryId(self.last_id);
        let flow = self.flows.entry(tenant).or_insert_with(TenantFlow::new);
        flow.weight = if base::mutant!(WeightIgnored) { 1 } else { weight.max(1) };
        flow.queue(priority).push_back(QueueEntry { id, since: now, until, resource, item });
        self.resources.entry(resource).or_default().waiting += 1;
        self.count(priority, true);
        Ok(id)
    }

    /// Whether a call of `tenant` would be refused, or displace another.
    pub fn is_full_for(&self, tenant: &TenantName) -> bool {
        let of_tenant = self.flows.get(tenant).map_or(0, TenantFlow::len);
        self.depths.iter().sum::<usize>() >= self.limits.total || of_tenant >= self.limits.per_tenant
    }

    /// Removes a call that was abandoned. Returns true if it was queued.
    pub fn remove(&mut self, id: QueueEntryId) -> bool {
        if base::mutant!(WaiterKept) {
            return false;
        }
        let removed = self.flows.iter_mut().find_map(|(tenant, flow)| {
            let mut queues = Priority::ALL.into_iter();
            queues.find_map(|priority| Some((priority, flow.take(priority, id)?.resource, tenant.clone())))
        });
        let Some((priority, resource, tenant)) = removed else { return false };
        self.record_abandoned(&tenant, priority, resource);
        self.count(priority, false);
        decrement_waiting(&mut self.resources, resource);
        self.prune();
        true
    }

    /// Dequeues the first call, in fair order, for which `try_acquire` succeeds. For the others it returns the resource
    /// that they wait for.
    pub fn next<S>(
        &mut self,
        now: Mono,
        mut try_acquire: impl FnMut(&T) -> Result<S, ResourceId>,
    ) -> Option<Dequeued<T, S>> {
        let served = Priority::ALL.into_iter().find_map(|class| {
            // The first call can usually be served, which spares sorting the others.
            let first = (self.resources.len() == 1).then(|| self.candidates(class, now, 1).into_iter().min());
            let served = match first {
                Some(first) => self.next_of(&[first?], class, now, &mut try_acquire),
                None => None,
            };
            served.or_else(|| {
                let mut all = self.candidates(class, now, usize::MAX);
                all.sort_unstable();
                self.next_of(&all, class, now, &mut try_acquire)
            })
        });
        if let Some(served) = &served {
            self.count(served.priority, false);
            self.waited = served.waited;
        }
        self.prune();
        served
    }

    /// Dequeues the first of the `candidates` of `class` that can be served.
    fn next_of<S>(
        &mut self,
        candidates: &[Candidate],
        class: Priority,
        now: Mono,
        try_acquire: &mut impl FnMut(&T) -> Result<S, ResourceId>,
    ) -> Option<Dequeued<T, S>> {
        let mut flows: Vec<_> = self.flows.values_mut().collect();
        for &Candidate { tag, flow, id, priority, .. } in candidates {
            let Some(flow) = flows.get_mut(flow) else { continue };
            let Some(entry) = flow.entry(priority, id) else { continue };
            let resource = entry.resource;
            match try_acquire(&entry.item) {
                Err(other) => {
                    entry.resource = other;
                    self.resources.entry(other).or_default().waiting += 1;
                    decrement_waiting(&mut self.resources, resource);
                }
                Ok(granted) => {
                    let QueueEntry { item, since, .. } = flow.take(priority, id)?;
                    flow.advance_tag(resource, class, tag);
                    if let Some(detector) = flow.detectors.get_mut(&(resource, priority)) {
                        detector.on_served(now);
                    }
                    if class == Priority::Batch {
                        flows.iter_mut().for_each(|flow| flow.end_interactive_period(resource));
                    }
                    let state = self.resources.entry(resource).or_default();
                    state.detector.on_served(now);
                    if let Some(clock) = state.clocks.get_mut(class as usize) {
                        *clock = tag;
                    }
                    decrement_waiting(&mut self.resources, resource);
                    return Some(Dequeued { item, granted, priority, waited: now.since(since) });
                }
            }
        }
        None
    }

    /// Returns the unexpired calls of `class`: of each tenant's queues, the last call and up to `most` from the front.
    fn candidates(&self, class: Priority, now: Mono, most: usize) -> Vec<Candidate> {
        let batch_aging = self.limits.batch_aging;
        let mut candidates = Vec::new();
        for (at, flow) in self.flows.values().enumerate() {
            let newest =
                flow.queues.iter().filter_map(|queue| Some(queue.back()?.id.0)).max().unwrap_or_default();
            for (priority, entries) in flow.of_class(class, |since| now.since(since) >= batch_aging) {
                let mut live = entries.filter(|entry| entry.until > now);
                let last = live.next_back();
                for &QueueEntry { id, resource, .. } in live.take(most).chain(last) {
                    let state = self.resources.get(&resource);
                    let clock = state.map_or(0, |state| for_class(&state.clocks, class));
                    let is_overloaded = state.is_some_and(|state| state.detector.is_overloaded());
                    candidates.push(Candidate {
                        tag: flow.tags.get(&resource).map_or(0, |tags| for_class(tags, class)).max(clock),
                        has_only_batch: flow.has_only_batch(),
                        among_tenants: if is_overloaded { (flow.len(), !newest) } else { (0, 0) },
                        flow: at,
                        position: if flow.is_overloaded(resource, priority) { !id.0 } else { id.0 },
                        id,
                        priority,
                    });
                }
            }
        }
        candidates
    }

    fn count(&mut self, priority: Priority, joins: bool) {
        if let Some(depth) = self.depths.get_mut(priority as usize) {
            *depth = if joins { *depth + 1 } else { depth.saturating_sub(1) };
        }
    }

    /// Drops resources without waiters, and tenants with no queued calls and no tag ahead of virtual time.
    fn prune(&mut self) {
        self.resources.retain(|_resource, resource_state| resource_state.waiting > 0);
        let resources = &self.resources;
        for flow in self.flows.values_mut() {
            let is_ahead =
                |tags: &[u64; 2], clocks: &[u64; 2]| tags.iter().zip(clocks).any(|(tag, clock)| tag > clock);
            flow.detectors.retain(|(resource, _priority), _detector| resources.contains_key(resource));
            flow.tags.retain(|resource, tags| {
                resources.get(resource).is_some_and(|resource_state| is_ahead(tags, &resource_state.clocks))
            });
        }
        self.flows.retain(|_tenant, flow| flow.len() > 0 || !flow.tags.is_empty());
    }

    /// Decides before [`Self::shed`] whether to refuse a call at once. If so, also removes and returns its tenant's oldest
    /// calls beyond the limit. Only for a queue with one resource.
    pub fn refuse_excess(&mut self, arrival: &QueueRequest, now: Mono) -> Option<Vec<T>> {
        let TenantFlow { queues, detectors, .. } = self.flows.get_mut(&arrival.tenant)?;
        let queue = queues.get(arrival.priority as usize)?;
        let key = (arrival.tenant.clone(), arrival.priority);
        let detector = (arrival.resource, arrival.priority);
        if self.depth_limits.get(&key).is_none_or(|limit| limit.until <= now) {
            let rate = detectors.get(&detector)?.rate_if_behind(queue.len(), arrival.until.since(now))?;
            let limit = DepthLimit { depth: (rate / 2).max(MIN_DEPTH), until: now + LIMIT_MEMORY };
            self.depth_limits.retain(|_key, limit| limit.until > now);
            self.depth_limits.insert(key.clone(), limit);
        }
        let limit = self.depth_limits.get_mut(&key)?;
        let excess = queue.len().checked_sub(limit.depth)?;
        if now.since(queue.front()?.since) >= MIN_DELAY {
            limit.until = now + LIMIT_MEMORY;
        }
        // A limited queue is short enough to keep its order.
        detectors.remove(&detector);
        let late = queue.partition_point(|entry| now.since(entry.since) >= MAX_DELAY);
        let oldest: Vec<_> =
            queue.iter().take(excess.max(late)).map(|entry| (key.0.clone(), key.1, entry.id)).collect();
        Some(oldest.iter().filter_map(|entry| self.evict(entry)).collect())
    }
}

fn decrement_waiting(resources: &mut BTreeMap<ResourceId, ResourceState>, resource: ResourceId) {
    if let Some(resource_state) = resources.get_mut(&resource) {
        resource_state.waiting = resource_state.waiting.saturating_sub(1);
    }
}

const fn for_class(pair: &[u64; 2], class: Priority) -> u64 {
    let [interactive, batch] = pair;
    match class {
        Priority::Interactive => *interactive,
        Priority::Batch => *batch,
    }
}

impl<T> TenantFlow<T> {
    const fn new() -> Self {
        Self {
            weight: 1,
            queues: [VecDeque::new(), VecDeque::new()],
            tags: BTreeMap::new(),
            detectors: BTreeMap::new(),
        }
    }

    fn len(&self) -> usize {
        self.queues.iter().map(VecDeque::len).sum()
    }

    fn is_overloaded(&self, resource: ResourceId, priority: Priority) -> bool {
        self.detectors.get(&(resource, priority)).is_some_and(OverloadDetector::is_overloaded)
    }

    const fn queue(&mut self, priority: Priority) -> &mut VecDeque<QueueEntry<T>> {
        let [interactive, batch] = &mut self.queues;
        match priority {
            Priority::Interactive => interactive,
            Priority::Batch => batch,
        }
    }

    fn entry(&mut self, priority: Priority, id: QueueEntryId) -> Option<&mut QueueEntry<T>> {
        let queue = self.queue(priority);
        let at = queue.binary_search_by_key(&id, |entry| entry.id).ok()?;
        queue.get_mut(at)
    }

    fn take(&mut self, priority: Priority, id: QueueEntryId) -> Option<QueueEntry<T>> {
        let queue = self.queue(priority);
        let at = queue.binary_search_by_key(&id, |entry| entry.id).ok()?;
        queue.remove(at)
    }

    /// Advances the tenant's tag after one of its calls was served at `tag`.
    fn advance_tag(&mut self, resource: ResourceId, class: Priority, tag: u64) {
        let next = tag.saturating_add(STRIDE / u64::from(self.weight));
        if let Some(slot) = self.tags.entry(resource).or_default().get_mut(class as usize) {
            *slot = next;
        }
    }

    fn has_only_batch(&self) -> bool {
        let [interactive, _batch] = &self.queues;
        interactive.is_empty()
    }

    /// Once batch calls get `resource`, the tenant's earlier interactive calls no longer delay its next one.
    fn end_interactive_period(&mut self, resource: ResourceId) {
        if self.has_only_batch()
            && let Some([interactive, _batch]) = self.tags.get_mut(&resource)
        {
            *interactive = 0;
        }
    }

    /// Yields the calls that are served as `class`. Aged batch calls are served as interactive.
    fn of_class(
        &self,
        class: Priority,
        aged: impl Fn(Mono) -> bool,
    ) -> [(Priority, vec_deque::Iter<'_, QueueEntry<T>>); 2] {
        let [interactive, batch] = &self.queues;
        let old = batch.partition_point(|entry| aged(entry.since));
        let (first, from, until) = match class {
            Priority::Interactive => (interactive.len(), 0, old),
            Priority::Batch => (0, old, batch.len()),
        };
        [(Priority::Interactive, interactive.range(..first)), (Priority::Batch, batch.range(from..until))]
    }
}

/// The calls that a tenant may queue at one priority: those that it was served in half a second.
#[derive(Clone, Copy, Debug)]
struct DepthLimit {
    depth: usize,
    until: Mono,
}

#[cfg(test)]
mod tests;
