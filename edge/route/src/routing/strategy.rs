//! Orders a call's models by the strategies of its route and groups, and counts the calls in progress at each model.
//!
//! The ordering is in `edge_core::strategy`. A call whose route has no such strategy takes no lock here.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::ModelName;
use edge_core::bound::CostBound;
use edge_core::plan::{ModelCandidate, OrderRequest, ResolvedRoute};
use edge_core::strategy::ModelFigures;
use runtime::Lock;
use upstream::PrefixMatches;
use wire::catalog::policy::Strategy;

use super::affinity::is_warm;
use super::scores::expected_cost;
use super::{RoutingContext, bound_at};

/// Calls in progress by model. A model without any has no entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct OutstandingCalls(Arc<Lock<BTreeMap<ModelName, u32>>>);

/// One call in progress at a model, until this is dropped.
#[derive(Debug)]
pub struct OutstandingCall {
    calls: OutstandingCalls,
    model: ModelName,
}

impl OutstandingCalls {
    pub(super) fn begin(&self, model: &ModelName) -> OutstandingCall {
        *self.0.lock().entry(model.clone()).or_default() += 1;
        OutstandingCall { calls: self.clone(), model: model.clone() }
    }

    pub(super) fn at(&self, model: &ModelName) -> u32 {
        self.0.lock().get(model).copied().unwrap_or_default()
    }
}

impl Drop for OutstandingCall {
    fn drop(&mut self) {
        let mut calls = self.calls.0.lock();
        match calls.get_mut(&self.model) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(calls.remove(&self.model)),
        }
    }
}

/// The strategy that replaces the configured ones for this call. `score` changes nothing, because only a group's
/// configuration has the weights for it.
pub(super) fn replacement(context: &RoutingContext<'_>) -> Option<Strategy> {
    context.arrival.overrides.strategy.filter(|strategy| *strategy != Strategy::Score)
}

/// The route in the order of its strategies, or of the `replacement`. `bounds` has the usable models. Round robin
/// advances only if the call `takes_turn`.
pub(super) fn arrange(
    route: Arc<ResolvedRoute>,
    bounds: &[(usize, CostBound)],
    replacement: Option<Strategy>,
    matches: &PrefixMatches,
    takes_turn: bool,
    RoutingContext { router, arrival, call, trace, drawn, .. }: &RoutingContext<'_>,
) -> Arc<ResolvedRoute> {
    trace.record(|decision| {
        decision.strategy = Some(replacement.unwrap_or_else(|| route.strategy()).as_str().to_owned());
    });
    let is_measured = route.needs_measurements(replacement);
    let figures = |candidate: &ModelCandidate| {
        let bound = bound_at(bounds, candidate)?;
        // A client that asks for the fastest or the idlest model gets it.
        let is_warm =
            is_warm(matches, candidate) && replacement.is_none_or(|asked| asked == Strategy::Weighted);
        if !is_measured {
            return Some(ModelFigures { is_warm, ..ModelFigures::default() });
        }
        let observed = router.scores.figures(&candidate.model.name, call.stream());
        let figures = ModelFigures { cost: expected_cost(candidate, bound), is_warm, ..observed };
        trace.candidate(candidate, |report| report.terms.extend(terms(&figures)));
        Some(figures)
    };
    let request = OrderRequest {
        strategy: replacement,
        random: *drawn,
        conversation: matches.key(),
        is_dry_run: arrival.is_dry_run() || !takes_turn,
    };
    route.arranged(request, figures).map_or(route, Arc::new)
}

fn terms(figures: &ModelFigures) -> impl Iterator<Item = (String, f64)> {
    let terms = [
        ("cost_usd", figures.cost.map(|cost| cost.0 as f64 / 1e9)),
        ("latency_ms", figures.latency.map(|latency| latency.as_millis() as f64)),
        ("outstanding", Some(figures.outstanding.into())),
        ("failing", figures.is_failing.then_some(1.0)),
    ];
    terms.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)))
}
