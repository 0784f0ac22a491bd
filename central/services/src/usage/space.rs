//! Divides a central node's disk between the usage store and the Raft log, and forecasts when it is full.

use std::time::Duration;

use base::Mono;
use base::disk::{DiskForecast, DiskSpace};
use central_consensus::receipt_feed::FeedQueue;
use central_consensus::restore::SNAPSHOT_FILE;
use runtime::{Host, OpenMode};
use usage_store::StoreSize;

/// With less space than this, or than an eighth of a small disk, the store asks for no further receipts.
const HEADROOM_BYTES: u64 = 128 << 20;
/// The default limit of the store, in percent of the disk.
const DEFAULT_LIMIT_PERCENT: u64 = 70;
/// The space of the log, the reserve, SQLite's own log and the headroom, which the default limit leaves on a small disk.
const OTHER_BYTES: u64 = 384 << 20;
const REFILL_INTERVAL: Duration = Duration::from_secs(2);
/// For this long after the start, the history is too short to forecast beyond [`EARLY_HORIZON_S`].
const FORECAST_WARM_UP: Duration = Duration::from_secs(600);
const EARLY_HORIZON_S: u64 = 3_600;

/// Measures the disk for the store's writer.
#[derive(Debug, Default)]
pub(super) struct SpaceMonitor {
    max_bytes: Option<u64>,
    forecast: DiskForecast,
    first_measured: Option<Mono>,
    refill_due: Mono,
    /// The bytes that the log's reserve lacks.
    reserve_lacks: u64,
}

impl SpaceMonitor {
    pub(super) fn new(max_bytes: Option<u64>) -> Self {
        Self { max_bytes, ..Self::default() }
    }

    /// Publishes the disk's state, and returns whether the store may write. Receipts that are already in the log may use
    /// three quarters of the headroom; the rest is for pruning.
    pub(super) async fn measure(&mut self, host: &Host, queue: &FeedQueue) -> bool {
        let Some(space) = host.disk().space(&queue.dir).await else {
            queue
                .status
                .send_modify(|status| (status.limit, status.is_short_of_space) = (self.max_bytes, false));
            return true;
        };
        let size = queue.status.borrow().size;
        let available = space.free.saturating_add(size.reusable).saturating_sub(self.reserve_lacks);
        let headroom = HEADROOM_BYTES.min(space.size / 8);
        let limit = limit(self.max_bytes, space, size);
        let room = available.saturating_sub(headroom);
        // Growth that ends at the store's limit does not fill the disk.
        let growth = limit.map(|limit| limit.saturating_sub(size.used)).filter(|growth| *growth < room);
        let mut disk = self.forecast.observe(host.now(), space, room - growth.unwrap_or_default());
        let started = *self.first_measured.get_or_insert_with(|| host.now());
        if host.now().since(started) < FORECAST_WARM_UP {
            disk.full_in_s = disk.full_in_s.filter(|seconds| *seconds <= EARLY_HORIZON_S);
        }
        queue.status.send_modify(|status| {
            if room == 0 && !status.is_short_of_space {
                tracing::error!("the disk is nearly full, so the usage store takes no receipts; see `portolan nodes storage show`");
            }
            (status.limit, status.disk, status.is_short_of_space) = (limit, Some(disk), room == 0);
        });
        if host.now() >= self.refill_due {
            self.refill(host, queue, space).await;
        }
        available > headroom / 4
    }

    async fn refill(&mut self, host: &Host, queue: &FeedQueue, space: DiskSpace) {
        self.refill_due = host.now() + REFILL_INTERVAL;
        let snapshot = match host.disk().open(&queue.dir.join(SNAPSHOT_FILE), OpenMode::Read).await {
            Ok(file) => file.size().await.unwrap_or_default(),
            Err(_absent) => 0,
        };
        match queue.reserve.refill(space, snapshot).await {
            Ok(lacking) => self.reserve_lacks = lacking,
            Err(error) => tracing::debug!(%error, "failed to reserve disk space for the Raft log"),
        }
    }
}

/// The store's limit in bytes. One that an earlier release wrote has no default, so that an upgrade deletes nothing.
fn limit(configured: Option<u64>, space: DiskSpace, size: StoreSize) -> Option<u64> {
    let share = space.size / 100 * DEFAULT_LIMIT_PERCENT;
    let default = share.min(space.size.saturating_sub(OTHER_BYTES)).max(space.size / 6);
    configured.or_else(|| (size.used > 0 && !size.is_upgraded).then_some(default))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_store_has_a_default_limit() {
        let space = DiskSpace { size: 100 << 30, free: 0 };
        let size = |is_upgraded| StoreSize { used: 1, is_upgraded, ..StoreSize::default() };
        assert_eq!(limit(None, space, size(false)), Some(70 << 30));
        assert_eq!(limit(None, space, size(true)), None);
        assert_eq!(limit(None, space, StoreSize::default()), None, "the store is not open yet");
        assert_eq!(limit(Some(5), space, size(true)), Some(5));
    }
}
