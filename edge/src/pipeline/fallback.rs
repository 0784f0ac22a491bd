//! What a caller gets when every target of its route has failed (RES-6): the answer that the same call got before, else one of the
//! route's last resort, else the failure.
//!
//! A route opts into each. A call is admitted by its targets alone; the last resort is routed and paid for when it is needed.
//! Neither hides the outage: the answer is marked, and the call's record has every failed attempt.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Code, Elsewhere, KeyHash, RequestId};
use edge_core::plan::ResolvedRoute;
use http::header::{AGE, CACHE_CONTROL};
use http::{HeaderMap, HeaderValue, Response};
use runtime::Lock;
use wire::idempotency::{ReplayedResponse, ShortDigest};

use crate::ingress::{ResponseBody, headers};
use crate::pipeline::arrival::Arrival;
use crate::pipeline::cache::CachedResponse;
use crate::pipeline::convert::{self, ParsedCall};
use crate::pipeline::dispatch::StartedResponse;
use crate::pipeline::routing::{self, CallRoute, RoutingContext};
use crate::pipeline::services::Edge;
use crate::pipeline::settle::CallState;
use crate::rejection::Rejection;

const CACHED: &str = "cached";
const FALLBACK_MODEL: &str = "last-resort";

/// The hash of a call's path and body, and of the models that its route led to: a model that is withdrawn takes its answers along.
pub(crate) type StaleCacheKey = (ShortDigest, u32);

/// A call's place among the answers that are kept against an outage. Its account and the copy of its answer share it; when both
/// are done, an answer that was whole takes the place.
#[derive(Debug)]
pub(crate) struct StaleCacheSlot {
    edge: Arc<Edge>,
    key: (KeyHash, StaleCacheKey),
    request: RequestId,
    lifetime: Duration,
    /// Whether its caller takes an old answer.
    accepts_stale: bool,
    is_complete: AtomicBool,
    is_degraded: AtomicBool,
    response: Lock<Option<ReplayedResponse>>,
}

/// An old answer that stands in.
#[derive(Debug)]
pub(crate) struct StaleResponse {
    pub(crate) cached: CachedResponse,
    age: Duration,
}

/// Goes on after `rejection`. Where an old answer stands in, the account has it, and the rejection stays for the receipt.
///
/// # Errors
/// `rejection`, also where the last resort fails too: it tells of what was asked for.
pub(crate) async fn fall_back(
    edge: &Edge,
    call: &mut ParsedCall,
    route: &CallRoute,
    state: &mut CallState,
    rejection: Rejection,
) -> Result<StartedResponse, Rejection> {
    let code = rejection.code();
    if code.elsewhere() == Elsewhere::No && !matches!(code, Code::QueueFull | Code::DeadlineExceeded) {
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
    open.arrival.stale_slot.iter().for_each(|slot| slot.mark_degraded());
    call.count_tokens(&edge.token_counter, &edge.host, offer).await;
    let context = RoutingContext::new(edge, open.arrival.at);
    let mut route =
        routing::route_over(offer, &open.caller, call, &open.arrival.attribution, context).ok()?;
    let notices = state.switch_route(call, &mut route).await?;
    let mut started = edge.dispatcher.dispatch(call, &mut route, state).await.ok()?;
    edge.dispatcher.regions().metrics.record_fallback(FALLBACK_MODEL);
    started.headers.insert(headers::FALLBACK, HeaderValue::from_static(FALLBACK_MODEL));
    started.headers.extend(notices.into_iter().map(|notice| (headers::BUDGET, notice)));
    Some(started)
}

impl StaleCacheSlot {
    /// The slot of a call whose path and body hash to `fingerprint`; `None` where its route keeps no answers, where an old one could not
    /// be marked, where its caller forbids keeping one, and for an upload, whose contents are not hashed.
    pub(crate) fn of(
        edge: &Arc<Edge>,
        arrival: &Arrival,
        fingerprint: ShortDigest,
        offer: &ResolvedRoute,
    ) -> Option<Arc<Self>> {
        let (headers, lifetime) = (&arrival.headers, offer.stale_if_error()?);
        if !arrival.client_sees_headers
            || has_cache_directive(headers, "no-store")
            || convert::is_multipart(arrival.operation, headers)
        {
            return None;
        }
        // In any order, so that a change of preference keeps them.
        let models = offer
            .candidates()
            .map(|one| crc32c::crc32c(one.model.name.as_str().as_bytes()))
            .fold(0, u32::wrapping_add);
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

    /// The call gets less than it asked for, by a threshold or from the last resort: that is not kept.
    pub(crate) fn mark_degraded(&self) {
        self.is_degraded.store(true, Ordering::Relaxed);
    }

    /// The call was answered to its end.
    pub(crate) fn mark_complete(&self) {
        self.is_complete.store(true, Ordering::Relaxed);
    }

    /// Passes the call's answer on, copied as it goes.
    pub(crate) fn tee(self: Arc<Self>, response: Response<ResponseBody>) -> Response<ResponseBody> {
        let edge = Arc::clone(&self.edge);
        edge.stale_cache
            .tee(&edge.stall_monitor, response, move |answer| *self.response.lock() = Some(answer))
    }

    /// The route's lifetime may have been shortened since an answer was kept.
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
    /// The answer, marked, with its age in seconds (RFC 9111, section 5.1).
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
