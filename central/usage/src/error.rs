//! The errors of a usage store, and how a node recovers from each.

use rusqlite::ErrorCode;

/// An operation on a usage store failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UsageStoreError {
    /// The disk is full. The operation can be retried.
    #[error("no space left for the usage store")]
    Full,
    /// The file is corrupt or not a database. Its contents must be backfilled from other nodes.
    #[error("the usage store is damaged: {0}")]
    Damaged(String),
    /// A newer build wrote the file.
    #[error("the usage store has format {found}, this build knows up to {known}; upgrade the node")]
    Newer {
        /// The file's format.
        found: i64,
        /// The newest format that this build supports.
        known: i64,
    },
    /// The store lacks the requested receipts.
    #[error("the usage store lacks the receipts after entry {0}")]
    Missing(u64),
    /// The query exceeds a limit.
    #[error("the query covers more than {most} {what}; narrow it")]
    QueryTooLarge {
        /// The quantity that exceeds its limit.
        what: &'static str,
        /// The limit.
        most: usize,
    },
    /// The disk or the database failed. The operation can be retried.
    #[error("the usage store failed: {0}")]
    Failed(String),
}

impl From<rusqlite::Error> for UsageStoreError {
    fn from(error: rusqlite::Error) -> Self {
        // SQLite has no checksums, so damage inside a row shows only as a value that the schema rules out.
        let is_garbled = matches!(
            error,
            rusqlite::Error::InvalidColumnType(..)
                | rusqlite::Error::IntegralValueOutOfRange(..)
                | rusqlite::Error::FromSqlConversionFailure(..)
                | rusqlite::Error::Utf8Error(..)
        );
        match error.sqlite_error_code() {
            None if is_garbled => Self::Damaged(error.to_string()),
            Some(ErrorCode::DiskFull) => Self::Full,
            Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => Self::Damaged(error.to_string()),
            _other => Self::Failed(error.to_string()),
        }
    }
}
