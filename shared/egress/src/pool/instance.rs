//! Runtime state of one upstream instance: its limits, connections and health checks.

mod permit;

use std::sync::Arc;

use base::Mono;
use runtime::Lock;
use upstream::{
    Availability, HealthSignal, InstanceTicket, KeyAvailability, KeyBlock, KeyBlockReason, ReplicaBalancer,
    ServerLoad,
};

use crate::call::prepared::PreparedHead;
use crate::pool::adapters::{self, AdapterState};
use crate::pool::connections::ConnectionPool;
use crate::pool::health::HealthCheckTasks;
use crate::pool::provider::{KeyPermit, ProviderAccount};
use crate::pool::server::ServerFacts;
use crate::pool::shares::InstanceShares;
use crate::pool::silence::ReplicaSilence;
use crate::pool::validators::SchemaValidators;
use crate::pool::waiting::SlotRequest;
use crate::{Origin, SharedLimits, Upstream};
pub(crate) use permit::{ChosenSeat, InstancePermit};

/// One server of one model.
#[derive(Debug)]
pub(crate) struct UpstreamInstance {
    pub(crate) spec: Upstream,
    /// The model whose health, pauses and quotas it tracks: for one name of a wildcard, that name.
    pub(crate) model: base::ModelName,
    pub(crate) validators: SchemaValidators,
    pub(crate) prepared: PreparedHead,
    shares: InstanceShares,
    /// The provider account, if the instance uses keys.
    account: Option<Arc<ProviderAccount>>,
    /// Survives configuration changes, so that calls that started earlier still count.
    runtime: Arc<InstanceRuntime>,
}

/// The mutable state of one upstream instance: its limiter, connections and health checks.
#[derive(Debug)]
struct InstanceRuntime {
    state: Lock<upstream::InstanceLimiter>,
    /// Shared by all instances at the same server.
    pool: Arc<Lock<ConnectionPool>>,
    replicas: Arc<Lock<ReplicaBalancer>>,
    /// The instance's index in `replicas`.
    index: usize,
    health_checks: Lock<HealthCheckTasks>,
    server: Lock<ServerFacts>,
    silence: ReplicaSilence,
}

impl UpstreamInstance {
    pub(crate) fn new(
        spec: Upstream,
        account: Option<Arc<ProviderAccount>>,
        pool: Arc<Lock<ConnectionPool>>,
        replicas: Arc<Lock<ReplicaBalancer>>,
        index: usize,
    ) -> Self {
        let state = Lock::new(upstream::InstanceLimiter::new(&spec.limits));
        Self {
            model: spec.model.clone(),
            validators: SchemaValidators::of(&spec),
            prepared: PreparedHead::default(),
            shares: InstanceShares::of(&spec),
            spec,
            account,
            runtime: Arc::new(InstanceRuntime {
                state,
                pool,
                replicas,
                index,
                health_checks: Lock::default(),
                server: Lock::default(),
                silence: ReplicaSilence::default(),
            }),
        }
    }

    /// A wildcard's provider as the instance of one model. It shares the keys and the connections.
    pub(super) fn for_model(
        &self,
        model: base::ModelName,
        replicas: Arc<Lock<ReplicaBalancer>>,
        index: usize,
    ) -> Self {
        let pool = Arc::clone(&self.runtime.pool);
        Self { model, ..Self::new(self.spec.clone(), self.account.clone(), pool, replicas, index) }
    }

    /// Whether `spec` is unchanged, so that the instance can be kept as it is.
    pub(crate) fn is_same(&self, spec: &Upstream) -> bool {
        self.spec == *spec
    }

    /// Returns the instance with a new `spec` for the same server. State and connections carry over.
    pub(crate) fn with_spec(&self, spec: Upstream, account: Option<Arc<ProviderAccount>>, now: Mono) -> Self {
        self.runtime.state.lock().set_limits(&spec.limits, now);
        self.runtime.health_checks.lock().reconfigure(&self.spec, &spec);
        Self {
            model: spec.model.clone(),
            validators: SchemaValidators::of(&spec),
            prepared: PreparedHead::default(),
            shares: InstanceShares::of(&spec),
            spec,
            account,
            runtime: Arc::clone(&self.runtime),
        }
    }

    /// Whether the instance has this origin.
    pub(crate) fn is_at(&self, origin: &Origin) -> bool {
        self.spec.origin == *origin
    }

    /// Returns whether the instance can serve a call now, or `None` if the call has already failed with every key, or
    /// its adapter failed to load.
    ///
    /// # Errors
    /// [`KeyBlock`] if every key is rate-limited or suspended, or the server itself asked for a pause.
    pub(crate) fn availability(
        &self,
        limits: &SharedLimits,
        request: SlotRequest<'_>,
        now: Mono,
    ) -> Result<Option<Availability>, KeyBlock> {
        match adapters::requested(request.call).map(|name| self.adapter_state(name)) {
            None | Some(Some(AdapterState::Loaded)) => {}
            Some(Some(AdapterState::Loading)) => return Ok(Some(Availability::Full { until: None })),
            Some(Some(AdapterState::Failed { .. }) | None) => return Ok(None),
        }
        let state = self.runtime.state.lock();
        if let Some(until) = state.rate_limited_until(request.call.input, now) {
            return Err(KeyBlock { until, reason: KeyBlockReason::RateLimited });
        }
        let offer = match request.call.stream && !state.admits_stream() {
            true => Availability::Full { until: None },
            false if !request.call.takes_slot() => Availability::Free,
            false => state.availability(request.call.tokens, now),
        };
        drop(state);
        let offer = if offer == Availability::Free {
            request.full.unwrap_or_else(|| self.shares.availability(limits, request, now))
        } else {
            offer
        };
        let (Some(account), Availability::Free) = (&self.account, offer) else {
            return Ok(Some(offer));
        };
        let (excluded, full) =
            self.shares.excluded_keys(limits, request, request.tried.keys_of(&self.spec.name), now);
        match account.availability(request.key_request(&self.model), &excluded, now) {
            KeyAvailability::Free => Ok(Some(offer)),
            KeyAvailability::Full { until } => {
                Ok(Some(full.into_iter().fold(Availability::Full { until }, Availability::best)))
            }
            KeyAvailability::Blocked(barred) if full.is_none() => Err(barred),
            KeyAvailability::Blocked(_) | KeyAvailability::None => Ok(full),
        }
    }

    /// When the configured rates of the instance and its keys admit the call, or `None` if they do now.
    pub(crate) fn over_rate_until(
        &self,
        limits: &SharedLimits,
        request: SlotRequest<'_>,
        now: Mono,
    ) -> Option<Mono> {
        let own = self.runtime.state.lock().over_rate_until(request.call.tokens, now);
        let shared = self.shares.over_rate_until(limits, request, self.spec.keys.len(), now);
        own.max(shared).max(
            self.account
                .as_ref()
                .and_then(|account| account.over_rate_until(request.key_request(&self.model), now)),
        )
    }

    pub(crate) fn is_in_service(&self) -> bool {
        self.runtime.replicas.lock().breaker(self.index()).is_some_and(|breaker| breaker.is_closed())
    }

    pub(crate) fn index(&self) -> usize {
        self.runtime.index
    }

    pub(crate) fn health_checks(&self) -> &Lock<HealthCheckTasks> {
        &self.runtime.health_checks
    }

    pub(super) fn server(&self) -> &Lock<ServerFacts> {
        &self.runtime.server
    }

    pub(super) fn silence(&self) -> &ReplicaSilence {
        &self.runtime.silence
    }

    pub(super) fn balancer(&self) -> &Lock<ReplicaBalancer> {
        &self.runtime.replicas
    }

    pub(crate) fn report_load(&self, server_load: ServerLoad, now: Mono) {
        self.runtime.replicas.lock().report_load(self.index(), server_load, now);
    }

    /// Takes the instance out of service after its removal from the configuration.
    pub(crate) fn retire(&self) {
        self.runtime.replicas.lock().remove(self.index());
        let ended = std::mem::take(&mut *self.runtime.health_checks.lock());
        drop(ended);
    }

    /// Acquires a slot under the instance's limits, and a key if it uses keys.
    fn admit(
        &self,
        limits: &SharedLimits,
        request: SlotRequest<'_>,
        now: Mono,
    ) -> Option<(Option<InstanceTicket>, Option<KeyPermit>)> {
        let mut state = self.runtime.state.lock();
        let mut ticket =
            if request.call.takes_slot() { Some(state.acquire(request.call.tokens, now)?) } else { None };
        if let Some(ticket) = ticket.as_mut().filter(|_| request.call.stream) {
            state.begin_stream(ticket);
        }
        drop(state);
        let Some(account) = &self.account else { return Some((ticket, None)) };
        let (excluded, _full) =
            self.shares.excluded_keys(limits, request, request.tried.keys_of(&self.spec.name), now);
        let key = account.acquire(request.key_request(&self.model), &excluded, now);
        if let Some(ticket) = ticket.as_mut().filter(|_| key.is_none()) {
            let mut state = self.runtime.state.lock();
            state.refund(ticket);
            state.end_stream(ticket);
            state.end(HealthSignal::Unknown, request.call.input, now);
        }
        Some((ticket, Some(key?)))
    }

    pub(super) fn connections(&self) -> &Arc<Lock<ConnectionPool>> {
        &self.runtime.pool
    }

    pub(crate) fn outstanding(&self) -> u32 {
        self.runtime.state.lock().outstanding()
    }
}

/// Derives a pseudo-random number for jitter from the nanosecond clock (splitmix64).
pub(crate) const fn jitter(now: Mono) -> u64 {
    let mixed = now.as_nanos().wrapping_add(0x9E37_79B9_7F4A_7C15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}
