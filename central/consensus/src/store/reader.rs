//! Reads entries of the Raft log, from the cache or else from the write-ahead log.

use std::io;
use std::ops::RangeBounds;
use std::time::Duration;

use wal::{WalError, WalRecord};

use super::LogStore;
use super::memory::DurableEntry;
use super::records::LogChange;
use crate::types::LogEntry;

/// Retries of opening a segment, and the delay between them. A brief shortage of file descriptors must not stop the node.
const MAX_OPEN_RETRIES: u32 = 60;
const OPEN_RETRY_DELAY: Duration = Duration::from_secs(1);

impl LogStore {
    /// Entries in `range`: at most about `bytes` in total, but at least one.
    pub(super) async fn read(
        &self,
        range: impl RangeBounds<u64> + Clone,
        bytes: usize,
    ) -> io::Result<Vec<LogEntry>> {
        let mut retries = 0;
        loop {
            let selected = self.memory.lock().select(range.clone(), bytes);
            let Some(first) = selected.evicted.first() else { return Ok(selected.cached) };
            match self.read_from_disk(&selected.evicted).await {
                Ok(mut entries) => {
                    entries.extend(selected.cached);
                    return Ok(entries);
                }
                Err(_purged) if !self.memory.lock().contains(first.log_id) => {}
                Err(error @ WalError::Open { .. }) if retries < MAX_OPEN_RETRIES => {
                    retries += 1;
                    tracing::warn!(%error, "cannot read the Raft log; retrying");
                    self.host.sleep(OPEN_RETRY_DELAY).await;
                }
                Err(error) => return Err(io::Error::other(format!("the Raft log is not readable: {error}"))),
            }
        }
    }

    async fn read_from_disk(&self, wanted: &[DurableEntry]) -> Result<Vec<LogEntry>, WalError> {
        let mut entries = Vec::with_capacity(wanted.len());
        while let Some(next) = wanted.get(entries.len()) {
            for record in self.reader.read_from(next.seq).await? {
                if let Some(entry) = wanted.get(entries.len()).filter(|entry| entry.seq == record.seq) {
                    entries.push(decode(&record, entry)?);
                }
            }
        }
        Ok(entries)
    }
}

fn decode(record: &WalRecord, expected: &DurableEntry) -> Result<LogEntry, WalError> {
    let why = match LogChange::decode(record) {
        Ok(LogChange::Entry(entry)) if entry.log_id == expected.log_id => return Ok(entry),
        Ok(_other) => format!("it is not the entry {}", expected.log_id),
        Err(why) => why,
    };
    Err(WalError::Read { seq: record.seq, why })
}
