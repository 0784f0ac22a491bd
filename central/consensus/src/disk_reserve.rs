//! Disk space that is reserved for the Raft log and its snapshots: a preallocated file, which shrinks when they find the
//! disk full. Grants and revocations therefore continue whatever has filled the disk.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::Mono;
use base::disk::DiskSpace;
use runtime::{Host, OpenMode};
use tokio::sync::Mutex;

const FILE: &str = "reserve";
const MIB: u64 = 1 << 20;
/// The reserve apart from snapshots: two segments of the log, and 32 MiB for unwritten receipts and audit records.
const BASE_BYTES: u64 = 96 * MIB;
/// The free space that a growing reserve leaves, so that the usage store can still be pruned.
const SLACK_BYTES: u64 = 32 * MIB;
/// How long released space is left to the writer that asked for it.
const REFILL_DELAY: Duration = Duration::from_secs(3);

/// The reserved space in a data directory.
#[derive(Debug)]
pub struct DiskReserve {
    host: Host,
    path: PathBuf,
    /// When space was last released. The lock orders changes of the file.
    released: Mutex<Option<Mono>>,
}

impl DiskReserve {
    pub fn new(host: &Host, dir: &Path) -> Self {
        Self { host: host.clone(), path: dir.join(FILE), released: Mutex::new(None) }
    }

    /// Frees a little more than `bytes`, or what is left. Returns whether it freed anything.
    pub async fn release(&self, bytes: u64) -> bool {
        let mut released = self.released.lock().await;
        *released = Some(self.host.now());
        let Ok(file) = self.host.disk().open(&self.path, OpenMode::Write).await else { return false };
        let Ok(held @ 1..) = file.size().await else { return false };
        let left = held.saturating_sub(bytes.saturating_add(MIB));
        tracing::warn!(left_mib = left / MIB, "the disk is full; the Raft log uses its reserved space");
        // Some file systems reuse blocks only after the truncation is durable.
        file.set_len(left).await.is_ok() && file.sync_data().await.is_ok()
    }

    /// Grows the reserve as far as `space` allows, to at most a quarter of the disk. Returns the bytes that it lacks.
    pub async fn refill(&self, space: DiskSpace, snapshot_bytes: u64) -> io::Result<u64> {
        let released = self.released.lock().await;
        let file = match self.host.disk().open(&self.path, OpenMode::Write).await {
            Err(absent) if absent.kind() == io::ErrorKind::NotFound => {
                self.host.disk().open(&self.path, OpenMode::Create).await?
            }
            opened => opened?,
        };
        let held = file.size().await?;
        let lacking =
            (BASE_BYTES + 2 * MIB * (snapshot_bytes / MIB)).min(space.size / 4).saturating_sub(held);
        let available = match *released {
            Some(at) if self.host.now().since(at) < REFILL_DELAY => 0,
            // What the log has returned is taken back before another writer gets it.
            Some(_earlier) => space.free.saturating_sub(MIB),
            None => space.free.saturating_sub(SLACK_BYTES),
        };
        let growth = lacking.min(available);
        if growth > 0 {
            file.allocate(held + growth).await?;
        }
        Ok(lacking - growth)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_reserve_takes_what_is_free_and_gives_it_up_in_parts() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = DiskReserve::new(&Host::real(), dir.path());
        let space = |free| DiskSpace { size: 16 * MIB, free };
        assert_eq!(reserve.refill(space(SLACK_BYTES + MIB), 0).await.unwrap(), 3 * MIB);
        assert_eq!(reserve.refill(space(u64::MAX), 0).await.unwrap(), 0);
        assert!(reserve.release(MIB).await);
        assert_eq!(reserve.refill(space(0), 0).await.unwrap(), 2 * MIB);
        assert!(reserve.release(9 * MIB).await);
        assert!(!reserve.release(1).await);
    }
}
