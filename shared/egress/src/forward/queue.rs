//! Calls that wait for something that others have: in `upstream`'s order, never more than a bound, and gone from the line
//! when their caller is.
//!
//! What comes free is handed to the call that is next, not announced: whoever is gone by then drops it, and with that it
//! is handed on, as long as dropping it leads to [`FairQueue::dispatch`]. So none is lost between two calls, and none is taken out
//! of turn.

use std::sync::atomic::{AtomicUsize, Ordering};

use base::Mono;
use runtime::{Host, Lock};
use telemetry::metrics::QueueMetrics;
use tokio::sync::oneshot;
use upstream::{QueueEntryId, QueueFullError, QueueLimits, QueueRequest, ResourceId, WeightedFairQueue};

/// A line of calls, each with a `T` that says what it waits for; they are served with an `S`.
#[derive(Debug)]
pub struct FairQueue<T, S> {
    host: Host,
    metrics: QueueMetrics,
    /// How many wait: calls look at it before they take what is free.
    waiting: AtomicUsize,
    state: Lock<QueueState<T, S>>,
}

#[derive(Debug)]
struct QueueState<T, S> {
    queue: WeightedFairQueue<QueuedCall<T, S>>,
    /// When somebody looks again; past, or [`Mono::FAR`], when nobody will.
    next_wakeup: Mono,
}

#[derive(Debug)]
struct QueuedCall<T, S> {
    request: T,
    sender: oneshot::Sender<S>,
}

/// Why a call is not served now.
#[derive(Clone, Copy, Debug, Default)]
pub struct NotReady {
    /// When it might be, though nothing ends before; `None`: when something ends.
    pub retry_at: Option<Mono>,
    /// What it lacks.
    pub resource: ResourceId,
}

/// How waiting ended.
#[derive(Debug)]
pub enum WaitResult<S> {
    /// It was the call's turn.
    Served(S),
    /// It was not in time.
    TimedOut,
    /// Too many wait already; this one did not.
    QueueFull(QueueFullError),
}

/// A place in the line. Dropping it leaves the line.
struct QueueGuard<'a, T, S> {
    queue: &'a FairQueue<T, S>,
    id: QueueEntryId,
}

impl<T, S> FairQueue<T, S> {
    /// Nobody waits.
    #[must_use]
    pub const fn new(host: Host, limits: QueueLimits, metrics: QueueMetrics) -> Self {
        let state = Lock::new(QueueState { queue: WeightedFairQueue::new(limits), next_wakeup: Mono::FAR });
        Self { host, metrics, waiting: AtomicUsize::new(0), state }
    }

    /// Whether nobody waits, so that a new call may take what is free at once.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.waiting.load(Ordering::SeqCst) == 0
    }

    /// Waits until it is this call's turn. `serve` is called once it is in line, and must lead to [`FairQueue::dispatch`]: what came
    /// free before is nobody else's to hand over. Cancel safe: dropped, the call leaves the line.
    pub async fn wait(&self, waiter: QueueRequest, request: T, dispatch: impl FnOnce()) -> WaitResult<S> {
        let (priority, until, now) = (waiter.priority, waiter.until, self.host.now());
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

    /// Hands what `offer` gives to those whose turn it is, until it gives nothing more. Where it gives nothing, it says what is
    /// lacked and may say when it might: the earliest such instant comes back, unless somebody looks again by then anyway.
    pub fn dispatch(&self, mut try_acquire: impl FnMut(&T, Mono) -> Result<S, NotReady>) -> Option<Mono> {
        while !self.is_empty() {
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
            // Whoever is gone drops what was handed to it, which comes here again.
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
        let id = self.state.lock().queue.enqueue(waiter, waiting, now)?;
        self.waiting.fetch_add(1, Ordering::SeqCst);
        Ok(QueueGuard { queue: self, id })
    }
}

impl<T, S> Drop for QueueGuard<'_, T, S> {
    fn drop(&mut self) {
        self.queue.state.lock().queue.remove(self.id);
        self.queue.waiting.fetch_sub(1, Ordering::SeqCst);
    }
}
