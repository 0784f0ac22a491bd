//! Keeps the wake-ups between two parts of one task away from the scheduler.
//!
//! hyper passes a body through a channel even if one task owns both ends. Tokio treats each of the channel's wake-ups as
//! a yield: it queues the task again, and wakes an idle worker thread to steal it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

/// Work that still wakes itself after this many polls yields to other tasks.
const MAX_POLLS: usize = 4;

/// The work is pending, and its next wake-up goes to the task.
const WAITING: u8 = 0;
const POLLING: u8 = 1;
/// The work must be polled, and the task knows that.
const WOKEN: u8 = 2;

/// Polls one piece of work only if it can make progress, and again at once if it wakes itself.
#[derive(Debug)]
pub struct WakeFilter {
    shared: Arc<WakeState>,
    waker: Waker,
}

#[derive(Debug)]
struct WakeState {
    phase: AtomicU8,
    task: AtomicWaker,
}

impl Default for WakeFilter {
    fn default() -> Self {
        let shared = Arc::new(WakeState { phase: AtomicU8::new(WOKEN), task: AtomicWaker::new() });
        Self { waker: Arc::clone(&shared).into(), shared }
    }
}

impl WakeFilter {
    /// Calls `work`, unless its last result was pending and nothing has woken it since. After a ready result, the task is
    /// not woken until it has polled again.
    pub fn poll<T>(
        &mut self,
        cx: &Context<'_>,
        mut work: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let WakeState { phase, task } = &*self.shared;
        task.register(cx.waker());
        if phase.load(Ordering::Acquire) == WAITING {
            return Poll::Pending;
        }
        for _poll in 0..MAX_POLLS {
            // Unlike a store, a swap sees the writes that preceded the latest wake-up.
            phase.swap(POLLING, Ordering::AcqRel);
            let result = work(&mut Context::from_waker(&self.waker));
            if result.is_ready()
                || phase.compare_exchange(POLLING, WAITING, Ordering::AcqRel, Ordering::Acquire).is_ok()
            {
                return result;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Releases the task, and makes the next [`Self::poll`] call its work. Needed if the work changes without a wake-up.
    pub fn reset(&mut self) {
        self.shared.phase.swap(WOKEN, Ordering::AcqRel);
        drop(self.shared.task.take());
    }
}

impl Wake for WakeState {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.phase.swap(WOKEN, Ordering::AcqRel) == WAITING {
            self.task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use super::*;
    use crate::Host;

    #[derive(Default)]
    struct CountingTask(AtomicU8);

    impl Wake for CountingTask {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    impl CountingTask {
        /// Polls pending work that wakes itself `self_wakes` times. Returns the waker of each of its polls.
        fn poll(self: &Arc<Self>, filter: &mut WakeFilter, self_wakes: usize) -> Vec<Waker> {
            let mut wakers = Vec::new();
            let result = filter.poll(&Context::from_waker(&Arc::clone(self).into()), |cx| {
                if wakers.len() < self_wakes {
                    cx.waker().wake_by_ref();
                }
                wakers.push(cx.waker().clone());
                Poll::<()>::Pending
            });
            assert!(result.is_pending());
            wakers
        }

        fn wakes(&self) -> u8 {
            self.0.load(Ordering::Relaxed)
        }
    }

    #[test]
    fn pending_work_waits_for_a_wake_up_which_goes_to_the_latest_task() {
        let (mut filter, first, second) = <(WakeFilter, Arc<CountingTask>, Arc<CountingTask>)>::default();
        let wakers = first.poll(&mut filter, 0);
        assert_eq!(second.poll(&mut filter, 0).len(), 0);
        wakers[0].wake_by_ref();
        assert_eq!((first.wakes(), second.wakes()), (0, 1));
        assert_eq!(second.poll(&mut filter, 0).len(), 1);
        filter.reset();
        assert_eq!((Arc::strong_count(&second), second.poll(&mut filter, 0).len()), (1, 1));
    }

    #[test]
    fn work_that_wakes_itself_is_polled_again_but_cannot_starve_other_tasks() {
        let (mut filter, task) = <(WakeFilter, Arc<CountingTask>)>::default();
        assert_eq!((task.poll(&mut filter, usize::MAX).len(), task.wakes()), (MAX_POLLS, 1));
        assert_eq!((task.poll(&mut filter, 1).len(), task.wakes()), (2, 1));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn no_wake_up_from_another_thread_is_lost() {
        let host = Host::real();
        let mut filter = WakeFilter::default();
        let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
        let _sending = host.spawn("sender", async move {
            for number in 0..10_000 {
                sender.send(number).await.unwrap();
            }
        });
        for number in 0..10_000 {
            tokio::select! {
                biased;
                () = host.sleep(Duration::from_secs(30)) => panic!("the wake-up for {number} was lost"),
                next = poll_fn(|cx| filter.poll(cx, |cx| receiver.poll_recv(cx))) => assert_eq!(next, Some(number)),
            }
        }
    }
}
