//! The signal for graceful shutdown. A node first drains (accepts no new work and finishes the rest), then stops.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};

use tokio::sync::Notify;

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
}

impl StopHandle {
    /// Creates a handle and its token.
    #[must_use]
    pub fn new() -> (Self, StopToken) {
        let signal = Arc::<StopSignal>::default();
        (Self(Arc::clone(&signal)), StopToken(signal))
    }

    /// Requests a stop.
    pub fn stop(&self) {
        self.0.is_requested.store(true, Ordering::SeqCst);
        self.0.waiters.notify_waiters();
    }

    /// Returns another token for this handle.
    #[must_use]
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
    #[must_use]
    #[inline]
    pub fn is_requested(&self) -> bool {
        self.0.is_requested.load(Ordering::SeqCst)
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
        let task = crate::Host::real().spawn("waiting", waiting);
        crate::next_round().await;
        assert!(!task.is_finished());
        stopper.stop();
        task.await.unwrap();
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
