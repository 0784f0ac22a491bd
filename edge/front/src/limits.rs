//! Acquires the node, tenant, app, key and model limits of a call atomically. Permits are released on drop.
//!
//! [`LimitPermits::acquire`] is where every rate and concurrency limit is checked. It locks all limiters in the order
//! of [`LimitLevel`], checks each, and enters them only if all agree, so a call that one level refuses takes nothing at
//! another. Limits that edges share also need [`LimitPermits::confirm`].

pub mod queue;
pub mod shared;

use std::borrow::Borrow;
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, WallMs};
use bytes::BytesMut;
use dialect::ClientApi;
use edge_core::limits::{Cost, LimitExceeded, LimiterPermit, RateKind, RateStatus};
use egress::SharePermit;
use http::{HeaderMap, HeaderName, HeaderValue};
use smallvec::SmallVec;

use crate::snapshot::SharedLimiter;
use queue::LimitQueue;

/// The kind of object that has a limit, in locking order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum LimitLevel {
    Node,
    Tenant,
    App,
    Key,
    Model,
}

impl LimitLevel {
    /// The level's name in metrics and records.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// A call's request to one limiter. It must own the limiter only to wait in the queue.
#[derive(Debug)]
pub struct LimitRequest<L = SharedLimiter> {
    pub level: LimitLevel,
    pub limiter: L,
    pub cost: Cost,
}

impl LimitRequest<&SharedLimiter> {
    pub fn cloned(self) -> LimitRequest {
        LimitRequest { level: self.level, limiter: Arc::clone(self.limiter), cost: self.cost }
    }
}

/// The details of a refusal by a rate or concurrency limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitRefusal {
    /// The level whose refusal lasts longest; `refused` is that refusal.
    pub level: LimitLevel,
    pub refused: LimitExceeded,
    /// The refusal of the model's limiter.
    pub(crate) model: Option<LimitExceeded>,
    /// The longest-lasting refusal at the other levels.
    pub others: Option<(LimitLevel, LimitExceeded)>,
    /// The retry delay, if the call could have queued but the queue was full.
    pub queue_full: Option<Duration>,
    pub rate_limits: RateLimitStatus,
}

impl LimitRefusal {
    /// Returns `None` if no level refuses.
    pub fn of(
        model: Option<LimitExceeded>,
        others: Option<(LimitLevel, LimitExceeded)>,
        rate_limits: RateLimitStatus,
    ) -> Option<Box<Self>> {
        let (level, refused) = longer_lasting(others, model.map(|refused| (LimitLevel::Model, refused)))?;
        Some(Box::new(Self { level, refused, model, others, queue_full: None, rate_limits }))
    }

    /// Whether the call can pass once another call ends. Calls never queue for the node's own limits.
    pub fn can_wait_for_slot(&self) -> bool {
        self.level != LimitLevel::Node && self.refused.until().is_none()
    }
}

/// The refusal that lasts longer; the first if they are equal.
fn longer_lasting(
    first: Option<(LimitLevel, LimitExceeded)>,
    second: Option<(LimitLevel, LimitExceeded)>,
) -> Option<(LimitLevel, LimitExceeded)> {
    let (Some(one), Some(other)) = (first, second) else { return first.or(second) };
    Some(if other.1.until() > one.1.until() { other } else { one })
}

/// A call's tightest rate limits: those with the least remaining. The node's limits are excluded, because they would
/// reveal other clients' traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RateLimitStatus {
    pub requests: Option<RateStatus>,
    pub tokens: Option<RateStatus>,
}

impl RateLimitStatus {
    fn add(&mut self, per: RateKind, status: RateStatus) {
        let tightest = if per.counts_tokens() { &mut self.tokens } else { &mut self.requests };
        let is_tighter = |than: &RateStatus| {
            (status.remaining, std::cmp::Reverse(status.reset))
                < (than.remaining, std::cmp::Reverse(than.reset))
        };
        if tightest.as_ref().is_none_or(is_tighter) {
            *tightest = Some(status);
        }
    }

    /// The rate limit headers in the client's API.
    pub fn headers(&self, api: ClientApi, now: WallMs) -> HeaderMap {
        let mut headers = HeaderMap::new();
        self.add_headers(api, now, &mut headers);
        headers
    }

    /// Sets those headers in a response. Gemini's API has none of its own, and gets OpenAI's.
    pub fn add_headers(&self, api: ClientApi, now: WallMs, headers: &mut HeaderMap) {
        if self.requests.is_none() && self.tokens.is_none() {
            return;
        }
        let is_anthropic = api == ClientApi::Anthropic;
        let names = if is_anthropic { &ANTHROPIC } else { &OPENAI };
        // The values share one allocation.
        let mut text = BytesMut::with_capacity(128);
        let mut set = |name: &HeaderName, text: &mut BytesMut| {
            if let Ok(value) = HeaderValue::from_maybe_shared(text.split().freeze()) {
                headers.insert(name.clone(), value);
            }
        };
        for ([limit, remaining, reset], rate) in names.iter().zip([&self.requests, &self.tokens]) {
            let Some(rate) = rate else { continue };
            for (name, number) in [(limit, rate.limit), (remaining, rate.remaining)] {
                write_number(&mut text, number);
                set(name, &mut text);
            }
            let wait_ms = whole_millis(rate.reset);
            if is_anthropic {
                text.extend_from_slice(timestamp(now, wait_ms).as_bytes());
            } else {
                write_duration(&mut text, wait_ms);
            }
            set(reset, &mut text);
        }
    }
}

/// The slots of one acquisition. Those at arrival and at a model are single.
type TakenSlots = SmallVec<(LimitLevel, SharedLimiter, LimiterPermit), 1>;

/// Limiter slots that a call acquired together. If dropped unsettled, the call counts against no rate limit.
#[derive(Debug)]
pub struct LimitPermits {
    taken: TakenSlots,
    /// The parts of limits that edges share.
    shares: Vec<(LimitLevel, Box<SharePermit>)>,
    /// The call's tokens, once it is settled.
    used_tokens: Option<u64>,
    /// Woken when slots are released.
    limit_queue: LimitQueue,
}

impl LimitPermits {
    /// Acquires every limiter or none. `limit_requests` has one entry per limiter, in level order.
    ///
    /// # Errors
    /// [`LimitRefusal`] with the refusal that lasts longest.
    pub fn acquire<L: Borrow<SharedLimiter>>(
        limit_queue: &LimitQueue,
        limit_requests: &[LimitRequest<L>],
        now: Mono,
    ) -> Result<(Self, RateLimitStatus), Box<LimitRefusal>> {
        let limiters: SmallVec<_, 5> =
            limit_requests.iter().map(|limit_request| L::borrow(&limit_request.limiter).lock()).collect();
        let mut model = None;
        let mut others = None;
        let sharing = limit_queue.shared_limits();
        for (limit_request, limiter) in
            limit_requests.iter().zip(&limiters).filter(|(_request, limiter)| limiter.has_limits())
        {
            match (shared::check(sharing, limiter, limit_request.cost, now), limit_request.level) {
                (Ok(()), _) => {}
                (Err(refused), LimitLevel::Model) => model = Some(refused),
                (Err(refused), level) => others = longer_lasting(others, Some((level, refused))),
            }
        }
        let is_allowed = model.is_none() && others.is_none();
        let mut taken = TakenSlots::with_capacity(limit_requests.len());
        let mut shares = Vec::new();
        let mut rate_limits = RateLimitStatus::default();
        for (request, mut limiter) in limit_requests.iter().zip(limiters) {
            let level = request.level;
            let cost = request.cost;
            if is_allowed {
                taken.push((level, Arc::clone(L::borrow(&request.limiter)), limiter.acquire(now, cost)));
            }
            if !limiter.has_limits() {
                continue;
            }
            if is_allowed {
                shares.extend(shared::reserve(sharing, &limiter, cost).map(|share| (level, share)));
            }
            if level != LimitLevel::Node {
                shared::rate_statuses(sharing, &limiter, now)
                    .for_each(|(per, status)| rate_limits.add(per, status));
            }
        }
        if let Some(limited) = LimitRefusal::of(model, others, rate_limits) {
            return Err(limited);
        }
        Ok((Self { taken, shares, used_tokens: None, limit_queue: limit_queue.clone() }, rate_limits))
    }

    /// Whether this edge's shares of the limits cover the call.
    pub fn is_confirmed(&self) -> bool {
        self.shares.iter().all(|(_level, share)| share.is_confirmed())
    }

    /// Obtains what this edge's shares of the limits did not cover, and then updates `rate_limits`.
    ///
    /// # Errors
    /// [`LimitRefusal`]; everything is released then.
    pub async fn confirm(&mut self, rate_limits: &mut RateLimitStatus) -> Result<(), Box<LimitRefusal>> {
        if self.is_confirmed() {
            return Ok(());
        }
        Box::pin(self.ask_coordinators(rate_limits)).await
    }

    async fn ask_coordinators(&mut self, rate_limits: &mut RateLimitStatus) -> Result<(), Box<LimitRefusal>> {
        // Narrowest first, so that a call over its key's limit takes nothing from other keys meanwhile.
        self.shares.sort_by_key(|(level, _share)| (*level == LimitLevel::Model, std::cmp::Reverse(*level)));
        let mut refused = None;
        for (level, share) in &mut self.shares {
            if let Err(refusal) = share.confirm().await {
                refused = Some((*level, shared::exceeded(refusal)));
                break;
            }
        }
        let shown = self.taken.iter().filter(|(level, ..)| *level != LimitLevel::Node);
        let limiters: Vec<_> = shown.map(|(_level, limiter, _permit)| Arc::clone(limiter)).collect();
        if refused.is_some() {
            *self = Self::empty(&self.limit_queue);
        }
        *rate_limits = RateLimitStatus::default();
        for limiter in limiters {
            shared::rate_statuses(self.limit_queue.shared_limits(), &limiter.lock(), self.limit_queue.now())
                .for_each(|(per, status)| rate_limits.add(per, status));
        }
        LimitRefusal::of(None, refused, *rate_limits).map_or(Ok(()), Err)
    }

    pub fn empty(limit_queue: &LimitQueue) -> Self {
        Self {
            taken: TakenSlots::new(),
            shares: Vec::new(),
            used_tokens: None,
            limit_queue: limit_queue.clone(),
        }
    }

    /// Acquires further limiters for the same call, as separate permits.
    ///
    /// # Errors
    /// [`LimitRefusal`], as for [`LimitPermits::acquire`].
    pub fn acquire_more(
        &self,
        limit_requests: &[LimitRequest],
        now: Mono,
    ) -> Result<(Self, RateLimitStatus), Box<LimitRefusal>> {
        Self::acquire(&self.limit_queue, limit_requests, now)
    }

    /// Splits off the permits of `level` and the later ones.
    pub fn split(&mut self, level: LimitLevel) -> Self {
        let first = self.taken.partition_point(|(of, ..)| *of < level);
        let apart = self.taken.drain(first..).collect();
        let shares = self.shares.extract_if(.., |(of, _share)| *of >= level).collect();
        Self { taken: apart, shares, used_tokens: self.used_tokens, limit_queue: self.limit_queue.clone() }
    }

    /// Whether these permits include a slot in `limiter`.
    pub fn holds_slot_in(&self, limiter: &SharedLimiter) -> bool {
        self.taken.iter().any(|(_level, taken, _entered)| Arc::ptr_eq(taken, limiter))
    }

    /// Frees the concurrency and stream slots of a call that has ended but is not settled yet.
    pub fn release_slots(&mut self) {
        for (_level, limiter, entered) in &mut self.taken {
            limiter.lock().release_slots(entered);
        }
        self.shares.iter_mut().for_each(|(_level, share)| share.release_slots());
        self.limit_queue.wake_waiters();
    }

    /// Records that the call was made and used `tokens`, as far as is known.
    pub const fn settle(&mut self, tokens: u64) {
        self.used_tokens = Some(tokens);
    }
}

impl Drop for LimitPermits {
    fn drop(&mut self) {
        for (_level, mut share) in self.shares.drain(..) {
            if let Some(tokens) = self.used_tokens {
                share.settle(tokens);
            }
        }
        for (_level, limiter, entered) in &self.taken {
            match self.used_tokens {
                Some(tokens) => limiter.lock().release(entered, tokens),
                None => limiter.lock().undo(entered),
            }
        }
        self.limit_queue.wake_waiters();
    }
}

/// The names of the limit, the remainder and the reset, for requests and for tokens.
type RateNames = [[HeaderName; 3]; 2];

static OPENAI: RateNames = [
    [
        HeaderName::from_static("x-ratelimit-limit-requests"),
        HeaderName::from_static("x-ratelimit-remaining-requests"),
        HeaderName::from_static("x-ratelimit-reset-requests"),
    ],
    [
        HeaderName::from_static("x-ratelimit-limit-tokens"),
        HeaderName::from_static("x-ratelimit-remaining-tokens"),
        HeaderName::from_static("x-ratelimit-reset-tokens"),
    ],
];

static ANTHROPIC: RateNames = [
    [
        HeaderName::from_static("anthropic-ratelimit-requests-limit"),
        HeaderName::from_static("anthropic-ratelimit-requests-remaining"),
        HeaderName::from_static("anthropic-ratelimit-requests-reset"),
    ],
    [
        HeaderName::from_static("anthropic-ratelimit-tokens-limit"),
        HeaderName::from_static("anthropic-ratelimit-tokens-remaining"),
        HeaderName::from_static("anthropic-ratelimit-tokens-reset"),
    ],
];

fn write_number(text: &mut BytesMut, number: u64) {
    text.extend_from_slice(number.format_into(&mut core::fmt::NumBuffer::new()).as_bytes());
}

/// Rounds up, as every reset does, so that clients do not retry too early.
fn whole_millis(time: Duration) -> u64 {
    time.as_secs().saturating_mul(1_000).saturating_add(time.subsec_nanos().div_ceil(1_000_000).into())
}

/// Formats a duration as OpenAI does: `0s`, `12ms`, `1s`, `6m0s`, `1h0m0s`.
fn write_duration(text: &mut BytesMut, ms: u64) {
    let s = ms.div_ceil(1_000);
    let parts: &[(u64, &str)] = match (ms, s) {
        (1..=999, _) => &[(ms, "ms")],
        (_, 0..=59) => &[(s, "s")],
        (_, 60..=3_599) => &[(s / 60, "m"), (s % 60, "s")],
        (_, _) => &[(s / 3_600, "h"), (s / 60 % 60, "m"), (s % 60, "s")],
    };
    for (number, unit) in parts {
        write_number(text, *number);
        text.extend_from_slice(unit.as_bytes());
    }
}

/// Formats the end of a wait as RFC 3339, in whole seconds.
fn timestamp(now: WallMs, wait_ms: u64) -> String {
    let seconds = i64::try_from(now.as_millis().saturating_add(wait_ms).div_ceil(1_000)).unwrap_or(i64::MAX);
    jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX).to_string()
}

#[cfg(test)]
mod tests {
    use edge_core::limits::{Limiter, RateStatus};
    use runtime::Lock;
    use wire::catalog::Limits;

    use super::*;

    const CALL: Cost = Cost { is_new_call: true, stream: false, tokens: 40 };

    #[test]
    fn what_one_level_refuses_takes_nothing_at_another() {
        let limit_queue = LimitQueue::new(
            &runtime::Host::real(),
            &crate::config::NodeLimits::default(),
            &telemetry::metrics::EdgeMetrics::new(),
            egress::SharedLimits::default(),
        );
        let tenant = gate(Limits { requests_per_min: Some(10), concurrency: Some(5), ..Limits::default() });
        let key = gate(Limits { tokens_per_min: Some(60), ..Limits::default() });
        let (permits, rate_limits) =
            LimitPermits::acquire(&limit_queue, &requests_of(&tenant, &key), Mono::ZERO).unwrap();
        let left =
            (rate_limits.requests.map(|rate| rate.remaining), rate_limits.tokens.map(|rate| rate.remaining));
        assert_eq!(left, (Some(9), Some(20)));
        let limited =
            LimitPermits::acquire(&limit_queue, &requests_of(&tenant, &key), Mono::ZERO).unwrap_err();
        assert_eq!((limited.level, limited.model), (LimitLevel::Key, None));
        assert_eq!(limited.rate_limits.requests.map(|rate| rate.remaining), Some(9));
        assert_eq!(tenant.lock().in_progress(), (1, 0));

        // Not settled: nothing was consumed.
        drop(permits);
        assert_eq!(tenant.lock().in_progress(), (0, 0));
        let (mut permits, rate_limits) =
            LimitPermits::acquire(&limit_queue, &requests_of(&tenant, &key), Mono::ZERO).unwrap();
        assert_eq!(rate_limits.requests.map(|rate| rate.remaining), Some(9));
        // Settled: one request and its actual tokens are consumed.
        permits.settle(5);
        drop(permits);
        let (_permits, rate_limits) =
            LimitPermits::acquire(&limit_queue, &requests_of(&tenant, &key), Mono::ZERO).unwrap();
        let left =
            (rate_limits.requests.map(|rate| rate.remaining), rate_limits.tokens.map(|rate| rate.remaining));
        assert_eq!(left, (Some(8), Some(15)));
    }

    #[test]
    fn the_refusal_that_lasts_longest_is_told_whichever_level_it_is_of() {
        let limit_queue = LimitQueue::new(
            &runtime::Host::real(),
            &crate::config::NodeLimits::default(),
            &telemetry::metrics::EdgeMetrics::new(),
            egress::SharedLimits::default(),
        );
        let tenant = gate(Limits { requests_per_min: Some(1), ..Limits::default() });
        let key = gate(Limits { requests_per_s: Some(1), concurrency: Some(1), ..Limits::default() });
        let _permits = LimitPermits::acquire(&limit_queue, &requests_of(&tenant, &key), Mono::ZERO).unwrap();
        let limited =
            LimitPermits::acquire(&limit_queue, &requests_of(&tenant, &key), Mono::ZERO).unwrap_err();
        let minute = Mono::ZERO + Duration::from_secs(60);
        let expected = (LimitLevel::Tenant, LimitExceeded::Rate(RateKind::RequestsPerMin, minute));
        assert_eq!((limited.level, limited.refused), expected);
    }

    fn gate(limits: Limits) -> SharedLimiter {
        Arc::new(Lock::new(Limiter::new(limits)))
    }

    fn requests_of(tenant: &SharedLimiter, key: &SharedLimiter) -> Vec<LimitRequest> {
        let limit_request =
            |level, limiter: &SharedLimiter| LimitRequest { level, limiter: Arc::clone(limiter), cost: CALL };
        vec![limit_request(LimitLevel::Tenant, tenant), limit_request(LimitLevel::Key, key)]
    }

    #[test]
    fn durations_are_written_as_openai_does_and_never_too_short() {
        let written = [0, 12, 1_000, 1_001, 59_001, 360_000, 86_400_000].map(|ms| {
            let mut text = BytesMut::new();
            write_duration(&mut text, ms);
            String::from_utf8(text.to_vec()).unwrap()
        });
        assert_eq!(written, ["0s", "12ms", "1s", "2s", "1m0s", "6m0s", "24h0m0s"]);
        assert_eq!(whole_millis(Duration::from_nanos(1)), 1);
    }

    #[test]
    fn each_api_gets_its_own_headers_for_the_rates_that_are_limited() {
        let rate = Some(RateStatus { limit: 60, remaining: 59, reset: Duration::from_millis(1_001) });
        let lines = |requests, tokens, api| -> Vec<String> {
            let headers =
                RateLimitStatus { requests, tokens }.headers(api, WallMs::from_millis(951_782_399_000));
            headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect()
        };
        let openai = [
            "x-ratelimit-limit-requests: 60",
            "x-ratelimit-remaining-requests: 59",
            "x-ratelimit-reset-requests: 2s",
        ];
        assert_eq!(lines(rate, None, ClientApi::Openai), openai);
        let anthropic = [
            "anthropic-ratelimit-tokens-limit: 60",
            "anthropic-ratelimit-tokens-remaining: 59",
            "anthropic-ratelimit-tokens-reset: 2000-02-29T00:00:01Z",
        ];
        assert_eq!(lines(None, rate, ClientApi::Anthropic), anthropic);
        assert!(lines(None, None, ClientApi::Openai).is_empty());
    }
}
