//! A bounded async queue of calls that wait for a shared resource, in the order of [`upstream::WeightedFairQueue`]. A
//! call is removed when its client disconnects.
//!
//! A freed resource is handed directly to the next call instead of being announced. If that call is gone, the resource
//! is dropped and passes to the one after it, provided that dropping it triggers [`FairQueue::dispatch`]. No resource
//! is lost between two calls, and no call jumps the queue.

use std::sync::atomic::{AtomicUsize, Ordering};

use base::{Mono, Priority, TenantName};
use runtime::{Host, Lock};
use telemetry::metrics::QueueMetrics;
use tokio::sync::oneshot;
use upstream::{QueueEntryId, QueueFullError, QueueLimits, QueueRequest, ResourceId, WeightedFairQueue};

/// A fair queue of calls. `T` describes what a call waits for, and `S` is the resource that it receives.
#[derive(Debug)]
pub struct FairQueue<T, S> {
    host: Host,
    metrics: QueueMetrics,
    /// Number of queued calls. New calls check it without the lock before they take a free resource.
    waiting: AtomicUsize,
    state: Lock<QueueState<T, S>>,
}

/// The waiting calls and the time of their next dispatch.
#[derive(Debug)]
struct QueueState<T, S> {
    queue: WeightedFairQueue<QueuedCall<T, S>>,
    /// Time of the next scheduled dispatch. In the past, or [`Mono::FAR`], if none is scheduled.
    next_wakeup: Mono,
}

/// A waiting call's request, and the channel on which it receives the resource.
#[derive(Debug)]
struct QueuedCall<T, S> {
    request: T,
    sender: oneshot::Sender<S>,
}

/// The reason why a call cannot be served yet.
#[derive(Clone, Copy, Debug, Default)]
pub struct NotReady {
    /// When the call may be served even if no other call ends. `None` if it must wait for one to end.
    pub retry_at: Option<Mono>,
    /// The resource that the call waits for.
    pub resource: ResourceId,
}

/// The result of waiting in a [`FairQueue`].
#[derive(Debug)]
pub enum WaitResult<S> {
    /// The call received its resource.
    Served(S),
    /// The call's deadline passed, or the queue shed it earlier.
    TimedOut,
    /// The queue was full, so the call did not wait.
    QueueFull(QueueFullError),
}

/// Removes a call from the queue on drop.
struct QueueGuard<'a, T, S> {
    queue: &'a FairQueue<T, S>,
    id: QueueEntryId,
}

impl<T, S> FairQueue<T, S> {
    /// Creates an empty queue.
    pub const fn new(host: Host, limits: QueueLimits, metrics: QueueMetrics) -> Self {
        let state = Lock::new(QueueState { queue: WeightedFairQueue::new(limits), next_wakeup: Mono::FAR });
        Self { host, metrics, waiting: AtomicUsize::new(0), state }
    }

    /// Changes the limits. Calls that are queued already stay.
    pub fn set_limits(&self, limits: QueueLimits) {
        self.state.lock().queue.set_limits(limits);
    }

    /// Whether no call is queued, so that a new call may take a free resource directly.
    pub fn is_empty(&self) -> bool {
        self.waiting.load(Ordering::SeqCst) == 0
    }

    pub(crate) fn is_full_for(&self, tenant: &TenantName) -> bool {
        self.state.lock().queue.is_full_for(tenant)
    }

    /// The number of waiting calls.
    pub(crate) fn depth(&self) -> usize {
        self.waiting.load(Ordering::SeqCst)
    }

    /// Waits for this call's turn. `dispatch` runs once the call is queued and must trigger [`FairQueue::dispatch`],
    /// because nothing else hands over a resource that was freed just before. Cancel safe: dropping the future dequeues
    /// the call.
    pub async fn wait(&self, waiter: QueueRequest, request: T, dispatch: impl FnOnce()) -> WaitResult<S> {
        let priority = waiter.priority;
        let until = waiter.until;
        let now = self.host.now();
        let (sender, receiver) = oneshot::channel();
        let guard = match self.enqueue(waiter, QueuedCall { request, sender }, now) {
            Ok(guard) => guard,
            Err(full) => return WaitResult::QueueFull(full),
        };
        let _counted = self.metrics.enter(priority);
        dispatch();
        let receiver = self.host.timeout(until.since(now), receiver).await;
        drop(guard);
        match receiver {
            Ok(Ok(served)) => {
                self.metrics.record_wait(priority, self.host.now().since(now));
                WaitResult::Served(served)
            }
            Ok(Err(_)) | Err(_) => WaitResult::TimedOut,
        }
    }

    /// Serves queued calls in order until `try_acquire` succeeds for none. On failure it names the missing resource and
    /// optionally a retry time. Returns the earliest retry time, unless a dispatch is already scheduled by then.
    pub fn dispatch(&self, try_acquire: impl FnMut(&T, Mono) -> Result<S, NotReady>) -> Option<Mono> {
        self.dispatch_while(|| true, try_acquire)
    }

    /// Records that a client left after its call had waited for the default resource and been served.
    pub(crate) fn record_abandoned(&self, tenant: &TenantName, priority: Priority) {
        self.state.lock().queue.record_abandoned(tenant, priority, ResourceId::default());
    }

    /// See [`WeightedFairQueue::record_transfer`].
    pub(crate) fn record_transfer(&self, tenant: &TenantName, priority: Priority, excess: usize) {
        self.state.lock().queue.record_transfer(tenant, priority, ResourceId::default(), excess);
    }

    /// As [`Self::dispatch`], but stops without trying every call once `has_room` is false.
    pub(crate) fn dispatch_while(
        &self,
        has_room: impl Fn() -> bool,
        mut try_acquire: impl FnMut(&T, Mono) -> Result<S, NotReady>,
    ) -> Option<Mono> {
        while !self.is_empty() && has_room() {
            let now = self.host.now();
            let mut due: Option<Mono> = None;
            let mut state = self.state.lock();
            let served = state.queue.next(now, |waiting| {
                try_acquire(&waiting.request, now).map_err(|not_ready| {
                    due = [due, not_ready.retry_at].into_iter().flatten().min();
                    not_ready.resource
                })
            });
            let Some(served) = served else {
                let due = due.filter(|due| state.next_wakeup <= now || *due < state.next_wakeup)?;
                state.next_wakeup = due;
                return Some(due);
            };
            // Unlock first: if the call is gone, dropping its resource re-enters this function.
            drop(state);
            drop(served.item.sender.send(served.granted));
        }
        None
    }

    fn enqueue(
        &self,
        waiter: QueueRequest,
        waiting: QueuedCall<T, S>,
        now: Mono,
    ) -> Result<QueueGuard<'_, T, S>, QueueFullError> {
        let mut state = self.state.lock();
        let shed = state.queue.shed(&waiter, now);
        let entered = state.queue.enqueue(waiter, waiting, now);
        drop(state);
        // A shed call wakes when its channel is dropped.
        self.metrics.record_shed(shed.len() + usize::from(entered.is_err()));
        let id = entered?;
        self.waiting.fetch_add(1, Ordering::SeqCst);
        Ok(QueueGuard { queue: self, id })
    }
}

impl<S> FairQueue<(), S> {
    /// As [`Self::wait`], after [`WeightedFairQueue::refuse_excess`]. Returns `None` if the call is not served.
    pub(crate) async fn wait_unless_excess(
        &self,
        waiter: QueueRequest,
        dispatch: impl FnOnce(),
    ) -> Option<S> {
        let refused = self.state.lock().queue.refuse_excess(&waiter, self.host.now());
        if let Some(shed) = refused {
            self.metrics.record_shed(shed.len() + 1);
            return None;
        }
        match self.wait(waiter, (), dispatch).await {
            WaitResult::Served(granted) => Some(granted),
            WaitResult::TimedOut | WaitResult::QueueFull(_) => None,
        }
    }
}

impl<T, S> Drop for QueueGuard<'_, T, S> {
    fn drop(&mut self) {
        self.queue.state.lock().queue.remove(self.id);
        self.queue.waiting.fetch_sub(1, Ordering::SeqCst);
    }
}
