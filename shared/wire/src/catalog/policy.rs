//! Routing and lifecycle settings of configured objects. All of them need format level 2, and every default means off.

pub mod audience;
pub mod discovery;
pub mod inference;
pub mod lifecycle;
pub mod listing;
pub mod mcp;
pub mod passthrough;
pub mod provider;
pub mod registration;
pub mod registry;
pub mod replica;
pub mod rule;
pub mod tenant;

use std::collections::{BTreeMap, BTreeSet};

use base::{KeyHash, ModelName, Name, NanoUsd, RegionName};
use serde::{Deserialize, Serialize};

use super::{Dialect, Model};
use crate::verification::CheckKind;

pub use provider::ProviderPolicy;
pub use replica::ReplicaPolicy;
pub use tenant::TenantPolicy;

/// The spending cap of one verification, unless the model or the operator sets another: $0.05.
pub const DEFAULT_MAX_COST: NanoUsd = NanoUsd(50_000_000);

/// The routing settings of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPolicy {
    /// The order of the models.
    pub selection: Selection,
    /// The weights other than 1, for the strategy `weighted`.
    pub weights: BTreeMap<ModelName, u32>,
    /// The tenants that may use it.
    pub audience: audience::Audience,
}

/// The base model and the weights of an adapter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoraAdapter {
    /// The model whose replicas serve the adapter.
    pub base: ModelName,
    /// The location of the weights, as the model servers read it.
    pub path: String,
}

/// The settings of a tenant's content log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentLog {
    /// The regions whose nodes may store and read entries; never empty.
    pub regions: Vec<RegionName>,
    /// The time for which an entry is kept, in seconds.
    pub retention_s: u32,
    /// Guardrails whose rules redact the entries; empty for every built-in detector.
    pub redact: Vec<Name>,
    /// Maximum size of the tenant's log at one edge.
    pub max_bytes: u64,
}

/// The certificates that a tenant's clients may present.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateTrust {
    /// The DER certificates of its CAs; never empty.
    pub authorities: Vec<Vec<u8>>,
    /// The serial numbers of refused client certificates, in lower-case hexadecimal without leading zeros. A
    /// fingerprint would not do: anyone can alter an ECDSA signature so that it stays valid.
    pub revoked: BTreeSet<String>,
}

/// The hash under which a key is known by the name in its certificates, given the SHA-256 of that name. It is the
/// complement, so that no secret has this hash, not even the name itself.
pub fn certificate_key(name_digest: KeyHash) -> KeyHash {
    KeyHash(name_digest.0.map(|byte| !byte))
}

/// The routing settings of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutePolicy {
    /// Conditions under which a call is routed differently.
    pub rules: rule::RouteRules,
    /// Copies of the calls that name this route.
    pub shadow: Option<ShadowTraffic>,
    /// The order of the targets, if it is neither listed nor weighted.
    pub selection: Selection,
    /// The tenants that may use it.
    pub audience: audience::Audience,
    /// Set if identical requests are served from the cache.
    pub cache: Option<RouteCache>,
    /// The guardrails of the calls that name this route.
    pub guardrails: Vec<Name>,
    /// The system prompts that it adds, in order.
    pub prompts: Vec<crate::catalog::PromptRef>,
}

/// The routing settings of a tenant, app or key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerPolicy {
    /// Free-form attributes for routing rules.
    pub labels: BTreeMap<String, String>,
    /// The deployment stage, such as `production`, for routing rules.
    pub environment: Option<Name>,
    /// The overrides that requests may use. A key has those that all lists of its tenant, app and itself allow, and none
    /// if there is no list.
    pub overrides: Option<BTreeSet<Override>>,
    /// The addresses that clients may have; empty for any. A key is bound by the lists of its tenant, app and itself.
    pub allowed_ips: Vec<base::AddressRange>,
    /// The guardrails of its calls. A key is bound by the lists of its tenant, app and itself.
    pub guardrails: Vec<Name>,
    /// The MCP items that it may use. A tenant without a list may use none; an app or key without one inherits.
    pub mcp: Option<std::sync::Arc<mcp::McpAccess>>,
    /// A free-form name for people. Nothing refers to it.
    #[serde(default, with = "base::Since::<3>")]
    pub display_name: Option<String>,
}

/// The cache settings of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteCache {
    /// The time for which a response is fresh, in seconds.
    pub ttl_s: u32,
    /// The callers that share responses.
    pub scope: CacheScope,
    /// A part of every cache key, which a purge raises. Central maintains it; files do not contain it.
    pub generation: u64,
}

/// The callers that share cached responses. Tenants never share any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CacheScope {
    /// All keys of a tenant.
    #[default]
    Tenant,
    /// One key.
    Key,
    /// One end user.
    User,
}

/// The verification settings of a model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationPolicy {
    /// Whether the model takes no traffic until it has passed.
    pub required: bool,
    /// Seconds between rechecks; `None` schedules none.
    pub every_s: Option<u32>,
    /// Consecutive failed rechecks after which a required model takes no traffic; with `None` they only alert.
    pub suspend_after: Option<u32>,
    /// The spending cap of one verification; `None` is [`DEFAULT_MAX_COST`].
    pub max_cost: Option<NanoUsd>,
    /// Checks that the operator has waived.
    pub skip: Vec<CheckKind>,
    /// The name to request from a wildcard model.
    pub sample_model: Option<String>,
    /// The JSON body of a valid request, for a model whose input cannot be generated.
    pub sample_request: Option<String>,
    /// Whether a required model has passed with its current settings. Central maintains this; files cannot set it.
    pub is_verified: bool,
}

impl VerificationPolicy {
    /// Whether the model is not live because it has yet to pass.
    pub const fn blocks_traffic(&self) -> bool {
        self.required && !self.is_verified
    }
}

/// A kind of tool that a provider runs against servers that the gateway does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::VariantArray)]
#[serde(rename_all = "snake_case")]
pub enum ProviderTool {
    /// An MCP server, connector or other API that the request names.
    Mcp,
    /// Web search, the fetching of pages, and a container's network access.
    Web,
}

impl ProviderTool {
    /// All kinds.
    pub const ALL: [Self; 2] = base::variants();

    /// The name in configuration files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Mcp => "mcp",
            Self::Web => "web",
        }
    }

    /// Whether a caller may use the tool if its tenant has no `provider_tools`.
    pub const fn is_allowed_by_default(self, has_residency: bool, has_mcp_list: bool) -> bool {
        match self {
            Self::Mcp => !has_residency && !has_mcp_list,
            Self::Web => !has_residency,
        }
    }
}

/// The routing settings of a model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelPolicy {
    /// Set if a stream whose upstream fails is continued at another one.
    pub continuation: Option<StreamContinuation>,
    /// Copies of the calls that this model serves.
    pub shadow: Option<ShadowTraffic>,
    /// The bounds of the queue for its replicas and provider.
    pub queue: replica::QueueSettings,
    /// Present if servers may register themselves as its replicas.
    pub registration: Option<registration::RegistrationPolicy>,
    /// When the model is verified, and whether it must pass before it takes traffic.
    pub verification: VerificationPolicy,
    /// Set if the model is a low-rank adapter that runs on another model's servers.
    pub lora: Option<LoraAdapter>,
    /// The rollouts in which this model is the baseline. Central maintains them; files do not contain them.
    pub rollouts: Vec<std::sync::Arc<crate::catalog::rollout::CanaryRollout>>,
    /// The status and its dates.
    pub lifecycle: lifecycle::Lifecycle,
    /// Priority, retries, quality and other registry data.
    pub registry: registry::RegistryEntry,
    /// Tensor mapping and batching.
    pub inference: inference::InferencePolicy,
    /// The tenants that may use it.
    pub audience: audience::Audience,
    /// The settings of an MCP server; `None` for the defaults.
    pub mcp: Option<std::sync::Arc<mcp::McpServer>>,
    /// Parameters of the requests that lack them, with their values as JSON.
    #[serde(default, with = "base::Since::<3>")]
    pub default_parameters: BTreeMap<String, String>,
    /// Set if the model is a passthrough route.
    #[serde(default, with = "base::Since::<3>")]
    pub passthrough: Option<std::sync::Arc<passthrough::PassthroughRoute>>,
}

impl ModelPolicy {
    /// Whether the model is neither an MCP server nor a passthrough route.
    pub const fn is_inference(&self) -> bool {
        self.mcp.is_none() && self.passthrough.is_none()
    }
}

/// The shadow of a model or a route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShadowTraffic {
    /// The model that gets the copies. Its shadow budgets pay for them.
    pub model: ModelName,
    /// The sampled share of eligible calls, in millionths.
    pub per_million: u32,
    /// Maximum copies in flight to that model from one edge.
    pub concurrency: u32,
}

impl ShadowTraffic {
    /// The value of `per_million` that samples every call.
    pub const ALL_CALLS: u32 = 1_000_000;
    /// The default of `concurrency`.
    pub const DEFAULT_CONCURRENCY: u32 = 8;
    /// The upper limit of `concurrency`, and of all copies in flight from one edge.
    pub const MAX_CONCURRENCY: u32 = 256;
}

impl Model {
    /// Whether calls to the two models compete for a provider's keys or for a server.
    pub fn shares_upstream(&self, other: &Self) -> bool {
        let has_url = |url: &str| {
            other.replicas.iter().any(|replica| server_of(&replica.url).eq_ignore_ascii_case(server_of(url)))
        };
        self.name == other.name
            || (self.provider.is_some() && self.provider == other.provider)
            || self.replicas.iter().any(|replica| has_url(&replica.url))
    }
}

/// A replica's URL without the endings that lead to the same server.
fn server_of(url: &str) -> &str {
    url.trim_end_matches('/').trim_end_matches("/v1")
}

/// An order in which alternatives are tried. New variants go at the end.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::VariantArray, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Strategy {
    /// As listed.
    Ordered,
    /// At random, by weight.
    Weighted,
    /// By the weighted sum of a group's score terms.
    Score,
    /// Each in turn.
    RoundRobin,
    /// By the call's expected cost, those within the latency budget first.
    Cheapest,
    /// By recent latency.
    Fastest,
    /// By the number of calls in progress.
    LeastOutstanding,
}

impl Strategy {
    /// All strategies.
    pub const ALL: [Self; 7] = base::variants();

    /// The name in configuration files and request headers.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }

    /// The strategy of this name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|strategy| strategy.as_str() == name)
    }
}

/// A strategy that the first release could not express, with its parameter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// `None` leaves the order to a group's scoring or to a route's own `strategy`.
    pub strategy: Option<Strategy>,
    /// The latency that [`Strategy::Cheapest`] accepts; `None` accepts any.
    pub latency_budget_ms: Option<u32>,
}

/// The settings of mid-stream continuation for one model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamContinuation {
    /// The form in which the model's upstreams take the start of their own answer.
    pub prefill: PrefillStyle,
    /// Maximum continuations of one stream.
    pub attempts: u8,
    /// Bytes of text that an edge keeps per stream. A longer answer is not continued.
    pub max_text_bytes: u32,
}

impl StreamContinuation {
    /// The default of `attempts`.
    pub const DEFAULT_ATTEMPTS: u8 = 2;
    /// The upper limit of `attempts`.
    pub const MAX_ATTEMPTS: u8 = 5;
    /// The default of `max_text_bytes`: about 16,000 tokens.
    pub const DEFAULT_TEXT_BYTES: u32 = 64 * 1024;
    /// The upper limit of `max_text_bytes`.
    pub const MAX_TEXT_BYTES: u32 = 1024 * 1024;
}

/// The form in which an upstream takes an assistant prefill.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::VariantArray, strum::IntoStaticStr,
)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum PrefillStyle {
    /// A final assistant message, which some releases repeat at the start of their answer.
    #[strum(serialize = "llama.cpp")]
    LlamaCpp,
    /// A final assistant message with `continue_final_message`.
    Vllm,
    /// A final assistant message that must not end in whitespace.
    Anthropic,
}

impl PrefillStyle {
    /// All styles.
    pub const ALL: [Self; 3] = base::variants();

    /// The name in configuration files.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }

    /// The API in which the prefill is sent.
    pub const fn dialect(self) -> Dialect {
        match self {
            Self::LlamaCpp | Self::Vllm => Dialect::Openai,
            Self::Anthropic => Dialect::Anthropic,
        }
    }
}

/// A setting that a request header overrides.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Override {
    /// The model's `connect_ms`.
    ConnectTimeout,
    /// The model's `first_byte_ms`.
    FirstByteTimeout,
    /// The model's `idle_ms`.
    IdleTimeout,
    /// The model's `total_ms`.
    TotalTimeout,
    /// The route's strategy.
    Strategy,
    /// The region that serves the call.
    Region,
}

impl Override {
    /// All overrides.
    pub const ALL: [Self; 6] = base::variants();

    /// The name in configuration files.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// The timeouts of an attempt that the client set below the model's own. When one of them expires, that says nothing
/// about the upstream's health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShortenedTimeouts {
    pub connect: bool,
    pub first_byte: bool,
    pub idle: bool,
    pub total: bool,
}

/// A condition under which substitutes serve a call. New variants go at the end.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum SubstituteWhen {
    /// The model fails, is unreachable or is not live.
    Failing,
    /// A rate or concurrency limit of the model or its upstream refuses the call.
    Limited,
    /// A budget cannot pay for the call at the model.
    OutOfBudget,
    /// The model itself is never called.
    Always,
}

impl SubstituteWhen {
    /// All conditions.
    pub const ALL: [Self; 4] = base::variants();

    /// The name in configuration files.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// The replacements for one model, group or route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Substitutes {
    /// Models and groups, in the order to try them; never empty.
    pub models: Vec<ModelName>,
    /// Never empty.
    pub when: BTreeSet<SubstituteWhen>,
}

/// The models that a tenant's scenarios may use. Entries may be wildcard patterns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScenarioModels {
    /// Empty if the tenant has no restriction.
    pub listed: BTreeMap<Name, Vec<ModelName>>,
    /// The models of calls that name no listed scenario. Empty refuses such calls.
    pub others: Vec<ModelName>,
}
