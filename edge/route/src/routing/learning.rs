//! This edge's state for learned routing: the observations, and the recent calls that clients can still rate. The
//! algorithm is in `edge_core::score::learned`.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::time::Duration;

use base::{Mono, NanoUsd, RequestId, TenantLru, TenantName};
use edge_core::bound::CostBound;
use edge_core::score::learned::{Learner, LearningContext};
use wire::catalog::{CallFeature, Learning};
use wire::feedback::{Feedback, MAX_RATING};
use wire::ledger::Receipt;

use super::RoutingContext;

/// The most calls that can be rated. Beyond that, the tenant with the most loses its oldest.
const MAX_CALLS: usize = 100_000;
/// The time after the start of its response for which a call can be rated.
const RATING_WINDOW: Duration = Duration::from_secs(3_600);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Input tokens at which prompts count as another kind.
const PROMPT_SIZES: [u64; 3] = [1_000, 8_000, 64_000];

/// The observations of learning groups, and their recent calls.
#[derive(Debug)]
pub(crate) struct LearningState {
    pub(super) learner: Learner,
    calls: TenantLru<RequestId, AnsweredCall, Mono>,
    next_sweep: Mono,
}

/// A call that a model of a learning group answered.
#[derive(Debug)]
pub(super) struct AnsweredCall {
    pub(super) tenant: TenantName,
    pub(super) context: LearningContext,
    pub(super) model: u32,
    pub(super) at: Mono,
    pub(super) is_rated: bool,
}

impl Default for LearningState {
    fn default() -> Self {
        Self {
            learner: Learner::default(),
            calls: TenantLru::with_capacity(MAX_CALLS),
            next_sweep: Mono::ZERO,
        }
    }
}

impl LearningState {
    pub(super) fn add_call(&mut self, request: RequestId, call: AnsweredCall) {
        let now = call.at;
        if now >= self.next_sweep {
            self.next_sweep = now + SWEEP_INTERVAL;
            self.calls.expire(now, RATING_WINDOW);
        }
        self.calls.put(&call.tenant.clone(), request, call, 1, now);
    }

    /// Records the cost of a complete call, if it is remembered.
    pub(super) fn record_cost(&mut self, receipt: &Receipt, expected: NanoUsd, now: Mono) {
        if let Some((call, _at)) = self.calls.peek(&receipt.tenant, &receipt.request) {
            self.learner.record_cost((&call.context, call.model), (receipt.cost, expected), now);
        }
    }

    /// Records that a call's response was cut off, if the call is remembered.
    pub(super) fn record_broken_response(&mut self, receipt: &Receipt, now: Mono) {
        if let Some((call, _at)) = self.calls.peek(&receipt.tenant, &receipt.request) {
            self.learner.record_broken_response((&call.context, call.model), now);
        }
    }

    /// Records a call's first rating. Returns whether the call is remembered and belongs to the rating's tenant.
    pub(super) fn rate(&mut self, feedback: &Feedback, now: Mono) -> bool {
        let call = self.calls.peek_mut(&feedback.tenant, &feedback.request);
        let Some(call) = call.filter(|call| now < call.at + RATING_WINDOW) else { return false };
        if !std::mem::replace(&mut call.is_rated, true) {
            let rating = f64::from(feedback.rating.min(MAX_RATING)) / f64::from(MAX_RATING);
            self.learner.record_rating((&call.context, call.model), rating, now);
        }
        true
    }
}

/// The context of a call. Its kind is the requested name, the operation, the prompt's size, and whether it has tools.
pub(super) fn context(
    RoutingContext { caller, call, .. }: &RoutingContext<'_>,
    bound: Option<&CostBound>,
    settings: Learning,
) -> LearningContext {
    let input = bound.map_or(0, |bound| bound.likely.0);
    let size = PROMPT_SIZES.iter().filter(|size| input >= **size).count();
    let has_tools = call.uses(CallFeature::Tools).is_some();
    let kind = hash((call.model(), call.operation().as_str(), size, has_tools));
    let principal = caller.principal();
    LearningContext { kind, app: hash((kind, principal.tenant.as_str(), principal.app.as_str())), settings }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(at: Mono) -> AnsweredCall {
        let context = LearningContext { kind: 1, app: 2, settings: Learning::default() };
        AnsweredCall { tenant: "acme".parse().unwrap(), context, model: 0, at, is_rated: false }
    }

    #[test]
    fn only_its_tenant_rates_a_call_and_only_while_it_is_remembered() {
        let mut state = LearningState::default();
        (0..=MAX_CALLS as u128).for_each(|id| state.add_call(RequestId(id), call(Mono::ZERO)));
        let mut rate = |tenant: &str, id, now| {
            state.rate(&Feedback { tenant: tenant.parse().unwrap(), request: RequestId(id), rating: 0 }, now)
        };
        assert!(rate("acme", 1, Mono::ZERO));
        assert!(!rate("acme", 0, Mono::ZERO));
        assert!(!rate("other", 2, Mono::ZERO));
        assert!(!rate("acme", 2, Mono::ZERO + RATING_WINDOW));
        state.add_call(RequestId(u128::MAX), call(Mono::ZERO + RATING_WINDOW));
        assert_eq!(state.calls.count(), 1);
    }

    #[test]
    fn other_tenants_calls_do_not_evict_a_call_that_can_be_rated() {
        let mut state = LearningState::default();
        let tenant: TenantName = "quiet".parse().unwrap();
        state.add_call(RequestId(0), AnsweredCall { tenant: tenant.clone(), ..call(Mono::ZERO) });
        (1..=MAX_CALLS as u128).for_each(|id| state.add_call(RequestId(id), call(Mono::ZERO)));
        assert!(state.rate(&Feedback { tenant, request: RequestId(0), rating: 0 }, Mono::ZERO));
    }
}
