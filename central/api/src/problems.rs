//! Admin API types of the list of problems.

use base::{ModelName, Name, TenantName, WallMs};
use serde::{Deserialize, Serialize};

/// Response to `GET /v1/problems`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ProblemsResponse {
    /// When the response was made.
    pub at: WallMs,
    /// The responding node.
    pub node: Name,
    /// Whether that node is in contact with a majority. If not, the list holds only what the node sees itself.
    pub has_majority: bool,
    /// The open problems, the most harmful first. The symptoms of a listed cause are left out.
    pub problems: Vec<AttentionItem>,
    /// The number of open problems beyond those listed.
    pub omitted: usize,
    /// With `history=true`, the problems that closed in the past week, newest first.
    #[serde(default)]
    pub closed: Vec<AttentionItem>,
}

/// The urgency of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AttentionSeverity {
    /// Requests or changes are failing, or capacity is lost.
    Critical,
    /// Redundancy is reduced, or requests will fail later.
    Warning,
    /// Standing advice. It sends no webhook.
    Notice,
}

/// The type of a problem, which also says what its `subject` names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AttentionKind {
    /// The responding node has no contact with a majority. The subject is that node.
    NoMajority,
    /// A region is down or unreachable.
    RegionDown,
    /// A central node does not answer.
    MemberUnreachable,
    /// A central node answers, but does not keep up with the log.
    MemberLagging,
    /// A central node cannot connect to a provider, or cannot decrypt a secret. The subject is that node.
    ProviderUnreachable,
    /// A clock is wrong or has jumped, or the ledger is ahead. The subject is the node, or the mesh.
    Clock,
    /// An edge does not report, while others of its region do.
    EdgeSilent,
    /// An edge has not applied the current epoch.
    EdgeLagging,
    /// Running nodes do not hear each other. The subject is the first of their regions.
    LinkCut,
    /// A target is latched. The subject is its site.
    Latch,
    /// A provider rejected a key. The subject is the provider.
    KeySuspended,
    /// A budget is used up, or nearly.
    Budget,
    /// The files of `portolan serve` are not applied. The subject is its central node.
    FilesNotApplied,
    /// The leader cannot read credentials from Vault.
    VaultFailing,
    /// A central node lacks a login or a sealing key that an integration needs.
    IntegrationUnusable,
    /// The leader cannot write usage to ClickHouse.
    UsageNotPublished,
    /// A replica's health check, metrics, adapter or DNS lookup fails. The subject is its region.
    Replica,
    /// A disk hangs or is full, or receipts are lost. The subject is the node, or the mesh.
    Storage,
    /// An edge cannot use its region's bucket. The subject is the region.
    Bucket,
    /// A model has replicas, and none is ready.
    ModelDown,
    /// At least a fifth of a model's requests, and at least three, failed in the last five minutes.
    ModelFailing,
    /// A provider rate-limits requests, fails them or does not answer. The subject is the provider.
    ProviderFailing,
    /// A provider no longer serves a model. The subject is the model.
    ModelRetired,
    /// A model answers much more slowly than usual.
    ModelSlow,
    /// A model gets more requests than its servers can take.
    ModelOverloaded,
    /// A placed model has no room, or cannot start.
    Placement,
    /// A certificate expires soon, or cannot be issued.
    Certificate,
    /// DNS leaves out a region that serves. The subject is the region.
    Dns,
    /// A key spends much faster than usual. The subject is the key.
    SpendSurge,
    /// Requests to a model have no price.
    Unpriced,
    /// Requests have failed since a change of the configuration.
    ConfigChange,
    /// A setting probably does not do what was intended.
    Configuration,
}

/// A problem that needs an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct AttentionItem {
    pub severity: AttentionSeverity,
    pub kind: AttentionKind,
    /// The name of the affected object.
    pub subject: String,
    /// The cause, in one sentence.
    pub message: String,
    /// The evidence, one observation per line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The next step, in one sentence.
    pub fix: String,
    /// A command that fixes or diagnoses it. It runs as printed, and destroys nothing.
    pub command: Option<String>,
    /// The age of the observation.
    pub age_ms: u64,
    /// The same at every node, and for each occurrence of the problem.
    #[serde(default)]
    pub id: String,
    /// When this occurrence began.
    #[serde(default)]
    pub since: WallMs,
    /// When it ended, if it is closed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<WallMs>,
    /// The effect on clients, in one sentence.
    #[serde(default)]
    pub effect: String,
    /// A query of `portolan requests list` that finds the affected requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<String>,
    /// The tenant, if the problem concerns only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<TenantName>,
    /// The models whose clients notice the problem.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub models: Vec<ModelName>,
}
