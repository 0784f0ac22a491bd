//! Fallbacks for a call whose targets have all failed: a cached response to the same request, else the route's
//! fallback model (`last_resort`), else the error.
//!
//! A route opts into each. Admission considers only the regular targets; the fallback model is routed and its budgets
//! are held when it is needed. Neither hides the outage: the response is marked, and the call record lists every failed
//! attempt.

use std::sync::Arc;

use base::{Code, Elsewhere};
use edge_call::dispatch::StartedResponse;
use edge_call::settle::CallState;
use edge_core::plan::ModelRole;
use edge_front::ingress::headers;
use edge_front::rejection::Rejection;
use edge_front::tokenize::Sampling;
use edge_route::convert::ParsedCall;
use edge_route::route_trace::RouteTrace;
use edge_route::routing::{self, CallRoute, RoutingContext, rollouts};
use edge_stages::cache::{CacheSlot, StaleResponse};
use futures_util::FutureExt as _;
use http::HeaderValue;

use crate::cold_start;
use crate::respond::DispatchFailure;
use crate::services::Edge;

const FALLBACK_MODEL: &str = "last-resort";

/// Tries the fallbacks after `rejection`. A cached response is returned with the rejection, which the receipt needs.
///
/// # Errors
/// The original `rejection`, even if the fallback model fails too, because it describes the requested model.
pub(crate) async fn fall_back(
    edge: &Edge,
    slot: Option<Arc<CacheSlot>>,
    call: &mut ParsedCall,
    route: &CallRoute,
    state: &mut CallState,
    rejection: Rejection,
) -> Result<StartedResponse, DispatchFailure> {
    let code = rejection.code();
    let slot = slot.as_deref();
    // An upstream's 403 may be the fault of its key.
    if code.elsewhere() == Elsewhere::No
        && !matches!(
            code,
            Code::QueueFull | Code::DeadlineExceeded | Code::Forbidden | Code::ClientCredentialLimited
        )
    {
        return Err(rejection.into());
    }
    if state.view().is_some_and(|open| open.is_caller_timeout(code, edge.host.now())) {
        return Err(rejection.into());
    }
    if let Some(slot) = slot {
        Box::pin(slot.fetch_stale()).await;
    }
    let stale = state
        .view()
        .filter(|open| !open.may_have_sent_headers())
        .and_then(|open| slot?.stale(call, open.caller.snapshot()));
    if let Some(stale) = stale {
        edge.dispatcher.regions().metrics.record_fallback(StaleResponse::FALLBACK);
        state.set_replay_of(stale.cached.request, stale.cached.stored.body.len());
        return Err(DispatchFailure { rejection, stale: Some(Box::new(stale)) });
    }
    try_fallback_model(edge, slot, call, route, state).await.ok_or_else(|| rejection.into())
}

/// Tries the fallbacks before targets that seem to hang. `None` if they fail and the call has its own holds again.
pub(crate) async fn avoid_hang(
    edge: &Edge,
    slot: Option<Arc<CacheSlot>>,
    call: &mut ParsedCall,
    route: &mut CallRoute,
    state: &mut CallState,
) -> Option<Result<StartedResponse, DispatchFailure>> {
    edge.dispatcher.start_probes(call, route, state);
    let rejection = Rejection::new(Code::UpstreamTimeout, "The model has stopped answering.");
    let result = fall_back(edge, slot, call, route, state, rejection).await;
    let has_failed = result.as_ref().is_err_and(|failure| failure.stale.is_none());
    (!has_failed || state.switch_route(call, route).await.is_none()).then_some(result)
}

async fn try_fallback_model(
    edge: &Edge,
    slot: Option<&CacheSlot>,
    call: &mut ParsedCall,
    failed: &CallRoute,
    state: &mut CallState,
) -> Option<StartedResponse> {
    let resolved_route = failed.fallback_model()?;
    let open = state.view()?;
    slot.iter().for_each(|slot| slot.mark_degraded());
    let with_canaries = rollouts::with_canaries(resolved_route, open.caller.routes()).map(Box::new);
    let counted = with_canaries.as_deref().unwrap_or(resolved_route);
    call.count_tokens(&edge.node, &open.caller, counted, Sampling::Adaptive).await;
    let trace = &open.details.route_trace.for_fallback();
    let context = RoutingContext::new(&edge.router, &open.arrival, &open.caller, call, trace);
    let mut route = rollouts::route_fallback(resolved_route, failed, &context).ok()?;
    let mut notices = state.switch_route(call, &mut route).await;
    if notices.is_none() && route.has_canary() {
        // The budgets may cover the baseline alone.
        let open = state.view()?;
        let trace = &RouteTrace::default();
        let context = RoutingContext::new(&edge.router, &open.arrival, &open.caller, call, trace);
        route = routing::route_over(resolved_route, ModelRole::LastResort, &context).ok()?;
        notices = state.switch_route(call, &mut route).await;
    }
    let notices = notices?;
    let mut started = match edge.dispatcher.dispatch(call, &mut route, state).await {
        // A call rather waits for a model of its own route, or tries those that only seem to hang.
        Err(error) if failed.awaited_model().is_none() && !failed.skips_hung => {
            route.mark_last_resort();
            cold_start::serve(edge, call, &mut route, state, error).boxed().await.ok()?
        }
        result => result.ok()?,
    };
    mark_last_resort(edge, &mut started);
    started.headers.extend(notices.into_iter().map(|notice| (headers::BUDGET, notice)));
    Some(started)
}

/// Marks and counts a response of a route's last resort.
pub(crate) fn mark_last_resort(edge: &Edge, started: &mut StartedResponse) {
    edge.dispatcher.regions().metrics.record_fallback(FALLBACK_MODEL);
    started.headers.insert(headers::FALLBACK, HeaderValue::from_static(FALLBACK_MODEL));
}
