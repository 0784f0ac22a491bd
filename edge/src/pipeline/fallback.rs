//! Fallbacks for a call whose targets have all failed: a cached response to the same request, else the route's
//! fallback model (`last_resort`), else the error.
//!
//! A route opts into each. Admission considers only the regular targets; the fallback model is routed and its budgets
//! are held when it is needed. Neither hides the outage: the response is marked, and the call record lists every failed
//! attempt.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Code, Elsewhere, KeyHash, RequestId};
use edge_core::plan::ResolvedRoute;
use http::header::{AGE, CACHE_CONTROL};
use http::{HeaderMap, HeaderValue, Response};
use runtime::Lock;
use wire::catalog::policy::rule::Rule;
use wire::idempotency::{ReplayedResponse, ShortDigest};

use crate::ingress::{ResponseBody, headers};
use crate::pipeline::arrival::Arrival;
use crate::pipeline::cache::CachedResponse;
use crate::pipeline::convert::{self, ParsedCall};
use crate::pipeline::dispatch::StartedResponse;
use crate::pipeline::routing::trace::RouteTrace;
use crate::pipeline::routing::{self, CallRoute, RoutingContext, rollouts};
use crate::pipeline::services::Edge;
use crate::pipeline::settle::CallState;
use crate::rejection::Rejection;

const CACHED: &str = "cached";
const FALLBACK_MODEL: &str = "last-resort";

/// Hashes of a call's path and body, and of its route's models, so that withdrawing a model invalidates its responses.
pub(crate) type StaleCacheKey = (ShortDigest, u32);

/// A call's entry in the stale-if-error cache, shared by the call's state and the copy of its response. When both are
/// done, a complete response is stored.
#[derive(Debug)]
pub(crate) struct StaleCacheSlot {
    edge: Arc<Edge>,
    key: (KeyHash, StaleCacheKey),
    request: RequestId,
    lifetime: Duration,
    /// Whether the client accepts a cached response.
    accepts_stale: bool,
    is_complete: AtomicBool,
    is_degraded: AtomicBool,
    response: Lock<Option<ReplayedResponse>>,
}

/// A cached response that replaces an error.
#[derive(Debug)]
pub(crate) struct StaleResponse {
    pub(crate) cached: CachedResponse,
    age: Duration,
}

/// Tries the fallbacks after `rejection`. A cached response is put into `state`, and the rejection is still returned
/// for the receipt.
///
/// # Errors
/// The original `rejection`, even if the fallback model fails too, because it describes the requested model.
pub(crate) async fn fall_back(
    edge: &Edge,
    call: &mut ParsedCall,
    route: &CallRoute,
    state: &mut CallState,
    rejection: Rejection,
) -> Result<StartedResponse, Rejection> {
    let code = rejection.code();
    // An upstream's 403 may be the fault of its key.
    if code.elsewhere() == Elsewhere::No
        && !matches!(code, Code::QueueFull | Code::DeadlineExceeded | Code::Forbidden)
    {
        return Err(rejection);
    }
    if state.view().is_some_and(|open| open.is_caller_timeout(code, edge.host.now())) {
        return Err(rejection);
    }
    let stale = state
        .view()
        .filter(|open| !open.may_have_sent_headers())
        .and_then(|open| open.arrival.stale_slot.as_ref()?.stale());
    if let Some(stale) = stale {
        edge.dispatcher.regions().metrics.record_fallback(CACHED);
        state.set_stale_response(stale);
        return Err(rejection);
    }
    try_fallback_model(edge, call, route, state).await.ok_or(rejection)
}

async fn try_fallback_model(
    edge: &Edge,
    call: &mut ParsedCall,
    failed: &CallRoute,
    state: &mut CallState,
) -> Option<StartedResponse> {
    let (offer, open) = (failed.fallback_model()?, state.view()?);
    if routing::last_resort::is_replaced(offer, &open.caller) {
        return None;
    }
    open.arrival.stale_slot.iter().for_each(|slot| slot.mark_degraded());
    let with_canaries = rollouts::with_canaries(offer, open.caller.offers()).map(Box::new);
    call.count_tokens(&edge.token_counter, &edge.host, with_canaries.as_deref().unwrap_or(offer)).await;
    let trace = &open.arrival.route_trace.for_fallback();
    let context = RoutingContext { trace, ..RoutingContext::new(edge, &open.arrival, &open.caller, call) };
    let mut route = rollouts::route_fallback(offer, failed, &context).ok()?;
    let mut notices = state.switch_route(call, &mut route).await;
    if notices.is_none() && route.has_canary() {
        // The budgets may cover the baseline alone.
        let (open, trace) = (state.view()?, &RouteTrace::default());
        let context =
            RoutingContext { trace, ..RoutingContext::new(edge, &open.arrival, &open.caller, call) };
        route = routing::route_over(offer, &context).ok()?;
        notices = state.switch_route(call, &mut route).await;
    }
    let notices = notices?;
    let mut started = edge.dispatcher.dispatch(call, &mut route, state).await.ok()?;
    mark_last_resort(edge, &mut started);
    started.headers.extend(notices.into_iter().map(|notice| (headers::BUDGET, notice)));
    Some(started)
}

/// Marks and counts a response of a route's last resort.
pub(crate) fn mark_last_resort(edge: &Edge, started: &mut StartedResponse) {
    edge.dispatcher.regions().metrics.record_fallback(FALLBACK_MODEL);
    started.headers.insert(headers::FALLBACK, HeaderValue::from_static(FALLBACK_MODEL));
}

impl StaleCacheSlot {
    /// The slot for a call whose path and body hash to `fingerprint`. `None` if the route does not cache, a cached
    /// response could not be marked, the client sent `no-store`, or the call is an upload, whose contents are not
    /// hashed.
    pub(crate) fn of(
        edge: &Arc<Edge>,
        arrival: &Arrival,
        fingerprint: ShortDigest,
        offer: &ResolvedRoute,
        rule: Option<&Rule>,
    ) -> Option<Arc<Self>> {
        let (headers, lifetime) = (&arrival.headers, offer.stale_if_error()?);
        if !arrival.client_sees_headers
            || has_cache_directive(headers, "no-store")
            || convert::is_multipart(arrival.operation, headers)
            || arrival.target.verb == crate::ingress::CallKind::MappedInfer
        {
            return None;
        }
        // Order-independent, so that reordering a route keeps its cache entries.
        let models = offer
            .candidates()
            .map(|one| crc32c::crc32c(one.model.name.as_str().as_bytes()))
            .fold(0, u32::wrapping_add);
        // The same request has another response under a rule's parameters, or from the replicas that it selects.
        let settings = rule.into_iter().flat_map(|rule| rule.parameters.iter().chain(&rule.replica_tags));
        let texts = settings.flat_map(|(name, value)| [name, value]);
        let models = texts.fold(models, |hash, text| crc32c::crc32c_append(hash, text.as_bytes()));
        // A response without `min_quality` may be that of a substitute or canary that the rule excludes.
        let models = crc32c::crc32c_append(models, rule.and_then(|rule| rule.min_quality).as_slice());
        Some(Arc::new(Self {
            edge: Arc::clone(edge),
            key: (arrival.key.ok()?, (fingerprint, models)),
            request: arrival.request,
            lifetime,
            accepts_stale: !has_cache_directive(headers, "no-cache"),
            is_complete: AtomicBool::new(false),
            is_degraded: AtomicBool::new(false),
            response: Lock::default(),
        }))
    }

    /// Excludes the response from the cache, because a threshold or the fallback model degraded it.
    pub(crate) fn mark_degraded(&self) {
        self.is_degraded.store(true, Ordering::Relaxed);
    }

    pub(crate) fn mark_complete(&self) {
        self.is_complete.store(true, Ordering::Relaxed);
    }

    /// Passes the response through while copying it.
    pub(crate) fn tee(self: Arc<Self>, response: Response<ResponseBody>) -> Response<ResponseBody> {
        let edge = Arc::clone(&self.edge);
        edge.stale_cache
            .tee(&edge.stall_monitor, response, move |answer| *self.response.lock() = Some(answer))
    }

    /// The route's lifetime may have been shortened since the response was cached.
    fn stale(&self) -> Option<StaleResponse> {
        let (cached, age) = self.edge.stale_cache.get(self.key, self.edge.host.now())?;
        (self.accepts_stale && age < self.lifetime).then_some(StaleResponse { cached, age })
    }
}

impl Drop for StaleCacheSlot {
    fn drop(&mut self) {
        let is_good = *self.is_complete.get_mut() && !*self.is_degraded.get_mut();
        if let Some(stored) = self.response.lock().take().filter(|_| is_good) {
            self.edge.stale_cache.put(
                self.key,
                CachedResponse { request: self.request, stored },
                self.edge.host.now(),
                self.lifetime,
            );
        }
    }
}

impl StaleResponse {
    /// The response with the fallback header and its age in seconds (RFC 9111, section 5.1).
    pub(crate) fn response(&self) -> Response<ResponseBody> {
        self.cached.clone().into_response([
            (headers::FALLBACK, HeaderValue::from_static(CACHED)),
            (AGE, self.age.as_secs().into()),
        ])
    }
}

/// Whether a request has a directive of `Cache-Control` (RFC 9111, section 5.2.1).
fn has_cache_directive(headers: &HeaderMap, directive: &str) -> bool {
    let mut given =
        headers.get_all(CACHE_CONTROL).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    given.any(|one| one.trim_ascii().eq_ignore_ascii_case(directive.as_bytes()))
}
