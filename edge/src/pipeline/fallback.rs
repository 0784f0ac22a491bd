//! What a caller gets when every target of its route has failed (RES-6): the answer that the same call got before, else one of the
//! route's last resort, else the failure.
//!
//! A route opts into each. A call is admitted by its targets alone; the last resort is routed and paid for when it is needed.
//! Neither hides the outage: the answer is marked, and the call's record has every failed attempt.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Code, Elsewhere, KeyHash, RequestId};
use edge_core::plan::Offer;
use http::header::{AGE, CACHE_CONTROL};
use http::{HeaderMap, HeaderValue, Response};
use runtime::Lock;
use wire::idempotency::{Digest, StoredAnswer};

use crate::ingress::{Answer, headers};
use crate::pipeline::arrival::Arrival;
use crate::pipeline::cache::Replayed;
use crate::pipeline::convert::{self, Call};
use crate::pipeline::dispatch::Begun;
use crate::pipeline::routing::{self, Route, RoutingContext};
use crate::pipeline::services::Edge;
use crate::pipeline::settle::Account;
use crate::rejection::Rejection;

const CACHED: &str = "cached";
const LAST_RESORT: &str = "last-resort";

/// The hash of a call's path and body, and of the models that its route led to: a model that is withdrawn takes its answers along.
pub(crate) type Asked = (Digest, u32);

/// A call's place among the answers that are kept against an outage. Its account and the copy of its answer share it; when both
/// are done, an answer that was whole takes the place.
#[derive(Debug)]
pub(crate) struct Slot {
    edge: Arc<Edge>,
    key: (KeyHash, Asked),
    request: RequestId,
    lifetime: Duration,
    /// Whether its caller takes an old answer.
    may_be_stale: bool,
    is_whole: AtomicBool,
    is_degraded: AtomicBool,
    answer: Lock<Option<StoredAnswer>>,
}

/// An old answer that stands in.
#[derive(Debug)]
pub(crate) struct Stale {
    pub(crate) replayed: Replayed,
    age: Duration,
}

/// Goes on after `rejection`. Where an old answer stands in, the account has it, and the rejection stays for the receipt.
///
/// # Errors
/// `rejection`, also where the last resort fails too: it tells of what was asked for.
pub(crate) async fn descend(
    edge: &Edge,
    call: &mut Call,
    route: &Route,
    account: &mut Account,
    rejection: Rejection,
) -> Result<Begun, Rejection> {
    let code = rejection.code();
    if code.elsewhere() == Elsewhere::No && !matches!(code, Code::QueueFull | Code::DeadlineExceeded) {
        return Err(rejection);
    }
    let stale = account
        .view()
        .filter(|open| !open.may_be_ahead())
        .and_then(|open| open.arrival.slot.as_ref()?.stale());
    if let Some(stale) = stale {
        edge.dispatcher.regions().metrics.fell_back(CACHED);
        account.stands_in(stale);
        return Err(rejection);
    }
    last_resort(edge, call, route, account).await.ok_or(rejection)
}

async fn last_resort(edge: &Edge, call: &mut Call, failed: &Route, account: &mut Account) -> Option<Begun> {
    let (offer, open) = (failed.last_resort()?, account.view()?);
    open.arrival.slot.iter().for_each(|slot| slot.degraded());
    call.count(&edge.counting, &edge.host, offer).await;
    let context = RoutingContext::new(edge, open.arrival.at);
    let mut route = routing::over(offer, &open.caller, call, &open.arrival.behalf, context).ok()?;
    let notices = account.start_anew(call, &mut route).await?;
    let mut begun = edge.dispatcher.dispatch(call, &mut route, account).await.ok()?;
    edge.dispatcher.regions().metrics.fell_back(LAST_RESORT);
    begun.headers.insert(headers::FALLBACK, HeaderValue::from_static(LAST_RESORT));
    begun.headers.extend(notices.into_iter().map(|notice| (headers::BUDGET, notice)));
    Some(begun)
}

impl Slot {
    /// The slot of a call whose path and body hash to `fingerprint`; `None` where its route keeps no answers, where an old one could not
    /// be marked, where its caller forbids keeping one, and for an upload, whose contents are not hashed.
    pub(crate) fn of(
        edge: &Arc<Edge>,
        arrival: &Arrival,
        fingerprint: Digest,
        offer: &Offer,
    ) -> Option<Arc<Self>> {
        let (headers, lifetime) = (&arrival.headers, offer.stale_if_error()?);
        if !arrival.sees_head
            || directs(headers, "no-store")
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
            may_be_stale: !directs(headers, "no-cache"),
            is_whole: AtomicBool::new(false),
            is_degraded: AtomicBool::new(false),
            answer: Lock::default(),
        }))
    }

    /// The call gets less than it asked for, by a threshold or from the last resort: that is not kept.
    pub(crate) fn degraded(&self) {
        self.is_degraded.store(true, Ordering::Relaxed);
    }

    /// The call was answered to its end.
    pub(crate) fn completed(&self) {
        self.is_whole.store(true, Ordering::Relaxed);
    }

    /// Passes the call's answer on, copied as it goes.
    pub(crate) fn copied(self: Arc<Self>, response: Response<Answer>) -> Response<Answer> {
        let edge = Arc::clone(&self.edge);
        edge.stale.copied(&edge.flows, response, move |answer| *self.answer.lock() = Some(answer))
    }

    /// The route's lifetime may have been shortened since an answer was kept.
    fn stale(&self) -> Option<Stale> {
        let (replayed, age) = self.edge.stale.get(self.key, self.edge.host.now())?;
        (self.may_be_stale && age < self.lifetime).then_some(Stale { replayed, age })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let is_good = *self.is_whole.get_mut() && !*self.is_degraded.get_mut();
        if let Some(answer) = self.answer.lock().take().filter(|_| is_good) {
            self.edge.stale.put(
                self.key,
                Replayed { of: self.request, answer },
                self.edge.host.now(),
                self.lifetime,
            );
        }
    }
}

impl Stale {
    /// The answer, marked, with its age in seconds (RFC 9111, section 5.1).
    pub(crate) fn response(&self) -> Response<Answer> {
        self.replayed.clone().response([
            (headers::FALLBACK, HeaderValue::from_static(CACHED)),
            (AGE, self.age.as_secs().into()),
        ])
    }
}

/// Whether a request has a directive of `Cache-Control` (RFC 9111, section 5.2.1).
fn directs(headers: &HeaderMap, directive: &str) -> bool {
    let mut given =
        headers.get_all(CACHE_CONTROL).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    given.any(|one| one.trim_ascii().eq_ignore_ascii_case(directive.as_bytes()))
}
