//! Classifies packet loss. It is congestion if the RTT shows a queue or the loss rate is high, and random otherwise.

use std::time::{Duration, Instant};

/// The sustained loss that can count as random, in percent of the acknowledged bytes.
const TOLERATED_LOSS_PERCENT: u64 = 2;
/// The bytes that can be lost at once and count as random: eight full packets.
pub(super) const MAX_LOSS_ALLOWANCE: u64 = 8 * 1_500;
/// The path has a queue if all recent RTT samples exceed the minimum RTT by more than the minimum divided by this.
const QUEUE_THRESHOLD_DIVISOR: u32 = 32;
/// Fewer RTT samples show no queue, because all of them may include jitter or a delayed acknowledgement.
const MIN_RTT_SAMPLES: u32 = 8;

/// Distinguishes congestion from random loss.
#[derive(Clone, Debug)]
pub(super) struct LossClassifier {
    /// A token bucket of bytes that may be lost. Acknowledgements refill it.
    allowance: u64,
    /// The lowest RTT of the path so far.
    min_rtt: Duration,
    /// The start of `current`. An interval lasts half of `min_rtt`.
    interval_start: Instant,
    current: RttInterval,
    previous: RttInterval,
}

/// The RTT samples of one interval. Their minimum rises with a standing queue, but hardly with jitter.
#[derive(Clone, Copy, Debug)]
struct RttInterval {
    min: Duration,
    samples: u32,
}

impl RttInterval {
    const EMPTY: Self = Self { min: Duration::MAX, samples: 0 };
}

impl LossClassifier {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            allowance: MAX_LOSS_ALLOWANCE,
            min_rtt: Duration::ZERO,
            interval_start: now,
            current: RttInterval::EMPTY,
            previous: RttInterval::EMPTY,
        }
    }

    pub(super) fn record_ack(&mut self, now: Instant, rtt: Duration, bytes: u64, min_rtt: Duration) {
        self.allowance = (self.allowance + bytes * TOLERATED_LOSS_PERCENT / 100).min(MAX_LOSS_ALLOWANCE);
        self.min_rtt = min_rtt;
        if now.saturating_duration_since(self.interval_start) > min_rtt / 2 {
            self.interval_start = now;
            self.previous = std::mem::replace(&mut self.current, RttInterval::EMPTY);
        }
        self.current.min = self.current.min.min(rtt);
        self.current.samples = self.current.samples.saturating_add(1);
    }

    /// Returns whether the loss indicates congestion.
    pub(super) fn record_loss(&mut self, bytes: u64) -> bool {
        let exceeds_allowance = bytes > self.allowance;
        self.allowance = self.allowance.saturating_sub(bytes);
        exceeds_allowance || self.has_queue()
    }

    fn has_queue(&self) -> bool {
        self.current.samples.saturating_add(self.previous.samples) >= MIN_RTT_SAMPLES
            && is_queued(self.current.min.min(self.previous.min), self.min_rtt)
    }
}

/// Whether an RTT sample is long enough to include a wait in a queue.
pub(super) fn is_queued(sample: Duration, min_rtt: Duration) -> bool {
    sample > min_rtt + min_rtt / QUEUE_THRESHOLD_DIVISOR
}

#[cfg(test)]
mod tests {
    use quinn::Runtime as _;
    use runtime::{Host, QuicRuntime};

    use super::*;

    const PACKET: u64 = 1_200;

    fn now() -> Instant {
        QuicRuntime(Host::real()).now()
    }

    /// Acknowledges one packet per RTT sample, a millisecond apart, on a path whose minimum RTT is 150 ms.
    fn acknowledge(classifier: &mut LossClassifier, now: &mut Instant, samples_ms: &[u64]) {
        for &rtt in samples_ms {
            *now += Duration::from_millis(1);
            classifier.record_ack(*now, Duration::from_millis(rtt), PACKET, Duration::from_millis(150));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn sustained_loss_is_congestion_only_above_two_percent() {
        for (acked_per_loss, expected) in [(100, false), (50, false), (33, true)] {
            let mut now = now();
            let mut classifier = LossClassifier::new(now);
            let congested = (0..100).any(|_loss| {
                acknowledge(&mut classifier, &mut now, &vec![150; acked_per_loss]);
                classifier.record_loss(PACKET)
            });
            assert_eq!(congested, expected, "one loss per {acked_per_loss} packets");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_loss_is_congestion_only_if_enough_recent_samples_all_show_a_queue() {
        for (samples, expected) in [
            ([[150; 200], [156; 200]].concat(), true),
            ([[156; 200], [150; 200]].concat(), false),
            ([170, 160, 151].repeat(100), false),
            (vec![175; 7], false),
        ] {
            let mut now = now();
            let mut classifier = LossClassifier::new(now);
            acknowledge(&mut classifier, &mut now, &samples);
            assert_eq!(classifier.record_loss(PACKET), expected, "{samples:?}");
        }
    }
}
