//! Measures how late the emulator delivered packets: the delay that a busy machine adds to every link.

use std::fmt;
use std::time::Duration;

/// A run is invalid if the 99th percentile of lateness exceeds this limit.
const MAX_P99_LATENESS: Duration = Duration::from_millis(5);

/// Width of a histogram bucket.
const BUCKET_WIDTH: Duration = Duration::from_micros(10);

/// Number of buckets: enough for 100 ms, plus one for all larger values.
const BUCKETS: usize = 10_001;

/// Packet counts and delivery lateness of an emulator.
#[derive(Clone, Debug)]
pub struct EmulatorStats {
    /// Packet counts by lateness, in buckets of [`BUCKET_WIDTH`].
    histogram: Vec<u64>,
    delivered: u64,
    dropped: u64,
    is_real_time: bool,
}

impl EmulatorStats {
    pub(crate) fn new() -> Self {
        Self { histogram: vec![0; BUCKETS], delivered: 0, dropped: 0, is_real_time: false }
    }

    pub(crate) fn record_delivery(&mut self, late: Duration) {
        let bucket =
            usize::try_from(late.as_micros() / BUCKET_WIDTH.as_micros()).unwrap_or(BUCKETS).min(BUCKETS - 1);
        if let Some(count) = self.histogram.get_mut(bucket) {
            *count += 1;
        }
        self.delivered += 1;
    }

    pub(crate) const fn record_drop(&mut self) {
        self.dropped += 1;
    }

    pub(crate) const fn set_real_time(&mut self, is_real_time: bool) {
        self.is_real_time = is_real_time;
    }

    /// Whether the emulator ran at real-time priority.
    pub const fn is_urgent(&self) -> bool {
        self.is_real_time
    }

    /// The number of packets delivered.
    pub const fn delivered(&self) -> u64 {
        self.delivered
    }

    /// The number of packets dropped because the emulator's queue was full or delivery to a host failed. Emulated
    /// packet loss is not counted.
    pub const fn dropped(&self) -> u64 {
        self.dropped
    }

    /// The lateness at the quantile `per_mille` / 1,000, rounded up to 10 µs and capped at 100 ms.
    pub fn within(&self, per_mille: u64) -> Duration {
        let rank = self.delivered.saturating_mul(per_mille).div_ceil(1_000);
        let mut seen = 0;
        let bucket = self.histogram.iter().position(|count| {
            seen += count;
            seen >= rank
        });
        BUCKET_WIDTH * u32::try_from(bucket.unwrap_or(BUCKETS - 1) + 1).unwrap_or(u32::MAX)
    }

    /// Whether the machine was too busy for the run's results to be valid.
    pub fn is_void(&self) -> bool {
        self.within(990) > MAX_P99_LATENESS
    }
}

impl fmt::Display for EmulatorStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} packets, late by {:?} (p50), {:?} (p99), {:?} (p99.9), {} dropped, at {} priority",
            self.delivered,
            self.within(500),
            self.within(990),
            self.within(999),
            self.dropped,
            if self.is_real_time { "real-time" } else { "normal" }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_invalid_when_one_packet_in_a_hundred_is_late() {
        let mut stats = EmulatorStats::new();
        (0..99).for_each(|_packet| stats.record_delivery(Duration::from_micros(35)));
        assert_eq!((stats.within(500), stats.is_void()), (Duration::from_micros(40), false));
        (0..2).for_each(|_packet| stats.record_delivery(Duration::from_secs(1)));
        assert!(stats.is_void(), "{stats}");
    }
}
