//! Queue depth and wait time metrics.

use std::time::Duration;

use base::Priority;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;

use super::SECONDS;

/// Buckets for the calls in a batch.
pub(super) const BATCH_SIZES: fn() -> Histogram = || Histogram::new([2.0, 4.0, 8.0, 16.0, 32.0]);

/// Metric handles of one kind of queue. Cheap to clone.
#[derive(Clone, Debug)]
pub struct QueueMetrics {
    pub(super) depth: [Gauge; 2],
    pub(super) wait: [Histogram; 2],
    pub(super) batch_sizes: Histogram,
    pub(super) shed: Counter,
}

impl Default for QueueMetrics {
    /// Creates handles that are not registered for export.
    fn default() -> Self {
        Self {
            depth: Default::default(),
            wait: [SECONDS(), SECONDS()],
            batch_sizes: BATCH_SIZES(),
            shed: Counter::default(),
        }
    }
}

/// Counts a call in the queue depth until dropped.
#[derive(Debug)]
#[must_use]
pub struct QueueDepthGuard(Gauge);

impl QueueMetrics {
    /// Counts a call as queued until the guard is dropped.
    pub fn enter(&self, priority: Priority) -> QueueDepthGuard {
        let depth = for_priority(&self.depth, priority);
        depth.inc();
        QueueDepthGuard(depth.clone())
    }

    /// Records an upstream request that several calls share.
    pub fn record_batch(&self, calls: usize) {
        self.batch_sizes.observe(calls as f64);
    }

    /// Counts calls that an overloaded or full queue dropped.
    pub fn record_shed(&self, calls: usize) {
        self.shed.inc_by(calls as u64);
    }

    /// Records how long a served call waited.
    pub fn record_wait(&self, priority: Priority, time: Duration) {
        for_priority(&self.wait, priority).observe(time.as_secs_f64());
    }
}

impl Drop for QueueDepthGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

const fn for_priority<T>([interactive, batch]: &[T; 2], priority: Priority) -> &T {
    match priority {
        Priority::Interactive => interactive,
        Priority::Batch => batch,
    }
}
