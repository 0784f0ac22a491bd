//! The congestion window of a batch: how many of its lines may be open.
//!
//! With each round of responses the window doubles up to [`BASE_LINES`], and then grows by half. After the first refusal it
//! grows by a sixteenth. Each refusal takes its own slot, and an upstream's also takes a quarter, once for each round.

use std::time::Duration;

use base::Mono;

/// Every batch may reach this many open lines, whatever their size and duration.
pub(super) const BASE_LINES: usize = 8;

/// The most open lines of one batch, which a crash interrupts.
const MAX_LINES: usize = 1_024;

/// The batches of an edge share this many open lines, and this many bytes of their requests and responses.
const EDGE_LINES: usize = 4_096;
const EDGE_BYTES: usize = 64 << 20;

/// Response times are averaged over about this many lines.
const SAMPLES: u32 = 16;

/// Responses that take this many times as long as the first ones, and a second more, show a queue at the upstream.
const MAX_SLOWDOWN: u32 = 3;

/// The window of one batch.
#[derive(Debug, Default)]
pub(super) struct LineWindow {
    /// The lines that may be open beside the first.
    extra: usize,
    /// Responses since the window last grew.
    responses: usize,
    was_refused: bool,
    /// Lines that started before this time belong to a round that has reduced the window.
    reduced_at: Mono,
    /// A decaying maximum of the size of requests and responses.
    body_bytes: usize,
    samples: u32,
    first_latency: Duration,
    latency: Duration,
}

impl LineWindow {
    /// The lines that may be open while the edge runs this many `batches`.
    pub(super) fn limit(&self, batches: usize) -> usize {
        let share = EDGE_LINES.min(EDGE_BYTES / 2 / self.body_bytes.max(1)) / batches.max(1);
        (self.extra + 1).min(share.max(BASE_LINES))
    }

    pub(super) fn on_body(&mut self, bytes: usize) {
        self.body_bytes = bytes.max(self.body_bytes - self.body_bytes / 256);
    }

    /// Counts a line that has ended without a refusal. Only a success has a `latency`.
    pub(super) fn on_response(&mut self, latency: Option<Duration>, batches: usize) {
        if let Some(latency) = latency {
            self.add_sample(latency);
        }
        let size = self.limit(batches);
        let is_queueing = self.latency > self.first_latency * MAX_SLOWDOWN + Duration::from_secs(1);
        let needed = match size {
            ..BASE_LINES => 1,
            _large if is_queueing => return,
            _large if self.was_refused => 16,
            _large => 2,
        };
        self.responses += 1;
        if self.responses >= needed {
            self.responses = 0;
            self.extra = size.min(MAX_LINES - 1);
        }
    }

    pub(super) const fn on_refusal(&mut self) {
        self.was_refused |= self.extra >= BASE_LINES;
        self.extra = self.extra.saturating_sub(1);
    }

    /// Makes room at an upstream that could not take a line that was `started` then.
    pub(super) fn on_overload(&mut self, started: Mono, now: Mono) {
        if started >= self.reduced_at {
            self.extra -= self.extra / 4;
            self.reduced_at = now;
        }
    }

    fn add_sample(&mut self, latency: Duration) {
        let is_first = self.samples < SAMPLES;
        self.samples += u32::from(is_first);
        self.latency = (self.latency * (self.samples - 1) + latency) / self.samples;
        if is_first {
            self.first_latency = self.latency;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: Duration = Duration::from_secs(20);

    #[test]
    fn fifty_thousand_lines_of_twenty_seconds_take_under_half_an_hour() {
        let mut window = LineWindow::default();
        assert!((0..90).map(|_round| round(&mut window, TIME)).sum::<usize>() > 50_000);
        assert_eq!(window.limit(1), MAX_LINES);
    }

    #[test]
    fn batches_share_the_edges_lines_and_memory() {
        let mut window = LineWindow { extra: MAX_LINES - 1, ..LineWindow::default() };
        assert_eq!(window.limit(16), 256);
        window.on_body(1 << 20);
        assert_eq!([1, 2, 100].map(|batches| window.limit(batches)), [32, 16, BASE_LINES]);
    }

    #[test]
    fn the_refusals_of_one_round_take_a_quarter_once_and_slow_the_growth() {
        let mut window = LineWindow { extra: 101, ..LineWindow::default() };
        for _line in 0..10 {
            window.on_refusal();
            window.on_overload(Mono::ZERO, Mono::ZERO + TIME);
        }
        assert_eq!([round(&mut window, TIME), window.limit(1)], [67, 71]);
    }

    #[test]
    fn the_window_stops_growing_at_an_upstream_that_queues_silently() {
        let mut window = LineWindow::default();
        for _round in 0..100 {
            let turns = u32::try_from(window.limit(1).div_ceil(16)).unwrap();
            round(&mut window, TIME * turns);
        }
        assert!((16..=80).contains(&window.limit(1)), "{window:?}");
    }

    fn round(window: &mut LineWindow, latency: Duration) -> usize {
        let lines = window.limit(1);
        (0..lines).for_each(|_line| window.on_response(Some(latency), 1));
        lines
    }
}
