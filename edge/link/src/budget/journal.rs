//! The wallet's journal: a write-ahead log of its records, from which its state is recovered after a restart.
//!
//! Encodes records and decides when to compact the log from the wallet's image. The wallet defines what records mean.

use std::path::Path;

use bytes::Bytes;
use edge_core::wallet::{JournalRecord, RecoveredJournal};
use runtime::Host;
use wal::{Wal, WalOptions};
use wire::codec;

use crate::budget::StorageError;

/// The kind of every journal record; a new format gets a new kind.
const RECORD_KIND: u8 = 1;
const OPTIONS: WalOptions = WalOptions { segment_bytes: 4 * 1024 * 1024, max_record: 64 * 1024 };
/// The log is rewritten once it has grown by the size of its image, and by at least this many payload bytes. A
/// record is then written at most twice on average, whatever the number of accounts.
const REWRITE_AFTER: usize = 3 * 1024 * 1024;

/// An open journal.
#[derive(Debug)]
pub(crate) struct Journal {
    wal: Wal,
    /// Payload bytes written since the last rewrite, and in that rewrite's image.
    grown: usize,
    image: usize,
}

impl Journal {
    /// Opens the journal in `dir` under its exclusive lock and recovers the wallet's state.
    pub(crate) async fn open(host: &Host, dir: &Path) -> Result<(Self, RecoveredJournal), StorageError> {
        let (wal, found) = Wal::open(host, dir, OPTIONS).await?;
        let records: Result<Vec<JournalRecord>, StorageError> = found.iter().map(decode).collect();
        // Existing records count as growth, so that a long log is rewritten soon.
        let grown = found.iter().map(|record| record.payload.len()).sum();
        Ok((Self { wal, grown, image: 0 }, RecoveredJournal::read(records?)))
    }

    /// Writes records durably. After a disk-full error, nothing was written.
    pub(crate) async fn write(&mut self, records: &[JournalRecord]) -> Result<u64, StorageError> {
        let encoded = encode(records)?;
        let bytes = payload_bytes(&encoded);
        let last = self.wal.append_all(encoded)?.await?;
        self.grown = self.grown.saturating_add(bytes);
        Ok(last)
    }

    /// Whether the log has grown enough to be rewritten.
    pub(crate) const fn needs_rewrite(&self) -> bool {
        self.grown >= REWRITE_AFTER && self.grown >= self.image
    }

    /// Rewrites the log as `image`, which takes the place of every record up to `last`. The old records are removed
    /// only once the image is durable.
    pub(crate) async fn rewrite(&mut self, last: u64, image: &[JournalRecord]) -> Result<(), StorageError> {
        let encoded = encode(image)?;
        let bytes = payload_bytes(&encoded);
        self.wal.purge_before(last.saturating_add(1), encoded)?.await?;
        (self.grown, self.image) = (0, bytes);
        Ok(())
    }

    /// Flushes pending writes and releases the lock.
    pub(crate) async fn close(&self) {
        self.wal.close().await;
    }
}

fn encode(records: &[JournalRecord]) -> Result<Vec<(u8, Bytes)>, StorageError> {
    records.iter().map(|record| Ok((RECORD_KIND, codec::encode(record)?.into()))).collect()
}

fn payload_bytes(encoded: &[(u8, Bytes)]) -> usize {
    encoded.iter().map(|(_kind, payload)| payload.len()).sum()
}

fn decode(record: &wal::WalRecord) -> Result<JournalRecord, StorageError> {
    match record.kind {
        RECORD_KIND => Ok(codec::decode(&record.payload)?),
        kind => Err(StorageError::Kind { log: "journal", kind }),
    }
}

#[cfg(test)]
mod tests;
