//! Reads durable records back from an open log.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use runtime::{Disk, OpenMode};

use crate::handle::WalState;
use crate::{FIRST_RESERVED_KIND, WalError, WalRecord, frame, segment};

/// Reads a log without waiting for its writer, and does not keep it open. Cheap to clone.
#[derive(Clone, Debug)]
pub struct WalReader {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    shared: Arc<WalState>,
}

impl WalReader {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path, shared: Arc<WalState>) -> Self {
        Self { disk, dir: dir.to_owned(), shared }
    }

    /// Returns the record `first`, whose append must have been acknowledged, and some of those after it. The later ones
    /// may not be durable yet.
    ///
    /// # Errors
    /// [`WalError::Read`] if a purge has removed the record or the disk fails, [`WalError::Corrupt`] if it is damaged, and
    /// [`WalError::Open`] if its file exists but cannot be opened, as at the limit of open files.
    pub async fn read_from(&self, first: u64) -> Result<Vec<WalRecord>, WalError> {
        let unreadable = |error: io::Error| WalError::Read { seq: first, why: error.to_string() };
        let block = self.shared.index.lock().find(first);
        let block = block.ok_or_else(|| unreadable(io::ErrorKind::NotFound.into()))?;
        let path = segment::path(&self.dir, block.segment);
        let file = self.disk.open(&path, OpenMode::Read).await.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => unreadable(error),
            _other => WalError::opening(&self.dir)(error),
        })?;
        let bytes = file.read_at(block.offset, block.len).await.map_err(unreadable)?;
        let mut records = Vec::new();
        let mut at = 0;
        for seq in block.seqs {
            let Some(found) = frame::read(&bytes, at).filter(|found| found.seq == seq) else { break };
            if seq >= first && found.kind < FIRST_RESERVED_KIND {
                let payload = Bytes::copy_from_slice(found.payload);
                records.push(WalRecord { seq, kind: found.kind, payload });
            }
            at += frame::size(found.payload.len());
        }
        if records.first().is_none_or(|record| record.seq != first) {
            let what = "a record that was synced is damaged or missing";
            return Err(WalError::Corrupt { file: path, offset: block.offset + at as u64, what });
        }
        Ok(records)
    }
}
