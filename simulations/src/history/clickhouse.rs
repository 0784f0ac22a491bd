//! The rows that central wrote to ClickHouse.

use std::collections::BTreeMap;

/// A number of calls, and their cost in nano-dollars.
type CallsAndCost = [u64; 2];

/// The tables as a query with `FINAL` sees them.
#[derive(Clone, Debug, Default)]
pub struct ClickHouseHistory {
    /// Rows that were inserted into the inbox.
    pub staged: u64,
    /// The request and usage of each published receipt, by its position.
    pub receipts: BTreeMap<u64, (String, CallsAndCost)>,
    /// The position and usage of each total, by its grain and id.
    pub totals: BTreeMap<(u64, String), (u64, CallsAndCost)>,
    /// The usage that the replicated state had counted at the end.
    pub applied: Option<CallsAndCost>,
}
