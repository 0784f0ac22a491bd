//! The snapshot file. openraft builds a snapshot in a task of its own, which may still run when the leader's arrives.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use base::Revision;
use bytes::Bytes;
use runtime::Host;
use tokio::sync::Mutex;

use crate::audit_store::AuditStore;
use crate::receipt_feed::ReceiptFeed;

/// Delay between write attempts while the disk is full.
const DISK_FULL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Reads and replaces the snapshot file.
#[derive(Debug)]
pub(crate) struct SnapshotFile {
    host: Host,
    path: PathBuf,
    feed: ReceiptFeed,
    audit: AuditStore,
    /// The last entry of the newest snapshot that this process has written. It is locked during a write.
    written: Mutex<Revision>,
}

impl SnapshotFile {
    pub(crate) fn new(host: Host, path: PathBuf, feed: ReceiptFeed, audit: AuditStore) -> Self {
        Self { host, path, feed, audit, written: Mutex::new(Revision(0)) }
    }

    /// The file's contents, if it exists.
    pub(crate) async fn read(&self) -> io::Result<Option<Bytes>> {
        match self.host.disk().read(&self.path).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(absent) if absent.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Saves a snapshot that ends at the entry `last`, after what the log will no longer reproduce is durable: the audit
    /// records, and the receipts up to `applied`. A full disk takes from the reserve, and then retries; the old snapshot
    /// and the log stay.
    pub(crate) async fn save(&self, bytes: &Bytes, last: Revision, applied: Revision) -> io::Result<()> {
        let mut logged = false;
        loop {
            let writing = async {
                self.feed.persist(applied).await?;
                self.audit.flush().await?;
                self.replace(bytes.clone(), last).await
            };
            match writing.await {
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) =>
                {
                    if let Some(reserve) = self.feed.reserve()
                        && reserve.release(bytes.len() as u64).await
                    {
                        continue;
                    }
                    if !logged {
                        tracing::error!(file = %self.path.display(), "no space left for a snapshot; waiting for free disk space");
                    }
                    logged = true;
                    self.host.sleep(DISK_FULL_RETRY_DELAY).await;
                }
                done => return done,
            }
        }
    }

    /// Keeps a newer snapshot, because the log up to that one may already be purged.
    async fn replace(&self, bytes: Bytes, last: Revision) -> io::Result<()> {
        let mut written = self.written.lock().await;
        if last >= *written {
            runtime::write_atomic(self.host.disk().as_ref(), &self.path, bytes).await?;
            *written = last;
        }
        Ok(())
    }
}
