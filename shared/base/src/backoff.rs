//! Exponential backoff, with or without jitter.

use std::time::Duration;

/// Delays that double from `first` up to `cap`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// Upper bound of the first delay.
    pub first: Duration,
    /// Upper bound of any delay.
    pub cap: Duration,
}

impl Backoff {
    /// The delay for `round`, counted from 0, without jitter.
    pub fn full_delay(self, round: u32) -> Duration {
        self.first.saturating_mul(1 << round.min(20)).min(self.cap)
    }

    /// The delay that follows `previous`, without jitter.
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).min(self.cap)
    }

    /// The delay for `round` with equal jitter: half of it is fixed and half is random, so that retries do not
    /// synchronize. `random` is any random number.
    pub fn delay(self, round: u32, random: u64) -> Duration {
        let nanos = u64::try_from(self.full_delay(round).as_nanos()).unwrap_or(u64::MAX);
        let half = nanos / 2;
        let jitter = (u128::from(random) * u128::from(nanos - half)) >> 64;
        Duration::from_nanos(half.saturating_add(u64::try_from(jitter).unwrap_or(0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff { first: Duration::from_millis(300), cap: Duration::from_secs(2) };

    #[test]
    fn waits_double_within_their_bounds() {
        assert_eq!(BACKOFF.delay(0, 0), Duration::from_millis(150));
        assert!(BACKOFF.delay(0, u64::MAX) < Duration::from_millis(300));
        assert_eq!(BACKOFF.delay(2, 0), Duration::from_millis(600));
        assert_eq!(BACKOFF.delay(u32::MAX, 0), Duration::from_secs(1));
    }

    #[test]
    fn a_delay_without_jitter_follows_from_its_round_or_from_the_previous_one() {
        let mut delay = BACKOFF.first;
        for (round, millis) in (0..).zip([300, 600, 1_200, 2_000, 2_000]) {
            assert_eq!([delay, BACKOFF.full_delay(round)], [Duration::from_millis(millis); 2]);
            delay = BACKOFF.after(delay);
        }
        assert_eq!(BACKOFF.after(Duration::MAX), BACKOFF.cap);
    }
}
