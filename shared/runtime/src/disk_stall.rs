//! Detects a disk that hangs by one measure: the age of the oldest unfinished write.
//!
//! Only writes that should be quick count: those of write-ahead logs, and a probe that stands in for them on an idle node.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use base::Mono;
use bytes::Bytes;

use crate::{Host, OpenMode};

/// A disk hangs while a write has been unfinished for this long. Busy network volumes sync within a second.
pub const DISK_STALL_THRESHOLD: Duration = Duration::from_secs(2);
/// The disk is probed after this long without a quick write.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_FILE: &str = "disk-probe";

/// A host's unfinished writes. Each log and each probe has at most one.
#[derive(Debug, Default)]
pub(crate) struct PendingWrites {
    /// Start times, by ascending id.
    started: BTreeMap<u64, Mono>,
    next_id: u64,
    probe_due: Mono,
}

/// Counts a write as unfinished until it is dropped.
#[derive(Debug)]
pub struct WriteGuard {
    host: Host,
    id: u64,
}

impl Host {
    /// Starts to count a write towards [`Host::oldest_write_age`].
    #[must_use]
    pub fn track_write(&self) -> WriteGuard {
        let mut writes = self.pending_writes().lock();
        let id = writes.next_id;
        writes.next_id += 1;
        writes.started.insert(id, self.now());
        WriteGuard { host: self.clone(), id }
    }

    /// The age of the oldest unfinished write; zero if there is none.
    pub fn oldest_write_age(&self) -> Duration {
        let oldest = self.pending_writes().lock().started.values().next().copied();
        oldest.map_or(Duration::ZERO, |started| self.now().since(started))
    }

    /// Whether the disk hangs.
    pub fn is_disk_stalled(&self) -> bool {
        self.oldest_write_age() >= DISK_STALL_THRESHOLD
    }

    /// Probes the disk of `dir` whenever no other write shows that it works, until the returned task is dropped.
    pub fn start_disk_probe(&self, dir: &Path) -> crate::AbortOnDrop<()> {
        self.spawn("disk-probe", probe_when_idle(self.clone(), dir.join(PROBE_FILE))).abort_on_drop()
    }
}

impl Drop for WriteGuard {
    fn drop(&mut self) {
        let now = self.host.now();
        let mut writes = self.host.pending_writes().lock();
        if writes.started.remove(&self.id).is_some_and(|started| now.since(started) < DISK_STALL_THRESHOLD) {
            writes.probe_due = now + PROBE_INTERVAL;
        }
    }
}

async fn probe_when_idle(host: Host, path: PathBuf) {
    host.sleep(PROBE_INTERVAL).await;
    loop {
        let due = host.pending_writes().lock().probe_due;
        if due > host.now() {
            host.sleep_until(due).await;
        } else {
            probe(&host, &path).await;
        }
    }
}

/// Counts as one write until an attempt is quick, so that a disk on which all are slow does not seem to recover after each.
/// Errors are left to the logs, which know a full disk from a failed one.
async fn probe(host: &Host, path: &Path) {
    let _unfinished = host.track_write();
    let mut has_stalled = false;
    loop {
        let mut attempt = pin!(write_and_sync(host, path));
        if host.timeout(DISK_STALL_THRESHOLD, &mut attempt).await.is_ok() {
            break;
        }
        if !std::mem::replace(&mut has_stalled, true) {
            tracing::error!(path = %path.display(), "the disk hangs: a write does not finish");
        }
        drop(attempt.await);
    }
    if has_stalled {
        tracing::info!("the disk finishes writes again");
    }
}

async fn write_and_sync(host: &Host, path: &Path) -> io::Result<()> {
    let file = match host.disk().open(path, OpenMode::Write).await {
        Err(absent) if absent.kind() == io::ErrorKind::NotFound => {
            host.disk().open(path, OpenMode::Create).await?
        }
        opened => opened?,
    };
    file.commit(0, Bytes::from_static(b"\n"), Bytes::new()).await
}
