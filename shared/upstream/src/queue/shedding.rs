//! Chooses the calls that an overloaded or full queue drops.
//!
//! Overload is detected for each tenant, priority and resource apart. A tenant that stays within its fair share has no
//! growing backlog, and so loses nothing to another's flood.

use base::{Mono, Priority, TenantName};

use super::{
    QueueEntry, QueueEntryId, QueueRequest, ResourceId, TenantFlow, WeightedFairQueue, decrement_waiting,
};
use crate::overload::{OverloadDetector, TARGET_DELAY};

/// A tenant's newest calls are not shed for their delay, so that a slow model finds one when a slot is free.
const KEPT_CALLS: usize = 2;
/// With more waiting tenants, a round of the fair queue alone can outlast their clients.
const MANY_TENANTS: usize = 16;
/// The target delay of a call is at least its maximum wait divided by this.
const PATIENCE_PER_TARGET: u32 = 20;

/// The location of a queued call.
type EntryKey = (TenantName, Priority, QueueEntryId);

impl<T> WeightedFairQueue<T> {
    /// Records the arrival of a call, before [`Self::enqueue`]. Removes and returns the calls that must give way to it.
    pub fn shed(&mut self, arrival: &QueueRequest, now: Mono) -> Vec<T> {
        let mut late = self.late_of_tenant(arrival, now);
        late.extend(self.late_of_many_tenants(arrival.resource, now));
        let mut shed: Vec<T> = late.iter().filter_map(|key| self.evict(key)).collect();
        if self.is_full_for(&arrival.tenant) {
            match self.displaced_by(arrival) {
                Some(key) => shed.extend(self.evict(&key)),
                None => self.record(
                    &arrival.tenant,
                    arrival.priority,
                    arrival.resource,
                    OverloadDetector::on_shed,
                ),
            }
        }
        shed
    }

    /// Records that a call's client left after the call had waited and been served.
    pub fn record_abandoned(&mut self, tenant: &TenantName, priority: Priority, resource: ResourceId) {
        self.record(tenant, priority, resource, OverloadDetector::on_abandoned);
    }

    /// Records that a call has ended above a lowered limit, so that its client's next call waits here instead. `excess`
    /// is the number of calls above the limit, of all edges.
    pub fn record_transfer(
        &mut self,
        tenant: &TenantName,
        priority: Priority,
        resource: ResourceId,
        excess: usize,
    ) {
        self.record(tenant, priority, resource, |detector| detector.on_transfer(excess));
    }

    /// Passes an event to the detectors of a tenant and of a resource.
    pub(super) fn record(
        &mut self,
        tenant: &TenantName,
        priority: Priority,
        resource: ResourceId,
        event: impl Fn(&mut OverloadDetector),
    ) {
        let own = self.flows.get_mut(tenant).and_then(|flow| flow.detectors.get_mut(&(resource, priority)));
        let shared = self.resources.get_mut(&resource).map(|state| &mut state.detector);
        own.into_iter().chain(shared).for_each(event);
    }

    fn late_of_tenant(&mut self, arrival: &QueueRequest, now: Mono) -> Vec<EntryKey> {
        let priority = arrival.priority;
        let resource = arrival.resource;
        let is_only_resource = self.resources.keys().eq([&resource]);
        let Some(TenantFlow { queues, detectors, .. }) = self.flows.get_mut(&arrival.tenant) else {
            return Vec::new();
        };
        let Some(queue) = queues.get(priority as usize) else { return Vec::new() };
        let rivals = || queue.iter().filter(|entry| entry.resource == resource);
        let Some(oldest) = rivals().next() else {
            detectors.remove(&(resource, priority));
            return Vec::new();
        };
        let waiting = if is_only_resource { queue.len() } else { rivals().count() };
        let detector = detectors.entry((resource, priority)).or_default();
        let sheds = detector.on_arrival(waiting, now.since(oldest.since), now);
        let exposed = rivals().take(if sheds { waiting.saturating_sub(KEPT_CALLS) } else { 0 });
        let late = exposed.take_while(|entry| entry.is_late(detector, 1, now));
        late.map(|entry| (arrival.tenant.clone(), priority, entry.id)).collect()
    }

    /// Handles an overload that no single tenant causes.
    fn late_of_many_tenants(&mut self, resource: ResourceId, now: Mono) -> Vec<EntryKey> {
        let Some(state) = self.resources.get_mut(&resource) else { return Vec::new() };
        let queues = self.flows.iter().filter_map(|(tenant, flow)| {
            let [interactive, _batch] = &flow.queues;
            let first = interactive.front().filter(|first| first.resource == resource)?;
            Some((tenant, interactive, now.since(first.since)))
        });
        let delay = queues.clone().map(|(.., delay)| delay).max().unwrap_or_default();
        let mut late = Vec::new();
        if state.detector.on_arrival(state.waiting, delay, now) && queues.clone().count() > MANY_TENANTS {
            for (tenant, queue, _delay) in queues {
                let old = queue
                    .iter()
                    .take_while(|entry| entry.resource == resource && entry.is_late(&state.detector, 2, now));
                late.extend(old.map(|entry| (tenant.clone(), Priority::Interactive, entry.id)));
            }
        }
        late
    }

    /// The call whose place in a full queue `arrival` takes: one of the tenant with the longest queue for its weight, or one
    /// of its own tenant that has a lower priority or is stale.
    fn displaced_by(&self, arrival: &QueueRequest) -> Option<EntryKey> {
        let own = self.flows.get(&arrival.tenant);
        let length = own.map_or(0, TenantFlow::len);
        let weight = arrival.weight.max(1);
        let share = |length: usize, weight: u32| ((length as u64) << 32) / u64::from(weight);
        let last_of = |flow: &TenantFlow<T>, priority: Priority| {
            let last = flow.queues.get(priority as usize)?.back()?;
            (priority >= arrival.priority).then_some((priority, last.id))
        };
        let others = self.flows.iter().filter_map(|(tenant, flow)| {
            let (priority, id) =
                last_of(flow, Priority::Batch).or_else(|| last_of(flow, Priority::Interactive))?;
            let theirs = share(flow.len() - 1, flow.weight);
            let frees_place = length < self.limits.per_tenant || *tenant == arrival.tenant;
            let yields = priority > arrival.priority || theirs > share(length, weight);
            (frees_place && yields).then_some((priority, theirs, tenant, id))
        });
        if let Some((priority, _share, tenant, id)) = others.max() {
            return Some((tenant.clone(), priority, id));
        }
        let own = own.filter(|flow| flow.is_overloaded(arrival.resource, arrival.priority))?;
        let oldest = own
            .queues
            .get(arrival.priority as usize)?
            .iter()
            .find(|entry| entry.resource == arrival.resource)?;
        Some((arrival.tenant.clone(), arrival.priority, oldest.id))
    }

    pub(super) fn evict(&mut self, (tenant, priority, id): &EntryKey) -> Option<T> {
        let entry = self.flows.get_mut(tenant)?.take(*priority, *id)?;
        self.record(tenant, *priority, entry.resource, OverloadDetector::on_shed);
        self.count(*priority, false);
        decrement_waiting(&mut self.resources, entry.resource);
        Some(entry.item)
    }
}

impl<T> QueueEntry<T> {
    /// Whether the call has waited for `multiple` times its target delay, in an overload that it cannot outwait.
    fn is_late(&self, overload: &OverloadDetector, multiple: u32, now: Mono) -> bool {
        let patience = self.until.since(self.since);
        overload.outlasts(patience)
            && now.since(self.since) / multiple >= TARGET_DELAY.max(patience / PATIENCE_PER_TARGET)
    }
}

#[cfg(test)]
mod tests;
