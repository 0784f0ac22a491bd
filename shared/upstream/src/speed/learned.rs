//! Learns from responses and metrics what a replica can do: its speed, its slots and how long it keeps a prefix.
//!
//! A replica starts from what is known of all the model's replicas, and returns to that when it gets no calls. One that
//! was avoided as slow is therefore tried again.

use std::time::Duration;

use base::{Mono, Tokens, Usage};

use super::fit::{ASSUMED, LatencyFit, Terms, dot};

/// Calls that must have ended before a speed is reported.
const MIN_CALLS: u32 = 5;
/// The number of samples that the assumed speed counts as for the model, and the model's speed for a replica.
const ASSUMED_SAMPLES: f64 = 0.05;
const POOL_SAMPLES: f64 = 0.5;
/// Means are over about this many calls.
const MEAN_CALLS: u32 = 64;
/// The limit on one call's part in the mean error.
const MAX_ERROR_S: f64 = 2.0;
/// After this long without a call, a replica's own speed is no longer used.
const SPEED_TTL: Duration = Duration::from_secs(30);
/// A replica is full after this many signs of waiting without a new peak of running calls.
const FULL_SIGNS: u8 = 3;
/// After this long without such a sign, its slots are unknown again.
const SLOTS_TTL: Duration = Duration::from_secs(600);
/// The assumed share of a prefix that is still cached after less than 4 s, 16 s, 64 s, 256 s, 1,024 s, and later.
const ASSUMED_RETENTION: [f64; 6] = [1.0, 1.0, 1.0, 1.0, 0.8, 0.3];
/// Keeps some calls following their prefix, so that a cache that works again is noticed.
const MIN_RETENTION: f64 = 0.25;

/// What was observed of one call.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CallSample {
    /// The estimated input.
    pub(crate) input: Tokens,
    /// The part of `input` that the replica had received before, and how long before.
    pub(crate) known: (Tokens, Duration),
    /// `None` unless the response is a stream.
    pub(crate) first_token: Option<Duration>,
    /// The time during which earlier calls were being prefilled.
    pub(crate) blocked: Duration,
    /// Whether the call waited for a slot, so that its time to first token says nothing about speed.
    pub(crate) lacked_slot: bool,
}

/// What is known of all of a model's replicas, and of its calls.
#[derive(Clone, Debug, Default)]
pub(crate) struct PoolEstimate {
    fit: LatencyFit,
    calls: u32,
    /// The mean input, as estimated and as reported.
    inputs: (f64, f64),
    /// The mean uncached input.
    pub(crate) uncached: f64,
    /// The mean output.
    pub(crate) output: f64,
    /// The mean error of the fit for a call's first response, in seconds.
    pub(crate) error: f64,
}

impl PoolEstimate {
    pub(crate) const fn is_known(&self) -> bool {
        self.calls >= MIN_CALLS
    }

    pub(crate) const fn coefficients(&self) -> Terms {
        self.fit.coefficients
    }

    /// Converts an estimate of input to the tokens that the servers count.
    pub(crate) fn tokens(&self, estimated: Tokens) -> f64 {
        estimated.0 as f64 * ((self.inputs.1 + 100.0) / (self.inputs.0 + 100.0)).clamp(0.2, 5.0)
    }

    fn add_call(&mut self, estimated: Tokens, [input, uncached, output]: [f64; 3]) {
        self.calls = (self.calls + 1).min(MEAN_CALLS);
        let means = [&mut self.inputs.0, &mut self.inputs.1, &mut self.uncached, &mut self.output];
        for (mean, value) in means.into_iter().zip([estimated.0 as f64, input, uncached, output]) {
            *mean += (value - *mean) / f64::from(self.calls);
        }
    }
}

/// What is known of one replica.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplicaEstimate {
    fit: LatencyFit,
    /// `None` until a call has ended.
    last_call: Option<Mono>,
    /// The end of the first call that took far longer than expected, unless a later one did not.
    stall_ended: Option<Mono>,
    /// Like [`ASSUMED_RETENTION`]; `None` until the server reports cached tokens, which some never do.
    retention: Option<[f64; 6]>,
    /// The most calls that were seen running at once.
    pub(crate) peak_running: u32,
    /// The signs that calls waited at that peak, and when they expire.
    full: (u8, Mono),
}

impl ReplicaEstimate {
    pub(crate) fn coefficients(&self, pool: &PoolEstimate, now: Mono) -> Terms {
        if self.is_current(now) { self.fit.coefficients } else { pool.coefficients() }
    }

    /// The part of a prefix of this age that is probably still cached.
    pub(crate) fn retained(&self, prefix: Tokens, age: Duration) -> Tokens {
        let share = self.retention.unwrap_or(ASSUMED_RETENTION).get(age_class(age)).copied().unwrap_or(0.0);
        Tokens(super::rounded(prefix.0 as f64 * share.max(MIN_RETENTION)).into())
    }

    /// The calls that the replica runs at once, if it has been seen full.
    pub(crate) fn slots(&self, now: Mono) -> Option<u32> {
        (self.full.0 >= FULL_SIGNS && now < self.full.1).then_some(self.peak_running)
    }

    /// Notes that `running` calls ran at once, and whether another had to wait for one of them.
    pub(crate) fn observe_running(&mut self, running: u32, has_waiting: bool, now: Mono) {
        if running > self.peak_running || now >= self.full.1 {
            (self.peak_running, self.full) = (running, (0, now + SLOTS_TTL));
        }
        if has_waiting && running > 0 && running == self.peak_running {
            self.full = (self.full.0.saturating_add(1), now + SLOTS_TTL);
        }
    }

    /// Notes that a call was sent, so that a replica whose calls are long keeps its own speed.
    pub(crate) fn observe_start(&mut self, now: Mono) {
        if !self.is_current(now) {
            self.fit.forget(0.1);
        }
        self.last_call = self.last_call.and(Some(now));
    }

    /// Learns from a call that succeeded after `total`.
    pub(crate) fn observe_call(
        &mut self,
        pool: &mut PoolEstimate,
        (call, total): (CallSample, Duration),
        usage: Option<&Usage>,
        now: Mono,
    ) {
        let usage = usage.filter(|usage| usage.input.0 > 0);
        let input = usage.map_or_else(|| pool.tokens(call.input), |usage| usage.input.0 as f64);
        let output = usage.map_or(0.0, |usage| usage.output.0 as f64);
        let uncached = input * (1.0 - self.observe_cached_share(&call, usage));
        let blocked = call.blocked.as_secs_f64();
        let (first, rest) = match call.first_token {
            Some(first) => (([1.0, uncached, 0.0, blocked], first), Some(total.saturating_sub(first))),
            None => (([1.0, uncached, output, blocked], total), None),
        };
        if !call.lacked_slot {
            let error = (first.1.as_secs_f64() - dot(first.0, self.coefficients(pool, now))).abs();
            pool.error +=
                (error.min(MAX_ERROR_S) - pool.error) / f64::from((pool.calls + 1).min(MEAN_CALLS / 4));
        }
        let decode = rest.filter(|_| output > 1.0).map(|rest| ([0.0, 0.0, output - 1.0, 0.0], rest));
        let samples = (!call.lacked_slot).then_some(first).into_iter().chain(decode);
        let coefficients = self.coefficients(pool, now);
        let limit = |terms| 1.0 + 8.0 * dot(terms, coefficients);
        let has_stalled = samples.clone().any(|(terms, took)| took.as_secs_f64() > limit(terms));
        if self.shows_speed(has_stalled, total, now) {
            for (terms, took) in samples {
                pool.fit.add(terms, took.as_secs_f64().min(limit(terms)));
                self.fit.add(terms, took.as_secs_f64().min(limit(terms)));
            }
        }
        pool.add_call(call.input, [input, uncached, output]);
        pool.fit.solve(ASSUMED, ASSUMED_SAMPLES);
        self.fit.solve(pool.coefficients(), POOL_SAMPLES);
        self.last_call = Some(now);
    }

    /// Returns whether a call that took `total` is a measure of speed. One stall is not, as when a model is loaded or this
    /// edge was paused, however many calls it delays. A later call that stalls too is.
    fn shows_speed(&mut self, has_stalled: bool, total: Duration, now: Mono) -> bool {
        let follows_stall = self.stall_ended.is_some_and(|ended| now.since(ended) >= total);
        if has_stalled {
            self.stall_ended.get_or_insert(now);
        } else if follows_stall {
            self.stall_ended = None;
        }
        !has_stalled || follows_stall
    }

    /// Returns the share of a call's input that was cached: as reported, or else as expected.
    fn observe_cached_share(&mut self, call: &CallSample, usage: Option<&Usage>) -> f64 {
        let (known, age) = call.known;
        let share = |part: Tokens, whole: Tokens| (part.0 as f64 / whole.0.max(1) as f64).min(1.0);
        let Some(usage) = usage.filter(|usage| usage.cached_input.0 > 0 || self.retention.is_some()) else {
            return share(self.retained(known, age), call.input);
        };
        let reported = share(usage.cached_input, usage.input);
        let expected = share(known, call.input);
        let retention = self.retention.get_or_insert(ASSUMED_RETENTION).get_mut(age_class(age));
        if let Some(retention) = retention.filter(|_| expected >= 0.5) {
            *retention += ((reported / expected).min(1.0) - *retention) / 16.0;
        }
        reported
    }

    fn is_current(&self, now: Mono) -> bool {
        self.last_call.is_some_and(|last| now < last + SPEED_TTL)
    }
}

fn age_class(age: Duration) -> usize {
    (age.as_secs().max(1).ilog2() as usize / 2).min(ASSUMED_RETENTION.len() - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_stall_leaves_the_speed_as_it_was_and_a_second_lowers_it() {
        let mut pool = PoolEstimate::default();
        let mut replica = ReplicaEstimate::default();
        let mut fixed_time_after = |took_ms, ended_s| {
            let took = Duration::from_millis(took_ms);
            let call = CallSample { first_token: Some(took), ..CallSample::default() };
            replica.observe_call(&mut pool, (call, took), None, Mono::ZERO + Duration::from_secs(ended_s));
            pool.coefficients()[0]
        };
        assert!((1..6).all(|second| fixed_time_after(100, second) < 0.11));
        assert!([6_000, 6_050, 6_100].into_iter().all(|took_ms| fixed_time_after(took_ms, 12) < 0.11));
        assert!(fixed_time_after(6_000, 18) > 0.2);
    }
}
