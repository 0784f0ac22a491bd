//! Instance selection among the upstreams of one model.
//!
//! Limits and provider keys determine which instances are eligible. An ejected instance that is due for a probe goes
//! first, because the call is retried elsewhere if it fails. Otherwise [`ReplicaBalancer`] chooses. An instance that was
//! ejected only as slow, or that has stopped answering, takes the calls that no other can.

use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use runtime::Lock;
use smallvec::SmallVec;
use upstream::{
    AffinityId, Availability, BreakerOptions, KeyBlock, KeyBlockReason, ModelSpeed, PrefixMatches,
    QueueLimits, ReplicaBalancer,
};
use wire::call::ServeAt;
use wire::catalog::{Dialect, ServingPolicy};
use wire::regions::replica_key;

use crate::Upstream;
use crate::pool::connections::ConnectionPool;
use crate::pool::instance::{ChosenSeat, InstancePermit, UpstreamInstance, jitter};
use crate::pool::provider::ProviderAccount;
use crate::pool::waiting::{SlotQueue, SlotRequest};
use crate::pool::{EgressState, SlotResult};

/// Retry hint for a latched instance, which only an operator can return to service.
const LATCHED_RETRY_AFTER: Duration = Duration::from_secs(30);

/// A model's instances and the queue of calls that wait for them.
#[derive(Debug)]
pub(crate) struct InstanceGroup {
    pub(crate) instances: Vec<Arc<UpstreamInstance>>,
    pub(crate) queue: Arc<SlotQueue>,
    /// Lock order: before an instance's state, never after.
    pub(crate) replicas: Arc<Lock<ReplicaBalancer>>,
    /// Whether tags, adapters, sessions or a limit on streams can keep a call from a slot that another call may take.
    pub(crate) slots_differ: bool,
    pub(super) named: Arc<super::wildcards::NamedGroups>,
}

impl InstanceGroup {
    /// Creates an empty group that inherits the balancer state and the queue of `before`.
    pub(crate) fn new(
        before: Option<&Self>,
        serving: &ServingPolicy,
        new_queue: impl FnOnce() -> Arc<SlotQueue>,
    ) -> Self {
        let options = options(serving);
        let configured = serving.speed.map(|speed| ModelSpeed::from_measured(Some(speed)));
        let fresh = || ReplicaBalancer::new(configured, options.slow / 4);
        let replicas =
            before.map_or_else(|| Arc::new(Lock::new(fresh())), |group| Arc::clone(&group.replicas));
        if before
            .and_then(|group| group.instances.first())
            .is_none_or(|member| *member.spec.serving != *serving)
        {
            replicas.lock().configure(fresh(), serving.balance, options);
        }
        Self {
            instances: Vec::new(),
            queue: before.map_or_else(new_queue, |group| Arc::clone(&group.queue)),
            replicas,
            slots_differ: false,
            named: before.map(|group| Arc::clone(&group.named)).unwrap_or_default(),
        }
    }

    /// Registers a new instance. One that `joins` existing instances goes through slow start.
    pub(crate) fn add_instance(
        &self,
        spec: Upstream,
        account: Option<Arc<ProviderAccount>>,
        connections: Arc<Lock<ConnectionPool>>,
        joins: bool,
        now: Mono,
    ) -> UpstreamInstance {
        let mut replicas = self.replicas.lock();
        let index = replicas.push(options(&spec.serving), now);
        replicas.set_id(index, AffinityId(replica_key(&spec.model, &spec.name)));
        if let Some(breaker) = replicas.breaker(index).filter(|_| joins) {
            breaker.reset(now);
        }
        // A name without addresses is replaced when it gets some, so it needs neither calls nor probes.
        if let Some(breaker) = replicas.breaker(index).filter(|_| spec.origin.is_unresolved()) {
            breaker.latch();
        }
        UpstreamInstance::new(spec, account, connections, Arc::clone(&self.replicas), index)
    }

    /// Adds an instance, and applies its settings to the balancer and to the queue, whose defaults are `queue_limits`.
    pub(crate) fn push(&mut self, instance: Arc<UpstreamInstance>, queue_limits: QueueLimits) {
        let spec = &instance.spec;
        self.replicas.lock().set_role(instance.index(), spec.policy.weight, spec.policy.standby);
        self.queue.set_limits(queue_limits.with_settings(spec.queue));
        self.slots_differ |= !spec.policy.tags.is_empty()
            || !spec.lora_adapters.is_empty()
            || spec.dialect == Dialect::Mcp
            || spec.model.is_pattern()
            || spec.limits.streams.is_some()
            || spec.keys.iter().any(|key| key.settings.limits.streams.is_some());
        self.instances.push(instance);
    }

    /// Acquires a slot for a call. Returns `None` if a key became unavailable concurrently. `rotation` advances with
    /// each call and breaks ties.
    pub(crate) fn acquire(
        &self,
        shared: &Arc<EgressState>,
        request: SlotRequest<'_>,
        rotation: u32,
        now: Mono,
    ) -> Option<SlotResult> {
        let mut replicas = self.replicas.lock();
        let mut free = SmallVec::<_, 8>::new();
        let mut best = None::<Availability>;
        let mut blocked = None::<KeyBlock>;
        let mut due = None::<&Arc<UpstreamInstance>>;
        let mut slow = None;
        let mut silent = Vec::new();
        let mut has_full = false;
        let limits = &shared.options.limits;
        for member in self.instances.iter().filter(|member| request.may_use(member)) {
            let request = request.at(member, &replicas, now);
            let has_probe = member.has_probe();
            let is_untested = !has_probe
                && replicas.tenant_failures.failed_only_for_another(member.index(), &request.call.tenant);
            let breaker = replicas.breaker(member.index())?;
            if is_untested {
                // Another tenant's requests may have caused the failures, so this call probes at once.
                breaker.request_probe(now);
            }
            if breaker.is_open_for_slowness()
                && member.availability(limits, request, now) == Ok(Some(Availability::Free))
            {
                slow = Some(member.index());
                if has_probe {
                    continue;
                }
            }
            let ejected =
                breaker.blocks_until(now).or_else(|| breaker.is_latched().then(|| now + LATCHED_RETRY_AFTER));
            let availability = match ejected {
                Some(until) => Ok(Some(Availability::Ejected { until })),
                None => member.availability(limits, request, now),
            };
            let is_silent = self.instances.len() > 1 && member.is_silent(request.call, now);
            has_full |= !is_silent && matches!(availability, Ok(Some(Availability::Full { .. })));
            match availability {
                Ok(Some(Availability::Free)) if is_silent => silent.push(member),
                Ok(Some(Availability::Free)) if breaker.tripped().is_some() => {
                    due = due.into_iter().chain([member]).min_by_key(|due| due.spec.policy.standby);
                }
                Ok(Some(Availability::Free)) => free.push(member.index()),
                Ok(availability) => best = best.into_iter().chain(availability).reduce(Availability::best),
                Err(block) => blocked = Some(blocked.map_or(block, |first| first.min(block))),
            }
        }
        let has_other = has_full || !free.is_empty() || slow.is_some();
        for member in silent.into_iter().filter(|_| !has_other) {
            if replicas.breaker(member.index())?.tripped().is_none() {
                free.push(member.index());
            } else {
                due.get_or_insert(member);
            }
        }
        let random = u64::from(rotation) << 32 | jitter(now + Duration::from_nanos(rotation.into())) >> 32;
        // Looked up and recorded under the balancer's lock, so that concurrent calls with one prefix see each other.
        let chain = request.call.prompt_chain();
        let scope = (request.call.serve_at == ServeAt::Replicas && !chain.is_empty() && !free.is_empty())
            .then(|| {
                AffinityId::replicas(&request.call.model).with_adapter(request.call.wildcard_match.as_deref())
            });
        let matches =
            scope.map_or_else(PrefixMatches::default, |scope| shared.prefixes.lookup(scope, &chain, now));
        // An ejected standby is tested by a client's call only if nothing else can take it.
        let ticket = match due.filter(|due| !due.spec.policy.standby || free.is_empty()) {
            Some(due) => replicas.probe(due.index(), request.call.input, now),
            None => {
                replicas.acquire(request.call.input, &matches, |index| free.contains(&index), now, random)
            }
        };
        let slow = slow.filter(|_| !matches!(best, Some(Availability::Full { .. })));
        let Some(ticket) = ticket.or_else(|| replicas.acquire_at(slow?, request.call.input, now)) else {
            let limited = blocked.filter(|block| block.reason == KeyBlockReason::RateLimited);
            return Some(match best {
                Some(Availability::Full { until }) => SlotResult::Full { until },
                Some(Availability::Ejected { until }) => {
                    limited.map_or(SlotResult::Ejected(until), SlotResult::KeysBlocked)
                }
                Some(Availability::Free) | None => blocked.map_or(SlotResult::None, SlotResult::KeysBlocked),
            });
        };
        let instance = self.instances.iter().find(|member| member.index() == ticket.replica())?;
        if let Some(scope) = scope {
            shared.prefixes.record(scope, ticket.id(), &chain, now);
        }
        shared.prefixes.load_changed(&ticket);
        let request = request.at(instance, &replicas, now);
        let chosen = ChosenSeat { replicas: &mut replicas, replica_ticket: ticket };
        InstancePermit::acquire(instance, chosen, &self.queue, shared, now, request).map(SlotResult::Acquired)
    }
}

pub(super) fn options(serving: &ServingPolicy) -> BreakerOptions {
    BreakerOptions {
        slow: Duration::from_millis(serving.slow_ms.into()),
        latch_after: serving.latch_after_s.map(|seconds| Duration::from_secs(seconds.into())),
    }
}
