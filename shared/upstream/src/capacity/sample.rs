//! The response times of calls, and what a set of them says about the server's queue and throughput.
//!
//! A *pace* is a response time divided by the call's work, which makes calls of different lengths comparable.

use std::collections::VecDeque;
use std::time::Duration;

use base::Tokens;

use super::with_headroom;
use crate::speed::fit::{ASSUMED, dot};

/// The fixed part of a call's work, in assumed fixed times. It keeps the pace of very short calls from varying widely.
const FIXED_WORK: f64 = 10.0;

/// A call that has succeeded. Times are in seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimingSample {
    /// The replica's calls when this one started, including it.
    pub(super) calls: u32,
    pub(super) is_stream: bool,
    /// The time until the response started, and the same at the assumed speed.
    pub(super) response: f64,
    pub(super) work: f64,
    /// The time until it ended, and the same at the assumed speed.
    pub(super) total: f64,
    total_work: f64,
}

impl TimingSample {
    pub(crate) fn new(
        calls: u32,
        first_token: Option<Duration>,
        total: Duration,
        uncached: Tokens,
        output: Tokens,
    ) -> Self {
        let work = |output: Tokens| dot([FIXED_WORK, uncached.0 as f64, output.0 as f64, 0.0], ASSUMED);
        Self {
            calls,
            is_stream: first_token.is_some(),
            response: first_token.unwrap_or(total).as_secs_f64().max(1e-6),
            work: work(first_token.map_or(output, |_| Tokens(0))),
            total: total.as_secs_f64().max(1e-6),
            total_work: work(output),
        }
    }
}

/// The means of some calls.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimingSummary {
    pub(super) calls: f64,
    pub(super) pace: f64,
    pub(super) total: f64,
    pub(super) mean_wait: f64,
    /// The shortest wait. As in controlled delay (RFC 8289), only a wait that every call has is a standing queue.
    pub(super) min_wait: f64,
    /// The most calls that ran at once, by each call's own load and wait.
    pub(super) max_running: f64,
    /// Work per second, by Little's law, and its relative standard error.
    pub(super) throughput: f64,
    pub(super) error: f64,
}

impl TimingSummary {
    /// Summarizes at least one call. The paces are those of whole responses and of streams that do not wait.
    pub(super) fn of(samples: &VecDeque<TimingSample>, [whole, stream]: [f64; 2]) -> Self {
        let count = samples.len() as f64;
        let mean = |value: &dyn Fn(&TimingSample) -> f64| samples.iter().map(value).sum::<f64>() / count;
        let calls = mean(&|one| one.calls.into());
        let work = mean(&|one| one.work);
        let total = mean(&|one| one.total);
        let total_pace = total / mean(&|one| one.total_work);
        let wait =
            |one: &TimingSample, work: f64| one.response - work * if one.is_stream { stream } else { whole };
        // The expected time of a long call is the least exact, so short calls decide on the minimum.
        let own_wait = |one: &TimingSample| wait(one, one.work.min(work)).max(0.0);
        let running = |one: &TimingSample| f64::from(one.calls) * (1.0 - own_wait(one) / total);
        Self {
            calls,
            pace: mean(&|one| one.response) / work,
            total,
            mean_wait: mean(&|one| wait(one, one.work)).max(0.0),
            min_wait: samples.iter().map(own_wait).fold(total, f64::min),
            max_running: samples.iter().map(running).fold(1.0, f64::max),
            throughput: calls / total_pace,
            error: (mean(&|one| (one.total - total_pace * one.total_work).powi(2)) / count).sqrt() / total,
        }
    }

    /// The calls that ran at once, if each waited for `wait`.
    pub(super) fn running(&self, wait: f64) -> f64 {
        (self.calls * (1.0 - wait / self.total)).max(1.0)
    }

    /// The limit that removes `wait`.
    pub(super) fn limit_without(&self, wait: f64) -> u32 {
        with_headroom(self.running(wait), self.calls / self.total)
    }
}
