//! A node's copy of the log's clock. The leader stamps entries with it, and every node continues from the last stamp
//! that it saw. A new leader therefore adds the time since it received the last entry, but never that entry's transit
//! time.

use std::sync::Arc;

use base::Mono;
use central_core::LogMs;
use runtime::Lock;

/// A node's clock may run fast by one part in this many, so the log's clock runs slower by as much.
const DRIFT_DIVISOR: u32 = 2_000;

/// Handle to the log's clock. Cheap to clone; clones share their state.
#[derive(Clone, Debug)]
pub(super) struct LogClock(Arc<Lock<ClockReading>>);

/// A reading of the log's clock, and the local instant at which it was taken.
#[derive(Clone, Copy, Debug)]
struct ClockReading {
    time: LogMs,
    at: Mono,
}

impl ClockReading {
    fn now(self, now: Mono) -> LogMs {
        let passed = now.since(self.at);
        let ms = passed.saturating_sub(passed / DRIFT_DIVISOR).as_millis();
        LogMs(self.time.0.saturating_add(u64::try_from(ms).unwrap_or(u64::MAX)))
    }
}

impl LogClock {
    /// Creates a clock that starts at zero.
    pub(super) fn new(now: Mono) -> Self {
        Self(Arc::new(Lock::new(ClockReading { time: LogMs::default(), at: now })))
    }

    pub(super) fn now(&self, now: Mono) -> LogMs {
        self.0.lock().now(now)
    }

    /// Advances the clock to the stamp of an entry or snapshot, if that is later.
    pub(super) fn observe(&self, time: LogMs, now: Mono) {
        let mut reading = self.0.lock();
        if time > reading.now(now) {
            *reading = ClockReading { time, at: now };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn it_goes_on_from_what_it_heard_and_never_back_or_ahead() {
        let start = Mono::ZERO + SECOND;
        let clock = LogClock::new(start);
        assert_eq!(clock.now(start), LogMs(0));
        clock.observe(LogMs(5_000), start + SECOND);
        assert_eq!(clock.now(start + SECOND * 3), LogMs(6_999));
        clock.observe(LogMs(6_000), start + SECOND * 3);
        assert_eq!(clock.now(start + SECOND * 3), LogMs(6_999), "an older entry changes nothing");
    }
}
