//! Detects a replica that has become slow, for operators. Routing does not depend on it.
//!
//! Times are divided by the work of their calls, so that longer prompts or answers are no slowdown.

use std::time::Duration;

use base::{Mono, Usage};

/// A slow answer takes this many times the usual time for its work.
const SLOW_FACTOR: f64 = 5.0;
/// The work of a call without tokens, and of one input token, in output tokens.
const BASE_WORK: f64 = 20.0;
const INPUT_WORK: f64 = 0.05;
/// The weight of an answer in the usual time.
const EWMA_WEIGHT: f64 = 0.05;
/// Slow answers in a row that make a verdict. A health check counts twice, because it has next to no work.
const MIN_STREAK: u32 = 3;
/// A verdict ends after this long without a further slow answer.
const VERDICT_TTL: Duration = Duration::from_secs(300);

/// The usual speed of one replica, and its latest run of slow answers.
#[derive(Clone, Copy, Debug, Default)]
pub struct SlowdownDetector {
    /// Seconds per unit of work.
    usual: Option<f64>,
    streak: u32,
    last_took: Duration,
    last_at: Mono,
}

impl SlowdownDetector {
    /// Records a client's complete answer. One within `limit` is never slow.
    pub fn record_answer(&mut self, took: Duration, usage: &Usage, limit: Duration, now: Mono) {
        let work = BASE_WORK + usage.input.0 as f64 * INPUT_WORK + usage.output.0 as f64;
        let pace = took.as_secs_f64() / work;
        let usual = self.usual.get_or_insert(pace);
        let is_slow = took > limit && pace > *usual * SLOW_FACTOR;
        if !is_slow {
            *usual += (pace - *usual) * EWMA_WEIGHT;
        }
        self.record(is_slow, 1, took, now);
    }

    /// Records a health check of one token that passed.
    pub fn record_probe(&mut self, took: Duration, limit: Duration, now: Mono) {
        self.record(took > limit, 2, took, now);
    }

    /// The time of the last answer, if the replica is slow.
    pub fn verdict(&self, now: Mono) -> Option<Duration> {
        (self.streak >= MIN_STREAK && now < self.last_at + VERDICT_TTL).then_some(self.last_took)
    }

    const fn record(&mut self, is_slow: bool, weight: u32, took: Duration, now: Mono) {
        self.streak = if is_slow { self.streak.saturating_add(weight) } else { 0 };
        self.last_took = took;
        self.last_at = now;
    }
}

#[cfg(test)]
mod tests {
    use base::Tokens;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(3);
    const SLOW: Duration = Duration::from_secs(4);

    /// A detector after answers with these milliseconds and output tokens.
    fn after(answers: &[(u64, u64)]) -> SlowdownDetector {
        let mut detector = SlowdownDetector::default();
        for (ms, output) in answers {
            let usage = Usage { output: Tokens(*output), ..Usage::default() };
            detector.record_answer(Duration::from_millis(*ms), &usage, LIMIT, Mono::ZERO);
        }
        detector
    }

    #[test]
    fn only_a_run_of_answers_that_are_slow_for_their_work_is_a_slowdown() {
        let verdict = |later: (u64, u64)| after(&[(300, 10), later, later, later]).verdict(Mono::ZERO);
        assert_eq!(verdict((4_000, 10)), Some(SLOW));
        assert_eq!(verdict((40_000, 2_000)), None);
        assert_eq!(verdict((2_900, 10)), None);
        assert_eq!(after(&[(9_000, 10); 9]).verdict(Mono::ZERO), None, "the server was never faster");
    }

    #[test]
    fn health_checks_decide_after_the_traffic_has_moved_away() {
        let mut detector = after(&[(50, 10), (4_000, 10)]);
        assert_eq!(detector.verdict(Mono::ZERO), None);
        detector.record_probe(SLOW, LIMIT, Mono::ZERO);
        assert_eq!(detector.verdict(Mono::ZERO), Some(SLOW));
        assert_eq!(detector.verdict(Mono::ZERO + VERDICT_TTL), None);
        detector.record_probe(LIMIT, LIMIT, Mono::ZERO);
        assert_eq!(detector.verdict(Mono::ZERO), None);
    }
}
