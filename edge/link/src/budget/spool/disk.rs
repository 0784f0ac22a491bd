//! The spool's write-ahead log.

use std::path::Path;

use bytes::Bytes;
use runtime::{FormatLevels, Host};
use wal::{Wal, WalOptions};
use wire::codec;

use super::{ReceiptSpool, SpoolEntry};
use crate::budget::StorageError;

/// The kind of every spool record; a new format gets a new kind.
const ENTRY_KIND: u8 = 1;
const OPTIONS: WalOptions = WalOptions { segment_bytes: 16 * 1024 * 1024, max_record: codec::MAX_MESSAGE };
const MAX_BATCH_ENTRIES: usize = 1_000;
const USUAL_ENTRY_BYTES: usize = 256;
/// Bytes written before acknowledged records are purged.
const PURGE_AFTER: usize = 12 * 1024 * 1024;

/// An open spool log.
#[derive(Debug)]
pub(crate) struct SpoolLog {
    wal: Wal,
    formats: FormatLevels,
    /// The sequence number of the last record.
    last: u64,
    grown: usize,
    /// The floor of the last purge.
    purged: u64,
}

impl SpoolLog {
    /// Opens the log in `dir` under its exclusive lock, and reads what was not acknowledged.
    pub(crate) async fn open(host: &Host, dir: &Path) -> Result<(Self, ReceiptSpool), StorageError> {
        let (wal, found) = Wal::open(host, dir, OPTIONS).await?;
        let mut spool = ReceiptSpool::default();
        let mut grown = 0;
        for record in &found {
            if record.kind != ENTRY_KIND {
                return Err(StorageError::Kind { log: "spool", kind: record.kind });
            }
            grown += record.payload.len();
            spool.replay(&codec::decode(&record.payload)?, record.seq);
        }
        let last = found.last().map_or(0, |record| record.seq);
        Ok((Self { wal, formats: host.formats().clone(), last, grown, purged: 0 }, spool))
    }

    /// Entries to take from the spool for one write.
    pub(crate) const fn max_batch() -> usize {
        MAX_BATCH_ENTRIES
    }

    /// Writes entries durably. Returns a lower bound on their sequence numbers.
    pub(crate) async fn write(&mut self, entries: &[SpoolEntry]) -> Result<u64, StorageError> {
        let encoded = encode(entries, self.formats.in_force())?;
        let bytes: usize = encoded.iter().map(|(_kind, payload)| payload.len()).sum();
        let floor = self.last.saturating_add(1);
        self.last = self.wal.append_all(encoded)?.await?;
        self.grown = self.grown.saturating_add(bytes);
        Ok(floor)
    }

    /// Whether the log has grown enough to be purged.
    pub(crate) const fn needs_purge(&self) -> bool {
        self.grown >= PURGE_AFTER
    }

    /// Purges the records below `floor`; `image` summarizes them.
    pub(crate) async fn purge(&mut self, floor: u64, image: &[SpoolEntry]) -> Result<(), StorageError> {
        if floor > self.purged {
            self.last = self.wal.purge_before(floor, encode(image, self.formats.in_force())?)?.await?;
            self.purged = floor;
        }
        self.grown = 0;
        Ok(())
    }

    /// Flushes pending writes and releases the lock.
    pub(crate) async fn close(&self) {
        self.wal.close().await;
    }
}

/// Fields above `level` are left out, so that an older release can still open the spool. A receipt of a newer kind proves
/// that the mesh has that level, which a restarted edge may not know yet.
fn encode(entries: &[SpoolEntry], level: u16) -> Result<Vec<(u8, Bytes)>, StorageError> {
    let mut buffer = Vec::with_capacity(entries.len() * USUAL_ENTRY_BYTES);
    let mut ranges = Vec::with_capacity(entries.len());
    for entry in entries {
        let start = buffer.len();
        codec::append(&mut buffer, entry, level..=level)
            .or_else(|_too_new| codec::append(&mut buffer, entry, level..=wire::LEVEL))?;
        ranges.push(start..buffer.len());
    }
    let buffer = Bytes::from(buffer);
    Ok(ranges.into_iter().map(|range| (ENTRY_KIND, buffer.slice(range))).collect())
}
