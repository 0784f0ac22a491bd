//! The order in which calls that wait get what comes free: fair between tenants, interactive before batch, no one left out.
//!
//! Start-time fair queueing: each tenant has a tag that moves on by one over its weight with each call served, and the
//! tenant with the least tag is next; within a tenant the longest waiting. So tenants that keep waiting are served in
//! proportion to their weights, within one call each, and one that waits seldom is served soon. A call that leaves
//! moves no tag. Batch work is served when no interactive call can be; once it has waited for [`QueueLimits::batch_aging`], it
//! counts as interactive of its tenant, so that it waits no longer than any other from then on.
//!
//! Not every call can use what came free: whoever asks for the next says who can, and what the others lack. Tags are kept
//! apart by what is lacked ([`ResourceId`]): tenants are held to their weights against those who want the same, and what is served to
//! one moves nothing of those who wait for something else. Nothing here reads a clock, wakes anyone or knows what is waited
//! for.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use base::{Mono, Priority, TenantName};

/// What a call of weight 1 moves its tenant's tag by.
const STRIDE: u64 = 1 << 32;

/// The shortest time after which one who found the queue full should come again.
const MIN_RETRY_AFTER: Duration = Duration::from_secs(1);

/// How many may wait, and how long batch work yields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueLimits {
    /// Calls of all tenants together.
    pub total: usize,
    /// Calls of one tenant.
    pub per_tenant: usize,
    /// After so long a batch call counts as interactive.
    pub batch_aging: Duration,
}

/// What a call lacks, by a number that says nothing else: calls of the same number wait for the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResourceId(pub u64);

/// Who waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueRequest {
    /// Whose call it is.
    pub tenant: TenantName,
    /// The tenant's share against others'; 0 counts as 1.
    pub weight: u32,
    /// How pressing it is.
    pub priority: Priority,
    /// From then on it is not served any more; whoever waits takes it out.
    pub until: Mono,
    /// What it lacks as it joins.
    pub resource: ResourceId,
}

/// There is no place in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("as many calls wait as may")]
pub struct QueueFullError {
    /// When to come again: after as long as the call served last had waited, at least a second.
    pub after: Duration,
}

/// A place in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueEntryId(u64);

/// Calls that wait, each with what its owner needs to serve it.
#[derive(Debug)]
pub struct WeightedFairQueue<T> {
    limits: QueueLimits,
    flows: BTreeMap<TenantName, TenantFlow<T>>,
    resources: BTreeMap<ResourceId, ResourceState>,
    last_id: u64,
    depths: [usize; 2],
    waited: Duration,
}

/// What some calls lack.
#[derive(Clone, Copy, Debug, Default)]
struct ResourceState {
    /// How many calls; at least one.
    waiting: usize,
    /// The tag served last, of each priority.
    clocks: [u64; 2],
}

/// A tenant's calls.
#[derive(Debug)]
struct TenantFlow<T> {
    weight: u32,
    queues: [VecDeque<QueueEntry<T>>; 2],
    /// When it is next, of each priority.
    tags: BTreeMap<ResourceId, [u64; 2]>,
}

#[derive(Debug)]
struct QueueEntry<T> {
    id: QueueEntryId,
    since: Mono,
    until: Mono,
    resource: ResourceId,
    item: T,
}

/// A call that may be next: the least is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    tag: u64,
    /// Which tenant's, by name.
    flow: usize,
    id: QueueEntryId,
    /// The line that it joined.
    priority: Priority,
}

/// What was served.
#[derive(Debug, PartialEq, Eq)]
pub struct Dequeued<T, S> {
    /// What the call's owner left in the queue.
    pub item: T,
    /// What it got.
    pub granted: S,
    /// How pressing it was when it joined.
    pub priority: Priority,
    /// How long it waited.
    pub waited: Duration,
}

impl<T> WeightedFairQueue<T> {
    /// Nobody waits.
    #[must_use]
    pub const fn new(limits: QueueLimits) -> Self {
        Self {
            limits,
            flows: BTreeMap::new(),
            resources: BTreeMap::new(),
            last_id: 0,
            depths: [0; 2],
            waited: Duration::ZERO,
        }
    }

    /// Whether nobody waits.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.depth(Priority::Interactive) + self.depth(Priority::Batch) == 0
    }

    /// Calls that wait, by how pressing they were when they joined.
    #[must_use]
    pub const fn depth(&self, priority: Priority) -> usize {
        let [interactive, batch] = self.depths;
        match priority {
            Priority::Interactive => interactive,
            Priority::Batch => batch,
        }
    }

    /// A call waits from now on.
    ///
    /// # Errors
    /// [`QueueFullError`] when too many do.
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
        let of_tenant = self.flows.get(&tenant).map_or(0, TenantFlow::len);
        if self.depths.iter().sum::<usize>() >= self.limits.total || of_tenant >= self.limits.per_tenant {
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

    /// A call waits no longer. True if it did.
    pub fn remove(&mut self, id: QueueEntryId) -> bool {
        if base::mutant!(WaiterKept) {
            return false;
        }
        let removed = self.flows.values_mut().find_map(|flow| {
            let mut queues = Priority::ALL.into_iter();
            queues.find_map(|priority| Some((priority, flow.take(priority, id)?.resource)))
        });
        if let Some((priority, resource)) = removed {
            self.count(priority, false);
            decrement_waiting(&mut self.resources, resource);
            self.prune();
        }
        removed.is_some()
    }

    /// Takes out the call that is next among those to which `offer` gives something; to the others it says what they lack.
    pub fn next<S>(
        &mut self,
        now: Mono,
        mut try_acquire: impl FnMut(&T) -> Result<S, ResourceId>,
    ) -> Option<Dequeued<T, S>> {
        let served = Priority::ALL.into_iter().find_map(|class| self.next_of(class, now, &mut try_acquire));
        if let Some(served) = &served {
            self.count(served.priority, false);
            self.waited = served.waited;
        }
        self.prune();
        served
    }

    /// The next that is served as `class`.
    fn next_of<S>(
        &mut self,
        class: Priority,
        now: Mono,
        try_acquire: &mut impl FnMut(&T) -> Result<S, ResourceId>,
    ) -> Option<Dequeued<T, S>> {
        let candidates = self.candidates(class, now);
        let mut flows: Vec<_> = self.flows.values_mut().collect();
        for Candidate { tag, flow, id, priority } in candidates {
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
                    if let Some(clock) =
                        self.resources.entry(resource).or_default().clocks.get_mut(class as usize)
                    {
                        *clock = tag;
                    }
                    decrement_waiting(&mut self.resources, resource);
                    return Some(Dequeued { item, granted, priority, waited: now.since(since) });
                }
            }
        }
        None
    }

    /// Those that may be next of `class`, the first first.
    fn candidates(&self, class: Priority, now: Mono) -> Vec<Candidate> {
        let batch_aging = self.limits.batch_aging;
        let mut candidates = Vec::new();
        for (at, flow) in self.flows.values().enumerate() {
            for (priority, entry) in flow.of_class(class, |since| now.since(since) >= batch_aging) {
                if entry.until > now {
                    let clock = self
                        .resources
                        .get(&entry.resource)
                        .map_or(0, |resource_state| for_class(&resource_state.clocks, class));
                    let tag =
                        flow.tags.get(&entry.resource).map_or(0, |tags| for_class(tags, class)).max(clock);
                    candidates.push(Candidate { tag, flow: at, id: entry.id, priority });
                }
            }
        }
        candidates.sort_unstable();
        candidates
    }

    fn count(&mut self, priority: Priority, joins: bool) {
        if let Some(depth) = self.depths.get_mut(priority as usize) {
            *depth = if joins { *depth + 1 } else { depth.saturating_sub(1) };
        }
    }

    /// Forgets what nobody lacks any more, and tenants of whom nobody waits and whose tags say nothing.
    fn prune(&mut self) {
        self.resources.retain(|_resource, resource_state| resource_state.waiting > 0);
        let resources = &self.resources;
        for flow in self.flows.values_mut() {
            let is_ahead =
                |tags: &[u64; 2], clocks: &[u64; 2]| tags.iter().zip(clocks).any(|(tag, clock)| tag > clock);
            flow.tags.retain(|resource, tags| {
                resources.get(resource).is_some_and(|resource_state| is_ahead(tags, &resource_state.clocks))
            });
        }
        self.flows.retain(|_tenant, flow| flow.len() > 0 || !flow.tags.is_empty());
    }
}

/// One call less lacks it.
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
        Self { weight: 1, queues: [VecDeque::new(), VecDeque::new()], tags: BTreeMap::new() }
    }

    fn len(&self) -> usize {
        self.queues.iter().map(VecDeque::len).sum()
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

    /// One of its calls was served at `tag`.
    fn advance_tag(&mut self, resource: ResourceId, class: Priority, tag: u64) {
        let next = tag.saturating_add(STRIDE / u64::from(self.weight));
        if let Some(slot) = self.tags.entry(resource).or_default().get_mut(class as usize) {
            *slot = next;
        }
    }

    /// Its calls that are served as `class`: batch calls that have aged are served as interactive.
    fn of_class(
        &self,
        class: Priority,
        aged: impl Fn(Mono) -> bool,
    ) -> impl Iterator<Item = (Priority, &QueueEntry<T>)> {
        let [interactive, batch] = &self.queues;
        let old = batch.iter().take_while(|entry| aged(entry.since)).count();
        let (first, from, until) = match class {
            Priority::Interactive => (interactive.len(), 0, old),
            Priority::Batch => (0, old, batch.len()),
        };
        let first = interactive.iter().take(first).map(|entry| (Priority::Interactive, entry));
        let batch = batch.iter().take(until).skip(from).map(|entry| (Priority::Batch, entry));
        first.chain(batch)
    }
}

#[cfg(test)]
mod tests;
