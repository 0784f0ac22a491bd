//! Bounds the calls that this node has sent to another and that have not started there.
//!
//! A node that lacks processor time would spend it on receiving and refusing the excess. That therefore waits at its sender,
//! in a fair queue that sheds it. The last call of each batch asks the peer to confirm its start, which frees the whole batch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Name, Priority};
use mesh::MeshConnection;
use runtime::{Host, Lock};
use telemetry::metrics::QueueMetrics;
use upstream::{QueueRequest, ResourceId};
use wire::call::CallHead;

use crate::cpu_gate::{LIMITS, MAX_WAIT};
use crate::forward::queue::{FairQueue, NotReady};
use crate::forward::server::no_processor_time;
use crate::{CallError, Egress};

const BATCH_CALLS: usize = 16;
/// The unconfirmed batches to a near node. Each millisecond of the round trip adds one, for 16,000 calls a second.
const MIN_BATCHES: usize = 16;
/// With this many windows, the unused ones are removed.
const MAX_WINDOWS: usize = 1_024;

/// A window for each peer and priority, so that calls of low priority that wait there hold up no others.
#[derive(Debug, Default)]
pub struct StartWindows {
    metrics: QueueMetrics,
    windows: Lock<BTreeMap<(Name, Priority), Arc<StartWindow>>>,
}

/// The calls on their way to one peer, and those that wait behind them.
#[derive(Debug)]
struct StartWindow {
    count: Lock<WindowCount>,
    queue: FairQueue<(), Option<UnconfirmedBatch>>,
}

/// The use and size of a window, in calls.
#[derive(Debug)]
struct WindowCount {
    unconfirmed: usize,
    limit: usize,
}

/// The room of a batch in its window, which its last call holds until it starts or ends.
#[derive(Debug)]
pub struct UnconfirmedBatch(Arc<StartWindow>);

impl Egress {
    /// Waits until the peer of `connection` has room for `call`, whose deadline is shortened by the wait. The result goes to
    /// [`Egress::forward_in_window`]. Cancel safe.
    ///
    /// # Errors
    /// [`CallError`] if the call is shed or its deadline passes.
    pub async fn enter_window(
        &self,
        connection: &MeshConnection,
        call: &mut CallHead,
    ) -> Result<Option<UnconfirmedBatch>, Box<CallError>> {
        let host = &self.shared.host;
        let window =
            self.shared.options.start_windows.get(host, (connection.peer().node.clone(), call.priority));
        if window.queue.is_empty()
            && let Ok(batch) = window.try_enter()
        {
            return Ok(batch);
        }
        Box::pin(window.wait(host, connection.min_rtt(), call)).await
    }
}

impl StartWindows {
    pub(crate) fn new(metrics: QueueMetrics) -> Self {
        Self { metrics, windows: Lock::default() }
    }

    fn get(&self, host: &Host, key: (Name, Priority)) -> Arc<StartWindow> {
        let mut windows = self.windows.lock();
        if windows.len() >= MAX_WINDOWS && !windows.contains_key(&key) {
            windows.retain(|_key, window| Arc::strong_count(window) > 1);
        }
        Arc::clone(windows.entry(key).or_insert_with(|| {
            let count = Lock::new(WindowCount { unconfirmed: 0, limit: MIN_BATCHES * BATCH_CALLS });
            Arc::new(StartWindow { count, queue: FairQueue::new(host.clone(), LIMITS, self.metrics.clone()) })
        }))
    }
}

impl StartWindow {
    fn try_enter(self: &Arc<Self>) -> Result<Option<UnconfirmedBatch>, NotReady> {
        let mut count = self.count.lock();
        if !count.has_room() {
            return Err(NotReady::default());
        }
        count.unconfirmed += 1;
        Ok(count.unconfirmed.is_multiple_of(BATCH_CALLS).then(|| UnconfirmedBatch(Arc::clone(self))))
    }

    async fn wait(
        self: &Arc<Self>,
        host: &Host,
        rtt: Duration,
        call: &mut CallHead,
    ) -> Result<Option<UnconfirmedBatch>, Box<CallError>> {
        let in_transit = u16::try_from(rtt.as_millis()).unwrap_or(u16::MAX);
        self.count.lock().limit = (MIN_BATCHES + usize::from(in_transit)) * BATCH_CALLS;
        let began = host.now();
        let waiter = QueueRequest {
            tenant: call.tenant.clone(),
            weight: call.weight,
            priority: call.priority,
            until: began + MAX_WAIT,
            resource: ResourceId::default(),
        };
        let total = Duration::from_millis(call.timeouts.total_ms.into());
        let Ok(entered) =
            host.timeout(total, self.queue.wait_unless_excess(waiter, || self.dispatch())).await
        else {
            return Err(CallError::aborted(Code::DeadlineExceeded, "the request timed out", false));
        };
        let left = total.saturating_sub(host.now().since(began));
        call.timeouts.total_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX).max(1);
        entered.ok_or_else(no_processor_time)
    }

    fn dispatch(self: &Arc<Self>) {
        self.queue.dispatch_while(|| self.count.lock().has_room(), |&(), _now| self.try_enter());
    }
}

impl WindowCount {
    const fn has_room(&self) -> bool {
        self.unconfirmed < self.limit
    }
}

impl Drop for UnconfirmedBatch {
    fn drop(&mut self) {
        if base::mutant!(StartWindowLeaked) && !self.0.queue.is_empty() {
            return;
        }
        self.0.count.lock().unconfirmed -= BATCH_CALLS;
        self.0.dispatch();
    }
}
