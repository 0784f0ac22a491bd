//! Moves a model to the end of its route while it is slow, or while all of its answers are empty, refusals or errors.
//!
//! The edge decides this because only it knows whether another model can take a call. Calls with one model are not
//! tracked and take no lock here.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Elsewhere, GenerationCache, Mono, TenantName, Tokens};
use edge_core::plan::{ModelCandidate, UpstreamPath};
use edge_front::rng::Rng;
use egress::CallError;
use runtime::{Host, Lock};
use upstream::{AffinityId, FailureStreak, ModelSpeed, SlowModelBreaker};
use wire::call::{CallFailure, CallHead};
use wire::catalog::{CallFeature, Model, Operation};

use crate::convert::ParsedCall;

/// Consecutive refusals after which a tenant's calls try the model last.
const MAX_REFUSALS: u32 = 3;
/// How long they do so after the latest refusal.
const REFUSED_FOR: Duration = Duration::from_secs(15);
/// How long after a failure a model is no alternative to a slow one.
const FAILED_FOR: Duration = Duration::from_secs(5);
/// The assumed prefill time per input token of a model without a measured speed.
const PREFILL_PER_TOKEN: Duration = Duration::from_micros(200);
/// Maximum models tracked.
const MAX_MODELS: usize = 32 * 1024;
/// Maximum refused tenants tracked per model. Each has one entry.
const MAX_TENANTS: usize = 2048;

/// This edge's observations of the models that calls can choose among.
#[derive(Debug)]
pub struct ModelStandings {
    host: Host,
    rng: Rng,
    models: Lock<GenerationCache<AffinityId, Standing>>,
}

/// The observations of one model.
#[derive(Debug)]
struct Standing {
    breaker: SlowModelBreaker,
    failed_until: Mono,
    empty_answers: FailureStreak<5>,
    /// A provider's server errors through all relays, each of which has a circuit breaker of its own.
    relayed_errors: FailureStreak<3>,
    /// Each tenant's consecutive refusals, and the time of the latest.
    refusals: GenerationCache<TenantName, (u32, Mono)>,
}

/// An attempt whose result will be recorded.
#[derive(Debug)]
pub struct ObservedAttempt {
    candidate: Arc<ModelCandidate>,
    tenant: TenantName,
    began: Mono,
    /// The time that the input explains. `None` if the time to first content says nothing about the model's health.
    prefill: Option<Duration>,
}

impl ModelStandings {
    pub fn new(host: &Host) -> Self {
        Self {
            host: host.clone(),
            rng: Rng::new(host),
            models: Lock::new(GenerationCache::with_capacity(MAX_MODELS)),
        }
    }

    /// The indices of the `candidates` that a call of `tenant` should try last. Empty unless a healthy one remains.
    pub(super) fn demoted<'a>(
        &self,
        candidates: impl Iterator<Item = &'a Arc<ModelCandidate>>,
        tenant: &TenantName,
    ) -> Vec<usize> {
        let now = self.host.now();
        let models = self.models.lock();
        let mut demoted = Vec::new();
        let mut has_cause = false;
        let mut has_healthy = false;
        for candidate in candidates {
            let standing = models.peek(&model_id(candidate));
            let is_avoided = standing.is_some_and(|of| of.is_avoided_by(tenant, now));
            if is_avoided || standing.is_some_and(|of| now < of.failed_until) {
                demoted.push(candidate.index);
            } else {
                has_healthy = true;
            }
            has_cause |= is_avoided;
        }
        if has_cause && has_healthy { demoted } else { Vec::new() }
    }

    /// Registers an attempt that is being sent.
    pub fn begin(
        &self,
        candidate: &Arc<ModelCandidate>,
        call: &ParsedCall,
        head: &CallHead,
    ) -> ObservedAttempt {
        let model = &candidate.model;
        let began = self.host.now();
        let prefill = is_timed(model, call, head).then(|| prefill(model, head.input));
        if prefill.is_some() {
            self.update(candidate, |standing| standing.breaker.begin(began, self.rng.next_u64()));
        }
        ObservedAttempt { candidate: Arc::clone(candidate), tenant: head.tenant.clone(), began, prefill }
    }

    /// Records the attempt's first content, or its failure.
    pub fn end(&self, attempt: ObservedAttempt, path: &UpstreamPath, failed: Option<&CallError>) {
        let ObservedAttempt { candidate, tenant, began, prefill } = attempt;
        let model = &candidate.model;
        let now = self.host.now();
        let is_relayed = matches!(path, UpstreamPath::Central(_)) && model.replicas.is_empty();
        self.update(&candidate, |standing| match failed.map(|failed| &failed.failure) {
            Some(failure) if is_refusal(failure) && candidate.client_provider.is_some() => {}
            Some(failure) if is_refusal(failure) => standing.record_refusal(tenant, now),
            Some(failure) if failure.code.elsewhere() == Elsewhere::Yes => {
                standing.failed_until = now + FAILED_FOR;
                if is_relayed && failed.is_some_and(is_server_failure) {
                    standing.relayed_errors.record(&tenant, true, now);
                }
            }
            Some(_of_the_request) => {}
            None => {
                standing.refusals.remove(&tenant);
                standing.relayed_errors.record(&tenant, false, now);
                let Some(prefill) = prefill else { return };
                let after = now.since(began).saturating_sub(prefill);
                let has_spares = model.replicas.len() + usize::from(candidate.relayed) > 1 || model.replicas.iter().any(wire::catalog::Replica::is_discovering);
                if standing.breaker.record(began, after, has_spares, now, self.rng.next_u64()) {
                    tracing::warn!(model = %model.name, "a model is slower than `slow_ms`; routes try it last");
                }
            }
        });
    }

    /// Records whether a complete answer was empty.
    pub fn record_answer(&self, candidate: &ModelCandidate, tenant: &TenantName, is_empty: bool) {
        let now = self.host.now();
        self.update(candidate, |standing| {
            if standing.empty_answers.record(tenant, is_empty, now) {
                tracing::warn!(model = %candidate.served_name(), "a model gives only empty answers; routes try it last");
            }
        });
    }

    fn update(&self, candidate: &ModelCandidate, update: impl FnOnce(&mut Standing)) {
        let id = model_id(candidate);
        let limit = Duration::from_millis(candidate.model.serving.slow_ms.into());
        let mut models = self.models.lock();
        if let Some(standing) = models.get_mut(&id).filter(|of| of.breaker.limit() == limit) {
            return update(standing);
        }
        let mut standing = Standing {
            breaker: SlowModelBreaker::new(limit),
            failed_until: Mono::ZERO,
            empty_answers: FailureStreak::default(),
            relayed_errors: FailureStreak::default(),
            refusals: GenerationCache::with_capacity(MAX_TENANTS),
        };
        update(&mut standing);
        models.insert(id, standing);
    }
}

impl Standing {
    fn is_avoided_by(&self, tenant: &TenantName, now: Mono) -> bool {
        self.breaker.is_open(now)
            || self.refuses(tenant, now)
            || self.empty_answers.is_avoided_by(tenant, now)
            || self.relayed_errors.is_avoided_by(tenant, now)
    }

    fn refuses(&self, tenant: &TenantName, now: Mono) -> bool {
        self.refusals
            .peek(tenant)
            .is_some_and(|(count, at)| *count >= MAX_REFUSALS && now < *at + REFUSED_FOR)
    }

    fn record_refusal(&mut self, tenant: TenantName, now: Mono) {
        let count = self.refusals.remove(&tenant).map_or(0, |(count, _at)| count);
        self.refusals.insert(tenant, (count.saturating_add(1), now));
    }
}

/// Each name of a wildcard model has a standing of its own.
fn model_id(candidate: &ModelCandidate) -> AffinityId {
    AffinityId::of(&[candidate.served_name().as_str()])
}

/// Whether the upstream received the call and failed, for a reason other than its key.
const fn is_server_failure(failed: &CallError) -> bool {
    failed.tail.reached_upstream
        && matches!(
            failed.failure.code,
            Code::UpstreamError | Code::UpstreamInvalid | Code::UpstreamUnreachable | Code::ModelOverloaded
        )
}

/// Whether the upstream denied the call or the model, which may be the fault of every key.
const fn is_refusal(failure: &CallFailure) -> bool {
    matches!(
        (failure.code, failure.upstream_status),
        (Code::Forbidden, _) | (Code::UpstreamError, Some(400..500))
    )
}

/// Whether a healthy model would send its first content soon. Reasoning and unstreamed output take any time.
fn is_timed(model: &Model, call: &ParsedCall, head: &CallHead) -> bool {
    let is_prompt = match head.operation {
        Operation::Chat | Operation::Completions => head.stream,
        _others => !head.stream && head.responds_early(),
    };
    is_prompt && !reasons(model, call) && head.queue_timeout_ms == 0
}

/// Whether the model may reason in silence before it answers the call.
pub fn reasons(model: &Model, call: &ParsedCall) -> bool {
    model.profile.traits.reasons_by_default == Some(true) || call.uses(CallFeature::Reasoning).is_some()
}

/// The time that a healthy server needs for `input`, beyond that for a short one.
fn prefill(model: &Model, input: Tokens) -> Duration {
    if model.serving.speed.is_none() {
        return PREFILL_PER_TOKEN.saturating_mul(u32::try_from(input.0).unwrap_or(u32::MAX));
    }
    let speed = ModelSpeed::from_measured(model.serving.speed);
    speed.prefill(input, Tokens(0)).saturating_sub(speed.prefill(Tokens(0), Tokens(0)))
}
