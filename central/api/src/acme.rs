//! The state of listener certificates in `GET /v1/status`.

use base::{Name, WallMs};
use serde::{Deserialize, Serialize};

/// A listener certificate that central orders by ACME. It never includes a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CertificateRow {
    pub name: Name,
    /// The configured domains.
    pub domains: Vec<String>,
    /// `valid`, `ordering`, `overdue` (no leader has started the renewal), `failing` or `expired`.
    pub state: String,
    /// The expiry of the certificate that edges get; `None` before the first is issued.
    pub expires: Option<WallMs>,
    /// The time of the next renewal or retry; `None` if it has come.
    pub next_order: Option<WallMs>,
    /// Consecutive failed attempts.
    pub failures: u32,
    /// The reason why the last attempt failed or cannot start.
    pub error: Option<String>,
}
