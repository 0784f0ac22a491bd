//! Backup and restore of central's state.
//!
//! A backup is one file with the replicated state, the audit log and the usage store at one log index. A running node streams it
//! (`export`), anyone can [`verify`] it, and [`restore`] writes it into the data directory of a stopped node.
//! Credentials in it stay sealed, and the sealing keys are not part of it.

mod audit;
mod export;
mod format;
mod install;
#[cfg(test)]
mod tests;
mod verification;

use std::io;
use std::path::{Path, PathBuf};

use base::{Epoch, Era, Name, Revision, WallMs};
use central_api::APPLIED_FILE;
use serde::{Deserialize, Serialize};

use crate::seal::SealError;
pub use export::{BackupExport, ExportError};
pub use install::{RestoreReport, RestoreTarget, has_data, is_interrupted, restore};
pub use verification::{VerifiedBackup, is_other_file, verify};

/// Receives the number of bytes read and the size of the file.
pub type Progress<'a> = &'a mut (dyn FnMut(u64, u64) + Send);

/// The description of a backup, which is the file's first record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupManifest {
    pub mesh: Name,
    /// The central node that wrote the backup.
    pub node: Name,
    /// The version of that node's build.
    pub build: String,
    /// In Unix milliseconds.
    pub created: WallMs,
    /// The mesh's format level.
    pub level: u16,
    pub era: Era,
    /// The index of the last log entry that the backup covers.
    pub revision: Revision,
    pub epoch: Epoch,
    /// Whether a quorum confirmed that the backup covers every acknowledged change.
    pub confirmed: bool,
    /// The name of the certificate that took the backup, and so was an admin; `None` for any other caller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator: Option<Name>,
}

/// The contents of a verified backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSummary {
    /// The file's description.
    #[serde(flatten)]
    pub manifest: BackupManifest,
    /// The size of the file.
    pub bytes: u64,
    /// API keys, including revoked ones.
    pub keys: usize,
    /// Receipts that were not pruned.
    pub receipts: u64,
    /// Log entries whose receipts the node's usage store lacked.
    pub missing_entries: u64,
    /// Audit records, including those of which only the hash remains.
    #[serde(default)]
    pub audit_records: u64,
    /// IDs of the sealing keys that its credentials need.
    pub seal_keys: Vec<u32>,
}

/// A backup cannot be read or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("it is not a backup written by `portolan backup`")]
    NotABackup,
    /// The record at this offset ends after the end of the file.
    #[error("it is truncated, or damaged at byte {0}")]
    Truncated(u64),
    #[error("it is damaged or was altered in the record at byte {at}: {why}")]
    Damaged { at: u64, why: String },
    /// The file needs the named format, which this build does not support.
    #[error("it has {0}, which is newer than this build supports")]
    Newer(String),
    /// The sealing keys do not open a credential.
    #[error(transparent)]
    Seal(#[from] SealError),
    /// A running node has locked the data directory.
    #[error("a node is running on {}", .0.display())]
    InUse(PathBuf),
    #[error("cannot {action} {}: {source}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
}

impl BackupError {
    /// Converts the I/O error of an `action` on `path`.
    fn io(action: &'static str, path: &Path) -> impl Fn(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self::Io { action, path: path.clone(), source }
    }
}
