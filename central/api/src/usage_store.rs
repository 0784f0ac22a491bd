//! Where a mesh keeps its usage.

use serde::{Deserialize, Serialize};

/// A store of usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum UsageStoreKind {
    Sqlite,
    ClickHouse,
}

/// The state of the migration from SQLite to ClickHouse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MigrationState {
    NotStarted,
    /// The leader creates or checks the tables.
    Preparing,
    Copying,
    Done,
}

/// The usage store, as one central node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct UsageStoreResponse {
    /// The store that answers queries.
    pub store: UsageStoreKind,
    /// The store that this node's configuration names.
    pub configured: UsageStoreKind,
    pub migration: MigrationState,
    /// The receipts that SQLite had when the migration began.
    pub history: u64,
    /// The receipts that were written to ClickHouse, those of the history included.
    pub written: u64,
    /// Acknowledged receipts that ClickHouse's answers do not include yet. Those in SQLite count up to a million.
    pub waiting: u64,
    /// Why this node or the leader cannot use ClickHouse.
    pub problem: Option<String>,
}
