//! Writes one result file of a running batch.
//!
//! On disk, lines are appended and synced before the commit that counts them. In the bucket they are part of that
//! commit, and move to the file's parts afterwards. A part thus holds only committed bytes, and a runner that was
//! replaced can only write what its successor writes too.

use std::io;

use base::TenantId;
use bytes::Bytes;
use runtime::{DiskFile, OpenMode};

use super::batch::ResultFile;
use super::content::{Content, RESULT_PART_BYTES, until_available};
use super::store::ObjectStore;

/// The file on disk, if the batch is there, and whether it has unsynced lines.
pub(super) struct ResultWriter {
    file: Option<Box<dyn DiskFile>>,
    is_dirty: bool,
}

impl ResultWriter {
    /// Discards anything that was written after the last commit.
    pub(super) async fn open(store: &ObjectStore, results: &ResultFile) -> io::Result<Self> {
        if store.bucket().is_some() {
            return Ok(Self { file: None, is_dirty: false });
        }
        let disk = store.host.disk();
        let path = store.data_path(&results.id);
        let file = match disk.open(&path, OpenMode::Write).await {
            Err(absent) if absent.kind() == io::ErrorKind::NotFound && results.bytes == 0 => {
                disk.open(&path, OpenMode::Create).await?
            }
            opened => opened?,
        };
        file.set_len(results.bytes).await?;
        Ok(Self { file: Some(file), is_dirty: false })
    }

    pub(super) async fn append(&mut self, results: &mut ResultFile, line: Bytes) -> io::Result<()> {
        let at = results.bytes;
        results.checksums.append(at, &line);
        (results.lines, results.bytes, self.is_dirty) = (results.lines + 1, at + line.len() as u64, true);
        if let Some(file) = &self.file {
            return file.write_at(at, line).await;
        }
        let mut tail = Vec::from(std::mem::take(&mut results.tail));
        tail.extend_from_slice(&line);
        results.tail = tail.into();
        Ok(())
    }

    pub(super) async fn sync(&mut self) -> io::Result<()> {
        match (&self.file, std::mem::take(&mut self.is_dirty)) {
            (Some(file), true) => file.sync_data().await,
            _clean => Ok(()),
        }
    }
}

/// Whether the disk has lost committed bytes of a file, which no retry repairs.
pub(super) async fn is_lost(store: &ObjectStore, results: &ResultFile) -> io::Result<bool> {
    let Some(last) = results.bytes.checked_sub(1).filter(|_last| store.bucket().is_none()) else {
        return Ok(false);
    };
    match store.host.disk().open(&store.data_path(&results.id), OpenMode::Write).await {
        Err(absent) if absent.kind() == io::ErrorKind::NotFound => Ok(true),
        opened => Ok(opened?.read_at(last, 1).await?.is_empty()),
    }
}

/// Moves the whole parts of a committed tail to the bucket, and with `is_final` the rest too.
pub(super) async fn flush(
    store: &ObjectStore,
    tenant: &TenantId,
    results: &mut ResultFile,
    is_final: bool,
) -> io::Result<()> {
    let length = results.tail.len();
    let due = if is_final { length } else { length - length % RESULT_PART_BYTES };
    let Some(bucket) = store.bucket().filter(|_bucket| due > 0) else { return Ok(()) };
    let content = Content::of_results(tenant, results);
    let at = results.bytes.saturating_sub(length as u64);
    let data = results.tail.split_to(due);
    until_available(&store.host, || content.put(bucket, at, &data)).await
}
