//! The knowledge that an edge gives back to a central tier that has lost part of its log.
//!
//! The exchange precedes the `Welcome` of a control session. Central sends an empty `RPC_REQUEST` frame, and the edge
//! responds with [`RecordsPart`]s in `RPC_REPLY` frames. Central sends empty `MESSAGE_END` frames as keepalives until it
//! has committed the records.

use base::{Amount, BudgetId, Incarnation, KeyHash, Name, Stamp, WallMs, WindowId};
use serde::{Deserialize, Serialize};

use crate::catalog::Catalog;
use crate::control::NodeAddr;
use crate::identity::Revocation;

/// Maximum number of rows in one [`RecordsPart`]: below 1 MiB.
pub const MAX_PART_ROWS: usize = 4_096;

/// Facts in an edge's `Hello` that central's state must cover. If it does not, central has lost log entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeProgress {
    /// The [`keys_digest`] of the edge's configuration.
    pub keys: u64,
    /// The number of receipts that central has acknowledged, per incarnation.
    pub receipts: Vec<(Incarnation, u64)>,
}

/// One message of an edge's records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordsPart {
    /// Keys of the edge's configuration, each with whether it is revoked.
    Keys(Vec<(KeyHash, bool)>),
    /// Names of the budgets that its leases belong to, where its configuration has them.
    Budgets(Vec<(BudgetId, Name)>),
    /// Leases of incarnations that central has not closed.
    Leases(Vec<LeaseRecord>),
    /// The last part.
    End(RecordsSummary),
    /// Names of the operators whose certificates are revoked.
    RevokedOperators(Vec<Name>),
    /// The expiries of those keys of the edge's configuration that have one.
    Expiries(Vec<(KeyHash, WallMs)>),
    /// The revoked certificates of edges and central nodes.
    RevokedNodes(Vec<Revocation>),
}

/// An edge's counters of one lease, in the budget's unit. `receipted ≤ spent ≤ leased`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRecord {
    pub incarnation: Incarnation,
    pub budget: BudgetId,
    pub window: WindowId,
    /// Granted minus durably returned credit: the most that the incarnation can ever spend.
    pub leased: Amount,
    pub spent: Amount,
    /// The part of `spent` whose receipts central has acknowledged. The edge no longer has them.
    pub receipted: Amount,
    /// The account's spending at all edges in central's last reply; zero if the edge has none.
    pub mesh_spent: Amount,
}

/// The small facts of an edge's records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordsSummary {
    /// The stamp of the configuration that the keys are from.
    pub stamp: Stamp,
    /// Time since central last confirmed that configuration, which needs no common clock.
    pub age_ms: u64,
    /// The nodes of the mesh that the edge knows.
    pub nodes: Vec<NodeAddr>,
    /// Every incarnation that central has not closed, with the number of its acknowledged receipts.
    pub incarnations: Vec<(Incarnation, u64)>,
}

/// A checksum of the set of keys that are not revoked. Key hashes are uniform, so their sum is enough.
pub fn keys_digest(catalog: &Catalog) -> u64 {
    let valid = catalog.keys.values().filter(|key| !key.revoked);
    let prefixes = valid.filter_map(|key| key.hash.0.first_chunk().copied());
    prefixes.map(u64::from_le_bytes).fold(0, u64::wrapping_add)
}
