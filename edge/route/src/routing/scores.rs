//! Observations of the models in scored groups, and their resulting order for a call. The scoring is in
//! `edge_core::score`. Strategies use the same observations. Other models are not tracked, and their calls take no lock here.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Elsewhere, ModelName, Mono, NanoUsd, RequestId, TenantName, Usage};
use edge_core::bound::CostBound;
use edge_core::plan::ModelCandidate;
use edge_core::score::learned::{self, LearningContext};
use edge_core::score::{self, ModelStats, REFERENCE_OUTPUT, ScoreInput, WaitOutcome};
use edge_core::strategy::ModelFigures;
use edge_front::rng::Rng;
use egress::CallError;
use runtime::{Host, Lock};
use upstream::{PrefixMatches, TenantFailureFilter};
use wire::call::{CallHead, CallTail};
use wire::catalog::GroupScoring;
use wire::feedback::Feedback;
use wire::ledger::Receipt;

use super::RoutingContext;
use super::affinity::is_warm;
use super::learning::{AnsweredCall, LearningState};
use super::strategy::{OutstandingCall, OutstandingCalls};

/// Assumed duration of a call to a model that is priced by time.
const ASSUMED_DURATION_MS: u32 = 1_000;

/// This edge's observations of scored models.
#[derive(Debug)]
pub struct ModelScores {
    host: Host,
    rng: Rng,
    seen: Lock<BTreeMap<ModelName, (ModelStats, TenantFailureFilter)>>,
    learning: Lock<LearningState>,
    outstanding: OutstandingCalls,
}

/// The properties of a call that scores depend on.
#[derive(Clone, Copy, Debug)]
pub struct ScoreContext {
    pub stream: bool,
    /// Whether the call's strategy needs observations of every model that it tries.
    pub(crate) is_measured: bool,
    /// Set if the call's group learns.
    pub(crate) learning: Option<LearningContext>,
}

/// An attempt at a scored model that waits for its first byte. The result is recorded on drop.
#[derive(Debug)]
pub struct ScoredAttempt<'a> {
    scores: &'a ModelScores,
    model: ModelName,
    tenant: TenantName,
    request: RequestId,
    context: ScoreContext,
    began: Mono,
    ending: WaitOutcome,
}

impl ModelScores {
    pub fn new(host: &Host) -> Self {
        Self {
            host: host.clone(),
            rng: Rng::new(host),
            seen: Lock::default(),
            learning: Lock::default(),
            outstanding: OutstandingCalls::default(),
        }
    }

    /// Orders a group's usable models, each given with its cost bound.
    pub fn rank(
        &self,
        models: &[(&Arc<ModelCandidate>, &CostBound)],
        scoring: &GroupScoring,
        context: ScoreContext,
        matches: &PrefixMatches,
        RoutingContext { caller, trace, .. }: &RoutingContext<'_>,
    ) -> Vec<Arc<ModelCandidate>> {
        let now = self.host.now();
        let own = caller.principal().steering.score_weights.as_ref();
        let entrant = |(candidate, bound): &(&Arc<ModelCandidate>, &CostBound)| {
            let name = &candidate.model.name;
            ScoreInput {
                rating: scoring.ratings.get(name).copied().unwrap_or_default(),
                stats: self.seen.lock().get(name).map(|(seen, _)| *seen).unwrap_or_default(),
                cost: expected_cost(candidate, bound),
                is_warm: is_warm(matches, candidate),
            }
        };
        let mut entrants: Vec<_> = models.iter().map(entrant).collect();
        if let Some(learning) = &context.learning {
            let names: Vec<_> = models.iter().map(|(candidate, _)| hash(&candidate.model.name)).collect();
            self.learning
                .lock()
                .learner
                .estimate(learning, &names, &mut entrants, now, &mut || self.rng.next_u64());
            trace.step("learn", || "the score's terms are estimates for this kind of request".to_owned());
        }
        let drawn = matches.key().unwrap_or_else(|| self.rng.next_u64());
        let emphasis = own.unwrap_or(&scoring.score_weights);
        let random = (drawn >> 32) as u32;
        trace.record(|decision| {
            let reports = score::explain(&entrants, emphasis, context.stream, now);
            for ((candidate, _), (score, terms)) in models.iter().zip(reports) {
                let report = decision.candidate(candidate.model.name.as_str());
                (report.score, report.terms) = (Some(score), terms);
            }
        });
        let mut ranked = score::rank(&entrants, emphasis, context.stream, now, random);
        // A conversation is not moved for exploration, because it would lose its prompt cache.
        if let Some(learning) = context.learning.filter(|_| entrants.iter().all(|entrant| !entrant.is_warm)) {
            let best = ranked.first().copied();
            learned::explore(&mut ranked, learning.settings, self.rng.next_u64());
            if ranked.first().copied() != best {
                trace.step("learn", || "a random model goes first, to explore".to_owned());
            }
        }
        ranked.into_iter().filter_map(|position| Some(Arc::clone(models.get(position)?.0))).collect()
    }

    /// Registers an attempt that is being sent; `None` if its model is not scored.
    pub fn begin(
        &self,
        candidate: &ModelCandidate,
        head: &CallHead,
        context: ScoreContext,
    ) -> Option<ScoredAttempt<'_>> {
        let model = (candidate.is_scored || is_measured(candidate, head, context))
            .then(|| candidate.model.name.clone())?;
        let began = self.host.now();
        let mut seen = self.seen.lock();
        if !seen.contains_key(&model) {
            // This also removes models that are no longer configured.
            seen.retain(|_, (seen, _)| !seen.is_expired(began));
        }
        seen.entry(model.clone()).or_default().0.begin(context.stream, began);
        Some(ScoredAttempt {
            scores: self,
            model,
            tenant: head.tenant.clone(),
            request: head.request,
            context,
            began,
            ending: WaitOutcome::Neutral,
        })
    }

    /// Counts an attempt as outstanding until the result is dropped; `None` if no strategy needs that.
    pub fn count(
        &self,
        candidate: &ModelCandidate,
        head: &CallHead,
        context: ScoreContext,
    ) -> Option<OutstandingCall> {
        is_measured(candidate, head, context).then(|| self.outstanding.begin(&candidate.model.name))
    }

    /// The observations of a model for a strategy, without a cost.
    pub(super) fn figures(&self, model: &ModelName, stream: bool) -> ModelFigures {
        let stats = self.seen.lock().get(model).map(|(seen, _)| *seen).unwrap_or_default();
        let now = self.host.now();
        let outstanding = self.outstanding.at(model);
        ModelFigures {
            cost: None,
            latency: stats.expected_latency(stream, now),
            outstanding,
            is_failing: stats.is_failing(now),
            is_warm: false,
        }
    }

    /// Records a response that was cut off after it started.
    pub fn record_truncation(&self, candidate: &ModelCandidate, receipt: &Receipt) {
        let now = self.host.now();
        if (candidate.is_scored || candidate.is_measured)
            && let Some((seen, witnesses)) = self.seen.lock().get_mut(&candidate.model.name)
            && witnesses.record_failure(0, &receipt.tenant, now)
        {
            seen.record_broken_response(now);
            self.learning.lock().record_broken_response(receipt, now);
        }
    }

    /// Records the cost of a complete call.
    pub fn record_cost(&self, candidate: &ModelCandidate, bound: &CostBound, receipt: &Receipt) {
        if candidate.is_scored
            && let Some(expected) = expected_cost(candidate, bound)
        {
            self.learning.lock().record_cost(receipt, expected, self.host.now());
        }
    }

    /// Records a client's rating. Returns whether this edge served the call for that tenant.
    pub fn rate(&self, feedback: &Feedback) -> bool {
        self.learning.lock().rate(feedback, self.host.now())
    }
}

impl ScoredAttempt<'_> {
    /// Sets the attempt's result. A response that has already ended comes with its tail.
    pub fn end(mut self, started: Result<Option<&CallTail>, &CallError>) {
        self.ending = match started {
            Ok(tail) => WaitOutcome::Responded(tail.and_then(|tail| tail.usage).map(|usage| usage.output)),
            Err(failed) if failed.failure.code.elsewhere() == Elsewhere::Yes => WaitOutcome::Failed,
            Err(_of_the_call) => WaitOutcome::Neutral,
        };
    }
}

impl Drop for ScoredAttempt<'_> {
    fn drop(&mut self) {
        let Self { scores, model, tenant, request, context, began, ending } = &*self;
        let mut outcome = *ending;
        let now = scores.host.now();
        let is_answered = matches!(ending, WaitOutcome::Responded(_));
        if let Some((seen, witnesses)) = scores.seen.lock().get_mut(model) {
            if is_answered {
                witnesses.served(tenant, now);
            }
            if outcome == WaitOutcome::Failed && !witnesses.record_failure(0, tenant, now) {
                outcome = WaitOutcome::Neutral;
            }
            seen.end(context.stream, outcome, *began, now);
        }
        if let Some(learning) = context.learning {
            let mut state = scores.learning.lock();
            let model = hash(model);
            state.learner.record_attempt((&learning, model), (context.stream, outcome), *began, now);
            if is_answered {
                let tenant = tenant.clone();
                state.add_call(
                    *request,
                    AnsweredCall { tenant, context: learning, model, at: now, is_rated: false },
                );
            }
        }
    }
}

fn is_measured(candidate: &ModelCandidate, head: &CallHead, context: ScoreContext) -> bool {
    (candidate.is_measured || context.is_measured) && head.purpose != wire::call::CallPurpose::Shadow
}

pub(super) fn expected_cost(candidate: &ModelCandidate, bound: &CostBound) -> Option<NanoUsd> {
    let output = bound.output.map_or(REFERENCE_OUTPUT, |most| most.min(REFERENCE_OUTPUT));
    let usage =
        Usage { images: bound.images, busy_ms: ASSUMED_DURATION_MS, ..Usage::of_text(bound.likely, output) };
    Some(bound.price(&candidate.model)?.cost(&usage))
}

fn hash(model: &ModelName) -> u32 {
    crc32c::crc32c(model.as_str().as_bytes())
}
