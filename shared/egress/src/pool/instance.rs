//! One instance of a model at run time: its state under `upstream`'s rules, its kept connections, and the guard that
//! gives a call's place back.

use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name, TenantName, Usage};
use http::HeaderMap;
use runtime::{ByteStream, Host, Lock};
use schema::SchemaValidator;
use upstream::{
    Availability, BreakerOutcome, HealthSignal, InstanceTicket, KeyAvailability, KeyBlock, ModelSpeed,
    ProviderQuota, ReplicaBalancer, ReplicaTicket, ServerLoad, TripReason, UpstreamFault,
};
use wire::catalog::Transport;

use crate::pool::EgressState;
use crate::pool::health::HealthCheckTasks;
use crate::pool::provider::{KeyPermit, ProviderAccount};
use crate::pool::waiting::{SlotQueue, SlotRequest};
use crate::transport::connection::UpstreamConnection;
use crate::{Credential, Origin, Upstream, UpstreamTls};

/// After a failed dial ahead of need, the next waits this long.
const PREWARM_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Bound of a dial ahead of need.
const PREWARM_TIMEOUT: Duration = Duration::from_secs(2);

/// One instance.
#[derive(Debug)]
pub(crate) struct UpstreamInstance {
    pub(crate) spec: Upstream,
    pub(crate) validators: SchemaValidators,
    /// Whose keys its calls are made with, if it has any.
    account: Option<Arc<ProviderAccount>>,
    /// Shared with the instance as it was before a change of its configuration: calls begun then still count.
    runtime: Arc<InstanceRuntime>,
}

/// Of the JSON Schemas that its model declares; central takes none that does not compile.
#[derive(Debug)]
pub(crate) struct SchemaValidators {
    pub(crate) request: Option<SchemaValidator>,
    pub(crate) response: Option<SchemaValidator>,
}

impl SchemaValidators {
    fn of(spec: &Upstream) -> Self {
        let [request, response] = [&spec.schema.request, &spec.schema.response]
            .map(|text| SchemaValidator::new(text.as_ref()?).ok());
        Self { request, response }
    }
}

#[derive(Debug)]
struct InstanceRuntime {
    state: Lock<upstream::InstanceLimiter>,
    pool: Lock<ConnectionPool>,
    replicas: Arc<Lock<ReplicaBalancer>>,
    /// Its number among those.
    index: usize,
    health_checks: Lock<HealthCheckTasks>,
}

/// Connections at rest, the one used last at the end.
#[derive(Default)]
struct ConnectionPool {
    idle: Vec<UpstreamConnection>,
    /// A dial ahead of need is under way, or failed a moment ago.
    not_before: Mono,
    /// When a reused connection last closed under a request.
    stale_at: Option<Mono>,
}

impl std::fmt::Debug for ConnectionPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Kept({})", self.idle.len())
    }
}

/// How connections are kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeepAliveOptions {
    /// Patience with an idle connection whose peer announced none.
    pub(crate) idle_timeout: Duration,
    /// Most idle connections.
    pub(crate) max_idle: usize,
    /// Idle connections held ready.
    pub(crate) min_idle: usize,
}

impl UpstreamInstance {
    pub(crate) fn new(
        spec: Upstream,
        account: Option<Arc<ProviderAccount>>,
        replicas: Arc<Lock<ReplicaBalancer>>,
        index: usize,
    ) -> Self {
        let state = Lock::new(upstream::InstanceLimiter::new(&spec.limits));
        Self {
            validators: SchemaValidators::of(&spec),
            spec,
            account,
            runtime: Arc::new(InstanceRuntime {
                state,
                pool: Lock::default(),
                replicas,
                index,
                health_checks: Lock::default(),
            }),
        }
    }

    /// Whether calls under `spec` may go on over this instance's connections and state.
    pub(crate) fn is_same(&self, spec: &Upstream) -> bool {
        self.spec == *spec
    }

    /// The instance under a new `spec` for the same server: its state goes on, its connections too.
    pub(crate) fn with_spec(&self, spec: Upstream, account: Option<Arc<ProviderAccount>>, now: Mono) -> Self {
        self.runtime.state.lock().set_limits(&spec.limits, now);
        Self { validators: SchemaValidators::of(&spec), spec, account, runtime: Arc::clone(&self.runtime) }
    }

    /// Whether `spec` is for the same server.
    pub(crate) fn is_at(&self, origin: &Origin) -> bool {
        self.spec.origin == *origin
    }

    /// What it can do for a call; `None`: nothing, with any key that did not fail it.
    ///
    /// # Errors
    /// [`Blocked`]: its provider keeps every key away.
    pub(crate) fn availability(
        &self,
        request: SlotRequest<'_>,
        now: Mono,
    ) -> Result<Option<Availability>, KeyBlock> {
        let offer = self.runtime.state.lock().availability(request.call.tokens, now);
        let (Some(account), Availability::Free) = (&self.account, offer) else {
            return Ok(Some(offer));
        };
        match account.availability(request.key_request(), request.tried.keys_of(&self.spec.name), now) {
            KeyAvailability::Free => Ok(Some(offer)),
            KeyAvailability::Full { until } => Ok(Some(Availability::Full { until })),
            KeyAvailability::Blocked(barred) => Err(barred),
            KeyAvailability::None => Ok(None),
        }
    }

    pub(crate) fn is_in_service(&self) -> bool {
        self.runtime
            .replicas
            .lock()
            .breaker(self.index())
            .is_some_and(|breaker| breaker.tripped().is_none() && !breaker.is_latched())
    }

    pub(crate) fn index(&self) -> usize {
        self.runtime.index
    }

    pub(crate) fn health_checks(&self) -> &Lock<HealthCheckTasks> {
        &self.runtime.health_checks
    }

    pub(crate) fn report_load(&self, server_load: ServerLoad, now: Mono) {
        self.runtime.replicas.lock().report_load(self.index(), server_load, now);
    }

    /// It is configured no more.
    pub(crate) fn retire(&self) {
        self.runtime.replicas.lock().remove(self.index());
        let ended = std::mem::take(&mut *self.runtime.health_checks.lock());
        drop(ended);
    }

    /// What its limits and keys give a call.
    fn admit(&self, request: SlotRequest<'_>, now: Mono) -> Option<(InstanceTicket, Option<KeyPermit>)> {
        let mut ticket = self.runtime.state.lock().acquire(request.call.tokens, now)?;
        let Some(account) = &self.account else { return Some((ticket, None)) };
        let key =
            account.acquire(request.key_request(), request.tried.keys_of(&self.spec.name), now, jitter(now));
        if key.is_none() {
            let mut state = self.runtime.state.lock();
            state.settle(&mut ticket, 0);
            state.end(HealthSignal::Unknown, now);
        }
        Some((ticket, Some(key?)))
    }

    pub(crate) fn outstanding(&self) -> u32 {
        self.runtime.state.lock().outstanding()
    }

    pub(crate) fn idle(&self) -> usize {
        self.runtime.pool.lock().idle.len()
    }

    /// A kept connection that its peer has not closed. The most recently used first, so that the others may age.
    pub(crate) fn reuse(&self, now: Mono, keep_alive: KeepAliveOptions) -> Option<UpstreamConnection> {
        let mut pool = self.runtime.pool.lock();
        while let Some(mut connection) = pool.idle.pop() {
            if connection.is_usable(now, keep_alive.idle_timeout) {
                if let Some(shared) = connection.share() {
                    pool.idle.push(shared);
                }
                return Some(connection);
            }
        }
        None
    }

    /// Records that a reused connection closed under a request.
    pub(crate) fn note_stale_connection(&self, now: Mono) {
        self.runtime.pool.lock().stale_at = Some(now);
    }

    /// Whether that happened so recently that a retry should dial: the other idle connections may be closing too.
    pub(crate) fn had_stale_connection(&self, now: Mono) -> bool {
        /// Longer than a retry's back-off and the round trip to its edge.
        const RECENT: Duration = Duration::from_secs(3);
        self.runtime.pool.lock().stale_at.is_some_and(|at| now.since(at) < RECENT)
    }

    /// Takes back a connection whose answer was read to its end.
    pub(crate) fn return_connection(
        &self,
        mut connection: UpstreamConnection,
        now: Mono,
        keep_alive: KeepAliveOptions,
    ) {
        // A shared one never left.
        if connection.is_shared() || !connection.release(now) {
            return;
        }
        let mut pool = self.runtime.pool.lock();
        if pool.idle.len() < keep_alive.max_idle {
            pool.idle.push(connection);
        }
    }

    /// Lets other calls share a new connection, where its protocol can.
    pub(crate) fn offer_shared(&self, connection: &UpstreamConnection) {
        if let Some(shared) = connection.share() {
            self.runtime.pool.lock().idle.push(shared);
        }
    }

    /// Closes kept connections that ended or aged; true when another should be dialled ahead of need.
    pub(crate) fn sweep(&self, now: Mono, keep_alive: KeepAliveOptions) -> bool {
        let healthy = self.is_in_service();
        let mut pool = self.runtime.pool.lock();
        pool.idle.retain_mut(|connection| connection.is_usable(now, keep_alive.idle_timeout));
        let needs_prewarm = healthy
            && self.spec.origin.transport().is_pooled()
            && pool.idle.len() < keep_alive.min_idle
            && now >= pool.not_before;
        if needs_prewarm {
            pool.not_before = now + PREWARM_TIMEOUT + PREWARM_RETRY_DELAY;
        }
        needs_prewarm
    }

    /// Dials ahead of need.
    pub(crate) async fn prewarm(&self, host: &Host, tls: Option<&UpstreamTls>) {
        match self.dial(host, tls, PREWARM_TIMEOUT).await {
            Ok(mut connection) => {
                let now = host.now();
                connection.mark_idle(now);
                let mut pool = self.runtime.pool.lock();
                pool.idle.insert(0, connection);
                pool.not_before = now;
            }
            Err(_fault) => {
                tracing::debug!(upstream = %self.spec.name, model = %self.spec.model, "cannot connect ahead of need");
                self.runtime.pool.lock().not_before = host.now() + PREWARM_RETRY_DELAY;
            }
        }
    }

    /// A new connection, within `limit`.
    pub(crate) async fn dial(
        &self,
        host: &Host,
        tls: Option<&UpstreamTls>,
        limit: Duration,
    ) -> Result<UpstreamConnection, UpstreamFault> {
        let dial = async {
            let (stream, h2) = self.connect(host, tls).await?;
            UpstreamConnection::open(host, stream, h2 || self.spec.origin.transport() == Transport::Grpc)
                .await
        };
        host.timeout(limit, dial).await.unwrap_or(Err(UpstreamFault::Connect))
    }

    /// A new byte stream, and whether TLS agreed on HTTP/2.
    pub(crate) async fn connect(
        &self,
        host: &Host,
        tls: Option<&UpstreamTls>,
    ) -> Result<(ByteStream, bool), UpstreamFault> {
        let origin = &self.spec.origin;
        let stream = host.connect(origin.host(), origin.port()).await.map_err(|error| {
            tracing::debug!(upstream = %self.spec.name, %error, "cannot connect");
            UpstreamFault::Connect
        })?;
        if !origin.is_tls() {
            return Ok((stream, false));
        }
        tls.ok_or(UpstreamFault::Connect)?.handshake(stream, origin.host()).await.map_err(|error| {
            tracing::debug!(upstream = %self.spec.name, %error, "cannot secure the connection");
            UpstreamFault::Connect
        })
    }
}

/// A call's place at an instance. Dropping it gives the place back; unless told otherwise it says nothing about the
/// instance, as when the caller left.
#[derive(Debug)]
pub(crate) struct InstancePermit {
    instance: Arc<UpstreamInstance>,
    queue: Arc<SlotQueue>,
    shared: Arc<EgressState>,
    ticket: InstanceTicket,
    key: Option<KeyPermit>,
    health: HealthSignal,
    /// Until it is dropped.
    replica_ticket: Option<ReplicaTicket>,
    started: Mono,
    is_prompt: bool,
    is_probe: bool,
    tenant: TenantName,
    /// Whether the server may have seen it.
    is_sent: bool,
    /// Whether its breaker has heard of an answer.
    has_response: bool,
    /// When the first token of a whole answer was written, as far as that can be told.
    first_token: Duration,
}

/// A seat at the chosen instance, with the replica set that takes it back if the instance refuses the call.
pub(crate) struct ChosenSeat<'a> {
    pub(crate) replicas: &'a mut ReplicaBalancer,
    pub(crate) replica_ticket: ReplicaTicket,
}

impl InstancePermit {
    /// Takes a place; `None` when the offer changed since it was made.
    pub(crate) fn acquire(
        instance: &Arc<UpstreamInstance>,
        ChosenSeat { replicas, mut replica_ticket }: ChosenSeat<'_>,
        queue: &Arc<SlotQueue>,
        shared: &Arc<EgressState>,
        now: Mono,
        request: SlotRequest<'_>,
    ) -> Option<Self> {
        let Some((ticket, key)) = instance.admit(request, now) else {
            replicas.end(replica_ticket);
            return None;
        };
        let is_prompt = request.call.responds_early();
        if !is_prompt {
            replicas.mark_non_streaming(&mut replica_ticket, now);
        }
        let (instance, queue, shared) = (Arc::clone(instance), Arc::clone(queue), Arc::clone(shared));
        Some(Self {
            instance,
            queue,
            shared,
            ticket,
            key,
            health: HealthSignal::Unknown,
            replica_ticket: Some(replica_ticket),
            started: now,
            is_prompt,
            is_probe: false,
            tenant: request.call.tenant.clone(),
            is_sent: false,
            has_response: false,
            first_token: Duration::ZERO,
        })
    }

    /// The call is our own. A server that finds fault with it is alive all the same.
    pub(crate) const fn mark_probe(&mut self) {
        self.is_probe = true;
    }

    /// The server may have seen the call: what goes wrong from here on may be the call's doing.
    pub(crate) const fn mark_sent(&mut self) {
        self.is_sent = true;
    }

    fn success_outcome(&self, now: Mono) -> BreakerOutcome {
        BreakerOutcome::Responded(match (self.is_probe, self.is_prompt) {
            (true, _) => Duration::ZERO,
            (false, true) => now.since(self.started),
            (false, false) => self.first_token,
        })
    }

    fn outcome(&self, health: HealthSignal, now: Mono) -> Option<BreakerOutcome> {
        match health {
            HealthSignal::Good => (!self.has_response).then(|| self.success_outcome(now)),
            HealthSignal::Overloaded(_) | HealthSignal::RateLimited(Some(_)) => {
                Some(BreakerOutcome::Responded(Duration::ZERO))
            }
            HealthSignal::Unknown | HealthSignal::ModelMissing | HealthSignal::RateLimited(None) => {
                self.is_probe.then(|| self.success_outcome(now))
            }
            HealthSignal::TimedOut => Some(BreakerOutcome::TimedOut),
            HealthSignal::Failed
            | HealthSignal::AuthRejected
            | HealthSignal::ModelForbidden
            | HealthSignal::Broken => Some(BreakerOutcome::Failed),
        }
    }

    /// Where a probe can settle it, one is asked for: about errors that only one tenant gets, and about calls that were left waiting.
    fn filter_outcome(
        &self,
        outcome: Option<BreakerOutcome>,
        replicas: &mut ReplicaBalancer,
        now: Mono,
    ) -> Option<BreakerOutcome> {
        let (spec, index) = (&self.instance.spec, self.instance.index());
        let was_abandoned =
            !self.has_response && now >= self.started + Duration::from_millis(spec.serving.slow_ms.into());
        match outcome {
            _ if spec.probe.is_none() => {}
            Some(BreakerOutcome::Failed | BreakerOutcome::TimedOut) if self.is_sent => {
                if !replicas.tenant_failures.record_failure(index, &self.tenant, now) && !self.is_probe {
                    replicas.breaker(index)?.mark_suspect(now);
                    return None;
                }
            }
            None if was_abandoned => {
                return replicas.breaker(index)?.mark_suspect(now).then_some(BreakerOutcome::TimedOut);
            }
            _ if self.health == HealthSignal::Good && !self.is_probe => {
                replicas.tenant_failures.served(&self.tenant, now);
            }
            Some(_) | None => {}
        }
        outcome
    }

    /// Tells the breaker how the call ended, and gives the seat back.
    fn release_replica(&mut self, health: HealthSignal, now: Mono) -> Option<()> {
        let mut replica_ticket = self.replica_ticket.take()?;
        let mut replicas = self.instance.runtime.replicas.lock();
        let outcome = self.filter_outcome(self.outcome(health, now), &mut replicas, now);
        // Errors may repeat a caller's words, so those alone do not take the last replica from others.
        let is_broken = health == HealthSignal::Broken
            && (replicas.has_alternative(now) || !replicas.tenant_failures.serves_others(&self.tenant, now));
        let breaker = replicas.breaker(replica_ticket.replica())?;
        let was_in_service = breaker.tripped().is_none();
        match outcome {
            Some(_) if is_broken && was_in_service => breaker.open(TripReason::Broken, now, jitter(now)),
            Some(outcome) => replicas.record(&mut replica_ticket, outcome, now, jitter(now)),
            None => breaker.abandon(replica_ticket.generation(), now),
        }
        replicas.end(replica_ticket);
        let why = replicas.breaker(self.instance.index())?.tripped().filter(|_| was_in_service)?.as_str();
        drop(replicas);
        tracing::warn!(upstream = %self.instance.spec.name, model = %self.instance.spec.model, why, "instance is out");
        Some(())
    }

    pub(crate) const fn instance(&self) -> &Arc<UpstreamInstance> {
        &self.instance
    }

    /// The name of the key that the call is made with.
    pub(crate) fn key(&self) -> Option<&Name> {
        self.key.as_ref().map(KeyPermit::name)
    }

    /// What makes the call known to its upstream.
    pub(crate) fn credential(&self) -> Option<&Credential> {
        self.key.as_ref().map(KeyPermit::credential).or(self.instance.spec.credential.as_ref())
    }

    /// The head of an answer is here: its headers may tell the server's load, and what is left of the key's limits.
    pub(crate) fn observe_headers(&mut self, headers: &mut HeaderMap) {
        if let Some(load) = headers.remove("endpoint-load-metrics") {
            self.instance.report_load(
                ServerLoad::from_orca(load.to_str().unwrap_or_default()),
                self.shared.host.now(),
            );
        }
        if let Some(key) = &self.key {
            let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
            let host = &self.shared.host;
            key.update_quota(&ProviderQuota::read(text, host.wall()), host.now(), &self.shared.options.keys);
        }
    }

    /// An answer begins: the instance is healthy, whatever becomes of the answer's rest.
    pub(crate) fn record_response(&mut self, now: Mono) {
        let outcome = self.success_outcome(now);
        if let Some(replica_ticket) = &mut self.replica_ticket {
            self.instance.runtime.replicas.lock().record(replica_ticket, outcome, now, jitter(now));
        }
        self.has_response = true;
        if let Some(key) = &self.key {
            key.record_response();
        }
    }

    /// What the call used, where that is known: what it was thought to use at most counts until then.
    pub(crate) fn settle(&mut self, usage: Option<Usage>) {
        let elapsed = self.shared.host.now().since(self.started);
        self.first_token = ModelSpeed::from_measured(self.instance.spec.serving.speed)
            .estimate_first_token(elapsed, usage.as_ref());
        if let Some(usage) = usage {
            let tokens = usage.input.saturating_add(usage.output);
            self.instance.runtime.state.lock().settle(&mut self.ticket, tokens.0);
            if let Some(key) = &mut self.key {
                key.settle(usage);
            }
        }
    }

    /// What the call's end says about the instance, or about the key.
    pub(crate) const fn set_health(&mut self, health: HealthSignal) {
        self.health = health;
    }
}

impl Drop for InstancePermit {
    fn drop(&mut self) {
        let now = self.shared.host.now();
        let is_key_failure = self.key.is_some() && self.health.is_key_specific();
        let health = if is_key_failure { HealthSignal::Unknown } else { self.health };
        self.release_replica(health, now);
        self.instance.runtime.state.lock().end(health, now);
        match &self.key {
            None => self.shared.dispatch_queue(&self.queue),
            Some(key) => {
                key.end(self.health, now, jitter(now), &self.shared.options.keys);
                key.account().queues().iter().for_each(|queue| self.shared.dispatch_queue(queue));
            }
        }
    }
}

/// A number to spread waits with; the low digits of a nanosecond clock serve (splitmix64).
pub(crate) const fn jitter(now: Mono) -> u64 {
    let mixed = now.as_nanos().wrapping_add(0x9E37_79B9_7F4A_7C15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}

/// What an operator may know of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceStatus {
    /// Its model.
    pub model: base::ModelName,
    /// Its name.
    pub name: Name,
    /// Whether calls are given to it.
    pub serving: bool,
    /// Calls it serves.
    pub outstanding: u32,
    /// Connections at rest.
    pub idle: usize,
}
