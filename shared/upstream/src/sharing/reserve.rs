//! The part of a limit that a node may use by itself while the coordinator does not answer.
//!
//! It exists only while at most half of the limit was in use at the last answer, and all nodes' reserves together are the
//! other half. So a coordinator behind a bad link delays no request under a limit that is far from full.

use std::time::Duration;

use base::{Mono, RateBucket};

/// An answer is overdue after this time, which exceeds the longest round trip on earth.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// How long an answer shows that the limit is far from full.
const ANSWER_TTL: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct Reserve {
    valid_until: Mono,
    /// The time of the first ask since the coordinator's last answer.
    unanswered_since: Option<Mono>,
    /// Present while an answer is overdue. For slots, only its limit has a meaning.
    bucket: Option<RateBucket>,
}

impl Reserve {
    /// The state after an answer of the coordinator.
    pub(super) fn after_answer(is_far_from_full: bool, now: Mono) -> Self {
        Self { valid_until: if is_far_from_full { now + ANSWER_TTL } else { Mono::ZERO }, ..Self::default() }
    }

    pub(super) fn record_ask(&mut self, now: Mono) {
        self.unanswered_since.get_or_insert(now);
    }

    /// Makes this node's part of `limit` available if an answer is overdue.
    pub(super) fn open_if_overdue(&mut self, limit: u64, period: Duration, nodes: u64, now: Mono) {
        if self.unanswered_since.is_some_and(|since| now >= since + ANSWER_TIMEOUT) {
            self.bucket.get_or_insert_with(|| RateBucket::new(limit / 2 / nodes.max(1), period));
        }
    }

    /// Whether the node may have `running` calls in progress.
    pub(super) fn has_slots(&self, running: u64, now: Mono) -> bool {
        now < self.valid_until && self.bucket.is_some_and(|bucket| running <= bucket.limit())
    }

    /// Takes `amount` of a rate. Returns whether it was available.
    pub(super) fn take_rate(&mut self, amount: u64, now: Mono) -> bool {
        match &mut self.bucket {
            Some(bucket) if now < self.valid_until && bucket.remaining(now) >= amount.max(1) => {
                bucket.take(amount, now);
                true
            }
            Some(_) | None => false,
        }
    }
}
