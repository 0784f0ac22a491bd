//! The pause of a key, or of one of its models, after a rate limit response.

use std::time::Duration;

use base::Mono;

use super::key::CallEnd;
use super::{MAX_RETRY_AFTER, RATE_LIMIT_BACKOFF};

/// Another node's report must extend a running pause by more than this. A smaller difference is the report's transit
/// time.
const MIN_EXTENSION: Duration = Duration::from_secs(1);

/// A pause, with the backoff for rate limit responses that have no `Retry-After`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pause {
    pub(super) until: Mono,
    /// Consecutive responses without `Retry-After`.
    rounds: u32,
    /// Calls up to this serial number started before the latest such response, and are ignored.
    after: u64,
}

impl Pause {
    /// Records a rate limit response that asked to `wait`.
    pub(super) fn record_limit(&mut self, wait: Option<Duration>, end: CallEnd<'_>) {
        let wait = match wait {
            Some(_) if base::mutant!(PaceIgnored) => return,
            Some(wait) => wait.min(MAX_RETRY_AFTER),
            None if end.ticket.serial <= self.after => return,
            None => {
                let wait = RATE_LIMIT_BACKOFF.delay(self.rounds, end.random);
                (self.rounds, self.after) = (self.rounds.saturating_add(1), end.last_serial);
                wait
            }
        };
        self.until = self.until.max(end.now + wait);
    }

    /// Records that call `serial` succeeded.
    pub(super) const fn record_success(&mut self, serial: u64) {
        if serial > self.after {
            self.rounds = 0;
        }
    }

    /// Adopts another node's pause. Returns whether it was news.
    pub(super) fn adopt(&mut self, wait: Duration, now: Mono) -> bool {
        let until = now + wait.min(MAX_RETRY_AFTER);
        let is_news = until > if self.until > now { self.until + MIN_EXTENSION } else { now };
        if is_news {
            self.until = until;
        }
        is_news
    }
}
