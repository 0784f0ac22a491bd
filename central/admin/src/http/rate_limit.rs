//! Limits the rate of each actor's requests to this node.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use base::{Mono, RateBucket};
use http::header::RETRY_AFTER;
use runtime::Lock;

use super::error::AdminError;
use crate::SharedState;
use crate::auth::actor::Actor;

/// An idle actor may send this many seconds' worth of requests at once.
const BURST_S: u64 = 10;
/// Maximum number of actors with a bucket of their own. Further ones share one.
const MAX_ACTORS: usize = 10_000;
/// Minimum time between two searches for idle actors.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The recent usage of every actor.
#[derive(Debug)]
pub struct RateLimiter {
    requests_per_s: u32,
    buckets: Lock<Buckets>,
}

#[derive(Debug)]
struct Buckets {
    by_actor: BTreeMap<String, RateBucket>,
    overflow: RateBucket,
    next_sweep: Mono,
}

impl RateLimiter {
    pub fn new(requests_per_s: u32) -> Self {
        let overflow = full_bucket(requests_per_s);
        let buckets = Buckets { by_actor: BTreeMap::new(), overflow, next_sweep: Mono::ZERO };
        Self { requests_per_s, buckets: Lock::new(buckets) }
    }

    /// Counts one request, or returns the time until one is allowed.
    pub(crate) fn admit(&self, actor: &str, now: Mono) -> Result<(), Duration> {
        let mut buckets = self.buckets.lock();
        let Buckets { by_actor, overflow, next_sweep } = &mut *buckets;
        if !by_actor.contains_key(actor) {
            if by_actor.len() >= MAX_ACTORS && now >= *next_sweep {
                by_actor.retain(|_actor, bucket| bucket.full_at() > now);
                *next_sweep = now + SWEEP_INTERVAL;
            }
            if by_actor.len() < MAX_ACTORS {
                by_actor.insert(actor.to_owned(), full_bucket(self.requests_per_s));
            }
        }
        let bucket = by_actor.get_mut(actor).unwrap_or(overflow);
        let wait = bucket.available_at(1, now).since(now);
        if !wait.is_zero() {
            return Err(wait);
        }
        bucket.take(1, now);
        Ok(())
    }
}

fn full_bucket(requests_per_s: u32) -> RateBucket {
    RateBucket::new(u64::from(requests_per_s) * BURST_S, Duration::from_secs(BURST_S))
}

/// The middleware. It lies inside the layer that authenticates.
pub(crate) async fn enforce(State(admin): SharedState, request: Request, next: Next) -> Response {
    let limiter = &admin.rate_limiter;
    let admitted =
        request.extensions().get::<Actor>().map(|actor| limiter.admit(&actor.name, admin.host.now()));
    let Some(Err(wait)) = admitted else { return next.run(request).await };
    let seconds = wait.as_millis().div_ceil(1_000).max(1);
    let error = AdminError::rate_limited(format!(
        "each caller may send {} requests per second to this node (`admin.requests_per_s` in central.toml); retry in \
         {seconds} s",
        limiter.requests_per_s
    ));
    ([(RETRY_AFTER, seconds.to_string())], error).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DEFAULT_ADMIN_REQUESTS_PER_S;

    fn at_ms(ms: u64) -> Mono {
        Mono::ZERO + Duration::from_millis(ms)
    }

    #[test]
    fn an_actor_over_the_limit_waits_and_others_do_not() {
        let limiter = RateLimiter::new(2);
        for _request in 0..20 {
            assert_eq!(limiter.admit("ann", at_ms(0)), Ok(()));
        }
        assert_eq!(limiter.admit("ann", at_ms(100)), Err(Duration::from_millis(400)));
        assert_eq!(limiter.admit("bob", at_ms(100)), Ok(()));
        assert_eq!(limiter.admit("ann", at_ms(500)), Ok(()), "a refused request does not count");
        assert_eq!(limiter.admit("ann", at_ms(500)), Err(Duration::from_millis(500)));
    }

    #[test]
    fn the_default_admits_a_thousand_requests_a_second_for_a_minute() {
        let limiter = RateLimiter::new(DEFAULT_ADMIN_REQUESTS_PER_S);
        assert!((0..60_000).all(|ms| limiter.admit("minter", at_ms(ms)).is_ok()));
    }

    #[test]
    fn actors_beyond_the_table_share_a_bucket_until_others_are_idle() {
        let limiter = RateLimiter::new(1);
        let admitted =
            (0..MAX_ACTORS + 50).filter(|actor| limiter.admit(&actor.to_string(), at_ms(0)).is_ok());
        assert_eq!(admitted.count(), MAX_ACTORS + 10);
        assert_eq!(limiter.buckets.lock().by_actor.len(), MAX_ACTORS);
        assert_eq!(limiter.admit("late", at_ms(2_000)), Ok(()));
        assert_eq!(limiter.buckets.lock().by_actor.len(), 1);
    }
}
