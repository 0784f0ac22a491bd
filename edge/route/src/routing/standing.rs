//! Moves a model to the end of its route while another is faster, or while all of its answers are empty, refusals or errors.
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
use upstream::{AffinityId, LatencyDetector, ModelSpeed, TenantBreakers, TripReason};
use wire::call::{CallFailure, CallHead};
use wire::catalog::{CallFeature, Model, Operation};

use super::DoubtedTarget;
use crate::convert::{ParsedCall, probe};

/// The consecutive results after which calls try a model last: refusals, a provider's server errors through all relays
/// (each of which has a circuit breaker of its own), and empty answers.
const REFUSALS: (TripReason, u32) = (TripReason::Denied, 3);
const RELAYED_ERRORS: (TripReason, u32) = (TripReason::SiteDown, 3);
const EMPTY_ANSWERS: (TripReason, u32) = (TripReason::Empty, 5);
/// How long after a failure a model is no alternative to a slow one.
const FAILED_FOR: Duration = Duration::from_secs(5);
/// The assumed prefill time per input token of a model without a measured speed.
const PREFILL_PER_TOKEN: Duration = Duration::from_micros(200);
/// The most models of one route that are probed at once, as alternatives to a slow one.
const MAX_DOUBTED: usize = 3;
/// Maximum models tracked.
const MAX_MODELS: usize = 32 * 1024;

/// This edge's observations of the models that calls can choose among.
#[derive(Debug)]
pub struct ModelStandings {
    host: Host,
    rng: Rng,
    models: Lock<GenerationCache<AffinityId, Standing>>,
}

/// The observations of one model.
#[derive(Debug, Default)]
struct Standing {
    latency: LatencyDetector,
    failures: TenantBreakers,
    /// Apart from the failures, because an empty answer begins like a success.
    empty_answers: TenantBreakers,
    failed_until: Mono,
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

    /// The indices of the `candidates` that a call of `tenant` should try last; empty unless a healthy one remains. Also
    /// returns those whose speed is in doubt.
    pub(super) fn demoted<'a>(
        &self,
        candidates: impl Iterator<Item = &'a Arc<ModelCandidate>>,
        tenant: &TenantName,
        call: &ParsedCall,
    ) -> (Vec<usize>, Vec<DoubtedTarget>) {
        let now = self.host.now();
        let models = self.models.lock();
        let mut demoted = Vec::new();
        let mut doubted = Vec::new();
        let mut has_cause = false;
        let mut has_healthy = false;
        // The typical time of a slow model, until a faster one follows it.
        let mut to_beat = None::<Duration>;
        for candidate in candidates {
            let standing = models.peek(&model_id(candidate));
            let latency = standing.map(|of| &of.latency);
            let typical = to_beat.and_then(|_| latency?.typical(now));
            let is_unmeasured =
                to_beat.is_some() && typical.is_none() && probe::is_possible(candidate, call.operation());
            if (is_unmeasured && doubted.len() < MAX_DOUBTED)
                || latency.is_some_and(LatencyDetector::is_suspect)
            {
                doubted.push(DoubtedTarget { candidate: Arc::clone(candidate), path: None });
            }
            let is_no_faster = to_beat.is_some_and(|slow| {
                is_unmeasured
                    || reasons(&candidate.model, call)
                    || typical.is_some_and(|time| time * 2 > slow)
            });
            let slow = latency.and_then(|latency| latency.slow(now));
            let is_avoided = slow.is_some() || standing.is_some_and(|of| of.is_avoided_by(tenant, now));
            if is_avoided || is_no_faster || standing.is_some_and(|of| now < of.failed_until) {
                demoted.push(candidate.index);
                to_beat = to_beat.or_else(|| slow.filter(|_| !has_healthy));
            } else {
                (has_healthy, to_beat) = (true, None);
            }
            has_cause |= is_avoided;
        }
        (if has_cause && has_healthy { demoted } else { Vec::new() }, doubted)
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
            let has_probes = probe::is_possible(candidate, head.operation);
            self.update(candidate, |standing| standing.latency.begin(has_probes, began));
        }
        ObservedAttempt { candidate: Arc::clone(candidate), tenant: head.tenant.clone(), began, prefill }
    }

    /// Records the attempt's first content, or its failure.
    pub fn end(&self, attempt: ObservedAttempt, path: &UpstreamPath, failed: Option<&CallError>) {
        let ObservedAttempt { candidate, tenant, began, prefill } = attempt;
        let now = self.host.now();
        let is_relayed = matches!(path, UpstreamPath::Central(_)) && candidate.model.replicas.is_empty();
        self.update(&candidate, |standing| {
            let rule = match failed.map(|failed| &failed.failure) {
                Some(failure) if is_refusal(failure) => {
                    candidate.client_provider.is_none().then_some(REFUSALS)
                }
                Some(failure) if failure.code.elsewhere() == Elsewhere::Yes => {
                    standing.failed_until = now + FAILED_FOR;
                    (is_relayed && failed.is_some_and(is_server_failure)).then_some(RELAYED_ERRORS)
                }
                Some(_of_the_request) => None,
                None => {
                    standing.failures.record_success(&tenant, began);
                    let took = prefill.map(|prefill| now.since(began).saturating_sub(prefill));
                    took.into_iter().for_each(|took| standing.record_time(&candidate, took, false, now));
                    None
                }
            };
            if let Some(rule) = rule {
                standing.failures.record_failure(&tenant, rule, began, now, self.rng.next_u64());
            }
        });
    }

    /// Records whether the complete answer of a call that `began` then was empty.
    pub fn record_answer(
        &self,
        candidate: &ModelCandidate,
        tenant: &TenantName,
        began: Mono,
        is_empty: bool,
    ) {
        let now = self.host.now();
        self.update(candidate, |Standing { empty_answers, .. }| {
            if !is_empty {
                return empty_answers.record_success(tenant, began);
            }
            let was_avoided = empty_answers.blocks_until(tenant, now).is_some();
            empty_answers.record_failure(tenant, EMPTY_ANSWERS, began, now, u64::MAX);
            if !was_avoided && empty_answers.blocks_until(tenant, now).is_some() {
                tracing::warn!(model = %candidate.served_name(), "a model gives only empty answers; routes try it last");
            }
        });
    }

    /// Returns whether a probe of the model's speed is due, and schedules the next.
    pub fn take_probe(&self, candidate: &ModelCandidate) -> bool {
        self.update(candidate, |standing| standing.latency.take_probe(self.host.now()))
    }

    pub fn record_probe(&self, candidate: &ModelCandidate, took: Duration) {
        self.update(candidate, |standing| standing.record_time(candidate, took, true, self.host.now()));
    }

    fn update<T>(&self, candidate: &ModelCandidate, update: impl FnOnce(&mut Standing) -> T) -> T {
        let id = model_id(candidate);
        let mut models = self.models.lock();
        if let Some(standing) = models.get_mut(&id) {
            return update(standing);
        }
        let mut standing = Standing::default();
        let result = update(&mut standing);
        models.insert(id, standing);
        result
    }
}

impl Standing {
    fn is_avoided_by(&self, tenant: &TenantName, now: Mono) -> bool {
        self.failures
            .blocks_until(tenant, now)
            .or_else(|| self.empty_answers.blocks_until(tenant, now))
            .is_some()
    }

    fn record_time(&mut self, candidate: &ModelCandidate, took: Duration, is_probe: bool, now: Mono) {
        let limit = Duration::from_millis(candidate.model.serving.slow_ms.into());
        if self.latency.record(took, limit, is_probe, now) {
            tracing::warn!(model = %candidate.served_name(), "a model is slower than `slow_ms`; routes prefer a faster one");
        }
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
