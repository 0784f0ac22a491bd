//! The work that waits for a host's processors.

use std::future::poll_fn;
use std::task::Poll;

/// Wake-ups from other threads also pass through the shared queue, so a few tasks there mean nothing.
const MAX_SHARED_TASKS: usize = 64;

/// A sample of the load on a host's threads.
#[derive(Clone, Copy, Debug)]
pub struct SchedulerLoad {
    /// The number of async worker threads, which is that of the usable cores.
    pub workers: usize,
    /// Runnable tasks in the queue that takes the overflow of the workers' own.
    pub shared_tasks: usize,
    /// Unfinished jobs of [`crate::Host::compute_for_request`].
    pub request_jobs: usize,
}

impl SchedulerLoad {
    /// Whether more tasks are runnable than the workers' own queues hold.
    pub const fn is_backlogged(self) -> bool {
        self.shared_tasks > MAX_SHARED_TASKS
    }
}

/// Returns when this worker has polled for I/O and timers, and then run every task that was ready.
pub async fn next_round() {
    tokio::task::yield_now().await;
    // After the poll, the task may be resumed first. One that wakes itself goes to the back of the queue.
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
