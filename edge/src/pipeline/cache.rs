//! Whole answers, kept to be given again: to the repeat of a call with an idempotency key, or when no model answers (`fallback`).
//! In memory only, bounded in bytes and in time, and given only to the API key that they were for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{KeyHash, Mono, RequestId};
use bytes::Bytes;
use egress::Room;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use http_body_util::BodyExt as _;
use runtime::Lock;
use wire::idempotency::StoredAnswer;

use crate::ingress::{Answer, End, Flows, Outlet, headers};

/// The longest body that is kept, in bytes: a stream of some 15,000 events.
const LONGEST: usize = 4 * 1024 * 1024;
/// Bytes of all answers of one store; the oldest goes first.
const BYTES: usize = 128 * 1024 * 1024;
/// Bytes of all its answers that are being copied as they flow, or were fetched and are on their way to a caller.
const COPYING_BYTES: usize = 64 * 1024 * 1024;
/// What an answer takes beside its headers and body, in bytes.
const OVERHEAD: usize = 512;

/// Answers, each by an API key and a `K`.
#[derive(Debug)]
pub(crate) struct Answers<K> {
    shelf: Lock<Shelf<(KeyHash, K)>>,
    pub(crate) copying: Room,
}

#[derive(Debug)]
struct Shelf<K> {
    /// With since and until when.
    kept: BTreeMap<K, (Replayed, Mono, Mono)>,
    by_age: BTreeSet<(Mono, K)>,
    bytes: usize,
}

impl<K> Default for Answers<K> {
    fn default() -> Self {
        let shelf = Shelf { kept: BTreeMap::new(), by_age: BTreeSet::new(), bytes: 0 };
        Self { shelf: Lock::new(shelf), copying: Room::new(COPYING_BYTES) }
    }
}

impl<K: Copy + Ord> Answers<K> {
    /// Keeps an answer for `lifetime` at most, in place of the one before.
    pub(crate) fn put(&self, key: (KeyHash, K), answer: Replayed, now: Mono, lifetime: Duration) {
        let mut shelf = self.shelf.lock();
        shelf.remove(&key);
        shelf.bytes += answer.size();
        shelf.by_age.insert((now, key));
        shelf.kept.insert(key, (answer, now, now + lifetime));
        while let Some((_, oldest)) = shelf.by_age.first().copied().filter(|_| shelf.bytes > BYTES) {
            shelf.remove(&oldest);
        }
    }

    /// An answer and its age.
    pub(crate) fn get(&self, key: (KeyHash, K), now: Mono) -> Option<(Replayed, Duration)> {
        let shelf = self.shelf.lock();
        let (answer, since, _) = shelf.kept.get(&key).filter(|(.., until)| now < *until)?;
        Some((answer.clone(), now.since(*since)))
    }

    /// Drops what is too old.
    pub(crate) fn sweep(&self, now: Mono) {
        let mut shelf = self.shelf.lock();
        let expired: Vec<_> =
            shelf.kept.iter().filter(|(_, (.., until))| now >= *until).map(|(key, _)| *key).collect();
        expired.iter().for_each(|key| shelf.remove(key));
    }

    /// Hands a response on, and a copy of it to `keep`, which lives until the body has ended. One that is too long, breaks off or finds
    /// no room is not copied. An event stream that ends with an error event is: whether it was whole, its call's receipt tells.
    pub(crate) fn copied(
        &self,
        flows: &Flows,
        response: Response<Answer>,
        keep: impl Fn(StoredAnswer) + Send + 'static,
    ) -> Response<Answer> {
        let head = head(&response);
        // The bytes are copied: they may hold room that is meant for calls in progress.
        let keep =
            move |body: &[u8]| keep(StoredAnswer { body: Bytes::copy_from_slice(body), ..head.clone() });
        if let Some(body) = response.body().at_hand() {
            if body.len() <= LONGEST {
                keep(body);
            }
            return response;
        }
        response.map(|body| Answer::flow(flows, |outlet| copy(body, outlet, self.copying.clone(), keep)))
    }
}

impl<K: Copy + Ord> Shelf<K> {
    fn remove(&mut self, key: &K) {
        if let Some((answer, since, _)) = self.kept.remove(key) {
            self.by_age.remove(&(since, *key));
            self.bytes -= answer.size();
        }
    }
}

async fn copy(mut body: Answer, outlet: Outlet, room: Room, keep: impl Fn(&[u8])) -> End {
    let mut copy = Some(room.gather());
    while let Some(frame) = body.frame().await {
        let Ok(Ok(piece)) = frame.map(http_body::Frame::into_data) else { return End::Broken };
        copy.take_if(|copy| copy.len() + piece.len() > LONGEST || copy.push(piece.clone()).is_err());
        // Clients hang up at this event, which may be before the body ends.
        if let Some(whole) = copy.take_if(|_copy| dialect::openai::is_last(&piece)) {
            keep(&whole.finish());
        }
        outlet.send(piece).await;
    }
    if let Some(copy) = copy {
        keep(&copy.finish());
    }
    End::Whole
}

/// What is kept of an answer's head: what describes the body, and nothing of limits or timings, which were of that moment.
fn head(response: &Response<Answer>) -> StoredAnswer {
    let kept = |name: HeaderName| Some((name.to_string(), response.headers().get(name)?.as_bytes().to_vec()));
    let headers = [
        CONTENT_TYPE,
        CACHE_CONTROL,
        headers::LOST,
        headers::FALLBACK,
        HeaderName::from_static(dialect::kserve::rest::JSON_LENGTH),
    ]
    .into_iter()
    .filter_map(kept)
    .collect();
    StoredAnswer { status: response.status().as_u16(), headers, body: Bytes::new() }
}

/// An earlier request's answer.
#[derive(Clone, Debug)]
pub(crate) struct Replayed {
    /// The earlier request.
    pub(crate) of: RequestId,
    pub(crate) answer: StoredAnswer,
}

impl Replayed {
    /// The answer once more, all at once, with `marks` that say why.
    pub(crate) fn response(
        self,
        marks: impl IntoIterator<Item = (HeaderName, HeaderValue)>,
    ) -> Response<Answer> {
        let StoredAnswer { status, headers: stored, body } = self.answer;
        let mut response = Response::new(Answer::whole(body));
        *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::OK);
        let headers = response.headers_mut();
        for (name, value) in stored {
            if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
                headers.insert(name, value);
            }
        }
        headers.extend(marks);
        headers.extend(HeaderValue::try_from(self.of.to_string()).map(|of| (headers::ORIGINAL, of)));
        response
    }

    fn size(&self) -> usize {
        let headers: usize = self.answer.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        OVERHEAD + headers + self.answer.body.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_kept_for_its_api_key_until_it_is_old_replaced_or_pushed_out() {
        let (answers, minute) = (Answers::default(), Duration::from_secs(60));
        let answer = StoredAnswer { status: 200, headers: Vec::new(), body: vec![0; LONGEST].into() };
        let put = |key, of| {
            let replayed = Replayed { of: RequestId(of), answer: answer.clone() };
            answers.put((KeyHash([1; 32]), key), replayed, Mono::ZERO, minute);
        };
        let get = |api_key, key, age| {
            answers.get((KeyHash([api_key; 32]), key), Mono::ZERO + age).map(|(found, age)| (found.of.0, age))
        };
        (0..BYTES / LONGEST).for_each(|key| put(key, 7));
        put(2, 8);
        assert_eq!(get(1, 0, Duration::ZERO), None);
        assert_eq!([1, 2].map(|key| get(1, key, minute / 2)), [Some((7, minute / 2)), Some((8, minute / 2))]);
        assert_eq!([get(2, 1, Duration::ZERO), get(1, 1, minute)], [None; 2]);
        answers.sweep(Mono::ZERO + minute);
        let shelf = answers.shelf.lock();
        assert_eq!((shelf.bytes, shelf.kept.len(), shelf.by_age.len()), (0, 0, 0));
    }
}
