//! Whole answers kept for replay: in memory only, bounded in bytes and in time, and given only to the API key that they were for.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use base::{KeyHash, Mono, RequestId};
use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use wire::idempotency::{Replay, StoredAnswer};

use crate::ingress::Answer;
use crate::losses;

/// The longest body that is kept, in bytes: a stream of some 15,000 events.
pub(super) const LONGEST: usize = 4 * 1024 * 1024;
/// Bytes of all answers; the oldest goes first.
const BYTES: usize = 128 * 1024 * 1024;
/// What an answer takes beside its headers and body, in bytes.
const OVERHEAD: usize = 512;
/// Longer than the ten minutes after which OpenAI's and Anthropic's clients give a call up and repeat it.
const LIFETIME: Duration = Duration::from_secs(15 * 60);

/// Marks a replay, as in Stripe's API.
const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");
/// Names the request that the answer was made for.
const ORIGINAL: HeaderName = HeaderName::from_static("x-portolan-original-request");

/// The answers that are kept.
#[derive(Debug, Default)]
pub(super) struct Answers {
    kept: BTreeMap<RequestId, (KeyHash, StoredAnswer)>,
    /// With their sizes in bytes.
    by_age: VecDeque<(Mono, RequestId, usize)>,
    bytes: usize,
}

impl Answers {
    pub(super) fn put(&mut self, of: Replay, answer: StoredAnswer, now: Mono) {
        let headers: usize = answer.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        let size = OVERHEAD + headers + answer.body.len();
        self.bytes += size;
        self.by_age.push_back((now, of.request, size));
        self.kept.insert(of.request, (of.api_key, answer));
        self.evict(now);
    }

    pub(super) fn get(&mut self, replay: Replay, now: Mono) -> Option<StoredAnswer> {
        self.evict(now);
        let (api_key, answer) = self.kept.get(&replay.request)?;
        (*api_key == replay.api_key).then(|| answer.clone())
    }

    /// Drops what is too old or too much.
    pub(super) fn evict(&mut self, now: Mono) {
        while let Some(&(since, request, size)) = self.by_age.front()
            && (self.bytes > BYTES || now.since(since) >= LIFETIME)
        {
            self.by_age.pop_front();
            self.kept.remove(&request);
            self.bytes -= size;
        }
    }
}

/// What is kept of an answer's head: what describes the body, and nothing of limits or timings, which were of that moment.
pub(super) fn head(response: &Response<Answer>) -> StoredAnswer {
    let kept = |name: HeaderName| Some((name.to_string(), response.headers().get(name)?.as_bytes().to_vec()));
    let headers = [
        CONTENT_TYPE,
        CACHE_CONTROL,
        losses::HEADER,
        HeaderName::from_static(dialect::kserve::rest::JSON_LENGTH),
    ]
    .into_iter()
    .filter_map(kept)
    .collect();
    StoredAnswer { status: response.status().as_u16(), headers, body: Bytes::new() }
}

/// An earlier request's answer, for its repeat.
#[derive(Debug)]
pub(crate) struct Replayed {
    /// The earlier request.
    pub(crate) of: RequestId,
    pub(crate) answer: StoredAnswer,
}

impl Replayed {
    /// The answer once more, all at once.
    pub(crate) fn response(self) -> Response<Answer> {
        let StoredAnswer { status, headers: stored, body } = self.answer;
        let mut response = Response::new(Answer::whole(body));
        *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::OK);
        let headers = response.headers_mut();
        for (name, value) in stored {
            if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
                headers.insert(name, value);
            }
        }
        headers.insert(REPLAYED, HeaderValue::from_static("true"));
        headers.extend(HeaderValue::try_from(self.of.to_string()).map(|of| (ORIGINAL, of)));
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_kept_for_its_api_key_until_it_is_old_or_pushed_out() {
        let of = |request, key| Replay { request: RequestId(request), api_key: KeyHash([key; 32]) };
        let answer = StoredAnswer { status: 200, headers: Vec::new(), body: vec![0; LONGEST].into() };
        let mut answers = Answers::default();
        for request in 0..(BYTES / LONGEST) as u128 {
            answers.put(of(request, 1), answer.clone(), Mono::ZERO);
        }
        assert_eq!(answers.get(of(0, 1), Mono::ZERO), None);
        assert_eq!(answers.get(of(1, 1), Mono::ZERO), Some(answer));
        assert_eq!(answers.get(of(1, 2), Mono::ZERO), None);
        assert_eq!(answers.get(of(1, 1), Mono::ZERO + LIFETIME), None);
        assert_eq!((answers.bytes, answers.kept.len()), (0, 0));
    }
}
