//! The permit that releases a call's slot at an instance and feeds the circuit breaker.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Mono, Name, Priority, RequestId, ServiceTier, TenantName, Tokens, Usage};
use http::HeaderMap;
use upstream::{
    BreakerOutcome, FailureVerdict, HealthSignal, InstanceTicket, ModelSpeed, ProviderQuota, QueuePlace,
    ReplicaBalancer, ReplicaTicket, ServerLoad, TripReason,
};
use wire::call::ServeAt;

use super::{UpstreamInstance, jitter};
use crate::call::headers;
use crate::credential::client;
use crate::pool::EgressState;
use crate::pool::provider::KeyPermit;
use crate::pool::waiting::{SlotQueue, SlotRequest};
use crate::pool::wildcards::MatchedName;
use crate::{Credential, SharePermit};

/// A call's slot on an instance, released on drop. Unless `set_health` was called, as after a client disconnect, the
/// call does not affect the instance's health.
#[derive(Debug)]
pub(crate) struct InstancePermit {
    instance: Arc<UpstreamInstance>,
    queue: Arc<SlotQueue>,
    shared: Arc<EgressState>,
    /// `None` if the call is exempt from the instance's limits.
    ticket: Option<InstanceTicket>,
    key: Option<KeyPermit>,
    client_credential: Option<Credential>,
    /// Set if other nodes share the limits of the instance or the key.
    share: Option<Box<SharePermit>>,
    health: HealthSignal,
    /// `Some` until drop.
    replica_ticket: Option<ReplicaTicket>,
    /// Set at a replica whose limit is learned, with whether a probe should follow the call.
    place: Option<(QueuePlace, bool)>,
    started: Mono,
    input: Tokens,
    is_prompt: bool,
    is_probe: bool,
    /// Whether the call's duration says nothing about the model's speed.
    only_tokenizes: bool,
    /// Whether it is a probe that may wait behind clients' calls, so that its timeout is no failure.
    may_queue: bool,
    /// Whether the answer is compared with those of other replicas.
    watches_output: bool,
    /// Whether such an answer had no output, once it is complete.
    is_empty: Option<bool>,
    /// Verification provokes errors, so only its successes count as evidence.
    is_verification: bool,
    tenant: TenantName,
    priority: Priority,
    request: RequestId,
    /// The tier of a batch's line.
    batch_line: Option<ServiceTier>,
    /// Whether the edge has made earlier attempts for the request.
    is_repeat: bool,
    /// Whether a busy server has refused the call before.
    was_refused: bool,
    /// Whether the server may have received the request.
    is_sent: bool,
    /// Whether the response was already recorded in the circuit breaker.
    has_response: bool,
    /// Estimated time to first token of a non-streaming response.
    first_token: Duration,
    /// Set for a call to a wildcard model.
    matched_name: Option<MatchedName>,
}

/// A slot at the chosen instance, with the replica set that takes it back if the instance refuses the call.
pub(crate) struct ChosenSeat<'a> {
    pub(crate) replicas: &'a mut ReplicaBalancer,
    pub(crate) replica_ticket: ReplicaTicket,
}

impl InstancePermit {
    /// Acquires a slot. Returns `None` if availability changed since it was checked.
    pub(crate) fn acquire(
        instance: &Arc<UpstreamInstance>,
        ChosenSeat { replicas, mut replica_ticket }: ChosenSeat<'_>,
        queue: &Arc<SlotQueue>,
        shared: &Arc<EgressState>,
        now: Mono,
        request: SlotRequest<'_>,
    ) -> Option<Box<Self>> {
        let Some((ticket, key)) = instance.admit(&shared.options.limits, request, now) else {
            replicas.end(replica_ticket, now);
            return None;
        };
        let share =
            instance.shares.reserve(&shared.options.limits, request, key.as_ref().map(KeyPermit::name));
        // An adapter's or a wildcard's answers say nothing of the replica's other names.
        let watches_output = request.call.operation.is_capped()
            && request.call.serve_at == ServeAt::Replicas
            && request.call.wildcard_match.is_none()
            && !request.call.is_verification()
            && replicas.in_flight(now).nth(1).is_some();
        let is_prompt = request.call.responds_early();
        if !is_prompt {
            replicas.mark_non_streaming(&mut replica_ticket, now);
        }
        let is_counted = instance.spec.learns_limit() && request.call.key != Name::mesh();
        let place =
            is_counted.then(|| replicas.add_to_flow(&mut replica_ticket, request.flow(), now)).flatten();
        let instance = Arc::clone(instance);
        let queue = Arc::clone(queue);
        let shared = Arc::clone(shared);
        Some(Box::new(Self {
            instance,
            queue,
            shared,
            ticket,
            key,
            client_credential: client::of_call(request.call),
            share,
            health: HealthSignal::Unknown,
            replica_ticket: Some(replica_ticket),
            place,
            started: now,
            input: request.call.input,
            is_prompt,
            is_probe: false,
            only_tokenizes: request.call.only_tokenizes(),
            may_queue: false,
            watches_output,
            is_empty: None,
            is_verification: request.call.is_verification(),
            tenant: request.call.tenant.clone(),
            priority: request.call.priority,
            request: request.call.request,
            batch_line: request.call.batch_line,
            is_repeat: request.call.attempt > 1,
            was_refused: request.tried.refusals > 0,
            is_sent: false,
            has_response: false,
            first_token: Duration::ZERO,
            matched_name: MatchedName::of(request.call),
        }))
    }

    /// Checks the limits that other nodes share, for a call of about `tokens`. If this returns false, drop the permit.
    /// An optional call leaves a busy rate to others.
    pub(crate) async fn confirm(&mut self, tokens: u64, is_optional: bool) -> bool {
        let Some(share) = &mut self.share else { return true };
        let is_admitted = share.is_confirmed() || Box::pin(share.confirm()).await.is_ok();
        if is_admitted && (!is_optional || share.has_spare_requests()) {
            share.settle(tokens);
            return true;
        }
        if let Some(ticket) = &mut self.ticket {
            self.instance.runtime.state.lock().refund(ticket);
        }
        if let Some(key) = self.key.take() {
            let now = self.shared.host.now();
            key.cancel(now, jitter(now));
        }
        self.is_probe = false;
        false
    }

    /// Marks the call as a health check. A server that rejects it as invalid still counts as alive.
    pub(crate) const fn mark_probe(&mut self, may_queue: bool) {
        (self.is_probe, self.may_queue) = (true, may_queue);
    }

    pub(crate) fn queue_place(&self) -> Option<QueuePlace> {
        self.place.as_ref().map(|(place, _needs_probe)| place.clone())
    }

    pub(crate) const fn needs_queue_probe(&self) -> bool {
        matches!(self.place, Some((_, true)))
    }

    pub(crate) const fn watches_output(&self) -> bool {
        self.watches_output
    }

    /// Notes whether the complete answer had output. A probe's one token need not be visible.
    pub(crate) fn set_output(&mut self, has_output: bool, usage: Option<Usage>) {
        let may_be_hidden = self.is_probe && usage.is_none_or(|usage| usage.output.0 > 0);
        self.is_empty = self.watches_output.then_some(!has_output && !may_be_hidden);
    }

    /// Notes that the server may have received the request, so the request itself may be the cause of later failures.
    pub(crate) const fn mark_sent(&mut self) {
        self.is_sent = true;
    }

    /// The `flex` tier is slow, and refuses calls while the standard one serves them.
    fn is_flex(&self) -> bool {
        self.batch_line == Some(ServiceTier::Flex)
    }

    /// Whether the upstream has only slowed a batch down. The batch backs off, so other calls need not.
    fn is_batch_pushback(&self) -> bool {
        let is_unavailable = matches!(
            self.health,
            HealthSignal::Failed | HealthSignal::TimedOut | HealthSignal::Overloaded(_)
        );
        (self.batch_line.is_some() && matches!(self.health, HealthSignal::RateLimited(_)))
            || (self.is_flex() && self.is_sent && is_unavailable)
    }

    fn success_outcome(&self, now: Mono) -> BreakerOutcome {
        BreakerOutcome::Responded(match (self.is_probe || self.is_flex(), self.is_prompt) {
            (true, _) => Duration::ZERO,
            (false, true) => now.since(self.started),
            (false, false) => self.first_token,
        })
    }

    fn outcome(&self, health: HealthSignal, now: Mono) -> Option<BreakerOutcome> {
        match health {
            HealthSignal::Good => (!self.has_response).then(|| self.success_outcome(now)),
            HealthSignal::Overloaded(_)
            | HealthSignal::RateLimited(Some(_))
            | HealthSignal::AccountLimited(Some(_)) => Some(BreakerOutcome::Responded(Duration::ZERO)),
            HealthSignal::ModelMissing => self.is_probe.then_some(BreakerOutcome::Failed),
            HealthSignal::Unknown | HealthSignal::RateLimited(None) => {
                self.is_probe.then(|| self.success_outcome(now))
            }
            HealthSignal::Busy => None,
            HealthSignal::TimedOut => Some(BreakerOutcome::TimedOut),
            HealthSignal::Failed
            | HealthSignal::AuthRejected
            | HealthSignal::AccountLimited(None)
            | HealthSignal::ModelForbidden
            | HealthSignal::Broken => Some(BreakerOutcome::Failed),
        }
    }

    /// Withholds ambiguous outcomes from the circuit breaker: errors that only one request or tenant gets, and slow calls
    /// that their clients abandoned. A health check decides instead, or else another tenant's call.
    fn filter_outcome(
        &self,
        outcome: Option<BreakerOutcome>,
        replicas: &mut ReplicaBalancer,
        now: Mono,
    ) -> Option<BreakerOutcome> {
        let spec = &self.instance.spec;
        let index = self.instance.index();
        let was_abandoned = !self.has_response
            && !self.is_flex()
            && now >= self.started + Duration::from_millis(spec.serving.slow_ms.into());
        // The queue of a full server can hold calls whose clients have left.
        let may_queue = self.may_queue || (self.is_probe && replicas.learned_limit(index, now).is_some());
        let failures = &mut replicas.tenant_failures;
        let has_probe = self.instance.has_probe();
        match outcome {
            Some(BreakerOutcome::TimedOut) if may_queue => return None,
            None if self.health == HealthSignal::Busy => {}
            Some(failure @ (BreakerOutcome::Failed | BreakerOutcome::TimedOut)) => {
                failures.record_witness(index, self.is_sent.then_some(&self.tenant));
                // Without a health check, every further timeout would cost a client its whole wait.
                if !self.is_sent || (failure == BreakerOutcome::TimedOut && !has_probe) {
                    return outcome;
                }
                let is_retry = failures.is_retry(index, self.request) && self.is_repeat;
                let counts = failures.record_failure(index, &self.tenant, now) && !is_retry;
                if !counts && !self.is_probe && (has_probe || replicas.breaker(index)?.tripped().is_none()) {
                    if !is_retry {
                        replicas.mark_suspect(index, now);
                    }
                    return None;
                }
            }
            None if self.health == HealthSignal::ModelMissing && has_probe => {
                replicas.mark_suspect(index, now);
            }
            Some(BreakerOutcome::Responded(_))
                if self.is_probe
                    && self.is_empty == Some(true)
                    && replicas.breaker(index)?.tripped() == Some(TripReason::Empty)
                    && !replicas.occupancy(now).waits.is_empty() =>
            {
                return Some(BreakerOutcome::Failed);
            }
            None if was_abandoned && has_probe && !self.is_verification => {
                return replicas.mark_suspect(index, now).then_some(BreakerOutcome::TimedOut);
            }
            Some(BreakerOutcome::Responded(_))
                if self.is_probe && replicas.breaker(index)?.tripped() == Some(TripReason::Slow) =>
            {
                return Some(BreakerOutcome::Responded(now.since(self.started)));
            }
            _ if self.health == HealthSignal::Good && !self.is_probe => {
                replicas.tenant_failures.served(&self.tenant, now);
                replicas.tenant_failures.clear_witnesses(index);
            }
            Some(_) | None => {}
        }
        outcome
    }

    /// Records the call's outcome in the circuit breaker and releases the replica ticket.
    fn release_replica(&mut self, health: HealthSignal, now: Mono) -> Option<()> {
        let mut replica_ticket = self.replica_ticket.take()?;
        let mut replicas = self.instance.runtime.replicas.lock();
        let outcome = self.filter_outcome(self.outcome(health, now), &mut replicas, now);
        // An error may echo client input, so one error alone must not eject the last replica while it serves other
        // tenants.
        let is_broken = health == HealthSignal::Broken
            && (replicas.has_alternative() || !replicas.tenant_failures.serves_others(&self.tenant, now));
        let breaker = replicas.breaker(replica_ticket.replica())?;
        let was_in_service = breaker.tripped().is_none();
        match outcome {
            Some(_) if is_broken && was_in_service => breaker.open(TripReason::Broken, now, jitter(now)),
            Some(outcome) => replicas.record(&mut replica_ticket, outcome, now, jitter(now)),
            None if breaker.is_current(self.started) => breaker.request_probe(now),
            None => {}
        }
        self.shared.prefixes.load_changed(&replica_ticket);
        replicas.end(replica_ticket, now);
        if let Some(is_empty) = self.is_empty.filter(|_| !self.is_probe) {
            replicas.record_answer(self.instance.index(), &self.tenant, is_empty, now, jitter(now));
        }
        let why = replicas.breaker(self.instance.index())?.tripped().filter(|_| was_in_service)?.as_str();
        drop(replicas);
        tracing::warn!(upstream = %self.instance.spec.name, model = %self.instance.model, why, "circuit breaker opened");
        Some(())
    }

    pub(crate) const fn instance(&self) -> &Arc<UpstreamInstance> {
        &self.instance
    }

    /// The name of the provider key used.
    pub(crate) fn key(&self) -> Option<&Name> {
        self.key.as_ref().map(KeyPermit::name)
    }

    /// The credential to authenticate with: the key's, the client's, or else the replica's.
    pub(crate) fn credential(&self) -> Option<&Credential> {
        self.key.as_ref().map(KeyPermit::credential).or(self.client_credential.as_ref()).or(self
            .instance
            .spec
            .credential
            .as_ref())
    }

    /// Records that the response started. This counts as a success for the circuit breaker.
    pub(crate) fn record_response(&mut self, now: Mono) {
        let outcome = self.success_outcome(now);
        if let Some(replica_ticket) = &mut self.replica_ticket {
            let mut replicas = self.instance.runtime.replicas.lock();
            self.shared.prefixes.load_changed(replica_ticket);
            replicas.record(replica_ticket, outcome, now, jitter(now));
        }
        self.has_response = true;
        if let Some(key) = &self.key {
            key.record_response(now);
        }
    }

    /// Replaces the call's reserved token estimate with its actual usage, if known.
    pub(crate) fn settle(&mut self, usage: Option<Usage>) {
        let now = self.shared.host.now();
        self.learn(usage.as_ref(), now);
        let elapsed = now.since(self.started);
        self.first_token = ModelSpeed::from_measured(self.instance.spec.serving.speed)
            .estimate_first_token(elapsed, usage.as_ref());
        if let Some(usage) = usage {
            if !self.is_probe && !self.only_tokenizes {
                self.instance.time_answer(elapsed, &usage, now);
            }
            let tokens = usage.input.saturating_add(usage.output);
            if let Some(ticket) = &mut self.ticket {
                self.instance.runtime.state.lock().settle(ticket, tokens.0);
            }
            if let Some(key) = &mut self.key {
                key.settle(usage);
            }
            self.share.iter_mut().for_each(|share| share.settle(tokens.0));
        }
    }

    /// Sets the health signal that is recorded for the instance or the key on drop.
    pub(crate) const fn set_health(&mut self, health: HealthSignal) {
        let is_evidence = !self.is_verification || matches!(health, HealthSignal::Good);
        self.health = if is_evidence { health } else { HealthSignal::Unknown };
    }

    /// Reads the server's load and the key's remaining quota from the response headers.
    pub(crate) fn observe_headers(&mut self, headers: &mut HeaderMap) {
        if let Some(load) = headers::text(headers, "endpoint-load-metrics") {
            self.instance.report_load(ServerLoad::from_orca(load), self.shared.host.now());
            headers.remove("endpoint-load-metrics");
        }
        // A provider reports the quota of one model, which says nothing about a wildcard model's other names.
        if let Some(key) = self.key.as_ref().filter(|_| self.matched_name.is_none()) {
            let text = |name| headers::text(headers, name);
            let host = &self.shared.host;
            key.update_quota(&ProviderQuota::read(text, host.wall()), host.now(), &self.shared.options.keys);
        }
    }

    /// Sets the health signal of an error that the server reported. Returns the verdict, whose signal is
    /// [`HealthSignal::Busy`] if the server refused the call because it has too many.
    pub(crate) fn record_error(&mut self, mut verdict: FailureVerdict) -> FailureVerdict {
        if self.client_credential.is_some() {
            verdict = client::blame_client(verdict);
        }
        // TGI and TEI refuse their excess with 429.
        let is_refusal =
            verdict.code == Code::ModelOverloaded || verdict.health == HealthSignal::RateLimited(None);
        let wait = if let HealthSignal::Overloaded(wait) = verdict.health { Some(wait) } else { None };
        if is_refusal
            && !self.has_response
            && self.instance.spec.has_slots()
            && let Some(ticket) = &self.replica_ticket
            && self.instance.balancer().lock().record_refusal(
                ticket,
                wait,
                self.was_refused,
                self.shared.host.now(),
            )
        {
            verdict.health = HealthSignal::Busy;
        }
        self.set_health(verdict.health);
        verdict
    }

    /// Reports a client's call that has succeeded or was given up, unless it has been reported.
    fn learn(&mut self, usage: Option<&Usage>, now: Mono) {
        let is_sample = !self.is_probe
            && !self.only_tokenizes
            && self.is_sent
            && self.instance.spec.at == ServeAt::Replicas;
        let Some(ticket) = self.replica_ticket.as_mut().filter(|ticket| is_sample && !ticket.is_learned())
        else {
            return;
        };
        let mut replicas = self.instance.balancer().lock();
        let is_given_up = matches!(self.health, HealthSignal::Unknown | HealthSignal::TimedOut);
        let is_learned = self.instance.spec.learns_limit();
        if self.health == HealthSignal::Good {
            if let Some(timing) = replicas.learn(ticket, usage, now).filter(|_| is_learned) {
                self.shared.prefixes.share_timing(ticket, timing);
            }
        } else if is_given_up {
            let is_stream = self.has_response || self.ticket.as_ref().is_some_and(InstanceTicket::is_stream);
            replicas.record_abandoned(ticket, is_stream, now);
        }
        let Some(excess) = replicas.excess(ticket, now).filter(|_| is_learned) else { return };
        // The queue's lock comes before the balancer's.
        drop(replicas);
        if is_given_up && !self.has_response {
            self.health = HealthSignal::Busy;
        } else if self.health == HealthSignal::Good {
            self.queue.record_transfer(&self.tenant, self.priority, excess);
        }
    }
}

impl Drop for InstancePermit {
    fn drop(&mut self) {
        let now = self.shared.host.now();
        if self.is_batch_pushback() {
            self.health = HealthSignal::Unknown;
        }
        if let Some(name) = self.matched_name.filter(|_| self.is_sent) {
            self.health = self.shared.served_names.signal(
                name,
                self.health,
                self.instance.model != self.instance.spec.model,
            );
        }
        self.learn(None, now);
        let is_key_failure = self.key.is_some() && self.health.is_key_specific();
        let health = if is_key_failure { HealthSignal::Unknown } else { self.health };
        self.release_replica(health, now);
        if !self.is_probe {
            self.instance.note_call(health, now);
        }
        if let Some(ticket) = &mut self.ticket {
            let mut state = self.instance.runtime.state.lock();
            state.end_stream(ticket);
            state.end(health, self.input, now);
        }
        self.share = None;
        match &self.key {
            None => self.shared.dispatch_queue(&self.queue),
            Some(key) => {
                key.end(self.health, now, jitter(now), &self.shared);
                key.account().queues().iter().for_each(|queue| self.shared.dispatch_queue(queue));
            }
        }
    }
}
