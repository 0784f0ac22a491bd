//! A semaphore whose waiters are served and shed by a [`FairQueue`].

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use runtime::Host;
use telemetry::metrics::QueueMetrics;
use upstream::{QueueLimits, QueueRequest};

use crate::{FairQueue, WaitResult};

const LIMITS: QueueLimits =
    QueueLimits { total: 16_384, per_tenant: 16_384, batch_aging: Duration::from_secs(10) };

/// A number of interchangeable slots.
#[derive(Debug)]
pub struct FairSemaphore {
    free: AtomicUsize,
    queue: FairQueue<(), FairPermit>,
}

/// A slot, which passes to the next waiter when it is dropped.
pub struct FairPermit(Arc<FairSemaphore>);

impl FairSemaphore {
    pub fn new(host: &Host, slots: usize, metrics: QueueMetrics) -> Arc<Self> {
        Arc::new(Self { free: AtomicUsize::new(slots), queue: FairQueue::new(host.clone(), LIMITS, metrics) })
    }

    /// Waits for a slot. Returns `None` if the call is shed or its deadline passes. Cancel safe.
    pub async fn acquire(self: &Arc<Self>, waiter: QueueRequest) -> Option<FairPermit> {
        if self.queue.is_empty() && self.take() {
            return Some(FairPermit(Arc::clone(self)));
        }
        match self.queue.wait(waiter, (), || self.dispatch()).await {
            WaitResult::Served(permit) => Some(permit),
            WaitResult::TimedOut | WaitResult::QueueFull(_) => None,
        }
    }

    fn take(&self) -> bool {
        self.free.try_update(Ordering::SeqCst, Ordering::SeqCst, |free| free.checked_sub(1)).is_ok()
    }

    fn dispatch(self: &Arc<Self>) {
        self.queue.dispatch_while(
            || self.free.load(Ordering::SeqCst) > 0,
            |&(), _now| {
                if self.take() { Ok(FairPermit(Arc::clone(self))) } else { Err(crate::NotReady::default()) }
            },
        );
    }
}

impl std::fmt::Debug for FairPermit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FairPermit")
    }
}

impl Drop for FairPermit {
    fn drop(&mut self) {
        self.0.free.fetch_add(1, Ordering::SeqCst);
        self.0.dispatch();
    }
}
