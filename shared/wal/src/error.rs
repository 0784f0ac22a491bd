//! Errors of the write-ahead log.

use std::io;
use std::path::{Path, PathBuf};

/// Opening, reading or appending to a write-ahead log failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WalError {
    /// Another process has the log open.
    #[error("another process has the log in {} open", .0.display())]
    Locked(PathBuf),
    /// An I/O error occurred while opening the log.
    #[error("cannot open the log in {}: {why}", dir.display())]
    Open {
        /// The log's directory.
        dir: PathBuf,
        /// The I/O error message.
        why: String,
    },
    /// The log has damage that a crash cannot explain. It must not be used.
    #[error("the log is corrupt in {} at byte {offset}: {what}", file.display())]
    Corrupt {
        /// The segment file.
        file: PathBuf,
        /// The byte offset in the segment.
        offset: u64,
        /// A description of the damage.
        what: &'static str,
    },
    /// A record cannot be read back.
    #[error("cannot read record {seq} of the log: {why}")]
    Read {
        /// The record's sequence number.
        seq: u64,
        /// The I/O error message.
        why: String,
    },
    /// The disk has no space for another segment. Nothing was written; a later append may succeed.
    #[error("no space left for the log")]
    Full,
    /// The in-memory write backlog is full. Nothing was written; a later append may succeed.
    #[error("the log's write backlog is full")]
    Backlogged,
    /// A write or sync failed. Unacknowledged records may or may not be on disk, and the log accepts no more writes.
    #[error("writing the log failed: {0}")]
    Failed(String),
    /// A record exceeds [`crate::WalOptions::max_record`]. Nothing was written.
    #[error("a record of {len} bytes exceeds the log's limit of {max}")]
    TooLarge {
        /// The record's size in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The record kind is reserved for internal use.
    #[error("kind {0:#04x} is reserved")]
    ReservedKind(u8),
    /// The log was closed.
    #[error("the log is closed")]
    Closed,
}

impl WalError {
    pub(crate) fn opening(dir: &Path) -> impl Fn(io::Error) -> Self + Copy + '_ {
        move |error| match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full,
            _other => Self::Open { dir: dir.to_owned(), why: error.to_string() },
        }
    }

    pub(crate) fn failed(error: &io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

/// Whether the error means that the disk or its quota is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
