//! Failure detection for one connection, separate from QUIC's idle timeout.
//!
//! After three seconds without a packet a connection is stale: it is not handed out, and its sessions and subscriptions
//! fail, so that they move to another node. Calls cannot move without being cut or repeated, so they keep a stale
//! connection open until the idle timeout. Time is counted in ticks, so a pause of this process does not count.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};

use tokio::sync::Notify;

/// Three keep-alive intervals, in ticks of 250 ms.
const STALE_TICKS: u32 = 12;
/// A spare connection is closed after 30 s without a call.
const UNUSED_TICKS: u32 = 120;

/// The silence and the calls of one connection.
#[derive(Debug, Default)]
pub(crate) struct Liveness {
    packets: AtomicU64,
    silent_ticks: AtomicU32,
    unused_ticks: AtomicU32,
    calls: AtomicUsize,
    is_spare: AtomicBool,
    stale: Notify,
}

/// Counts a call on its connection until it is dropped.
#[derive(Debug)]
pub(crate) struct CallGuard(Arc<Liveness>);

impl Liveness {
    /// Records the number of packets received so far. Returns the reason to close the connection, if there is one.
    pub(crate) fn tick(&self, packets: u64) -> Option<&'static str> {
        let is_unused = self.calls() == 0;
        count(&self.silent_ticks, self.packets.swap(packets, Ordering::Relaxed) == packets);
        count(&self.unused_ticks, is_unused && self.is_spare.load(Ordering::Relaxed));
        if self.is_stale() {
            self.stale.notify_waiters();
            return is_unused.then_some("timed out");
        }
        (self.unused_ticks.load(Ordering::Relaxed) >= UNUSED_TICKS).then_some("no longer needed")
    }

    pub(crate) fn is_stale(&self) -> bool {
        self.silent_ticks.load(Ordering::Relaxed) >= STALE_TICKS
    }

    /// Waits for a tick at which the connection is stale.
    pub(crate) async fn stale(&self) {
        self.stale.notified().await;
    }

    /// The calls in progress, in both directions.
    pub(crate) fn calls(&self) -> usize {
        self.calls.load(Ordering::Relaxed)
    }

    pub(crate) fn begin_call(self: &Arc<Self>) -> CallGuard {
        self.calls.fetch_add(1, Ordering::Relaxed);
        CallGuard(Arc::clone(self))
    }

    /// Sets whether the connection is needed only while it carries calls.
    pub(crate) fn set_spare(&self, is_spare: bool) {
        self.is_spare.store(is_spare, Ordering::Relaxed);
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Ordering::Relaxed);
        self.0.unused_ticks.store(0, Ordering::Relaxed);
    }
}

/// Counts the consecutive ticks at which a condition `holds`.
fn count(ticks: &AtomicU32, holds: bool) {
    ticks.store(if holds { ticks.load(Ordering::Relaxed).saturating_add(1) } else { 0 }, Ordering::Relaxed);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_connection_stays_open_only_for_its_calls() {
        let liveness = Arc::<Liveness>::default();
        let call = liveness.begin_call();
        assert_eq!((0..40).find_map(|_tick| liveness.tick(1)), None);
        assert!(liveness.is_stale());
        assert_eq!((liveness.tick(2), liveness.is_stale()), (None, false));
        drop(call);
        assert_eq!((1..40).find(|_tick| liveness.tick(2).is_some()), Some(STALE_TICKS));
    }

    #[test]
    fn only_a_spare_connection_is_closed_for_lack_of_calls() {
        let liveness = Liveness::default();
        assert_eq!((1..200).find_map(|packets| liveness.tick(packets)), None);
        liveness.set_spare(true);
        assert_eq!((1..200).find_map(|packets| liveness.tick(packets)), Some("no longer needed"));
    }
}
