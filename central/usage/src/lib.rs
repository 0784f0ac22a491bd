//! The usage store: every receipt that central applied, and hourly totals of them, in an embedded database.
//!
//! Decided here: which receipts are new to this store, what they add to which hour, what it lacks, what it forgets.
//! Receipts are told apart by their place in the log ([`EntryReceipts::revision`] and their order in it), which is the same on
//! every central node; a store remembers up to where it has them and which ranges it lacks, in the transaction that
//! writes them. The same range may therefore come twice, late, or from another node's store: it counts once.
//!
//! Nothing here reads a clock, starts a thread or speaks to another node. All calls block on the disk: make them away
//! from tasks.

mod coverage;
mod dimensions;
mod error;
mod exchange;
mod export;
mod listing;
mod prune;
mod query;
mod schema;
mod store;
mod sums;
#[cfg(test)]
mod tests;

pub use coverage::RevisionRange;
pub use dimensions::{Dimension, Dimensions};
pub use error::UsageStoreError;
pub use exchange::{BackfillCursor, BackfillPage, HourRow};
pub use export::{ExportBatch, ExportLimits, PositionedReceipt, entry};
pub use listing::{ListingCursor, ReceiptPage, ReceiptQuery};
pub use prune::{PrunePolicy, UnexportedReceipts};
pub use query::{GroupTotal, TotalsPage, UsageFilter, UsageQuery};
pub use store::{StoreLocation, UsageReader, UsageStore};
pub use sums::ReceiptTotal;

use std::sync::Arc;

use base::{Name, Revision, WallMs};
use serde::{Deserialize, Serialize};
use wire::ledger::Receipt;

/// Milliseconds of an hour.
pub const HOUR_MS: u64 = 3_600_000;

/// The receipts that one entry of the log made count, with the edges that wrote them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryReceipts {
    /// The entry's index.
    pub revision: Revision,
    /// When the entry was proposed.
    pub taken: WallMs,
    /// The receipts, in the order in which they were applied.
    pub receipts: Arc<Vec<(Name, Receipt)>>,
}
