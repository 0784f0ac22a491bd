//! A sliding window of the last ten seconds' outcomes, and the rules that trip a circuit breaker.
//!
//! The window keeps exact counts, because a decaying mean hides a short burst of failures. The same rules apply to
//! instances, providers and regions.

use std::time::Duration;

use base::Mono;

use crate::TripReason;

const BUCKETS: usize = 20;
const BUCKET_NS: u64 = 500_000_000;

/// The outcome of an attempt. Client errors have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BreakerOutcome {
    /// Success, with the time to first byte. Zero if that time is not meaningful.
    Responded(Duration),
    /// A server error (5xx).
    Failed,
    /// The first-byte or idle timeout expired.
    TimedOut,
    /// The connection failed or broke.
    Unreachable,
}

/// Outcome counts over a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutcomeCounts {
    /// All outcomes.
    pub calls: u64,
    /// Outcomes other than success.
    pub failures: u64,
    /// Failures that were timeouts.
    pub timeouts: u64,
    /// Successes slower than the limit.
    pub late: u64,
}

/// The recent outcomes of one instance, provider or region.
#[derive(Clone, Debug)]
pub struct OutcomeWindow {
    limit: Duration,
    buckets: [(u64, OutcomeCounts); BUCKETS],
    /// Times of the last three server errors, oldest first.
    errors: [Option<Mono>; 3],
    consecutive_failures: u32,
}

impl OutcomeWindow {
    /// The length of the window.
    pub const SPAN: Duration = Duration::from_nanos(BUCKET_NS * BUCKETS as u64);

    /// Creates an empty window in which a first byte after `limit` counts as late.
    pub fn new(limit: Duration) -> Self {
        Self { limit, buckets: Default::default(), errors: [None; 3], consecutive_failures: 0 }
    }

    /// Discards all outcomes.
    pub fn clear(&mut self) {
        *self = Self::new(self.limit);
    }

    /// Records an outcome and returns the failure rule that it trips, if any.
    pub fn record(&mut self, outcome: BreakerOutcome, now: Mono) -> Option<TripReason> {
        let number = now.as_nanos() / BUCKET_NS;
        let (bucket_number, counts) = self.buckets.get_mut(usize::try_from(number % BUCKETS as u64).ok()?)?;
        if *bucket_number < number {
            (*bucket_number, *counts) = (number, OutcomeCounts::default());
        }
        counts.calls += 1;
        match outcome {
            BreakerOutcome::Responded(after) => {
                counts.late += u64::from(after > self.limit);
                self.consecutive_failures = 0;
                return None;
            }
            BreakerOutcome::Failed => self.errors = [self.errors[1], self.errors[2], Some(now)],
            BreakerOutcome::TimedOut => counts.timeouts += 1,
            BreakerOutcome::Unreachable => {}
        }
        counts.failures += 1;
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        self.trip(now)
    }

    /// Whether a first byte `after` this time is late.
    pub fn is_late(&self, after: Duration) -> bool {
        after > self.limit
    }

    /// Failures since the last success.
    pub const fn consecutive_failures(&self) -> u32 {
        self.consecutive_failures
    }

    /// The counts of the last `span`, at half-second resolution.
    pub fn counts(&self, span: Duration, now: Mono) -> OutcomeCounts {
        let recent = self
            .buckets
            .iter()
            .filter(|(bucket_number, _)| now < Mono::from_nanos(bucket_number * BUCKET_NS) + span);
        recent.fold(OutcomeCounts::default(), |sum, (_, counts)| OutcomeCounts {
            calls: sum.calls + counts.calls,
            failures: sum.failures + counts.failures,
            timeouts: sum.timeouts + counts.timeouts,
            late: sum.late + counts.late,
        })
    }

    /// Whether the 99th percentile of time to first byte exceeds the limit. Requires three late calls, since one may
    /// just be a long prompt.
    pub fn is_slow(&self, now: Mono) -> bool {
        let counts = self.counts(Self::SPAN, now);
        counts.late >= 3 && counts.late * 100 > counts.calls - counts.failures
    }

    fn trip(&self, now: Mono) -> Option<TripReason> {
        let [second, two, all] = [1, 2, 10].map(|span| self.counts(Duration::from_secs(span), now));
        let mostly_failed = |counts: OutcomeCounts| counts.calls >= 10 && counts.failures * 2 > counts.calls;
        let three_errors = self.errors[0].is_some_and(|at| now.since(at) <= Duration::from_secs(1));
        let rules = [
            (self.consecutive_failures >= 3, TripReason::Consecutive),
            (mostly_failed(two) || mostly_failed(all), TripReason::FailureShare),
            (three_errors && second.failures * 5 >= second.calls, TripReason::Burst),
            (all.timeouts >= 3 && all.timeouts * 5 >= all.calls, TripReason::Timeouts),
        ];
        rules.into_iter().find_map(|(holds, trip)| holds.then_some(trip))
    }
}
