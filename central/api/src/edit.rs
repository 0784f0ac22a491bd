//! Admin API types for changes to named objects.

use base::Epoch;
use central_core::yaml::{ResolvedSecrets, SourceFile};
use serde::{Deserialize, Serialize};

/// Request body of `POST /v1/delete` and `POST /v1/set`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EditRequest {
    /// The kind of the objects, such as `model`.
    pub kind: String,
    /// The objects to delete, or the one object to change.
    pub names: Vec<String>,
    /// For `set`: assignments of the form `PATH=VALUE`, applied in order.
    #[serde(default)]
    pub fields: Vec<String>,
    /// The operator's reason, stored with the epoch.
    #[serde(default)]
    pub note: Option<String>,
    /// If set, the change is rejected at any other epoch.
    #[serde(default)]
    pub base: Option<Epoch>,
    /// Whether to validate and describe the change without making it.
    #[serde(default)]
    pub dry_run: bool,
}

/// Request body of `POST /v1/revocations`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RevocationsRequest {
    /// The contents of the configuration files.
    pub files: Vec<SourceFile>,
    /// The values of the files' references. A key whose reference has none keeps its secret.
    #[serde(default)]
    pub secrets: ResolvedSecrets,
    /// The objects that the files defined before, such as `key ci`. Those that they now lack are blocked.
    #[serde(default)]
    pub previous: Vec<String>,
}
