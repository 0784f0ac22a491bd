//! Detects servers that work on one request at a time, from the durations of their requests.
//!
//! A batch that is sent to such a server behind others only waits there. Sending on a timer would keep the batches small
//! for good: their responses, and so their clients' next calls, are further apart than the timer is long.

use std::time::Duration;

/// Requests per server from which a queue is measured and used: one is served and one waits.
const MIN_AHEAD: u32 = 2;

/// The evidence of a queue at a model's servers, since they were last idle.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The shortest duration of a successful request, which estimates the fixed cost per request.
    fastest: Option<Duration>,
    /// Whether the latest request that had others ahead of it waited for them.
    is_queueing: bool,
}

impl Backlog {
    /// Records a successful request that was sent while `ahead` others per server were in progress.
    pub(super) fn record(&mut self, ahead: u32, took: Duration) {
        let fastest = *self.fastest.insert(self.fastest.map_or(took, |fastest| fastest.min(took)));
        if ahead >= MIN_AHEAD {
            // The margin allows for the round trip, which is part of `fastest` but overlaps among requests.
            self.is_queueing = took >= fastest.saturating_mul(ahead) / 4 * 3;
        }
    }

    /// The time for which a batch behind `ahead` requests per server can stay open without being served any later.
    pub(super) fn slack(&self, ahead: u32) -> Option<Duration> {
        self.fastest.filter(|_fastest| self.is_queueing && ahead >= MIN_AHEAD)
    }
}
