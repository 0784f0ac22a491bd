//! The admin API's JSON request and response types, shared with clients. Fields may be added, but never changed or
//! removed.

mod acme;
mod audit;
mod cache;
mod captures;
mod console;
mod console_url;
mod credit;
mod diagnostics;
mod dns;
mod edit;
mod events;
mod guardrails;
mod identities;
mod inspect;
mod keys;
mod limits;
mod live;
mod mcp;
mod me;
mod objects;
mod operators;
mod people;
mod presets;
mod problems;
mod propagation;
mod refusal;
mod regions;
mod registration;
mod removal;
mod requests;
mod rollouts;
mod route;
pub mod routes;
mod sign_in;
mod spend;
mod statement;
mod storage;
mod usage;
mod usage_store;
mod verification;

pub use self::usage_store::{MigrationState, UsageStoreKind, UsageStoreResponse};
pub use acme::CertificateRow;
pub use audit::{AuditFormat, AuditPage};
pub use cache::{CacheEdgeRow, CacheResponse, PurgeCacheRequest};
pub use captures::{CaptureNodeRow, CaptureResponse, CaptureRow, CapturesResponse, StartCaptureRequest};
pub use console::{
    ConsoleLink, ConsoleLinkRequest, ConsoleSession, ConsoleSessionRequest, ConsoleSignIn, OwnKey,
    PlaygroundRequest, SignedOut,
};
pub use console_url::{ConsoleUrl, is_loopback};
pub use credit::{
    BudgetAccount, BudgetHolder, BudgetRow, BudgetsResponse, CorrectionRequest, CrashRefundRequest, CrashRow,
    CrashesResponse, DecisionAction, DecisionResponse, DecisionRow, DecisionsResponse, LostEdgeRequest,
};
pub use diagnostics::{ClockRow, ClocksResponse, FailureResponse, MemberProblem};
pub use dns::{DnsEdgeRow, DnsRecordRow, DnsResponse};
pub use edit::{EditRequest, RevocationsRequest};
pub use events::{
    ExportedReceipt, ReceiptExportPage, WebhookEventRow, WebhookRow, WebhookTestResponse, WebhooksResponse,
};
pub use guardrails::{
    ContentLogResponse, DeletedContentLog, GuardrailMatch, GuardrailTestRequest, GuardrailTestResponse,
    GuardrailsResponse,
};
pub use identities::{
    CreatedToken, IssuerRequest, IssuerResponse, NodeRow, RevokeNodeRequest, TokenRequest, TokenRow,
};
pub use inspect::{EpochResponse, NodeCertificateRow, NodeCertificatesResponse};
pub use keys::{
    ApiKeyRow, CreateKeyRequest, IssuedKey, KeyBudget, KeyLimits, KeyPage, KeyState, NewTenant,
    RotateKeyRequest,
};
pub use limits::{LimitDefault, LimitsRequest, LimitsResponse};
pub use live::{
    LiveCoordinates, LiveEdge, LiveFlow, LiveLink, LiveMark, LiveMarkKind, LiveMember, LiveModel,
    LiveModelHealth, LiveModelRegion, LivePoint, LiveProvider, LiveRegion, LiveRegionPoint, LiveRegionState,
    LiveSeries, LiveSpend, LiveSummary, LiveTenant, LiveTraffic,
};
pub use mcp::{
    KeyMcpAccess, McpEdgeRow, McpServerRow, McpServersResponse, McpToolRow, McpToolState,
    ToolApprovalsRequest,
};
pub use me::{HeldRole, MeResponse};
pub use objects::{ObjectChangeResponse, ObjectsResponse};
pub use operators::{
    CredentialTransfer, MAX_LISTED_MEMBERS, MEMBERS_HEADER, NewOperator, OperatorCertificate,
    OperatorRequest, TransferredCredentials,
};
pub use people::{OwnKeys, PeoplePage, PersonRequest, PersonRow, PersonalKey, PersonalKeysRequest};
pub use presets::{
    CatalogueEntriesResponse, KnownModelsResponse, PresetsResponse, ServerModel, ServerModelsRequest,
    ServerModelsResponse,
};
pub use problems::{AttentionItem, AttentionKind, AttentionSeverity, ProblemsResponse};
pub use propagation::{PropagationResponse, PropagationRow};
pub use refusal::{RefusalBudget, RefusalLastGrant, RefusalResponse};
pub use regions::{
    AutoPlacementRequest, DiscoveredRow, FlowRow, LatchRow, PlacedModelRow, PlacedRegionRow, PlacementReason,
    PlacementReasonKind, PlacementResponse, PoolRow, ProposalResponse, RegionsResponse, SiteLatchRequest,
    SiteOrderRequest, SiteReturnRequest, SiteRow, SupplyRow, TrafficPlanResponse,
};
pub use registration::{
    CreatedReplicaToken, RegisteredReplicaRow, ReplicaTokenRequest, ReplicaTokenRow,
    RevokeReplicaTokenRequest,
};
pub use removal::{PendingRemoval, RecoveryRequest, RecoveryResponse, RemovalRequest, RemovalResponse};
pub use requests::{RequestResponse, RequestSource, RequestsResponse, WithheldRequests};
pub use rollouts::{
    PromoteRolloutRequest, RolloutCheckRow, RolloutShareRequest, RolloutStatus, RolloutsResponse,
    StartRolloutRequest,
};
pub use route::RouteExplainRequest;
pub use sign_in::{
    AdminTokenPage, AdminTokenRow, CreateAdminTokenRequest, CreatedAdminToken, DeviceCode,
    FinishLoginRequest, LoginOutcome, SignInIssuer, SignInResponse, StartLoginRequest, StartedLogin,
};
pub use spend::{Currency, CurrencyRequest, CurrencyResponse, SpendReport, SpendRow, SpendStep, SpendTotal};
pub use statement::{csv_cell, csv_dollars, local_time};
pub use storage::{AcceptGapsRequest, EdgeDiskRow, GapRow, GapState, MemberStorageRow, StorageResponse};
pub use usage::{
    ChargeRow, ReceiptRow, ReceiptsResponse, RepriceRequest, RepriceResponse, UnknownFilter, UsageGroup,
    UsageReport, UsageResponse, UsageRow, utc,
};
pub use verification::{
    CheckRow, StatusFeedRow, VerificationRow, VerifyRequest, VerifyResponse, status_name,
};

use std::collections::BTreeMap;
use std::net::SocketAddr;

use base::{
    Amount, BudgetId, Epoch, Era, Incarnation, ModelName, Name, NodeId, RegionName, Tokens, Unit, WallMs,
    WindowId,
};
use central_core::CredentialId;
use central_core::plan::ChangePlan;
use central_core::yaml::{ResolvedSecrets, SourceFile};
use serde::{Deserialize, Serialize};
use settings::SettingError;

/// The file in central's data directory in which `portolan serve` lists the objects that its configuration files define.
/// A backup carries it: otherwise a key that was deleted from those files would outlive a restore.
pub const APPLIED_FILE: &str = "applied.json";

/// The start of the note, in the text of an `apply`, that lists the restrictions which it lifted.
pub const WIDER_ACCESS_NOTE: &str = "widens access: ";

/// Request body of `POST /v1/plan` and `POST /v1/apply`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ApplyRequest {
    /// The contents of the configuration files.
    pub files: Vec<SourceFile>,
    /// Whether to delete objects that no file mentions.
    #[serde(default)]
    pub prune: bool,
    /// The operator's reason, stored with the epoch.
    #[serde(default)]
    pub note: String,
    /// The epoch that the operator planned against. The change is rejected at any other epoch.
    #[serde(default)]
    pub base: Option<Epoch>,
    /// The values of the files' references to variables and files.
    #[serde(default, skip_serializing_if = "ResolvedSecrets::is_empty")]
    pub secrets: ResolvedSecrets,
}

/// Response to `POST /v1/plan`: the changes, and any errors that prevent applying them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PlanResponse {
    pub plan: ChangePlan,
    /// The plan in human-readable form.
    pub text: String,
    /// Errors that prevent applying the plan; empty if there are none.
    pub faults: Vec<SettingError>,
}

/// Response to any request that changes the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ChangeResponse {
    /// The current epoch after the request.
    pub epoch: Epoch,
    /// Whether the request created a new epoch.
    pub changed: bool,
    /// Human-readable description of the change.
    pub text: String,
}

impl ChangeResponse {
    /// The last line of `text` for a change that took effect within the current epoch.
    pub const NO_NEW_EPOCH: &'static str = "the change is active; keys of the API change without a new epoch";
}

/// Request body of `POST /v1/regions/{site}/rename`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RenameRequest {
    /// The region's new name.
    pub to: RegionName,
}

/// Request body of `POST /v1/rollback`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// The epoch whose configuration is restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Epoch>,
    /// Confirms a rollback that gives back access, such as one that makes a private model public. Otherwise it gets 409.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restore_access: bool,
    /// The epoch that the rollback was planned on. If the configuration was edited since, it gets 409.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<Epoch>,
    /// In place of `to`: undoes only the change of this epoch. If a later one changed the same field, it gets 409.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<Epoch>,
    /// Restores only this object, given as `KIND/NAME`: from `to`, or else from before its last change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<String>,
}

/// Body of every error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ErrorResponse {
    /// Stable error code: such as `bad_request`, `unauthenticated`, `forbidden`, `not_found`, `conflict`, `invalid` or `unavailable`.
    pub code: String,
    /// The cause and the fix.
    pub message: String,
    /// Errors in configuration files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<SettingError>,
    /// With `unavailable`: central works, but the answer needs these nodes, which did not respond.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unresponsive: Vec<Name>,
    /// With `unavailable`: central works, but this service does not. The only value is `clickhouse`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dependency: Option<String>,
}

impl ErrorResponse {
    /// The `dependency` during an outage of ClickHouse.
    pub const CLICKHOUSE: &'static str = "clickhouse";
}

/// Response to `GET /v1/catalog`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CatalogResponse {
    /// The current epoch.
    pub epoch: Epoch,
    /// Every object in the configuration file format, so that it can be applied again.
    #[schema(value_type = Object)]
    pub catalog: serde_json::Value,
    /// The provider keys that have a credential.
    pub credentials: Vec<CredentialId>,
}

/// One row of `GET /v1/epochs`, which lists the newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct EpochRow {
    pub epoch: Epoch,
    /// Creation time.
    pub at: WallMs,
    /// The author of the change.
    pub by: String,
    /// The author's reason.
    pub note: String,
    /// Number of objects written or removed.
    pub changes: usize,
}

/// Response to `GET /v1/ledger`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LedgerResponse {
    /// Whether every row balances.
    pub balanced: bool,
    /// One row per budget and window.
    pub rows: Vec<LedgerRow>,
}

/// Ledger totals of one budget window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LedgerRow {
    pub id: BudgetId,
    pub budget: Name,
    pub unit: Unit,
    /// The window's start; 0 for a lifetime budget.
    pub window: WindowId,
    /// Number of accounts summed in this row: one, or one per end user seen.
    #[serde(default)]
    pub accounts: u64,
    /// Whether credit may be granted from this window.
    pub open: bool,
    pub limit: Amount,
    /// Cumulative credit granted.
    pub granted: u128,
    /// Cumulative credit returned.
    pub returned: u128,
    /// Sum of receipts.
    pub receipts: Amount,
    /// Crash charges that were not refunded.
    pub crash: Amount,
    /// Reported as spent, but the receipts have not arrived yet.
    pub settling: Amount,
    /// Held or available at edges.
    pub outstanding: Amount,
    /// Reserved at incarnations that expired, or ended without a final report.
    pub orphaned: Amount,
    /// Credit that lost incarnations may have spent; counts as spent.
    #[serde(default)]
    pub written_off: Amount,
    /// Cost of calls beyond their holds, plus spending by edges whose credit was refunded.
    pub overrun: Amount,
    /// Operators' charges minus their credits.
    #[serde(default)]
    pub corrected: i128,
    /// Credit that may still be granted.
    pub left: Amount,
    /// Whether `granted` minus `returned` equals the sum of the rest.
    pub balanced: bool,
}

/// Response to `GET /v1/leases`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LeasesResponse {
    /// One row per budget, window and edge incarnation.
    pub rows: Vec<LeaseRow>,
}

/// The credit of one budget window at one edge incarnation, in the budget's unit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LeaseRow {
    pub budget: Name,
    /// The end user's hash, for a per-user budget.
    #[serde(default)]
    pub user: Option<String>,
    pub unit: Unit,
    /// The window's start; 0 for a lifetime budget.
    pub window: WindowId,
    pub edge: Name,
    pub incarnation: Incarnation,
    /// Whether the incarnation may still receive credit. If not, its credit stays charged until the window ends.
    pub lives: bool,
    /// Whether an operator declared the incarnation lost, so that its unspent credit counts as spent.
    #[serde(default)]
    pub lost: bool,
    /// Credit refunded by an operator; part of `returned`.
    #[serde(default)]
    pub refunded: Amount,
    /// Cumulative credit granted.
    pub granted: Amount,
    /// Spending that the edge has reported.
    pub spent: Amount,
    /// Credit that the edge has returned.
    pub returned: Amount,
    /// Held by calls or available to them, as of the edge's last report.
    pub unspent: Amount,
    /// The edge's demand: the unspent credit that it wants to have.
    pub want: Amount,
    /// The shortfall of the edge's waiting call.
    pub waiting: Amount,
    /// Time of the last credit request on the ledger's clock, in Unix milliseconds; 0 if there was none.
    pub heard: WallMs,
}

/// Response to `GET /v1/status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct StatusResponse {
    pub mesh: Name,
    /// The responding node.
    pub node: Name,
    /// Raised by each restore.
    pub era: Era,
    /// Edges that must attach, or be declared lost, before strict budgets grant credit again after a restore.
    #[serde(default)]
    pub awaited_edges: Vec<Name>,
    /// The protocol and storage version in use.
    pub level: u16,
    /// The configuration version.
    pub epoch: Epoch,
    pub leader: Option<Name>,
    /// Raft term.
    pub term: u64,
    /// Central nodes.
    pub members: Vec<MemberRow>,
    pub edges: Vec<EdgeRow>,
    pub models: Vec<ModelRow>,
    pub budgets: Vec<BudgetRow>,
    /// Provider key state per central node. Each node learns a key's state from its own calls.
    #[serde(default)]
    pub keys: Vec<KeyRow>,
    /// Listener certificates that central orders by ACME.
    #[serde(default)]
    pub certificates: Vec<CertificateRow>,
    /// Model servers that registered themselves.
    #[serde(default)]
    pub registered_replicas: Vec<RegisteredReplicaRow>,
    /// The open problems, as in `GET /v1/problems`.
    #[serde(default)]
    pub problems: Vec<AttentionItem>,
    /// Models that were verified, or that central verifies by itself.
    #[serde(default)]
    pub verifications: Vec<VerificationRow>,
    /// Providers that have a status feed.
    #[serde(default)]
    pub status_feeds: Vec<StatusFeedRow>,
}

/// The state of a provider key at one central node. It never includes the credential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct KeyRow {
    /// The central node.
    pub node: Name,
    pub provider: Name,
    pub key: Name,
    /// The key's share of calls, relative to the provider's other keys.
    pub weight: u32,
    /// Calls in progress.
    pub outstanding: u32,
    /// Set if the provider rejected the key: milliseconds until a call probes it, or 0 if the next call does.
    pub suspended_ms: Option<u64>,
    /// Set if the provider asked for a delay: milliseconds remaining.
    pub paced_ms: Option<u64>,
    /// Per-model state of the key.
    #[serde(default)]
    pub models: Vec<KeyModelRow>,
}

/// The state of a provider key for one model at one central node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct KeyModelRow {
    pub model: ModelName,
    /// Set if the provider denied the key this model: milliseconds until a call probes it, or 0 if the next call does.
    pub suspended_ms: Option<u64>,
    /// Set if a rate limit is exhausted: milliseconds until it resets.
    pub spent_ms: Option<u64>,
    /// Requests remaining until the reset, as last reported by the provider.
    pub requests_left: Option<u64>,
    /// Tokens remaining, as last reported by the provider.
    pub tokens_left: Option<u64>,
}

/// The status of a central node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct MemberRow {
    pub id: NodeId,
    pub name: Name,
    pub region: RegionName,
    /// Address of the node's mesh listener.
    #[schema(value_type = String)]
    pub mesh: SocketAddr,
    pub voter: bool,
    /// Whether the responding node reached this node.
    pub reachable: bool,
    /// The configuration version that the node has applied.
    pub epoch: Option<Epoch>,
    /// Index of the last applied log entry.
    pub applied: Option<u64>,
    /// Number of attached edges.
    pub sessions: Option<usize>,
    /// Round-trip times that the node measured.
    pub links: Vec<LinkRow>,
    /// The problems that need an operator at this node.
    #[serde(default)]
    pub problems: Vec<MemberProblem>,
}

/// A measured round-trip time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LinkRow {
    /// The remote node.
    pub to: Name,
    /// Microseconds.
    pub rtt_us: u32,
}

/// The status of an edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct EdgeRow {
    pub name: Name,
    pub region: RegionName,
    /// Address of the edge's mesh listener.
    #[schema(value_type = String)]
    pub mesh: SocketAddr,
    /// The central node that the edge is attached to; `None` if it is attached to no reachable node.
    pub attached_to: Option<Name>,
    /// The configuration version that the edge uses.
    pub epoch: Option<Epoch>,
    /// Calls in progress.
    pub in_flight: Option<u32>,
    /// The edge's limit of open files.
    #[serde(default)]
    pub open_files: Option<u64>,
    /// The usage counters of the last day that the edge does not know, each with the model that reported it last.
    #[serde(default)]
    pub unknown_usage_counters: BTreeMap<String, String>,
    /// Whether the edge is shutting down.
    pub draining: bool,
    /// Whether the edge has shut down gracefully.
    pub left: bool,
    /// Whether the edge fell silent, and the mesh no longer waits for it.
    #[serde(default)]
    pub expired: bool,
    /// The software version.
    pub build: String,
    /// Round-trip times that the edge measured.
    pub links: Vec<LinkRow>,
    /// Configured tokenizers that the edge lacks. It bounds the tokens of those models' calls by their bytes instead.
    #[serde(default)]
    pub missing_tokenizers: Vec<TokenizerRow>,
}

/// A tokenizer that an edge lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct TokenizerRow {
    /// The name in the model configuration.
    pub name: String,
    /// The error.
    pub why: String,
    /// A hint for fixing the error.
    pub mend: String,
}

/// The status of a model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ModelRow {
    pub name: ModelName,
    /// Replica count per region.
    pub replicas: Vec<(RegionName, usize)>,
    /// The provider that serves the model through central.
    pub provider: Option<Name>,
    /// Size of the context window.
    pub context: Option<Tokens>,
    /// Whether the model has a known price.
    pub priced: bool,
    /// Whether the mesh starts its replicas, so that it may have none while it is idle.
    #[serde(default)]
    pub placed: bool,
}

/// Request body of `POST /v1/members`. The node joins as a learner and becomes a voter once it has caught up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddMemberRequest {
    /// An id that no member has ever had.
    pub id: NodeId,
    /// The name in the node's certificate.
    pub name: Name,
    /// The region in the node's certificate.
    pub region: RegionName,
    /// Host and port of the node's mesh listener.
    #[schema(value_type = String)]
    pub mesh: settings::HostPort,
    /// A member to remove in the same membership change.
    #[serde(default)]
    pub replaces: Option<NodeId>,
    /// Whether the node stays without a vote. It relays requests, but does not count towards a majority.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_vote: bool,
}

/// Response to `GET /v1/members` and to membership changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct MembersResponse {
    pub leader: Option<NodeId>,
    /// Voters and learners.
    pub members: Vec<MemberRow>,
}

/// Request body of `POST /v1/members/transfer`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// The voter that becomes the leader.
    pub to: NodeId,
}

/// Request body of `POST /v1/level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LevelRequest {
    /// The protocol and storage version for all nodes.
    pub to: u16,
}
