//! In-memory cache of complete responses, for idempotent replays. It is bounded in bytes and in time, and
//! serves a response only to the API key that requested it.
//!
//! When memory is full, the tenant that holds the most loses a response, or the copy of a stream in progress.

use std::cmp::Reverse;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{KeyHash, Mono, RequestId, TenantLru, TenantName};
use bytes::Bytes;
use edge_front::ingress::observer::BodyObserver;
use edge_front::ingress::{ResponseBody, StallMonitor};
use edge_route::destination::Clearance;
use http::Response;
use runtime::Lock;
use wire::idempotency::{KeyClaim, ReplayRequest, ReplayedResponse};

use crate::cache::{CachedResponse, MAX_BODY_BYTES, response_head};

/// Total bytes of the complete responses.
const MAX_CACHE_BYTES: usize = 128 * 1024 * 1024;
/// Total bytes of the copies of streams in progress.
const MAX_COPYING_BYTES: usize = 64 * 1024 * 1024;
/// Longer than the ten minutes after which OpenAI's and Anthropic's clients time out and retry.
const RESPONSE_TTL: Duration = Duration::from_secs(15 * 60);

/// A response, and the policies under which it was first sent.
#[derive(Clone, Debug)]
pub(super) struct Replayable {
    pub(super) response: CachedResponse,
    pub(super) clearance: Clearance,
}

/// The complete responses, and the copies of those that are still streaming.
#[derive(Debug)]
pub(super) struct ResponseCache {
    responses: Lock<TenantLru<(KeyHash, RequestId), Replayable, Mono>>,
    copies: Arc<Lock<CopyTable>>,
}

/// Owns the buffers of the copies. A tenant loses its newest first: if the oldest went, a steady excess of streams
/// would let none finish.
type CopyTable = TenantLru<RequestId, Arc<Lock<Vec<u8>>>, Reverse<RequestId>>;

impl Default for ResponseCache {
    fn default() -> Self {
        Self {
            responses: Lock::new(TenantLru::with_capacity(MAX_CACHE_BYTES)),
            copies: Arc::new(Lock::new(TenantLru::with_capacity(MAX_COPYING_BYTES))),
        }
    }
}

impl ResponseCache {
    /// Stores a response for the API key that requested it.
    pub(super) fn put(&self, tenant: &TenantName, api_key: KeyHash, cached: Replayable, now: Mono) {
        let key = (api_key, cached.response.request);
        let bytes = cached.response.size();
        self.responses.lock().put(tenant, key, cached, bytes, now);
    }

    /// An unexpired response.
    pub(super) fn get(&self, tenant: &TenantName, replay: ReplayRequest, now: Mono) -> Option<Replayable> {
        let responses = self.responses.lock();
        let (cached, stored) = responses.peek(tenant, &(replay.api_key, replay.request))?;
        (now.since(stored) < RESPONSE_TTL).then(|| cached.clone())
    }

    /// Removes expired responses.
    pub(super) fn sweep(&self, now: Mono) {
        self.responses.lock().expire(now, RESPONSE_TTL);
    }

    /// Removes the responses of the API keys that have ended.
    pub(super) fn erase(&self, has_ended: impl Fn(&KeyHash) -> bool) {
        let mut responses = self.responses.lock();
        for tenant in responses.tenants() {
            responses.retain(&tenant, |(api_key, _request), _cached| !has_ended(api_key));
        }
    }

    /// Passes a response through and gives a copy to `on_complete`, which lives until the body ends. A body that is too
    /// long, is truncated or whose copy was evicted is not given. A stream that ends with an error event is copied;
    /// the call's receipt shows whether it was complete.
    pub(super) fn tee(
        &self,
        flows: &StallMonitor,
        claim: &KeyClaim,
        response: Response<ResponseBody>,
        on_complete: impl Fn(ReplayedResponse) + Send + 'static,
    ) -> Response<ResponseBody> {
        let head = response_head(&response);
        // Copy the bytes: the originals may count against the memory budget of calls in progress.
        let on_complete = move |body: &[u8]| {
            on_complete(ReplayedResponse { body: Bytes::copy_from_slice(body), ..head.clone() });
        };
        if let Some(body) = response.body().as_buffered() {
            if body.len() <= MAX_BODY_BYTES {
                on_complete(body);
            }
            return response;
        }
        let copy = BodyCopy::start(&self.copies, &claim.key.tenant, claim.request, on_complete);
        response.map(|body| body.observed(flows, copy))
    }
}

/// Collects a streamed body for `on_complete`.
struct BodyCopy<F> {
    copies: Arc<Lock<CopyTable>>,
    tenant: TenantName,
    request: RequestId,
    /// Gone once the copy is evicted, too large or handed over.
    buffer: Weak<Lock<Vec<u8>>>,
    on_complete: F,
}

impl<F> BodyCopy<F> {
    fn start(copies: &Arc<Lock<CopyTable>>, tenant: &TenantName, request: RequestId, on_complete: F) -> Self {
        let shared = Arc::default();
        let buffer = Arc::downgrade(&shared);
        copies.lock().put(tenant, request, shared, 0, Reverse(request));
        Self { copies: Arc::clone(copies), tenant: tenant.clone(), request, buffer, on_complete }
    }

    /// Appends a chunk. This locks the table only when the buffer grows.
    fn append(&self, chunk: &[u8]) {
        let Some(shared) = self.buffer.upgrade() else { return };
        let mut buffer = shared.lock();
        let len = buffer.len() + chunk.len();
        if len > MAX_BODY_BYTES {
            self.remove();
            return;
        }
        if len > buffer.capacity() {
            // Spare capacity counts against the tenant's share, so the buffer grows by less than double.
            let capacity = (len + len / 4).min(MAX_BODY_BYTES);
            let additional = capacity - buffer.len();
            buffer.reserve_exact(additional);
            let age = Reverse(self.request);
            self.copies.lock().put(&self.tenant, self.request, Arc::clone(&shared), capacity, age);
        }
        buffer.extend_from_slice(chunk);
    }

    fn remove(&self) -> Option<Arc<Lock<Vec<u8>>>> {
        self.copies.lock().remove(&self.tenant, &self.request)
    }
}

impl<F: Fn(&[u8]) + Send + 'static> BodyObserver for BodyCopy<F> {
    fn on_chunk(&mut self, chunk: Bytes) -> Bytes {
        self.append(&chunk);
        // Clients disconnect at this event, possibly before the body ends.
        if dialect::openai::ends_with_done(&chunk) {
            self.on_complete();
        }
        chunk
    }

    fn on_complete(&mut self) {
        if let Some(buffer) = self.remove() {
            (self.on_complete)(&buffer.lock());
        }
    }
}

impl<F> Drop for BodyCopy<F> {
    fn drop(&mut self) {
        self.remove();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const API_KEY: KeyHash = KeyHash([1; 32]);

    #[test]
    fn a_response_is_kept_for_its_api_key_until_it_expires_or_is_erased() {
        let cache = ResponseCache::default();
        let is_cached = |api_key, age| {
            let replay = ReplayRequest { request: RequestId(0), api_key };
            cache.get(&tenant(0), replay, Mono::ZERO + age).is_some()
        };
        cache.put(&tenant(0), API_KEY, response(0, &Bytes::new()), Mono::ZERO);
        cache.erase(|api_key| *api_key != API_KEY);
        cache.sweep(Mono::ZERO + RESPONSE_TTL / 2);
        assert!(is_cached(API_KEY, RESPONSE_TTL / 2));
        assert!(!is_cached(KeyHash([2; 32]), Duration::ZERO));
        assert!(!is_cached(API_KEY, RESPONSE_TTL));
        cache.sweep(Mono::ZERO + RESPONSE_TTL);
        assert!(!is_cached(API_KEY, Duration::ZERO));

        cache.put(&tenant(0), API_KEY, response(0, &Bytes::new()), Mono::ZERO);
        cache.erase(|api_key| *api_key == API_KEY);
        assert_eq!(cache.responses.lock().bytes(), 0);
    }

    #[test]
    fn floods_of_any_size_evict_nothing_of_a_tenant_within_its_share() {
        for (flooders, bytes, count) in [(1, 3_000_000, 50), (1, 100, 160_000), (30, MAX_BODY_BYTES, 90)] {
            let cache = ResponseCache::default();
            cache.put(&tenant(0), API_KEY, response(0, &vec![0; 4_000_000].into()), Mono::ZERO);
            let body = Bytes::from(vec![0; bytes]);
            for number in 1..=count {
                cache.put(&tenant(1 + number % flooders), API_KEY, response(number, &body), Mono::ZERO);
            }
            let replay = ReplayRequest { request: RequestId(0), api_key: API_KEY };
            assert!(cache.get(&tenant(0), replay, Mono::ZERO).is_some(), "{flooders} send {bytes}");
            let responses = cache.responses.lock();
            assert!(responses.bytes() <= MAX_CACHE_BYTES && responses.count() as u128 <= count);
        }
    }

    #[test]
    fn a_tenant_with_too_many_streams_loses_the_copies_of_its_newest() {
        let cache = ResponseCache::default();
        let (sender, completed) = mpsc::channel();
        let start = |owner, number| {
            let sender = sender.clone();
            let on_complete = move |_body: &[u8]| sender.send(number).unwrap();
            let copy = BodyCopy::start(&cache.copies, &tenant(owner), RequestId(number), on_complete);
            copy.append(&vec![0; MAX_BODY_BYTES]);
            copy
        };
        let mut copies: Vec<_> = (0..20).map(|number| start(1, number)).collect();
        copies.push(start(0, 20));
        assert_eq!(cache.copies.lock().bytes(), MAX_COPYING_BYTES);
        copies.iter_mut().for_each(BodyObserver::on_complete);
        assert_eq!(completed.try_iter().collect::<Vec<_>>(), (0..15).chain([20]).collect::<Vec<_>>());
    }

    #[test]
    fn nothing_remains_of_a_copy_that_is_too_long_or_abandoned() {
        let cache = ResponseCache::default();
        let start = |number| BodyCopy::start(&cache.copies, &tenant(0), RequestId(number), ());
        let too_long = start(0);
        for bytes in [MAX_BODY_BYTES, 1, 0] {
            too_long.append(&vec![0; bytes]);
        }
        start(1).append(b"abandoned");
        assert_eq!(cache.copies.lock().count(), 0);
    }

    fn tenant(number: u128) -> TenantName {
        format!("t{number}").parse().unwrap()
    }

    fn response(request: u128, body: &Bytes) -> Replayable {
        let stored = ReplayedResponse { status: 200, headers: Vec::new(), body: body.clone() };
        let response = CachedResponse { request: RequestId(request), stored };
        Replayable { response, clearance: Clearance::default() }
    }
}
