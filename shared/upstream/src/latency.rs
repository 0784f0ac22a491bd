//! Detects a model whose first tokens are late, for callers that can choose a faster one.
//!
//! Late calls only ask for a probe of one token. If that or a second one is prompt, the calls themselves were the cause.
//! Where probes are impossible, all recent calls must be late, and a client's call tests the half-open breaker.

use std::collections::VecDeque;
use std::time::Duration;

use base::Mono;

use crate::{CircuitBreaker, TripReason};

/// The times that are kept, and the fewest that make a model suspect.
const MAX_SAMPLES: usize = 8;
const MIN_SAMPLES: usize = 3;
/// The times are outdated after this long without a new one.
const SAMPLE_TTL: Duration = Duration::from_secs(120);
/// The least time between two probes of a model that is not known to be slow.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// One model's recent times to first content, less the time that their input explains, and the verdict.
#[derive(Clone, Debug, Default)]
pub struct LatencyDetector {
    breaker: CircuitBreaker,
    samples: VecDeque<Duration>,
    expires: Mono,
    /// Whether three quarters of the samples are late.
    is_suspect: bool,
    has_probes: bool,
    next_probe: Mono,
    /// Whether the last probe was late, which one may be by chance.
    has_late_probe: bool,
}

impl LatencyDetector {
    /// The median of the recent times.
    pub fn typical(&self, now: Mono) -> Option<Duration> {
        let mut sorted: Vec<_> = self.samples.iter().copied().filter(|_| now < self.expires).collect();
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied()
    }

    /// The typical time of a model that calls should leave for a faster one.
    pub fn slow(&self, now: Mono) -> Option<Duration> {
        let is_open =
            (self.has_probes && !self.breaker.is_closed()) || self.breaker.blocks_until(now).is_some();
        is_open.then(|| self.typical(now)).flatten()
    }

    /// Whether calls have been late, so that a probe may be due.
    pub const fn is_suspect(&self) -> bool {
        self.is_suspect
    }

    /// Registers a call that will be timed.
    pub fn begin(&mut self, has_probes: bool, now: Mono) {
        self.has_probes = has_probes;
        if !has_probes {
            self.take_probe(now);
        }
    }

    /// Returns whether a probe is due, and schedules the next.
    pub fn take_probe(&mut self, now: Mono) -> bool {
        let is_due = now >= self.breaker.next_probe().unwrap_or(self.next_probe);
        if is_due && self.breaker.is_closed() {
            self.next_probe = now + PROBE_INTERVAL;
        } else if is_due {
            self.breaker.open(TripReason::Slow, now, u64::MAX);
        }
        is_due
    }

    /// Records the time of a call or a probe, which is late beyond `limit`. Returns whether the breaker opened.
    pub fn record(&mut self, took: Duration, limit: Duration, is_probe: bool, now: Mono) -> bool {
        // The only call at a model that is avoided is its test.
        let is_test = is_probe || (!self.has_probes && !self.breaker.is_closed());
        if now >= self.expires || (is_test && took <= limit) {
            self.samples.clear();
        }
        self.samples.truncate(MAX_SAMPLES - 1);
        self.samples.push_front(took);
        self.expires = now + SAMPLE_TTL;
        let late = self.samples.iter().filter(|took| **took > limit).count();
        self.is_suspect = late >= MIN_SAMPLES && late * 4 >= self.samples.len() * 3;
        let is_confirmed =
            if self.has_probes { is_probe && self.has_late_probe } else { late == MAX_SAMPLES };
        self.has_late_probe = self.is_suspect && (is_probe || self.has_late_probe);
        if is_probe && self.has_late_probe {
            self.next_probe = now;
        }
        let opens = self.is_suspect && is_confirmed && self.breaker.is_closed();
        if opens {
            self.breaker.open(TripReason::Slow, now, u64::MAX);
        } else if !self.is_suspect {
            self.breaker.close(now);
        }
        opens
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(3);
    const LATE: Duration = Duration::from_secs(4);
    const PROMPT: Duration = Duration::from_millis(400);

    fn after(times: &[Duration], has_probes: bool) -> LatencyDetector {
        let mut detector = LatencyDetector::default();
        detector.begin(has_probes, Mono::ZERO);
        times.iter().for_each(|took| _ = detector.record(*took, LIMIT, false, Mono::ZERO));
        detector
    }

    /// REQ RES-1
    #[test]
    fn late_calls_ask_for_a_probe_and_only_that_decides() {
        assert!(!after(&[LATE, LATE, PROMPT].repeat(3), true).is_suspect());
        let mut detector = after(&[LATE; 20], true);
        assert_eq!((detector.is_suspect(), detector.slow(Mono::ZERO)), (true, None));
        assert_eq!([(); 2].map(|()| detector.take_probe(Mono::ZERO)), [true, false]);
        assert!(!detector.record(LATE, LIMIT, true, Mono::ZERO) && detector.take_probe(Mono::ZERO));
        assert!(detector.record(LATE, LIMIT, true, Mono::ZERO));
        let later = Mono::ZERO + Duration::from_secs(60);
        assert_eq!((detector.slow(later), detector.take_probe(later)), (Some(LATE), true));
        detector.record(PROMPT, LIMIT, true, later);
        assert_eq!((detector.is_suspect(), detector.slow(later)), (false, None));
    }

    #[test]
    fn without_probes_eight_calls_must_be_late_and_a_call_tests_the_verdict() {
        assert_eq!(after(&[LATE; 7], false).slow(Mono::ZERO), None);
        let mut detector = after(&[LATE; 8], false);
        let later = Mono::ZERO + Duration::from_secs(1);
        assert_eq!([Mono::ZERO, later].map(|now| detector.slow(now)), [Some(LATE), None]);
        detector.begin(false, later);
        assert_eq!(detector.slow(later), Some(LATE));
        detector.record(PROMPT, LIMIT, false, later);
        assert_eq!(detector.slow(later), None);
    }
}
