//! The signal for graceful shutdown. A node first drains (accepts no new work and finishes the rest), then stops.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::Notify;

use crate::Host;

/// The longest that tracked work may delay a shutdown.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

/// Triggers its [`StopToken`]s, explicitly or on drop.
#[derive(Debug)]
pub struct StopHandle(Arc<StopSignal>);

/// The receiving side of a stop request. Cheap to clone.
#[derive(Clone, Debug)]
pub struct StopToken(Arc<StopSignal>);

#[derive(Debug, Default)]
struct StopSignal {
    is_requested: AtomicBool,
    waiters: Notify,
    /// The number of tracked futures that have not ended.
    unfinished: AtomicUsize,
    /// Notified when that number falls to zero.
    finished: Notify,
}

/// Counts one tracked future until it is dropped.
struct TrackingGuard(Arc<StopSignal>);

impl Drop for TrackingGuard {
    fn drop(&mut self) {
        if self.0.unfinished.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.finished.notify_one();
        }
    }
}

impl StopHandle {
    /// Creates a handle and its token.
    pub fn new() -> (Self, StopToken) {
        let signal = Arc::<StopSignal>::default();
        (Self(Arc::clone(&signal)), StopToken(signal))
    }

    /// Requests a stop.
    pub fn stop(&self) {
        self.0.is_requested.store(true, Ordering::SeqCst);
        self.0.waiters.notify_waiters();
    }

    /// Requests a stop, and waits until all [tracked](StopToken::track) work has ended, or until a timeout.
    pub async fn finish(&self, host: &Host) {
        self.stop();
        let finished = async {
            while self.0.unfinished.load(Ordering::SeqCst) > 0 {
                self.0.finished.notified().await;
            }
        };
        if host.timeout(FINISH_TIMEOUT, finished).await.is_err() {
            tracing::warn!(
                "stopping before the last writes have ended; check the disk, the trace collector and central's majority"
            );
        }
    }

    /// Returns another token for this handle.
    pub fn subscribe(&self) -> StopToken {
        StopToken(Arc::clone(&self.0))
    }
}

impl Drop for StopHandle {
    fn drop(&mut self) {
        self.stop();
    }
}

impl StopToken {
    /// Whether a stop was requested.
    #[inline]
    pub fn is_requested(&self) -> bool {
        self.0.is_requested.load(Ordering::SeqCst)
    }

    /// Makes [`StopHandle::finish`] wait for `work`, which writes what is still queued at the stop, and then ends.
    pub fn track<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        self.0.unfinished.fetch_add(1, Ordering::SeqCst);
        let guard = TrackingGuard(Arc::clone(&self.0));
        work.inspect(move |_output| drop(guard))
    }

    /// Waits until a stop is requested. Cancel safe. Only a task's first poll takes a lock.
    pub async fn requested(&self) {
        // The future sees every notification after its creation, and the flag shows an earlier one.
        let mut notified = pin!(self.0.waiters.notified());
        let mut registered: Option<Waker> = None;
        poll_fn(|context| {
            if self.is_requested() {
                return Poll::Ready(());
            }
            if registered.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                return Poll::Pending;
            }
            registered = Some(context.waker().clone());
            notified.as_mut().poll(context)
        })
        .await;
        // A loop over a stopped token must still let other tasks run.
        tokio::task::coop::consume_budget().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_wait_that_moves_to_another_task_wakes_that_task() {
        let (stopper, stop) = StopHandle::new();
        let mut waiting = Box::pin(async move { stop.requested().await });
        assert!(waiting.as_mut().poll(&mut std::task::Context::from_waker(Waker::noop())).is_pending());
        let task = Host::real().spawn("waiting", waiting);
        crate::next_round().await;
        assert!(!task.is_finished());
        stopper.stop();
        task.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn finishing_waits_for_the_slowest_tracked_work_up_to_its_timeout() {
        let host = Host::real();
        for (slowest_s, expected_s) in [(3, 3), (600, FINISH_TIMEOUT.as_secs())] {
            let (stopper, stop) = StopHandle::new();
            drop(stop.track(std::future::pending::<()>()));
            for seconds in [1, slowest_s] {
                drop(host.spawn("work", stop.track(host.sleep(Duration::from_secs(seconds)))));
            }
            let began = host.now();
            stopper.finish(&host).await;
            assert_eq!(host.now().since(began).as_secs(), expected_s);
        }
    }

    #[tokio::test]
    async fn dropping_the_stopper_asks_to_stop() {
        let (stopper, stop) = StopHandle::new();
        assert!(!stop.is_requested());
        drop(stopper);
        stop.requested().await;
        assert!(stop.is_requested());
    }
}
