//! The evidence that opens a circuit breaker, and how long each kind keeps it open.

use std::time::Duration;

use base::Backoff;

/// The evidence that opened a circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TripReason {
    /// Three consecutive failures.
    Consecutive,
    /// More than half of at least ten calls failed, within two seconds or within ten.
    FailureShare,
    /// Three server errors within a second, and failures in a fifth of that second's calls. A busy server has three
    /// errors now and then.
    Burst,
    /// At least three timeouts that make up a fifth of the calls.
    Timeouts,
    /// Time to first byte exceeds the limit.
    Slow,
    /// Time to first byte is more than three standard deviations above the peers' mean.
    Outlier,
    /// A single fatal failure, such as GPU memory exhaustion.
    Broken,
    /// Answers without output.
    Empty,
    /// The server reports that its engine is in sleep mode.
    Asleep,
    /// Probes are unanswered.
    Hung,
    /// Calls have long been unanswered, and no probe says why.
    Silent,
    /// A site has failed, or cannot be reached.
    SiteDown,
    /// The upstream denies the model, or the machine that calls it.
    Denied,
    /// The upstream rejects the credential.
    Rejected,
    /// The account has no credit or quota left.
    NoCredit,
    RateLimited,
}

impl TripReason {
    /// A description for operators.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Consecutive => "three failures in a row",
            Self::FailureShare => "most calls failed",
            Self::Burst => "three errors in a second",
            Self::Timeouts => "timeouts",
            Self::Slow => "time to first byte over `slow_ms`",
            Self::Outlier => "far slower than its peers",
            Self::Broken => "out of GPU memory, or another GPU failure",
            Self::Empty => "empty answers",
            Self::Asleep => "in sleep mode",
            Self::Hung => "accepts requests and generates nothing",
            Self::Silent => "has stopped answering",
            Self::SiteDown => "down",
            Self::Denied => "denies requests",
            Self::Rejected => "rejects the credential",
            Self::NoCredit => "no credit or quota left",
            Self::RateLimited => "rate-limited",
        }
    }

    pub(super) const fn backoff(self) -> Backoff {
        let (first_s, cap_s) = match self {
            // A restarted model server is back within seconds.
            Self::Consecutive
            | Self::FailureShare
            | Self::Burst
            | Self::Timeouts
            | Self::Slow
            | Self::Outlier
            | Self::Broken
            | Self::Asleep => (1, 30),
            Self::Hung => (2, 20),
            Self::SiteDown => (5, 20),
            // A test costs a client its answer, or its whole wait.
            Self::Empty => (8, 40),
            Self::Silent => (60, 300),
            // These seldom end by themselves, but a test costs only a round trip.
            Self::Denied | Self::Rejected | Self::NoCredit => (20, 60),
            // Providers' rate limits reset within a minute.
            Self::RateLimited => (2, 60),
        };
        Backoff { first: Duration::from_secs(first_s), cap: Duration::from_secs(cap_s) }
    }
}
