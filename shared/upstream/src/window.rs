//! Exact counts of the last ten seconds' outcomes, and which of them trip a breaker (RES-1).
//!
//! Counts, because a decaying mean hides a short burst of failures. The same rules serve instances, providers and regions.

use std::time::Duration;

use base::Mono;

const BUCKETS: usize = 20;
const BUCKET_NS: u64 = 500_000_000;

/// How an attempt went. What is the caller's fault has no outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BreakerOutcome {
    /// Its first byte came after this long; zero where that tells nothing of its speed.
    Responded(Duration),
    /// An error of the server's (5xx).
    Failed,
    /// No first or no next byte in time.
    TimedOut,
    /// No connection, or a broken one.
    Unreachable,
}

/// Why a breaker opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TripReason {
    /// Three failures in a row.
    Consecutive,
    /// More than half of ten or more calls failed, in two seconds or in ten.
    FailureShare,
    /// Three server errors within a second, and a fifth of its calls: a busy server has three now and then.
    Burst,
    /// Three timeouts, and a fifth of the calls.
    Timeouts,
    /// The 99th percentile of first bytes is over the limit.
    Slow,
    /// First bytes are more than three standard deviations slower than at its peers.
    Outlier,
    /// One failure that is enough, such as a GPU out of memory.
    Broken,
}

impl TripReason {
    /// In words, for operators.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Consecutive => "three failures in a row",
            Self::FailureShare => "most calls failed",
            Self::Burst => "three errors in a second",
            Self::Timeouts => "timeouts",
            Self::Slow => "first bytes over `slow_ms`",
            Self::Outlier => "far slower than its peers",
            Self::Broken => "out of GPU memory",
        }
    }
}

/// Outcomes in a span of time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutcomeCounts {
    /// All.
    pub calls: u64,
    /// Those that were not answered.
    pub failures: u64,
    /// Of those, timeouts.
    pub timeouts: u64,
    /// Answers that came after the limit.
    pub late: u64,
}

/// The recent outcomes of one instance, provider or region.
#[derive(Clone, Debug)]
pub struct OutcomeWindow {
    limit: Duration,
    buckets: [(u64, OutcomeCounts); BUCKETS],
    /// The last server errors, oldest first.
    errors: [Option<Mono>; 3],
    consecutive_failures: u32,
}

impl OutcomeWindow {
    /// How far back it sees.
    pub const SPAN: Duration = Duration::from_nanos(BUCKET_NS * BUCKETS as u64);

    /// An empty window in which a first byte is late after `limit`.
    #[must_use]
    pub fn new(limit: Duration) -> Self {
        Self { limit, buckets: Default::default(), errors: [None; 3], consecutive_failures: 0 }
    }

    /// Forgets all outcomes.
    pub fn clear(&mut self) {
        *self = Self::new(self.limit);
    }

    /// Counts an outcome, and says which rule on failures it trips.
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

    /// Failures since the last answer.
    #[must_use]
    pub const fn consecutive_failures(&self) -> u32 {
        self.consecutive_failures
    }

    /// The outcomes of the last `span`, to half a second.
    #[must_use]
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

    /// Whether the 99th percentile of first bytes is over the limit. It takes three late ones: one is a long prompt.
    #[must_use]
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
