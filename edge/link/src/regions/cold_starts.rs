//! The requests at this edge for placed models without a usable replica. Central starts replicas for their number.
//!
//! The table bounds the requests that wait, and leaves the turns of tenants to the replicas' fair queue. It sheds nothing
//! for its delay, because a backlog that grows while a model loads is no overload.

use std::collections::BTreeMap;

use base::{ModelName, TenantName};
use egress::QueueLimits;
use runtime::Lock;
use tokio::sync::watch;
use wire::catalog::Residency;
use wire::regions::ClassId;

use super::CurrentPlan;

/// The most models with requests that are not reported yet. Only removed models stay for longer than a report's interval.
const MAX_MISSED_MODELS: usize = 65_536;

/// The waiting requests and the unreported demand of each placed model.
#[derive(Debug)]
pub struct ColdStarts {
    plan: watch::Receiver<CurrentPlan>,
    table: Lock<WaitTable>,
}

#[derive(Debug, Default)]
struct WaitTable {
    last_id: u64,
    /// Ids increase in the order of arrival.
    waiting: BTreeMap<ModelName, BTreeMap<u64, WaitingRequest>>,
    /// The requests that have found no replica since the last report.
    missed: BTreeMap<ModelName, BTreeMap<Residency, u32>>,
}

/// A request in the queue of a model.
#[derive(Debug)]
pub struct WaitingRequest {
    pub tenant: TenantName,
    pub weight: u32,
    pub residency: Residency,
    /// False while the request is sent to a replica, whose load then includes it.
    pub is_demand: bool,
}

/// A request's place in the queue, which it leaves on drop.
#[derive(Debug)]
pub struct QueuePlace<'a> {
    table: &'a Lock<WaitTable>,
    model: ModelName,
    id: u64,
}

impl ColdStarts {
    pub(super) fn new(plan: watch::Receiver<CurrentPlan>) -> Self {
        Self { plan, table: Lock::default() }
    }

    /// Counts a request that found no replica of `model`, whatever serves it instead.
    #[cold]
    pub fn record_miss(&self, model: &ModelName, residency: &Residency) {
        let mut table = self.table.lock();
        if table.missed.len() >= MAX_MISSED_MODELS {
            table.missed.clear();
        }
        let count = table.missed.entry(model.clone()).or_default().entry(residency.clone()).or_default();
        *count = count.saturating_add(1);
    }

    /// For each class, the larger of the requests that wait now and those that have found no replica since the last call.
    pub(crate) fn take_demand(&self, model: &ModelName) -> BTreeMap<ClassId, u32> {
        let by_residency = self.table.lock().take_demand(model);
        let mut demand = BTreeMap::new();
        if by_residency.is_empty() {
            return demand;
        }
        let plan = self.plan.borrow();
        let ids = &plan.notice.ids;
        let Some(pool) = ids.pool(model) else { return demand };
        for (residency, count) in by_residency {
            // Stored turns can narrow a call to a residency that has no class.
            let exact = ids.classes(pool).find(|(known, _class)| **known == residency);
            let class = exact.map_or_else(|| ids.class(pool, &Residency::default()), |(_known, class)| class);
            let total = demand.entry(class).or_insert(0_u32);
            *total = total.saturating_add(count);
        }
        demand
    }

    /// Queues a request; `None` if there is no room. In a full queue it displaces the newest request of the tenant that has
    /// the most for its weight.
    pub fn enter(
        &self,
        model: &ModelName,
        request: WaitingRequest,
        limits: QueueLimits,
    ) -> Option<QueuePlace<'_>> {
        let mut table = self.table.lock();
        let queued = || table.waiting.get(model).into_iter().flatten();
        let own = queued().filter(|(_id, other)| other.tenant == request.tenant).count();
        if own >= limits.per_tenant {
            return None;
        }
        if queued().count() >= limits.total {
            let queue = table.waiting.get_mut(model)?;
            let displaced = newest_above(queue, request.share(own))?;
            queue.remove(&displaced);
        }
        table.last_id += 1;
        let id = table.last_id;
        table.waiting.entry(model.clone()).or_default().insert(id, request);
        Some(QueuePlace { table: &self.table, model: model.clone(), id })
    }
}

impl WaitTable {
    fn take_demand(&mut self, model: &ModelName) -> BTreeMap<Residency, u32> {
        let mut demand = BTreeMap::<Residency, u32>::new();
        let waiting = self.waiting.get(model).into_iter().flat_map(BTreeMap::values);
        for request in waiting.filter(|request| request.is_demand) {
            *demand.entry(request.residency.clone()).or_default() += 1;
        }
        for (residency, missed) in self.missed.remove(model).unwrap_or_default() {
            let count = demand.entry(residency).or_default();
            *count = missed.max(*count);
        }
        demand
    }
}

impl WaitingRequest {
    /// So many `requests` of this tenant divided by its weight, in fixed point.
    fn share(&self, requests: usize) -> u64 {
        ((requests as u64) << 32) / u64::from(self.weight.max(1))
    }
}

/// The newest request of the tenant with the largest share, if that exceeds `share` even without the request.
fn newest_above(queue: &BTreeMap<u64, WaitingRequest>, share: u64) -> Option<u64> {
    let mut counts = BTreeMap::<&TenantName, usize>::new();
    let mut largest = None;
    for (id, request) in queue {
        let earlier = counts.entry(&request.tenant).or_default();
        largest = largest.max(Some((request.share(*earlier), *id)));
        *earlier += 1;
    }
    largest.filter(|(theirs, _id)| *theirs > share).map(|(_theirs, id)| id)
}

impl QueuePlace<'_> {
    /// The number of the tenant's earlier requests that are still in the queue.
    pub fn position(&self) -> usize {
        let table = self.table.lock();
        let Some(queue) = table.waiting.get(&self.model) else { return 0 };
        let Some(own) = queue.get(&self.id) else { return 0 };
        queue.range(..self.id).filter(|(_id, other)| other.tenant == own.tenant).count()
    }

    /// Sets whether the request counts as demand. Returns false if it has been displaced.
    pub fn set_demand(&self, is_demand: bool) -> bool {
        let mut table = self.table.lock();
        let request = table.waiting.get_mut(&self.model).and_then(|queue| queue.get_mut(&self.id));
        let Some(request) = request else { return false };
        request.is_demand = is_demand;
        true
    }
}

impl Drop for QueuePlace<'_> {
    fn drop(&mut self) {
        let mut table = self.table.lock();
        let Some(queue) = table.waiting.get_mut(&self.model) else { return };
        queue.remove(&self.id);
        if queue.is_empty() {
            table.waiting.remove(&self.model);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_full_queue_makes_room_for_a_tenant_until_the_shares_are_equal() {
        let starts = ColdStarts::new(watch::Sender::default().subscribe());
        let places = ["a", "a", "a", "a", "b", "b", "b", "a"].map(|tenant| enter(&starts, tenant));
        let kept = places.each_ref().map(|place| place.as_ref().map(|place| place.set_demand(true)));
        assert_eq!(kept, [Some(true), Some(true), Some(false), None, Some(true), Some(true), None, None]);
        assert_eq!([1, 4, 5].map(|index| places[index].as_ref().unwrap().position()), [1, 0, 1]);
        drop(places);
        assert!(starts.table.lock().waiting.is_empty());
    }

    #[test]
    fn a_miss_counts_once_and_a_waiting_request_until_it_is_sent() {
        let starts = ColdStarts::new(watch::Sender::default().subscribe());
        let model = "m".parse().unwrap();
        let demand = || starts.table.lock().take_demand(&model).values().sum::<u32>();
        starts.record_miss(&model, &Residency::default());
        starts.record_miss(&model, &Residency::default());
        let place = enter(&starts, "a").unwrap();
        assert_eq!([demand(), demand(), demand()], [2, 1, 1]);
        place.set_demand(false);
        assert_eq!(demand(), 0);
    }

    fn enter<'a>(starts: &'a ColdStarts, tenant: &str) -> Option<QueuePlace<'a>> {
        let tenant = tenant.parse().unwrap();
        let request = WaitingRequest { tenant, weight: 1, residency: Residency::default(), is_demand: true };
        let limits = QueueLimits { total: 4, per_tenant: 3, batch_aging: Duration::ZERO };
        starts.enter(&"m".parse().unwrap(), request, limits)
    }
}
