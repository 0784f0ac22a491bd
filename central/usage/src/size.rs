//! Measures a store's size.

use base::WallMs;
use rusqlite::OptionalExtension as _;

use crate::{UsageStore, UsageStoreError};

/// The size of a store, and the age of its receipts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreSize {
    /// Bytes in use.
    pub used: u64,
    /// Bytes of the file that pruning has freed. New data fills them before the file grows.
    pub reusable: u64,
    /// When the oldest receipt was proposed.
    pub oldest: Option<WallMs>,
    /// When the newest receipt was proposed.
    pub newest: Option<WallMs>,
    /// Whether a release without a limit of size has written the store.
    pub is_upgraded: bool,
}

impl UsageStore {
    /// Measures the store without scanning it.
    ///
    /// # Errors
    /// If the database fails.
    pub fn size(&self) -> Result<StoreSize, UsageStoreError> {
        let read = |sql: &str| -> Result<Option<u64>, UsageStoreError> {
            let number = self.connection.0.query_row(sql, (), |row| row.get::<_, i64>(0));
            Ok(number.optional()?.map(i64::unsigned_abs))
        };
        let page = read("PRAGMA page_size")?.unwrap_or_default();
        let reusable = read("PRAGMA freelist_count")?.unwrap_or_default() * page;
        Ok(StoreSize {
            used: (read("PRAGMA page_count")?.unwrap_or_default() * page).saturating_sub(reusable),
            reusable,
            oldest: read("SELECT taken FROM receipts ORDER BY place LIMIT 1")?.map(WallMs::from_millis),
            newest: read("SELECT taken FROM receipts ORDER BY place DESC LIMIT 1")?.map(WallMs::from_millis),
            is_upgraded: read("SELECT upgraded FROM meta")? == Some(1),
        })
    }

    /// Moves the write-ahead log into the file, so that the next transaction reuses the log's space.
    ///
    /// # Errors
    /// If the database fails.
    pub fn checkpoint(&self) -> Result<(), UsageStoreError> {
        Ok(self.connection.0.query_row("PRAGMA wal_checkpoint(PASSIVE)", (), |_row| Ok(()))?)
    }
}
