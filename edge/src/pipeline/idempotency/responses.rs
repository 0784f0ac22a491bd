//! In-memory cache of complete responses, for idempotent replays. It is bounded in bytes and in time, and
//! serves a response only to the API key that requested it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{KeyHash, Mono};
use bytes::Bytes;
use egress::{BodyBuffer, MemoryBudget};
use http::Response;
use runtime::Lock;
use wire::idempotency::ReplayedResponse;

use crate::ingress::observer::BodyObserver;
use crate::ingress::{ResponseBody, StallMonitor};
use crate::pipeline::cache::{CachedResponse, MAX_BODY_BYTES, response_head};
use crate::pipeline::destination::clearance::Clearance;

/// Total bytes of one cache; the oldest entry is evicted first.
const MAX_CACHE_BYTES: usize = 128 * 1024 * 1024;
/// Total bytes of responses that are being copied while they stream, or were fetched from another edge and are being
/// sent.
const MAX_COPYING_BYTES: usize = 64 * 1024 * 1024;

/// A response, and the policies under which it was first sent.
#[derive(Clone, Debug)]
pub(crate) struct Replayable {
    pub(crate) response: CachedResponse,
    pub(crate) clearance: Clearance,
}

/// Cached responses, keyed by API key and `K`.
#[derive(Debug)]
pub(crate) struct ResponseCache<K> {
    entries: Lock<CacheEntries<(KeyHash, K)>>,
    pub(crate) copying: MemoryBudget,
}

/// Cached responses, indexed by key and by age, and their total size in bytes.
#[derive(Debug)]
struct CacheEntries<K> {
    /// Each response with its insertion and expiry times.
    by_key: BTreeMap<K, (Replayable, Mono, Mono)>,
    by_age: BTreeSet<(Mono, K)>,
    bytes: usize,
}

impl<K> Default for ResponseCache<K> {
    fn default() -> Self {
        let entries = CacheEntries { by_key: BTreeMap::new(), by_age: BTreeSet::new(), bytes: 0 };
        Self { entries: Lock::new(entries), copying: MemoryBudget::new(MAX_COPYING_BYTES) }
    }
}

impl<K: Copy + Ord> ResponseCache<K> {
    /// Stores a response for at most `lifetime`, replacing any previous one.
    pub(crate) fn put(&self, key: (KeyHash, K), cached: Replayable, now: Mono, lifetime: Duration) {
        let mut entries = self.entries.lock();
        entries.remove(&key);
        entries.bytes += cached.response.size();
        entries.by_age.insert((now, key));
        entries.by_key.insert(key, (cached, now, now + lifetime));
        while let Some((_, oldest)) =
            entries.by_age.first().copied().filter(|_| entries.bytes > MAX_CACHE_BYTES)
        {
            entries.remove(&oldest);
        }
    }

    /// An unexpired response and its age.
    pub(crate) fn get(&self, key: (KeyHash, K), now: Mono) -> Option<(Replayable, Duration)> {
        let entries = self.entries.lock();
        let (answer, since, _) = entries.by_key.get(&key).filter(|(.., until)| now < *until)?;
        Some((answer.clone(), now.since(*since)))
    }

    /// Removes expired entries.
    pub(crate) fn sweep(&self, now: Mono) {
        let mut entries = self.entries.lock();
        let expired: Vec<_> =
            entries.by_key.iter().filter(|(_, (.., until))| now >= *until).map(|(key, _)| *key).collect();
        expired.iter().for_each(|key| entries.remove(key));
    }

    /// Removes the entries of the API keys that have ended.
    pub(crate) fn erase(&self, has_ended: impl Fn(&KeyHash) -> bool) {
        let mut entries = self.entries.lock();
        let ended: Vec<_> = entries.by_key.keys().filter(|key| has_ended(&key.0)).copied().collect();
        ended.iter().for_each(|key| entries.remove(key));
    }

    /// Passes a response through and gives a copy to `on_complete`, which lives until the body ends. A body that is too
    /// long, is truncated or exceeds the memory budget is not copied. A stream that ends with an error event is copied;
    /// the call's receipt shows whether it was complete.
    pub(crate) fn tee(
        &self,
        flows: &StallMonitor,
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
        response.map(|body| body.observed(flows, BodyCopy { copy: Some(self.copying.buffer()), on_complete }))
    }
}

impl<K: Copy + Ord> CacheEntries<K> {
    fn remove(&mut self, key: &K) {
        if let Some((answer, since, _)) = self.by_key.remove(key) {
            self.by_age.remove(&(since, *key));
            self.bytes -= answer.response.size();
        }
    }
}

/// Collects a streamed body for `on_complete`.
struct BodyCopy<F> {
    /// `None` once the body is too large or was handed over.
    copy: Option<BodyBuffer>,
    on_complete: F,
}

impl<F: Fn(&[u8]) + Send + 'static> BodyObserver for BodyCopy<F> {
    fn on_chunk(&mut self, chunk: Bytes) -> Bytes {
        self.copy
            .take_if(|copy| copy.len() + chunk.len() > MAX_BODY_BYTES || copy.push(chunk.clone()).is_err());
        // Clients disconnect at this event, possibly before the body ends.
        if dialect::openai::ends_with_done(&chunk) {
            self.on_complete();
        }
        chunk
    }

    fn on_complete(&mut self) {
        if let Some(copy) = self.copy.take() {
            (self.on_complete)(&copy.finish());
        }
    }
}

#[cfg(test)]
mod tests {
    use base::RequestId;

    use super::*;

    #[test]
    fn an_answer_is_kept_for_its_api_key_until_it_is_old_replaced_or_pushed_out() {
        let (answers, minute) = (ResponseCache::default(), Duration::from_secs(60));
        let answer =
            ReplayedResponse { status: 200, headers: Vec::new(), body: vec![0; MAX_BODY_BYTES].into() };
        let put = |key, of| {
            let replayed = CachedResponse { request: RequestId(of), stored: answer.clone() };
            answers.put(
                (KeyHash([1; 32]), key),
                Replayable { response: replayed, clearance: Clearance::default() },
                Mono::ZERO,
                minute,
            );
        };
        let get = |api_key, key, age| {
            answers
                .get((KeyHash([api_key; 32]), key), Mono::ZERO + age)
                .map(|(found, age)| (found.response.request.0, age))
        };
        (0..MAX_CACHE_BYTES / MAX_BODY_BYTES).for_each(|key| put(key, 7));
        put(2, 8);
        assert_eq!(get(1, 0, Duration::ZERO), None);
        assert_eq!([1, 2].map(|key| get(1, key, minute / 2)), [Some((7, minute / 2)), Some((8, minute / 2))]);
        assert_eq!([get(2, 1, Duration::ZERO), get(1, 1, minute)], [None; 2]);
        answers.sweep(Mono::ZERO + minute);
        let entries = answers.entries.lock();
        assert_eq!((entries.bytes, entries.by_key.len(), entries.by_age.len()), (0, 0, 0));
    }
}
