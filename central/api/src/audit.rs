//! Responses and parameters of the audit log's routes.

use central_core::audit::AuditRecord;
use serde::{Deserialize, Serialize};

/// One page of audit records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct AuditPage {
    /// Newest first. A page may be short, or empty, and still have a next one.
    pub items: Vec<AuditRecord>,
    /// The `cursor` of the next page; null on the last.
    pub next: Option<String>,
    /// The number of records that this node lacks and is fetching from other members.
    pub missing: u64,
}

/// The format of an export of the audit log. Each has one JSON object per line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AuditFormat {
    /// The records as they were hashed, then a checkpoint. Only this format can be verified.
    #[default]
    Jsonl,
    /// Events of the Open Cybersecurity Schema Framework.
    Ocsf,
}
