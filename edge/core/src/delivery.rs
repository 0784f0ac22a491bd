//! The sliding window of receipts that an edge has sent and central has not acknowledged.
//!
//! The window follows delay, as in TCP Vegas: it doubles with each round trip while acknowledgements are prompt, and
//! shrinks once they queue. A distant edge therefore keeps up, and a fleet with a backlog does not fill central's memory.
//! Without progress, the edge goes back to the first unacknowledged receipt and the smallest window.

use std::collections::VecDeque;
use std::time::Duration;

use base::Mono;

/// The smallest window, and the part of any window that shares the control stream with credit reports. It fits that
/// stream's flow control.
const CONTROL_WINDOW: u64 = 1_536;
/// The largest window: 32,000 receipts a second if an acknowledgement takes two seconds.
const MAX_WINDOW: u64 = 65_536;
/// Receipts per message on the control stream.
const CONTROL_BATCH: usize = 256;
/// Receipts in a batch that has a stream of its own.
const STREAM_BATCH: usize = 1_024;
/// The delay that central's own batching may add to an acknowledgement.
const BATCHING_DELAY: Duration = Duration::from_secs(1);
/// The least time without progress after which more than the smallest window is given up.
const LARGE_WINDOW_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest time without progress before receipts are sent again.
const MAX_TIMEOUT: Duration = Duration::from_secs(15);

/// The interval between batches: for each receipt of the last one, at least, and at most.
const INTERVAL_PER_RECEIPT: Duration = Duration::from_millis(5);
const MIN_INTERVAL: Duration = Duration::from_millis(10);
const MAX_INTERVAL: Duration = Duration::from_millis(50);
/// With this many unacknowledged receipts, the window may limit delivery.
pub const BACKLOG_RECEIPTS: usize = 1_024;

/// The time for which receipts accumulate after a batch of `receipts`. Each batch costs the edge a sync and central a
/// replicated commit, so a busy edge makes fewer and larger ones, and a quiet edge sends each receipt at once.
pub fn batch_interval(receipts: usize) -> Duration {
    let receipts = u32::try_from(receipts).unwrap_or(u32::MAX);
    INTERVAL_PER_RECEIPT.saturating_mul(receipts).clamp(MIN_INTERVAL, MAX_INTERVAL)
}

/// The receipts to send next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextBatch {
    /// The position of the first.
    pub first: u64,
    /// The most to send.
    pub limit: usize,
    /// Whether the batch takes a stream of its own, instead of the control stream.
    pub has_own_stream: bool,
}

/// The delivery of one incarnation's receipts in one session.
#[derive(Clone, Debug, Default)]
pub struct DeliveryWindow {
    acked: u64,
    next: u64,
    /// The window beyond [`CONTROL_WINDOW`].
    extra: u64,
    advanced_at: Mono,
    /// The end of each unacknowledged batch, and when it was first sent.
    in_flight: VecDeque<(u64, Mono)>,
    min_latency: Option<Duration>,
}

impl DeliveryWindow {
    /// Records that central has the receipts before `acked`, and goes back if that has not changed for too long.
    pub fn update(&mut self, now: Mono, acked: u64) {
        if acked > self.acked || self.next <= acked {
            self.resize(now, acked);
            (self.acked, self.next, self.advanced_at) = (acked, self.next.max(acked), now);
        } else if now.since(self.advanced_at) >= self.timeout() {
            (self.next, self.extra, self.advanced_at) = (acked, 0, now);
        }
    }

    /// The batch that may be sent now, of the receipts before `end`. Only a full batch is worth a stream.
    pub fn next_batch(&self, end: u64) -> Option<NextBatch> {
        let first = self.next;
        let sent = self.next.saturating_sub(self.acked);
        if sent < CONTROL_WINDOW {
            return (first < end).then_some(NextBatch { first, limit: CONTROL_BATCH, has_own_stream: false });
        }
        let fits = sent < CONTROL_WINDOW + self.extra && end.saturating_sub(first) >= STREAM_BATCH as u64;
        fits.then_some(NextBatch { first, limit: STREAM_BATCH, has_own_stream: true })
    }

    /// Records that the receipts before `end` were sent.
    pub fn sent(&mut self, now: Mono, end: u64) {
        self.next = end;
        if self.in_flight.back().is_none_or(|(last, _at)| *last < end) {
            self.in_flight.push_back((end, now));
        }
    }

    fn resize(&mut self, now: Mono, acked: u64) {
        let done = self.in_flight.partition_point(|(end, _at)| *end <= acked);
        let Some((_end, sent_at)) = self.in_flight.drain(..done).next_back() else { return };
        let latency = now.since(sent_at);
        let count = acked.saturating_sub(self.acked);
        self.min_latency = Some(self.min_latency.map_or(latency, |min| min.min(latency)));
        self.extra = if latency <= self.target_latency() {
            self.extra.saturating_add(count).min(MAX_WINDOW - CONTROL_WINDOW)
        } else {
            self.extra.saturating_sub(count / 2)
        };
    }

    /// A batch may wait for the commit of the one before it, so twice the least latency is no sign of a queue.
    fn target_latency(&self) -> Duration {
        self.min_latency.unwrap_or_default() * 2 + BATCHING_DELAY
    }

    fn timeout(&self) -> Duration {
        let is_large = self.next.saturating_sub(self.acked) > 2 * CONTROL_WINDOW;
        let least = if is_large { LARGE_WINDOW_TIMEOUT } else { Duration::ZERO };
        (self.target_latency() + BATCHING_DELAY).clamp(least, MAX_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs two minutes in steps of 10 ms. An edge makes 20,000 receipts a second, and central takes `capacity` a
    /// second. Returns the receipts that are unacknowledged at the end, and those of them that were sent.
    fn deliver(round_trip_ms: u64, capacity: u64) -> (u64, u64) {
        let mut window = DeliveryWindow::default();
        let mut link = VecDeque::<(u64, u64)>::new();
        let mut arrived = 0_u64;
        let mut acked = 0_u64;
        let mut made = 0_u64;
        for ms in (0..120_000).step_by(10) {
            let now = Mono::ZERO + Duration::from_millis(ms);
            let due = link.partition_point(|(at, _end)| *at <= ms);
            arrived = link.drain(..due).map(|(_at, end)| end).fold(arrived, u64::max);
            (acked, made) = (arrived.min(acked + capacity / 100), made + 200);
            window.update(now, acked);
            while let Some(batch) = window.next_batch(made) {
                let end = made.min(batch.first + batch.limit as u64);
                window.sent(now, end);
                link.push_back((ms + round_trip_ms, end));
            }
        }
        (made - acked, window.next - acked)
    }

    #[test]
    fn delivery_keeps_up_at_any_round_trip_time() {
        for round_trip_ms in [10, 250, 1_000, 2_500] {
            let (backlog, _sent) = deliver(round_trip_ms, 1_000_000);
            assert!(backlog <= 20 * round_trip_ms + 2_000, "{backlog} at {round_trip_ms} ms");
        }
    }

    #[test]
    fn a_backlog_waits_at_the_edge_if_central_is_slow_or_stopped() {
        assert!(deliver(10, 3_000).1 < 10_000);
        assert!(deliver(10, 0).1 < 1_800);
    }

    #[test]
    fn unacknowledged_receipts_are_sent_again() {
        let mut window = DeliveryWindow::default();
        let at = |s| Mono::ZERO + Duration::from_secs(s);
        window.update(at(9), 40);
        window.sent(at(9), 50);
        window.update(at(10), 40);
        assert_eq!(window.next_batch(50), None);
        window.update(at(11), 40);
        assert_eq!(window.next_batch(50).map(|batch| batch.first), Some(40));
    }
}
