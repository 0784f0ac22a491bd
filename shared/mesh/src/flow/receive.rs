//! The receiver's side of flow control. As in TCP's receive buffer autotuning, a window is a multiple of the bytes that
//! the stream's reader takes in a round trip, so a slow reader keeps the base window.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use base::Mono;
use bytes::Bytes;
use quinn::RecvStream;
use runtime::Lock;

use super::{BASE_WINDOW, FlowControl, GRANT_INTERVAL, MAX_WINDOW, ReorderBuffer, WINDOW_BUDGET};
use crate::MeshError;
use crate::transport::PROTOCOL;

/// The window in round trips of reading: one in flight, one for a retransmission, and twice that for growth.
const WINDOW_ROUND_TRIPS: u64 = 4;
/// A stream gets at most the budget that the others leave, divided by this.
const BUDGET_SHARE_DIVISOR: u64 = 8;

/// The bytes of [`WINDOW_BUDGET`] that streams have reserved.
#[derive(Debug, Default)]
pub(crate) struct WindowBudget(Lock<u64>);

/// Reads one stream, and grants its sender further bytes.
#[derive(Debug)]
pub(crate) struct GrantingReader {
    flow: Arc<FlowControl>,
    id: u64,
    chunks: ReorderBuffer,
    /// Present from the first grant.
    window: Option<Box<ReceiveWindow>>,
}

impl GrantingReader {
    pub(crate) fn new(flow: Arc<FlowControl>, stream: &RecvStream) -> Self {
        Self { flow, id: stream.id().into(), chunks: ReorderBuffer::default(), window: None }
    }

    /// Polls for the next bytes of `stream`, or `None` at its end.
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut RecvStream,
    ) -> Poll<Result<Option<Bytes>, MeshError>> {
        const EXCEEDED: &str = "a stream exceeded its flow-control window";
        let mut next = self.chunks.pop();
        while next.is_none() {
            let Some(chunk) = ready!(pin!(stream.read_chunk(usize::MAX, false)).poll(cx))? else {
                self.close();
                return Poll::Ready(Ok(None));
            };
            if chunk.offset > self.chunks.offset() + MAX_WINDOW {
                self.flow.quinn.close(PROTOCOL, EXCEEDED.as_bytes());
                return Poll::Ready(Err(MeshError::Closed(EXCEEDED.to_owned())));
            }
            next = self.chunks.push(chunk.offset, chunk.bytes);
        }
        self.grant_if_due();
        Poll::Ready(Ok(next))
    }

    /// Returns to the base window at the end of a body. A request's stream stays open throughout the response.
    pub(crate) fn shrink(&mut self) {
        if let Some(window) = self.window.as_mut().filter(|window| window.reserved > 0) {
            window.shrink(self.chunks.offset(), &self.flow.budget);
            self.flow.grant(self.id, window.limit);
        }
    }

    fn grant_if_due(&mut self) {
        let read = self.chunks.offset();
        let flow = &*self.flow;
        if read >= self.window.as_ref().map_or(0, |window| window.read) + GRANT_INTERVAL {
            let now = flow.host.now();
            let window = self.window.get_or_insert_with(|| Box::new(ReceiveWindow::new(now)));
            window.advance(read, now, flow.quinn.rtt(), &flow.budget);
            flow.grant(self.id, window.limit);
        }
    }

    /// Releases the window, and with a last grant the sender's advance.
    fn close(&mut self) {
        if let Some(mut window) = self.window.take() {
            window.shrink(self.chunks.offset(), &self.flow.budget);
            self.flow.grant(self.id, window.limit + MAX_WINDOW);
        }
    }
}

impl Drop for GrantingReader {
    fn drop(&mut self) {
        self.close();
    }
}

/// A stream's latest grant.
#[derive(Debug)]
struct ReceiveWindow {
    /// The reader's offset at the grant.
    read: u64,
    limit: u64,
    /// The part of the window that exceeds the base window.
    reserved: u64,
    /// The time and the reader's offset at the start of the current round trip.
    round: (Mono, u64),
}

impl ReceiveWindow {
    const fn new(now: Mono) -> Self {
        Self { read: 0, limit: BASE_WINDOW, reserved: 0, round: (now, 0) }
    }

    fn advance(&mut self, read: u64, now: Mono, rtt: Duration, budget: &WindowBudget) {
        if now.since(self.round.0) > rtt {
            self.round = (now, read);
        }
        let wanted =
            (WINDOW_ROUND_TRIPS * (read - self.round.1)).clamp(BASE_WINDOW, MAX_WINDOW) - BASE_WINDOW;
        let granted = self.limit.saturating_sub(read + BASE_WINDOW);
        let mut total = budget.0.lock();
        let others = *total - self.reserved;
        self.reserved = wanted.min(WINDOW_BUDGET.saturating_sub(others) / BUDGET_SHARE_DIVISOR).max(granted);
        *total = others + self.reserved;
        (self.read, self.limit) = (read, read + BASE_WINDOW + self.reserved);
    }

    fn shrink(&mut self, read: u64, budget: &WindowBudget) {
        *budget.0.lock() -= std::mem::take(&mut self.reserved);
        (self.read, self.limit) = (read, read + BASE_WINDOW);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RTT: Duration = Duration::from_millis(200);

    #[test]
    fn a_window_follows_the_rate_of_its_reader() {
        let budget = WindowBudget::default();
        for (grants_per_round_trip, expected) in
            [(1, BASE_WINDOW..=BASE_WINDOW), (16, 3 << 20..=4 << 20), (1_000, MAX_WINDOW..=MAX_WINDOW)]
        {
            let mut window = read_steadily(RTT / grants_per_round_trip, &budget);
            assert!(expected.contains(&(window.limit - window.read)), "{window:?}");
            window.shrink(window.read, &budget);
        }
        assert_eq!(*budget.0.lock(), 0);
    }

    #[test]
    fn ten_thousand_readers_that_stall_at_full_speed_stay_within_the_budget() {
        let budget = WindowBudget::default();
        let windows = (0..10_000).map(|_stream| read_steadily(Duration::ZERO, &budget));
        let beyond_base: u64 = windows.map(|window| window.limit - window.read - BASE_WINDOW).sum();
        assert!((WINDOW_BUDGET / 2..=WINDOW_BUDGET).contains(&beyond_base), "{beyond_base}");
    }

    /// The window after 100 grants, `interval` apart.
    fn read_steadily(interval: Duration, budget: &WindowBudget) -> ReceiveWindow {
        let mut window = ReceiveWindow::new(Mono::default());
        for grant in 1..=100 {
            window.advance(
                u64::from(grant) * GRANT_INTERVAL,
                Mono::default() + interval * grant,
                RTT,
                budget,
            );
        }
        window
    }
}
