//! Writes one result file of a running batch.
//!
//! On disk, lines are appended and synced before the commit that counts them. In the bucket they are part of that
//! commit, and move to the file's parts afterwards. A part thus holds only committed bytes, and a runner that was
//! replaced can only write what its successor writes too.

use std::io;

use base::TenantId;
use bytes::Bytes;
use edge_stages::store::storage::{FileAccess, StorageFile};
use runtime::Host;

use super::batch::ResultFile;
use super::content::{Content, RESULT_PART_BYTES, until_available};
use super::store::ObjectStore;

/// An open result file, and whether it has unsynced lines.
pub(super) struct ResultWriter {
    file: StorageFile,
    is_dirty: bool,
}

impl ResultWriter {
    /// Discards anything that was written after the last commit.
    pub(super) async fn open(
        store: &ObjectStore,
        tenant: &TenantId,
        results: &ResultFile,
    ) -> io::Result<Self> {
        let content = Content::of_results(tenant, results);
        let file = store.open_file(&content, FileAccess::WriteFrom(results.bytes)).await?;
        Ok(Self { file, is_dirty: false })
    }

    pub(super) async fn append(&mut self, results: &mut ResultFile, line: Bytes) -> io::Result<()> {
        let at = results.bytes;
        results.checksums.append(at, &line);
        (results.lines, results.bytes, self.is_dirty) = (results.lines + 1, at + line.len() as u64, true);
        if self.file.can_append() {
            return self.file.write_at(at, line).await;
        }
        let mut tail = Vec::from(std::mem::take(&mut results.tail));
        tail.extend_from_slice(&line);
        results.tail = tail.into();
        Ok(())
    }

    pub(super) async fn sync(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.is_dirty) { self.file.sync().await } else { Ok(()) }
    }

    /// Moves the whole parts of a committed tail to the file, and with `is_final` the rest too.
    pub(super) async fn flush(
        &self,
        host: &Host,
        results: &mut ResultFile,
        is_final: bool,
    ) -> io::Result<()> {
        let length = results.tail.len();
        let due = if is_final { length } else { length - length % RESULT_PART_BYTES };
        if due == 0 {
            return Ok(());
        }
        let at = results.bytes.saturating_sub(length as u64);
        let data = results.tail.split_to(due);
        until_available(host, || self.file.write_at(at, data.clone())).await
    }
}
