//! A segmented write-ahead log on the runtime's disk interface. It stores the Raft log, and an edge's journal and
//! receipt spool.
//!
//! One task writes, with group commit: queued records are written and synced together, and acknowledged in order. A
//! failed write or sync is permanent: nothing is retried, every later append fails, and only a new process may reopen
//! the log. A full disk is recoverable: each segment is preallocated, so the error ([`WalError::Full`]) occurs before
//! anything is written, and later appends may succeed.
//!
//! Opening truncates a torn tail (an incomplete end that was never synced). Any other inconsistency makes it fail,
//! because a log must never silently lose an acknowledged record. Payloads are opaque to the log.

mod error;
mod frame;
mod handle;
mod index;
mod reader;
mod recover;
mod segment;
#[cfg(test)]
mod tests;
mod writer;

pub use error::WalError;
pub use handle::{AppendTicket, Wal};
pub use reader::WalReader;

use bytes::Bytes;

/// Record kinds from this value up are reserved for internal use.
pub const FIRST_RESERVED_KIND: u8 = 0xf0;

/// Segment and record size settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalOptions {
    /// Size of a preallocated segment in bytes. Purging frees whole segments. A larger append gets a larger segment.
    pub segment_bytes: u64,
    /// Maximum payload of one record in bytes. An append may have any number of records.
    pub max_record: usize,
}

impl Default for WalOptions {
    /// Segments of 64 MiB, so that allocating one is rare.
    fn default() -> Self {
        Self { segment_bytes: 64 * 1024 * 1024, max_record: 16 * 1024 * 1024 }
    }
}

/// One record of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalRecord {
    /// The sequence number, consecutive from 1. Internal markers also consume numbers.
    pub seq: u64,
    /// The caller's record type, below [`FIRST_RESERVED_KIND`].
    pub kind: u8,
    pub payload: Bytes,
}
