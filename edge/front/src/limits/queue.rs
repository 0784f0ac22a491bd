//! Queue of streaming calls that wait for a concurrency or stream slot of their tenant, app, key or model.
//!
//! A node has one queue, because a call needs a slot at every level at once. Whenever a slot is freed, waiters are
//! checked in order, and the first that passes all its limiters gets its permits. Non-streaming calls and calls over a
//! rate limit are rejected at once.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Mono, TenantName};
use edge_core::limits::LimitExceeded;
use egress::{FairQueue, NotReady, QueueLimits, QueueRequest, ResourceId, SharedLimits, WaitResult};
use runtime::{Host, Lock};
use telemetry::metrics::EdgeMetrics;
use wire::catalog::Model;
use wire::catalog::policy::replica::QueueSettings;

use crate::config::NodeLimits;
use crate::limits::{LimitLevel, LimitPermits, LimitRefusal, LimitRequest, RateLimitStatus};

/// A batch call counts as interactive after this wait.
const BATCH_AGING: Duration = Duration::from_secs(10);
/// The retry delay of a call that exceeds its model's queue depth.
const FULL_RETRY_AFTER: Duration = Duration::from_secs(1);

/// Streams that wait for a concurrency slot. Clones share one queue. A queued stream keeps its body, so the body memory
/// budget also bounds the queue.
#[derive(Clone, Debug)]
pub struct LimitQueue {
    shared: Arc<SharedQueue>,
}

/// The waiting streams, and their number per model.
#[derive(Debug)]
struct SharedQueue {
    host: Host,
    queue: FairQueue<Vec<ModelLimitRequest>, LimitGrant>,
    depths: ModelDepths,
    sharing: SharedLimits,
}

/// All limit requests of a call if it goes to one model of its route.
#[derive(Debug)]
pub struct ModelLimitRequest {
    /// Index of the model; `None` if no model is reachable.
    pub model: Option<usize>,
    pub limit_requests: Vec<LimitRequest>,
}

/// The result of passing all limiters.
#[derive(Debug)]
pub struct LimitGrant {
    pub permits: LimitPermits,
    pub rate_limits: RateLimitStatus,
    /// Models that were skipped because they are at their limits.
    pub limited_models: Vec<usize>,
}

impl LimitQueue {
    pub fn new(host: &Host, limits: &NodeLimits, metrics: &EdgeMetrics, sharing: SharedLimits) -> Self {
        let total = limits.queue_depth as usize;
        let per_tenant = limits.queue_tenant_depth as usize;
        let queue = FairQueue::new(
            host.clone(),
            QueueLimits { total, per_tenant, batch_aging: BATCH_AGING },
            metrics.queue("limit"),
        );
        Self {
            shared: Arc::new(SharedQueue {
                host: host.clone(),
                queue,
                depths: ModelDepths::default(),
                sharing,
            }),
        }
    }

    pub fn shared_limits(&self) -> &SharedLimits {
        &self.shared.sharing
    }

    pub fn now(&self) -> Mono {
        self.shared.host.now()
    }

    /// Acquires a slot at every level, for the first model whose limits allow it.
    ///
    /// # Errors
    /// [`LimitRefusal`] for the model that becomes available soonest.
    pub fn try_acquire<W: Borrow<ModelLimitRequest>>(
        &self,
        candidates: impl Iterator<Item = W>,
        now: Mono,
    ) -> Result<LimitGrant, Box<LimitRefusal>> {
        let mut limited_models = Vec::new();
        let mut soonest = None::<LimitExceeded>;
        let mut last = None;
        for candidate in candidates {
            let candidate = candidate.borrow();
            let limited = match LimitPermits::acquire(self, &candidate.limit_requests, now) {
                Ok((permits, rate_limits)) => return Ok(LimitGrant { permits, rate_limits, limited_models }),
                Err(limited) => limited,
            };
            let (Some(model), Some(refused)) = (candidate.model, limited.model) else { return Err(limited) };
            limited_models.push(model);
            soonest = Some(soonest.map_or(refused, |soonest| soonest.shorter(refused)));
            last = Some(limited);
        }
        let limited = last.and_then(|last| LimitRefusal::of(soonest, last.others, last.rate_limits));
        limited.map_or_else(
            || {
                Ok(LimitGrant {
                    permits: LimitPermits::empty(self),
                    rate_limits: RateLimitStatus::default(),
                    limited_models,
                })
            },
            Err,
        )
    }

    /// Queues a call that was refused with `limited`, until the deadline of `waiter`. It counts against the queue depth of
    /// `model`, its first choice.
    ///
    /// # Errors
    /// [`LimitRefusal`] on timeout, or if the queue is full.
    pub async fn wait(
        &self,
        waiter: QueueRequest,
        model: Option<&Model>,
        candidates: Vec<ModelLimitRequest>,
        limited: Box<LimitRefusal>,
    ) -> Result<LimitGrant, Box<LimitRefusal>> {
        let entered =
            model.map(|model| self.shared.depths.enter(&model.name, &waiter.tenant, model.policy.queue));
        if matches!(entered, Some(None)) {
            return Err(Box::new(LimitRefusal { queue_full: Some(FULL_RETRY_AFTER), ..*limited }));
        }
        let waiter = QueueRequest {
            resource: contended_limiter(self.shared_limits(), &candidates, self.shared.host.now()),
            ..waiter
        };
        match self.shared.queue.wait(waiter, candidates, || self.wake_waiters()).await {
            WaitResult::Served(passed) => Ok(passed),
            WaitResult::TimedOut => Err(limited),
            WaitResult::QueueFull(crowded) => {
                Err(Box::new(LimitRefusal { queue_full: Some(crowded.after), ..*limited }))
            }
        }
    }

    /// Admits queued calls in order. Call it when a slot is freed or limits change.
    pub fn wake_waiters(&self) {
        if !self.shared.queue.is_empty() {
            self.admit_waiters();
        }
    }

    #[inline(never)]
    fn admit_waiters(&self) {
        // Limiters found full. All waiters are streams, so any other waiter that needs one of these can be skipped.
        let mut full = BTreeSet::new();
        let retry_at = self.shared.queue.dispatch(|candidates, now| {
            let common = candidates.first().map(|candidate| &candidate.limit_requests).into_iter().flatten();
            let common = common
                .filter(|limit_request| candidates.len() == 1 || limit_request.level != LimitLevel::Model);
            if common.clone().any(|limit_request| full.contains(&Arc::as_ptr(&limit_request.limiter))) {
                return Err(NotReady {
                    retry_at: None,
                    resource: contended_limiter(self.shared_limits(), candidates, now),
                });
            }
            self.try_acquire(candidates.iter(), now).map_err(|limited| {
                if limited.can_wait_for_slot() {
                    let limiter = common.clone().find(|limit_request| limit_request.level == limited.level);
                    full.extend(limiter.map(|limit_request| Arc::as_ptr(&limit_request.limiter)));
                }
                let retry_at = limited.refused.until().filter(|until| *until < Mono::FAR);
                NotReady { retry_at, resource: contended_limiter(self.shared_limits(), candidates, now) }
            })
        });
        let Some(retry_at) = retry_at else { return };
        let host = self.shared.host.clone();
        let shared = Arc::downgrade(&self.shared);
        drop(self.shared.host.spawn("hall", async move {
            host.sleep_until(retry_at).await;
            if let Some(shared) = shared.upgrade() {
                Self { shared }.wake_waiters();
            }
        }));
    }
}

/// The full limiter that a call waits for. That of its first model takes precedence, since other tenants compete for it.
fn contended_limiter(sharing: &SharedLimits, candidates: &[ModelLimitRequest], now: Mono) -> ResourceId {
    let all = || candidates.first().map(|candidate| &candidate.limit_requests).into_iter().flatten();
    let full = |limit_request: &&LimitRequest| {
        super::shared::check(sharing, &limit_request.limiter.lock(), limit_request.cost, now).is_err()
    };
    let of_model = all().filter(|limit_request| limit_request.level == LimitLevel::Model);
    of_model.chain(all()).find(full).map_or_else(ResourceId::default, |limit_request| {
        ResourceId(Arc::as_ptr(&limit_request.limiter).addr() as u64)
    })
}

/// The number of queued streams by model and tenant. It has no entry for zero.
#[derive(Debug, Default)]
struct ModelDepths(Lock<BTreeMap<ModelName, BTreeMap<TenantName, u32>>>);

/// Counts one stream until it is dropped.
#[derive(Debug)]
struct DepthGuard<'a> {
    depths: &'a ModelDepths,
    model: ModelName,
    tenant: TenantName,
}

impl ModelDepths {
    /// Counts a stream; `None` if the model's queue, or the tenant's share of it, is full.
    fn enter(
        &self,
        model: &ModelName,
        tenant: &TenantName,
        settings: QueueSettings,
    ) -> Option<DepthGuard<'_>> {
        let mut depths = self.0.lock();
        let (total, own) = depths
            .get(model)
            .map_or((0, 0), |tenants| (tenants.values().sum(), tenants.get(tenant).copied().unwrap_or(0)));
        if settings.depth.is_some_and(|max| total >= max)
            || settings.tenant_depth.is_some_and(|max| own >= max)
        {
            return None;
        }
        depths.entry(model.clone()).or_default().insert(tenant.clone(), own + 1);
        Some(DepthGuard { depths: self, model: model.clone(), tenant: tenant.clone() })
    }
}

impl Drop for DepthGuard<'_> {
    fn drop(&mut self) {
        let mut depths = self.depths.0.lock();
        let Some(tenants) = depths.get_mut(&self.model) else { return };
        if let Some(own @ 2..) = tenants.remove(&self.tenant) {
            tenants.insert(self.tenant.clone(), own - 1);
        }
        if tenants.is_empty() {
            depths.remove(&self.model);
        }
    }
}

#[cfg(test)]
mod tests {
    use base::Priority;
    use edge_core::limits::{Cost, Limiter};
    use runtime::{Lock, Task};
    use wire::catalog::Limits;

    use super::*;
    use crate::snapshot::SharedLimiter;

    const PATIENCE: Duration = Duration::from_secs(20);

    #[tokio::test(start_paused = true)]
    async fn tenants_take_turns_and_a_place_that_was_handed_to_one_who_left_goes_on() {
        let room = Room::new(Limits { streams: Some(1), ..Limits::default() });
        let held = room.enters("holds", Priority::Interactive).await.unwrap();
        let batch = room.waits("many", Priority::Batch).await;
        let first = room.waits("many", Priority::Interactive).await.abort_on_drop();
        let second = room.waits("many", Priority::Interactive).await;
        let other = room.waits("few", Priority::Interactive).await;
        drop(held);
        // It was the turn of `few`; a waiter that leaves between two grants loses no slot.
        let passed = other.await.unwrap().unwrap();
        drop(passed);
        drop(first);
        drop(second.await.unwrap().unwrap());
        drop(batch.await.unwrap().unwrap());
        assert_eq!(room.gate.lock().in_progress(), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn who_waits_too_long_hears_of_the_limit_and_one_too_many_at_once_when_to_come() {
        let room = Room::new(Limits { streams: Some(1), ..Limits::default() });
        let _held = room.enters("acme", Priority::Interactive).await.unwrap();
        let begun = room.hall.shared.host.now();
        let mut waiting = Vec::new();
        for _call in 0..NodeLimits::default().queue_tenant_depth {
            waiting.push(room.spawn("acme", Priority::Interactive));
        }
        room.hall.shared.host.sleep(Duration::from_millis(1)).await;
        let crowded = room.enters("acme", Priority::Interactive).await.unwrap_err();
        assert_eq!(crowded.queue_full, Some(Duration::from_secs(1)));
        assert!(room.hall.shared.host.now().since(begun) < Duration::from_millis(5));
        for waiting in waiting {
            let late = waiting.await.unwrap().unwrap_err();
            assert_eq!(
                (late.level, late.refused, late.queue_full),
                (LimitLevel::Key, LimitExceeded::Streams, None)
            );
        }
        let waited = room.hall.shared.host.now().since(begun);
        assert!((PATIENCE..PATIENCE + Duration::from_millis(10)).contains(&waited), "{waited:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_place_under_a_rate_is_taken_when_the_rate_allows_though_nothing_ends_then() {
        let room = Room::new(Limits { concurrency: Some(1), requests_per_min: Some(1), ..Limits::default() });
        let mut held = room.enters("acme", Priority::Interactive).await.unwrap();
        let begun = room.hall.shared.host.now();
        room.hall.shared.host.sleep(Duration::from_secs(50)).await;
        let waiting = room.waits("acme", Priority::Interactive).await;
        held.permits.settle(1);
        drop(held);
        drop(waiting.await.unwrap().unwrap());
        let waited = room.hall.shared.host.now().since(begun);
        let minute = Duration::from_secs(60);
        assert!((minute..minute + Duration::from_millis(10)).contains(&waited), "{waited:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn who_needs_another_gate_is_not_held_up_by_those_before_a_full_one() {
        let one = Room::new(Limits { streams: Some(1), ..Limits::default() });
        let limits = Limits { streams: Some(1), ..Limits::default() };
        let other = Room { hall: one.hall.clone(), gate: Arc::new(Lock::new(Limiter::new(limits))) };
        let full = one.enters("acme", Priority::Interactive).await.unwrap();
        let held = other.enters("acme", Priority::Interactive).await.unwrap();
        let first = one.waits("acme", Priority::Interactive).await;
        let second = one.waits("acme", Priority::Interactive).await;
        let behind = other.waits("acme", Priority::Interactive).await;
        drop(held);
        drop(behind.await.unwrap().unwrap());
        assert_eq!(one.gate.lock().in_progress(), (1, 1));
        drop(full);
        drop(first.await.unwrap().unwrap());
        drop(second.await.unwrap().unwrap());
    }

    /// One limiter and its queue.
    struct Room {
        hall: LimitQueue,
        gate: SharedLimiter,
    }

    impl Room {
        fn new(limits: Limits) -> Self {
            let limit_queue = LimitQueue::new(
                &Host::real(),
                &NodeLimits::default(),
                &EdgeMetrics::new(),
                SharedLimits::default(),
            );
            Self { hall: limit_queue, gate: Arc::new(Lock::new(Limiter::new(limits))) }
        }

        fn enters(
            &self,
            tenant: &str,
            priority: Priority,
        ) -> impl Future<Output = Result<LimitGrant, Box<LimitRefusal>>> + use<> {
            let cost = Cost { is_new_call: true, stream: true, tokens: 1 };
            let limit_request =
                LimitRequest { level: LimitLevel::Key, limiter: Arc::clone(&self.gate), cost };
            let candidates = vec![ModelLimitRequest { model: None, limit_requests: vec![limit_request] }];
            let limit_queue = self.hall.clone();
            let now = self.hall.shared.host.now();
            let waiter = QueueRequest {
                tenant: tenant.parse().unwrap(),
                weight: 1,
                priority,
                until: now + PATIENCE,
                resource: ResourceId::default(),
            };
            async move {
                match limit_queue.try_acquire(candidates.iter(), now) {
                    Err(limited) => limit_queue.wait(waiter, None, candidates, limited).await,
                    passed => passed,
                }
            }
        }

        fn spawn(&self, tenant: &str, priority: Priority) -> Task<Result<LimitGrant, Box<LimitRefusal>>> {
            self.hall.shared.host.spawn("waits", self.enters(tenant, priority))
        }

        /// Starts a call and returns once it is queued.
        async fn waits(
            &self,
            tenant: &str,
            priority: Priority,
        ) -> Task<Result<LimitGrant, Box<LimitRefusal>>> {
            let waiting = self.spawn(tenant, priority);
            self.hall.shared.host.sleep(Duration::from_millis(1)).await;
            waiting
        }
    }

    /// REQ LIM-3
    #[test]
    fn a_model_and_each_of_its_tenants_have_their_own_depth() {
        let depths = ModelDepths::default();
        let settings = QueueSettings { depth: Some(3), tenant_depth: Some(2), timeout_ms: None };
        let enter = |model: &str, tenant: &str| {
            depths.enter(&model.parse().unwrap(), &tenant.parse().unwrap(), settings)
        };
        let guards = [("m", "a"), ("m", "a"), ("m", "a"), ("m", "b"), ("m", "c"), ("n", "a")]
            .map(|(model, tenant)| enter(model, tenant));
        assert_eq!(guards.each_ref().map(Option::is_some), [true, true, false, true, false, true]);
        drop(guards);
        assert!(depths.0.lock().is_empty());
    }
}
