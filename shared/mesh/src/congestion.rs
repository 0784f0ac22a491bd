//! Congestion control: CUBIC that does not reduce its window for random packet loss.
//!
//! Plain CUBIC treats every loss as congestion, so a long path with 1 % loss keeps its window at a few packets. Here a
//! loss reaches CUBIC only if the RTT shows a queue or the loss rate is high. ECN marks and persistent congestion always
//! reach it. Only the sender is affected, and no random numbers are used.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::congestion::{Controller, ControllerFactory, ControllerMetrics, Cubic, CubicConfig};
use quinn_proto::RttEstimator;

/// The initial congestion window in bytes: 32 packets instead of quinn's 10.
const INITIAL_WINDOW: u64 = 32 * 1_200;
/// The sustained loss that can count as random, in percent of the acknowledged bytes.
const TOLERATED_LOSS_PERCENT: u64 = 2;
/// The bytes that can be lost at once and count as random: eight full packets.
const MAX_LOSS_ALLOWANCE: u64 = 8 * 1_500;
/// The path has a queue if all recent RTT samples exceed the minimum RTT by more than the minimum divided by this.
const QUEUE_THRESHOLD_DIVISOR: u32 = 32;
/// Fewer RTT samples show no queue, because all of them may include jitter or a delayed acknowledgement.
const MIN_RTT_SAMPLES: u32 = 8;

/// Builds a [`LossTolerantCubic`] for each path.
#[derive(Debug)]
pub(crate) struct LossTolerantCubicFactory;

impl ControllerFactory for LossTolerantCubicFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let mut config = CubicConfig::default();
        config.initial_window(INITIAL_WINDOW);
        let cubic = Cubic::new(Arc::new(config), now, mtu);
        Box::new(LossTolerantCubic { cubic, classifier: LossClassifier::new(now) })
    }
}

/// quinn's CUBIC, which is not told of losses that the classifier considers random.
#[derive(Clone, Debug)]
struct LossTolerantCubic {
    cubic: Cubic,
    classifier: LossClassifier,
}

impl Controller for LossTolerantCubic {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.cubic.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.classifier.record_ack(now, now.saturating_duration_since(sent), bytes, rtt.min());
        self.cubic.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest_acked: Option<u64>) {
        self.cubic.on_end_acks(now, in_flight, app_limited, largest_acked);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        let is_ecn = lost_bytes == 0;
        let is_congestion = self.classifier.record_loss(lost_bytes);
        if is_congestion || is_ecn || is_persistent {
            self.cubic.on_congestion_event(now, sent, is_persistent, lost_bytes);
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window()
    }

    fn metrics(&self) -> ControllerMetrics {
        self.cubic.metrics()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

/// Distinguishes congestion from random loss.
#[derive(Clone, Debug)]
struct LossClassifier {
    /// A token bucket of bytes that may be lost. Acknowledgements refill it.
    allowance: u64,
    /// The lowest RTT of the path so far.
    min_rtt: Duration,
    /// When `current` began. An interval lasts half of `min_rtt`.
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
    const fn new(now: Instant) -> Self {
        Self {
            allowance: MAX_LOSS_ALLOWANCE,
            min_rtt: Duration::ZERO,
            interval_start: now,
            current: RttInterval::EMPTY,
            previous: RttInterval::EMPTY,
        }
    }

    fn record_ack(&mut self, now: Instant, rtt: Duration, bytes: u64, min_rtt: Duration) {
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
    fn record_loss(&mut self, bytes: u64) -> bool {
        let exceeds_allowance = bytes > self.allowance;
        self.allowance = self.allowance.saturating_sub(bytes);
        exceeds_allowance || self.has_queue()
    }

    fn has_queue(&self) -> bool {
        self.current.samples.saturating_add(self.previous.samples) >= MIN_RTT_SAMPLES
            && self.current.min.min(self.previous.min) > self.min_rtt + self.min_rtt / QUEUE_THRESHOLD_DIVISOR
    }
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

    #[tokio::test(start_paused = true)]
    async fn ecn_persistent_congestion_and_burst_loss_always_reduce_the_window() {
        let is_reduced = |is_persistent, lost_bytes| {
            let mut controller = Arc::new(LossTolerantCubicFactory).build(now(), 1_200);
            controller.on_congestion_event(now(), now(), is_persistent, lost_bytes);
            controller.window() < INITIAL_WINDOW
        };
        assert!(!is_reduced(false, PACKET));
        assert!(is_reduced(false, 0));
        assert!(is_reduced(true, PACKET));
        assert!(is_reduced(false, MAX_LOSS_ALLOWANCE + 1));
    }
}
