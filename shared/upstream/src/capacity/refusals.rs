//! Tells a server that refuses its excess from one that refuses everything.

use std::time::Duration;

use base::Mono;

use crate::Availability;

/// Fewer refusals without a success between them may be random errors.
const REPEATED: u32 = 3;
/// The time until the calls of other edges are known: two load reports.
const COUNT_LAG: Duration = Duration::from_millis(600);
/// The bounds of the pause after repeated refusals, which is as long as they have lasted.
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// A call that a server refused as overloaded.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Refusal {
    /// The replica's other calls when this one started, and now.
    pub(crate) ahead: u32,
    pub(crate) others: u32,
    /// The server's `Retry-After`.
    pub(crate) wait: Option<Duration>,
    /// Whether the call was refused before.
    pub(crate) is_repeat: bool,
}

/// The recent refusals and successes of one replica.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RefusalTracker {
    /// The calls refused since the last success, and the time of the first.
    refusals: u32,
    since: Mono,
    /// The load at which the last successful call started.
    accepted_calls: u32,
    /// A success ends the pause early, because it frees a slot.
    pub(super) paused_until: Mono,
}

impl RefusalTracker {
    pub(super) fn availability(&self, now: Mono) -> Availability {
        if now < self.paused_until {
            Availability::Full { until: Some(self.paused_until) }
        } else {
            Availability::Free
        }
    }

    pub(super) const fn is_repeated(&self) -> bool {
        self.refusals >= REPEATED
    }

    /// Whether the server has not just taken as many calls, as a cluster does of which only one worker is full.
    pub(super) const fn exceeds_accepted(&self, refusal: Refusal) -> bool {
        refusal.ahead >= self.accepted_calls
    }

    /// Returns whether other calls explain the refusal.
    pub(super) fn on_refusal(&mut self, refusal: Refusal, has_limit: bool, now: Mono) -> bool {
        let Refusal { ahead, others, wait, is_repeat } = refusal;
        // The server takes other calls at a higher load, so the cause is this one.
        if is_repeat && !has_limit && ahead.max(others).saturating_add(1) < self.accepted_calls {
            return false;
        }
        if self.refusals == 0 {
            self.since = now;
        }
        self.refusals = self.refusals.saturating_add((!is_repeat).into()).max(1);
        let lasted = now.since(self.since);
        let is_busy = ahead > 0 || ((others > 0 || has_limit) && lasted < COUNT_LAG);
        let backoff = self.is_repeated().then(|| lasted.clamp(MIN_PAUSE, MAX_PAUSE));
        if let Some(pause) = backoff.max(wait).filter(|_| is_busy) {
            self.paused_until = now + pause.min(crate::instance::MAX_RETRY_AFTER);
        }
        is_busy
    }

    /// Records the success of a call that started as one of `calls`.
    pub(super) const fn on_success(&mut self, calls: u32) {
        (self.refusals, self.accepted_calls, self.paused_until) = (0, calls, Mono::ZERO);
    }
}
