//! Starts new requests only as fast as the node's processors get through their work.
//!
//! The gate lets a number of requests pass, and the next ones only when the scheduler has run everything that is ready. The
//! excess therefore waits in a [`FairQueue`], which sheds it, and not in the scheduler, where it would delay requests in
//! progress and control traffic. The gate needs no estimate of capacity: it opens whenever the scheduler is idle. An idle
//! stream does not count, and a pause of the process only delays.
//!
//! Refusals and new connections take processor time too. They spend permits that each round adds in proportion to the
//! requests that it may start, so that no flood takes all the time.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base::{Mono, Priority, TenantName};
use runtime::{AbortOnDrop, Host, Lock, SchedulerLoad};
use telemetry::metrics::QueueMetrics;
use tokio::sync::{Notify, Semaphore};
use upstream::{QueueLimits, QueueRequest, ResourceId};

use crate::FairQueue;

pub(crate) const LIMITS: QueueLimits =
    QueueLimits { total: 12_288, per_tenant: 12_288, batch_aging: Duration::from_secs(10) };
/// Longer than in a model's queue, which also defers shedding: a slow node reads a burst slowly, so that it seems to last.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(60);
/// The requests per round are halved after a longer round of the scheduler, and otherwise increased by one.
const TARGET_ROUND: Duration = Duration::from_millis(10);
/// A worker that finishes early must find another request to take.
const MIN_STARTS_PER_WORKER: usize = 2;
const MAX_STARTS_PER_WORKER: usize = 64;
/// The next round begins when this many credits are left, so that requests seldom wait at a node that keeps up.
const LOW_CREDITS: usize = 32;
/// After this time without a job, requests are not expected to become jobs.
const JOB_MEMORY: Duration = Duration::from_secs(1);
const MAX_JOBS_PER_WORKER: usize = 4;
/// A refusal costs one permit, and takes a fifth to a tenth of the time of the cheapest request.
const PERMITS_PER_START: usize = 4;
/// The permits for each worker after a [`JOB_POLL_INTERVAL`] without a start.
const PERMITS_PER_JOB_POLL: usize = 2;
/// Unspent permits add up to this many.
const SAVED_PERMITS_PER_WORKER: usize = 64;
/// A new connection takes about as long as two refusals. Rounds continue until this many permits are free.
const PERMITS_PER_BATCH: u32 = 2 * CpuGate::CONNECTION_BATCH;
/// A flooded listener accepts and queues this many connections for each permit. That leaves about a quarter of the time to
/// the cheapest requests.
const ACCEPTS_PER_PERMIT: usize = 5;
/// Queueing a connection is cheaper than refusing its request, so the permits are divided by this during a flood.
const FLOOD_DIVISOR: usize = 4;
/// A flood of connections counts for this long after its last one.
const FLOOD_MEMORY: Duration = Duration::from_millis(500);
/// Even a node that never catches up starts requests this often, so that a quiet tenant is served.
const MAX_PAUSE: Duration = Duration::from_millis(100);
/// The interval at which a gate looks whether a job has ended.
const JOB_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The threads whose load a gate follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThreadPool {
    Async,
    /// Those of [`Host::compute_for_request`].
    Compute,
}

/// Paces the start of requests. It is always open by default, and on a host whose work takes no time.
#[derive(Debug, Default)]
pub struct CpuGate(Option<(Arc<GateState>, AbortOnDrop<()>)>);

/// The state that requests share with the task that paces them.
#[derive(Debug)]
struct GateState {
    host: Host,
    /// Requests that may pass before the next round.
    credits: AtomicUsize,
    exhausted: Notify,
    /// The allowance for refusals and new connections.
    permits: Semaphore,
    /// The allowance for the connections that flooded listeners accept.
    accepts: Semaphore,
    flooded_until: Lock<Mono>,
    queue: FairQueue<(), ()>,
}

impl CpuGate {
    /// The connections of a flood that a listener starts to serve after [`Self::wait_for_batch`].
    pub const CONNECTION_BATCH: u32 = 16;

    pub fn new(host: &Host, pool: ThreadPool, metrics: QueueMetrics) -> Self {
        Self(host.scheduler_load().map(|load| {
            let state = Arc::new(GateState {
                host: host.clone(),
                credits: AtomicUsize::new(load.workers),
                exhausted: Notify::new(),
                permits: Semaphore::new(load.workers * SAVED_PERMITS_PER_WORKER),
                accepts: Semaphore::new(load.workers * SAVED_PERMITS_PER_WORKER),
                flooded_until: Lock::new(Mono::ZERO),
                queue: FairQueue::new(host.clone(), LIMITS, metrics),
            });
            (Arc::clone(&state), host.spawn("cpu-gate", state.pace(pool)).abort_on_drop())
        }))
    }

    /// Lets a request pass if it need not wait.
    pub fn try_pass(&self) -> bool {
        let Some((state, _pacer)) = &self.0 else { return true };
        let before =
            state.credits.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        if matches!(before, Ok(1 | LOW_CREDITS)) {
            state.exhausted.notify_one();
        }
        before.is_ok()
    }

    /// Waits for a request's turn. Returns false if the request is shed. Cancel safe.
    pub async fn wait(&self, tenant: &TenantName, weight: u32, priority: Priority) -> bool {
        let Some((state, _pacer)) = &self.0 else { return true };
        let tenant = tenant.clone();
        let until = state.host.now() + MAX_WAIT;
        let waiter = QueueRequest { tenant, weight, priority, until, resource: ResourceId::default() };
        Box::pin(state.wait(waiter)).await
    }

    /// Waits until the node has time for a batch of new connections, behind the refusals that are due. Cancel safe.
    pub async fn wait_for_batch(&self) {
        if let Some((state, _pacer)) = &self.0 {
            state.spend(&state.permits, PERMITS_PER_BATCH).await;
        }
    }

    /// Waits until a listener with a long queue may accept another connection. Cancel safe.
    pub async fn wait_to_accept(&self) {
        if let Some((state, _pacer)) = &self.0 {
            *state.flooded_until.lock() = state.host.now() + FLOOD_MEMORY;
            state.spend(&state.accepts, 1).await;
        }
    }
}

impl GateState {
    async fn wait(&self, waiter: QueueRequest) -> bool {
        let is_served = self.queue.wait_unless_excess(waiter, || self.exhausted.notify_one()).await.is_some();
        if !is_served {
            self.spend(&self.permits, 1).await;
        }
        is_served
    }

    async fn spend(&self, allowance: &Semaphore, permits: u32) {
        if let Ok(spent) = allowance.acquire_many(permits).await {
            spent.forget();
        }
        if self.lacks_permits() {
            self.exhausted.notify_one();
        }
    }

    fn lacks_permits(&self) -> bool {
        self.permits.available_permits().min(self.accepts.available_permits()) < PERMITS_PER_BATCH as usize
    }

    fn add_permits(&self, permits: usize, workers: usize) {
        let divisor = if self.host.now() < *self.flooded_until.lock() { FLOOD_DIVISOR } else { 1 };
        for (allowance, added) in
            [(&self.permits, permits.div_ceil(divisor)), (&self.accepts, permits * ACCEPTS_PER_PERMIT)]
        {
            let most = added.max(workers * SAVED_PERMITS_PER_WORKER);
            allowance.add_permits(added.min(most.saturating_sub(allowance.available_permits())));
        }
    }

    async fn pace(self: Arc<Self>, pool: ThreadPool) {
        let mut window = usize::MAX;
        let mut is_idle = true;
        let mut opened = self.host.now();
        let mut expects_jobs_until = opened;
        loop {
            if is_idle {
                self.exhausted.notified().await;
                opened = self.host.now();
            }
            let began = self.host.now();
            runtime::next_round().await;
            let (Some(load), now) = (self.host.scheduler_load(), self.host.now()) else { return };
            window = next_window(window, now.since(began), load.workers);
            if load.request_jobs > 0 {
                expects_jobs_until = now + JOB_MEMORY;
            }
            let room = pool.room(load, now < expects_jobs_until);
            let credits = room.min(window).max(usize::from(now.since(opened) >= MAX_PAUSE));
            if credits > 0 {
                opened = now;
            } else if pool == ThreadPool::Compute {
                self.host.sleep(JOB_POLL_INTERVAL).await;
            }
            let has_credits = self.release(credits);
            self.add_permits(pool.permits(credits, load), load.workers);
            is_idle = has_credits && !self.lacks_permits();
        }
    }

    /// Starts up to `credits` waiting requests, and leaves the rest to new ones. Returns whether there is a rest.
    fn release(&self, credits: usize) -> bool {
        let left = Cell::new(credits);
        self.queue.dispatch_while(
            || left.get() > 0,
            |&(), _now| {
                left.set(left.get() - 1);
                Ok(())
            },
        );
        self.credits.store(left.get(), Ordering::Relaxed);
        left.get() > 0
    }
}

impl ThreadPool {
    /// The number of requests that the pool can take now.
    const fn room(self, load: SchedulerLoad, expects_jobs: bool) -> usize {
        match self {
            Self::Async if load.is_backlogged() => 0,
            Self::Compute if load.request_jobs >= load.workers * MAX_JOBS_PER_WORKER => 0,
            // A request becomes a job only some rounds later, when its body has been read.
            Self::Compute if load.request_jobs >= load.workers => load.workers,
            Self::Compute if expects_jobs => load.workers * MAX_JOBS_PER_WORKER,
            Self::Async | Self::Compute => usize::MAX,
        }
    }

    /// The permits of a round that may start `credits` requests.
    const fn permits(self, credits: usize, load: SchedulerLoad) -> usize {
        match self {
            // The longer the jobs take, the more rounds start nothing, and the more refusals a request is worth.
            Self::Compute if credits == 0 => load.workers * PERMITS_PER_JOB_POLL,
            Self::Async | Self::Compute => PERMITS_PER_START * credits,
        }
    }
}

/// The requests to start after a round that took `round`, by additive increase and multiplicative decrease.
fn next_window(window: usize, round: Duration, workers: usize) -> usize {
    let next = if round > TARGET_ROUND { window / 2 } else { window.saturating_add(1) };
    next.clamp(workers * MIN_STARTS_PER_WORKER, workers * MAX_STARTS_PER_WORKER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_passes_whole_and_a_quiet_tenant_does_not_wait_for_it() {
        let host = Host::real();
        let gate = Arc::new(CpuGate::new(&host, ThreadPool::Async, QueueMetrics::default()));
        let order = Arc::new(Lock::new(Vec::new()));
        let request = |tenant: &'static str| {
            let gate = Arc::clone(&gate);
            let order = Arc::clone(&order);
            host.spawn("request", async move {
                let name: TenantName = tenant.parse().unwrap();
                assert!(gate.try_pass() || gate.wait(&name, 1, Priority::Interactive).await);
                order.lock().push(tenant);
            })
        };
        let tasks: Vec<_> = std::iter::repeat_n("flood", 10_000).chain(["quiet"]).map(request).collect();
        for task in tasks {
            task.await.unwrap();
        }
        let place = order.lock().iter().position(|tenant| *tenant == "quiet").unwrap();
        assert!(place < 100, "the quiet tenant was number {place}");
    }

    /// The number of 1,000 waiting requests that have started after each of 200 batches, which follow `accepts` each.
    async fn started_by_each_batch(accepts: usize) -> Vec<usize> {
        let host = Host::real();
        let gate = Arc::new(CpuGate::new(&host, ThreadPool::Async, QueueMetrics::default()));
        let started = Arc::new(AtomicUsize::new(0));
        for _request in 0..1_000 {
            let gate = Arc::clone(&gate);
            let started = Arc::clone(&started);
            drop(host.spawn("request", async move {
                let name: TenantName = "flood".parse().unwrap();
                assert!(gate.wait(&name, 1, Priority::Interactive).await);
                started.fetch_add(1, Ordering::Relaxed);
            }));
        }
        let listener = host.spawn("listener", async move {
            let mut progress = Vec::new();
            for _batch in 0..200 {
                for _connection in 0..accepts {
                    gate.wait_to_accept().await;
                }
                gate.wait_for_batch().await;
                progress.push(started.load(Ordering::Relaxed));
            }
            progress
        });
        listener.await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_connections_and_the_waiting_requests_take_turns() {
        let progress = started_by_each_batch(0).await;
        assert!((300..=500).contains(&progress[50]), "requests started by each batch: {progress:?}");
        assert_eq!(progress.last(), Some(&1_000));
    }

    #[tokio::test(start_paused = true)]
    async fn a_flooded_listener_leaves_more_turns_to_the_waiting_requests() {
        let progress = started_by_each_batch(1).await;
        assert!((500..=800).contains(&progress[20]), "requests started by each batch: {progress:?}");
    }

    #[test]
    fn long_rounds_shrink_the_window_to_two_requests_for_each_worker() {
        let after = |round| (0..200).fold(8, |window, _nth| next_window(window, round, 2));
        assert_eq!((after(TARGET_ROUND * 2), after(TARGET_ROUND)), (4, 128));
    }
}
