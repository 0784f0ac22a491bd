//! Admin API types for the nodes' disks and the embedded usage stores.

use base::disk::DiskOutlook;
use base::{Name, WallMs};
use serde::{Deserialize, Serialize};

/// Response to `GET /v1/storage`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct StorageResponse {
    /// The central nodes that responded.
    pub members: Vec<MemberStorageRow>,
    /// The attached edges.
    pub edges: Vec<EdgeDiskRow>,
}

/// The disk and the usage store of a central node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct MemberStorageRow {
    pub name: Name,
    /// `None` if it is unknown.
    pub disk: Option<DiskOutlook>,
    /// The size of the store's contents; `None` if it is unknown.
    pub stored_bytes: Option<u64>,
    /// The size at which the oldest receipts are deleted; `None` without a limit.
    pub limit_bytes: Option<u64>,
    /// When the oldest retained receipt arrived.
    pub receipts_from: Option<WallMs>,
    /// Why the store takes no receipts; `None` if it does.
    pub refusal: Option<String>,
    /// The receipts that the store lacks.
    pub gaps: Vec<GapRow>,
}

/// The disk of an edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct EdgeDiskRow {
    pub name: Name,
    pub disk: DiskOutlook,
}

/// Consecutive log entries whose receipts a store lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct GapRow {
    /// The index of the first entry.
    pub first_entry: u64,
    /// The index of the last entry.
    pub last_entry: u64,
    /// The estimated start of the affected period; `None` if it is unknown.
    pub since: Option<WallMs>,
    /// The end of the affected period; `None` if it is unknown.
    pub until: Option<WallMs>,
    pub state: GapState,
}

/// The handling of a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum GapState {
    /// The node asks the other members for the receipts.
    Fetching,
    /// No member has them. Reports of the period fail unless they may be partial.
    Lost,
    /// An operator has accepted the loss. Reports of the period count it in `missing_entries`.
    Accepted,
}

/// Request body of `POST /v1/storage/accept-gaps`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AcceptGapsRequest {
    /// The `last_entry` of the last lost gap to accept.
    pub last_entry: u64,
}

impl StorageResponse {
    /// The distinct gaps in one state, in order.
    pub fn gaps(&self, state: GapState) -> Vec<&GapRow> {
        let all = self.members.iter().flat_map(|member| &member.gaps);
        let mut gaps: Vec<&GapRow> = all.filter(|gap| gap.state == state).collect();
        gaps.sort_by_key(|gap| (gap.last_entry, gap.first_entry));
        gaps.dedup_by_key(|gap| gap.last_entry);
        gaps
    }
}
