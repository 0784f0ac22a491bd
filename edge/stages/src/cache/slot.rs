//! The cache's part in a request that goes upstream: it stores the response, shares it with identical requests while it
//! streams, and supplies a stale response if every target fails.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use base::{Code, ModelName, Mono, RequestId, TenantName};
use bytes::Bytes;
use edge_call::settle::{CallHook, OpenCall};
use edge_front::ingress::event_stream::has_end_mark;
use edge_front::ingress::{BodyEnd, ResponseBody};
use edge_front::rejection::HandlerResult;
use edge_front::snapshot::ConfigSnapshot;
use edge_route::arrival::Directives;
use edge_route::convert::ParsedCall;
use edge_route::routing::CallRoute;
use http::{Response, StatusCode};
use runtime::Lock;
use tokio::sync::watch;
use wire::idempotency::ReplayedResponse;
use wire::ledger::{Outcome, Receipt};
use wire::siblings::{ResponseForm, ResponseOrigin};

use super::key::{self, Digest};
use super::quality::ExpectedAnswer;
use super::shared_body::{SharedBody, SharedReader};
use super::store::{CacheEntry, Generations};
use super::{CachedResponse, EdgeCache, MAX_BODY_BYTES, StaleResponse, reshape, response_head};
use crate::guardrails::CallPolicy;

/// Announces a request's stream to the identical requests that wait. It is dropped when there is nothing more to wait for.
pub(super) type StreamAnnouncer = watch::Sender<Option<StreamHandle>>;

/// The place and the lifetime of a request's entry.
#[derive(Debug)]
pub(super) struct EntryTerms {
    pub(super) tenant: TenantName,
    pub(super) route: ModelName,
    pub(super) generations: Generations,
    pub(super) key: Digest,
    pub(super) form: ResponseForm,
    /// Zero if the response is stored only for `stale_if_error_s`.
    pub(super) ttl: Duration,
    pub(super) stale_if_error: Duration,
    pub(super) directives: Directives,
}

/// A request's entry in the cache, shared by the call's state and the readers of its response.
#[derive(Debug)]
pub struct CacheSlot {
    cache: Arc<EdgeCache>,
    pub(super) terms: EntryTerms,
    pub(super) request: RequestId,
    policy: Option<Arc<CallPolicy>>,
    expected: ExpectedAnswer,
    /// Set once the call is settled as complete.
    pub(super) origin: OnceLock<ResponseOrigin>,
    /// Set once the call is settled with an error.
    pub(super) failure: OnceLock<Code>,
    /// Cleared if the response is degraded, and once it is stored.
    is_storable: AtomicBool,
    announcer: Lock<Option<StreamAnnouncer>>,
}

/// A stream in progress, which this handle does not keep alive.
#[derive(Clone, Debug)]
pub(super) struct StreamHandle {
    slot: Weak<CacheSlot>,
    head: Arc<ReplayedResponse>,
    body: Weak<SharedBody>,
}

/// One client's reader of a stream. The first reader that reaches the end stores the response.
#[derive(Debug)]
pub(super) struct StreamReader {
    pub(super) slot: Arc<CacheSlot>,
    pub(super) head: Arc<ReplayedResponse>,
    reader: SharedReader,
}

impl CacheSlot {
    pub(super) fn new(
        cache: &Arc<EdgeCache>,
        request: RequestId,
        policy: Option<Arc<CallPolicy>>,
        call: &ParsedCall,
        terms: EntryTerms,
        announcer: Option<StreamAnnouncer>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cache: Arc::clone(cache),
            terms,
            request,
            policy,
            expected: ExpectedAnswer::of(call),
            origin: OnceLock::new(),
            failure: OnceLock::new(),
            is_storable: AtomicBool::new(true),
            announcer: Lock::new(announcer),
        })
    }

    /// Excludes the response if admission has made the request cheaper.
    pub fn check_route(&self, route: &CallRoute) {
        if route.is_downgraded()
            || route.is_last_resort()
            || (route.downgrade.any() && !self.terms.ttl.is_zero())
        {
            self.mark_degraded();
        }
    }

    /// Excludes a substitute's response, which would still be served when the requested model is back.
    pub fn check_model(&self, route: &CallRoute, open: &OpenCall) {
        let last = open.attempts.last.as_ref();
        if !self.terms.ttl.is_zero()
            && last.is_some_and(|(attempt, _bound)| route.is_substitute(&attempt.candidate))
        {
            self.mark_degraded();
        }
    }

    /// Excludes the response from the cache and from sharing.
    pub fn mark_degraded(&self) {
        self.is_storable.store(false, Ordering::Relaxed);
        self.release_waiters();
    }

    /// Passes the response through, and stores it if it completes.
    pub(super) async fn tee(self: Arc<Self>, response: Response<ResponseBody>) -> HandlerResult {
        let host = self.cache.node.host.clone();
        let len = response.body().as_buffered().map_or(0, Bytes::len);
        Ok(host.compute_if_large(len, move || self.pass(response)).await?)
    }

    fn pass(self: Arc<Self>, response: Response<ResponseBody>) -> Response<ResponseBody> {
        let is_forbidden = !self.terms.ttl.is_zero() && Directives::read(response.headers()).no_store;
        if response.status() != StatusCode::OK || is_forbidden || !self.is_storable.load(Ordering::Relaxed) {
            self.release_waiters();
            return response;
        }
        let head = Arc::new(response_head(&response));
        if let Some(body) = response.body().as_buffered() {
            // The original may count against the memory budget of calls in progress.
            self.store(&head, || (body.len() <= MAX_BODY_BYTES).then(|| Bytes::copy_from_slice(body)));
            return response;
        }
        let cache = Arc::clone(&self.cache);
        response.map(|body| {
            let reader = SharedReader::first(body, cache.streaming.for_tenant(&self.terms.tenant).buffer());
            if let Some(announcer) = &*self.announcer.lock() {
                let slot = Arc::downgrade(&self);
                let body = Arc::downgrade(&reader.body);
                announcer.send_replace(Some(StreamHandle { slot, head: Arc::clone(&head), body }));
            }
            let mut reader = StreamReader { slot: self, head, reader };
            ResponseBody::streaming(&cache.node.stall_monitor, |sender| async move {
                loop {
                    match reader.next().await {
                        Ok(chunk) => sender.send(chunk).await,
                        Err(end) => return end,
                    }
                }
            })
        })
    }

    /// Gets the entry for [`Self::stale`] from another edge, if this one has none.
    pub async fn fetch_stale(&self) {
        if !self.terms.stale_if_error.is_zero() {
            let snapshot = self.cache.node.snapshots.load();
            self.cache.copy_from_sibling(&self.terms, self.terms.stale_if_error, &snapshot).await;
        }
    }

    /// The response to serve because every target has failed, and its age.
    pub fn stale(&self, call: &ParsedCall, snapshot: &ConfigSnapshot) -> Option<StaleResponse> {
        let terms = &self.terms;
        let now = self.cache.node.host.now();
        let entry = self.cache.state.lock().store.get(&terms.tenant, &terms.key, now)?;
        let age = entry.age(now);
        // The route's lifetime may have been shortened since the response was stored.
        let is_usable = terms.directives.accepts_on_error(age, terms.ttl)
            && age < terms.stale_if_error
            && key::is_current(&entry.origin, snapshot);
        Some(StaleResponse { cached: is_usable.then(|| reshape::response_for(&entry, call))??, age })
    }

    /// Stores the response, if its call is settled as complete and the answer is usable.
    fn store(&self, head: &ReplayedResponse, body: impl FnOnce() -> Option<Bytes>) {
        let Some(origin) = self.origin.get() else { return };
        if self.is_storable.swap(false, Ordering::Relaxed)
            && self.policy.as_ref().is_none_or(|policy| policy.is_cacheable())
            && let Some(body) = body()
            && self.expected.is_met_by(self.terms.form, &body, origin.usage.output)
        {
            let terms = &self.terms;
            let now = self.cache.node.host.now();
            let stored =
                ReplayedResponse { body: reshape::without_own_comments(terms.form, body), ..head.clone() };
            let entry = CacheEntry {
                response: CachedResponse { request: self.request, stored },
                form: terms.form,
                origin: origin.clone(),
                route: terms.route.clone(),
                generations: terms.generations,
                stored: now,
                initial_age: Duration::ZERO,
                expires: now + terms.ttl.max(terms.stale_if_error),
            };
            let mut state = self.cache.state.lock();
            let evicted = state.store.put(&terms.tenant, terms.key, entry);
            self.cache.node.metrics.cache.record_size(state.store.bytes(), evicted);
        }
        self.release_waiters();
    }

    fn release_waiters(&self) {
        let announcer = self.announcer.lock().take();
        if announcer.is_some() {
            self.cache.state.lock().in_flight.remove(&(self.terms.key, self.terms.form));
        }
    }
}

impl CallHook for CacheSlot {
    fn on_settled(&self, open: &OpenCall, receipt: &Receipt, _ended: Mono) {
        let is_complete = receipt.outcome == Outcome::Complete && receipt.code.is_none();
        match open.attempts.last.as_ref().filter(|_| is_complete) {
            Some((attempt, _bound)) => {
                let model = attempt.candidate.model.name.clone();
                let model_version = key::model_version(open.caller.snapshot(), model.as_str());
                self.origin.get_or_init(|| ResponseOrigin {
                    model,
                    model_version,
                    usage: receipt.usage,
                    is_estimated: receipt.estimated,
                    cost: receipt.cost,
                });
            }
            None => {
                self.failure.get_or_init(|| receipt.code.unwrap_or(Code::UpstreamCut));
                self.mark_degraded();
            }
        }
    }
}

impl Drop for CacheSlot {
    fn drop(&mut self) {
        self.release_waiters();
    }
}

impl StreamHandle {
    /// A reader from the stream's start, if that is still available.
    pub(super) fn join(&self) -> Option<StreamReader> {
        Some(StreamReader {
            slot: self.slot.upgrade()?,
            head: Arc::clone(&self.head),
            reader: SharedReader::join(self.body.upgrade()?)?,
        })
    }
}

impl StreamReader {
    pub(super) async fn next(&mut self) -> Result<Bytes, BodyEnd> {
        let next = self.reader.next().await;
        // Clients disconnect at the end mark, possibly before the body ends.
        if next.as_ref().map_or_else(|end| *end == BodyEnd::Complete, |chunk| has_end_mark(chunk)) {
            self.slot.store(&self.head, || self.reader.copy());
        }
        next
    }
}
