//! The configuration that every node holds: tenants, apps, keys, providers, models, groups, routes, budgets, issuers,
//! role bindings, regions, guardrails, prompts, DNS zones and integrations.
//!
//! Central validates a whole change before it becomes an epoch, so a [`Catalog`] is always consistent: every name that
//! an object refers to exists. Credentials are sent separately, as [`crate::credentials`], to the edges that need them.

use std::sync::Arc;

use base::{Epoch, KeyHash, ModelName, Name, Price, Priority, RegionName, SharedMap, TenantName, Tokens};
use serde::{Deserialize, Serialize};

use crate::idempotency::IdempotencyFallback;

pub use auth::{Auth, ClientAuth, CloudIdentity, Hmac, Jwt, JwtAlgorithm, Oauth2, SignatureEncoding, Sigv4};
pub use budget::{Budget, BudgetMode, BudgetScope, MIN_CREDIT_LIFETIME, Window};
pub use credit::{CreditPolicy, MAX_STANDING_MS, WhenShort};
pub use dialect::Dialect;
pub use diff::take_part;
pub use guardrail::Guardrail;
pub use issuer::Issuer;
pub use key_lifecycle::{KeyLifecycle, MintRecord, PreviousSecret, RequestDigest, SecretIssue};
pub use mapping::Mapping;
pub use object::{CatalogObject, Change, ObjectId, ObjectKind};
pub use operation::Operation;
pub use overrides::RequestOverrides;
pub use owner::Owner;
pub use personal::{PERSONAL_APP, Person, PersonalKeys};
pub use pricing::{DefaultPrices, GUARDED_FIELDS, TIER_FIELDS, UnpricedAction, UnpricedPolicy};
pub use profile::UpstreamProfile;
pub use prompt::{Prompt, PromptRef};
pub use region::{Coordinates, Region};
pub use roles::{AdminRole, RoleBinding};
pub use schema::ModelSchema;
pub use scoring::{GroupScoring, Learning, ModelRating, ScoreTerm, ScoreWeights};
pub use serving::{
    BalancePolicy, LatchAlarm, PLACED_PREFIX, PlacementControls, ReplicaBounds, ReplicaTemplate,
    ResourceProfile, ServingPolicy, SpeedProfile,
};
pub use steering::{Residency, TenantSteering, UNKNOWN_COUNTRY};
pub use thresholds::{CallFeature, Threshold, ThresholdAction};
pub use transport::Transport;

pub mod apis;
mod auth;
mod budget;
mod credit;
mod dialect;
mod diff;
pub mod engine;
pub mod errors;
pub mod guardrail;
pub mod integration;
pub mod issuer;
mod key_lifecycle;
pub mod mapping;
pub mod names;
mod object;
mod operation;
mod overrides;
mod owner;
mod personal;
pub mod policy;
mod pricing;
mod profile;
mod prompt;
mod region;
pub mod response;
mod roles;
pub mod rollout;
pub mod schema;
mod scoring;
mod serving;
mod steering;
pub mod storage;
mod thresholds;
pub mod traits;
mod transport;

/// Rate and concurrency limits at one level; `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Limits {
    /// Calls admitted per second, with a burst of one second's worth.
    pub requests_per_s: Option<u32>,
    /// Calls in progress.
    pub concurrency: Option<u32>,
    /// Streamed calls in progress.
    pub streams: Option<u32>,
    /// Calls admitted per minute, with a burst of one minute's worth.
    pub requests_per_min: Option<u32>,
    /// Input and output tokens per minute, with a burst of one minute's worth.
    pub tokens_per_min: Option<u64>,
    /// Input and output tokens per 24 hours, with a burst of that many.
    pub tokens_per_day: Option<u64>,
    /// The nodes that count together; the mesh's default if absent.
    #[serde(default, with = "base::Since::<3>")]
    pub scope: Option<crate::limits::LimitScope>,
}

/// A paying customer of the mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenant {
    pub name: TenantName,
    /// Limits on all calls of the tenant.
    pub limits: Limits,
    /// Maximum time for which an edge may serve the tenant from a configuration that it could not refresh.
    pub max_stale_s: u32,
    /// The tenant's share in fair queues, relative to other tenants.
    pub weight: u32,
    /// The highest priority that its calls may have.
    pub priority: Priority,
    /// The handling of calls with an idempotency key while central is unavailable.
    pub idempotency_fallback: IdempotencyFallback,
    /// Data residency and routing preferences.
    pub steering: Arc<TenantSteering>,
    /// What edges store for it, and which objects at providers it may use.
    #[serde(default, with = "base::Since::<2>")]
    pub storage: Arc<storage::TenantStorage>,
    /// Labels and routing settings of all its calls.
    #[serde(default, with = "base::Since::<2>")]
    pub policy: Arc<policy::TenantPolicy>,
}

/// One of a tenant's applications.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct App {
    pub tenant: TenantName,
    /// Unique within the tenant.
    pub name: Name,
    /// Limits on the app's calls.
    pub limits: Limits,
    /// Labels and routing settings. They take precedence over the tenant's.
    #[serde(default, with = "base::Since::<2>")]
    pub policy: Option<Arc<policy::CallerPolicy>>,
    /// Tells it from earlier apps of its name, as [`base::TenantId::generation`] does. Central assigns it.
    #[serde(default, with = "base::Since::<3>")]
    pub generation: u64,
    /// Set if people mint their own keys of this app.
    #[serde(default, with = "base::Since::<4>")]
    pub personal_keys: Option<Arc<PersonalKeys>>,
}

/// An API key (virtual key). Only the hash of its secret is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// Unique in the mesh; safe to log.
    pub name: Name,
    pub tenant: TenantName,
    pub app: Name,
    /// SHA-256 of the secret.
    pub hash: KeyHash,
    /// Limits on the key's calls.
    pub limits: Limits,
    /// The model names that the key may request; `None` allows all.
    pub models: Option<Vec<ModelName>>,
    /// Whether the key may request debug headers.
    pub debug: bool,
    pub revoked: bool,
    /// The highest priority that its calls may have.
    pub priority: Priority,
    /// Labels and routing settings. They take precedence over the app's.
    #[serde(default, with = "base::Since::<2>")]
    pub policy: Option<Arc<policy::CallerPolicy>>,
    /// The key's expiry, replaced secret and origin.
    #[serde(default, with = "base::Since::<2>")]
    pub lifecycle: Option<Arc<KeyLifecycle>>,
}

/// A company whose models the mesh calls with its own credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provider {
    pub name: Name,
    pub dialect: Dialect,
    /// Base URL of the API, without `/v1` or `/v1beta`.
    pub base_url: String,
    /// If empty, the provider has a single key named [`DEFAULT_KEY`], or is called without a credential.
    pub keys: Vec<ProviderKey>,
    /// The authentication scheme.
    pub auth: Auth,
    /// Deviations of its requests from the dialect.
    pub request: RequestOverrides,
    /// The region where it processes calls. With `None` it gets no calls that have a residency restriction.
    pub region: Option<RegionName>,
    /// Prices that apply to its models unless they set their own.
    #[serde(default, with = "base::Since::<2>")]
    pub default_prices: DefaultPrices,
    /// Regions whose edges get its credentials and call it directly, sorted by name.
    #[serde(default, with = "base::Since::<2>")]
    pub direct: Vec<RegionName>,
    /// The behaviour of its models, unless they declare their own.
    #[serde(default, with = "base::Since::<2>")]
    pub profile: Arc<UpstreamProfile>,
    /// How it is reached.
    #[serde(default, with = "base::Since::<2>")]
    pub network: ProviderNetwork,
    /// Routing settings of all its models.
    #[serde(default, with = "base::Since::<2>")]
    pub policy: Arc<policy::ProviderPolicy>,
}

impl Provider {
    /// Whether the provider has a key of this name.
    pub fn has_key(&self, name: &Name) -> bool {
        let named = self.keys.iter().any(|key| key.name == *name);
        named || (self.keys.is_empty() && name.as_str() == DEFAULT_KEY)
    }
}

/// The name of a provider's only key when the configuration gives it none.
pub const DEFAULT_KEY: &str = "default";

/// A provider's key, without its credential. Its limits cover all models together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderKey {
    /// Unique within the provider; safe to log.
    pub name: Name,
    /// The key's share of calls relative to the provider's other keys; at least 1.
    pub weight: u32,
    /// Maximum concurrent calls.
    pub concurrency: Option<u32>,
    /// Calls per minute, with a burst of one minute's worth.
    pub requests_per_min: Option<u32>,
    /// Input and output tokens per minute, with a burst of one minute's worth.
    pub tokens_per_min: Option<u64>,
    /// Further limits.
    #[serde(default, with = "base::Since::<2>")]
    pub extra_limits: policy::replica::ExtraKeyLimits,
}

/// A model server in a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// Unique within the model.
    pub name: Name,
    /// The region whose edges may call it.
    pub region: RegionName,
    /// Base URL of the API, without `/v1` or `/v1beta`.
    pub url: String,
    /// Maximum concurrent calls; `None` is unlimited.
    pub concurrency: Option<u32>,
    /// Calls per second, with a burst of one second's worth.
    pub requests_per_s: Option<u32>,
    /// Calls per minute, with a burst of one minute's worth.
    pub requests_per_min: Option<u32>,
    /// Input and output tokens per minute, with a burst of one minute's worth.
    pub tokens_per_min: Option<u64>,
    /// Whether the replica is called with a credential.
    #[serde(default, with = "base::Since::<2>")]
    pub authenticated: bool,
    /// The replica's part in load balancing.
    #[serde(default, with = "base::Since::<2>")]
    pub policy: Arc<policy::ReplicaPolicy>,
}

/// The timeouts of a call, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeouts {
    /// Until a connection is established.
    pub connect_ms: u32,
    /// From sending the request until a stream's first content, or the start of a non-streaming body.
    pub first_byte_ms: u32,
    /// Between two chunks of the response.
    pub idle_ms: u32,
    /// For the whole call.
    pub total_ms: u32,
}

impl Default for Timeouts {
    /// 2 s, 60 s, 60 s and 10 min. These values are stored for fields that are not set, so they never change. An edge
    /// replaces the two of 60 s with longer ones for calls that generate output.
    fn default() -> Self {
        Self { connect_ms: 2_000, first_byte_ms: 60_000, idle_ms: 60_000, total_ms: 600_000 }
    }
}

/// A physical model: replicas in regions, a provider, or both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Model {
    /// The name that clients request.
    pub name: ModelName,
    /// The model's name at its upstreams; defaults to `name`.
    pub upstream_model: Option<String>,
    /// The API of its upstreams.
    pub dialect: Dialect,
    /// The supported operations.
    pub operations: Vec<Operation>,
    /// `None` is unknown, and no strict budget pays for the model.
    pub price: Option<Price>,
    /// The context window, for input and output together; `None` is unknown.
    pub context: Option<Tokens>,
    /// Maximum output tokens of a call; sent upstream when the client sets no cap.
    pub output_cap: Option<Tokens>,
    /// The tokenizer's name and version. If it is `None` or unavailable, the byte count bounds the tokens.
    pub tokenizer: Option<String>,
    /// Maximum input tokens of one image; see [`Model::image_bound`] for the default.
    pub image_tokens: Option<Tokens>,
    /// Bounds on audio input tokens. With `None`, only `context` bounds them.
    pub audio: Option<AudioBounds>,
    /// Maximum input tokens of one file. With `None`, only `context` bounds calls with files.
    pub file_tokens: Option<Tokens>,
    /// Model servers.
    pub replicas: Vec<Replica>,
    /// The provider that serves it through central.
    pub provider: Option<Name>,
    pub timeouts: Timeouts,
    /// Limits on the model's calls, across all clients and upstreams.
    pub limits: Limits,
    /// Deviations of its requests from the dialect. They take precedence over the provider's.
    pub request: Box<RequestOverrides>,
    /// The API description, for [`Dialect::Mapped`].
    pub mapping: Option<Arc<Mapping>>,
    /// The declared inputs and outputs.
    pub schema: Arc<ModelSchema>,
    /// Load balancing, health checks and placement of its servers.
    pub serving: Arc<ServingPolicy>,
    /// What its upstreams accept, and how their responses are read.
    #[serde(default, with = "base::Since::<2>")]
    pub profile: Arc<UpstreamProfile>,
    /// Routing and lifecycle settings.
    #[serde(default, with = "base::Since::<2>")]
    pub policy: Arc<policy::ModelPolicy>,
}

impl Model {
    /// The model's name at its upstreams.
    pub fn upstream_name(&self) -> &str {
        self.upstream_model.as_deref().unwrap_or_else(|| self.name.as_str())
    }
}

/// Bounds on audio input tokens: by duration, by a maximum per clip, or the smaller of both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AudioBounds {
    /// Input tokens per second of audio.
    pub tokens_per_s: Option<u32>,
    /// The minimum bit rate assumed for audio that declares none, which is everything but uncompressed WAV. With
    /// `None`, the duration of such audio is unknown.
    pub least_kbps: Option<u32>,
    /// Maximum input tokens of one clip.
    pub most_tokens: Option<Tokens>,
}

/// A named set of models that share a capability.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelGroup {
    /// The name that clients request.
    pub name: ModelName,
    /// Models, best first.
    pub models: Vec<ModelName>,
    /// If set, the models are ranked by score for each call.
    pub scoring: Option<Arc<GroupScoring>>,
    /// The choice among the models.
    #[serde(default, with = "base::Since::<2>")]
    pub policy: Arc<policy::GroupPolicy>,
}

/// The order in which a route tries its targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RouteStrategy {
    /// In the listed order.
    Ordered,
    /// In weighted random order.
    Weighted,
}

/// One of a route's targets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteTarget {
    /// A model or a group.
    pub model: ModelName,
    /// The target's share under [`RouteStrategy::Weighted`].
    pub weight: u32,
}

/// A name that clients can request, resolved to models and groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    pub name: ModelName,
    /// Other names of the route.
    pub aliases: Vec<ModelName>,
    pub strategy: RouteStrategy,
    /// Never empty.
    pub targets: Vec<RouteTarget>,
    /// Time for which a response is cached, to be served to an identical call when every target fails (RFC 5861,
    /// section 4).
    pub stale_if_error_s: Option<u32>,
    /// The fallback model, used when every target fails and no response is cached. Never one of the targets.
    pub last_resort: Option<ModelName>,
    /// Rules that choose other targets for some calls.
    #[serde(default, with = "base::Since::<2>")]
    pub policy: Arc<policy::RoutePolicy>,
}

/// The whole configuration of one epoch. Cheap to clone: clones share every part that neither changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    pub epoch: Epoch,
    pub tenants: SharedMap<TenantName, Tenant>,
    pub apps: SharedMap<(TenantName, Name), App>,
    pub keys: SharedMap<Name, Key>,
    pub providers: SharedMap<Name, Provider>,
    pub models: SharedMap<ModelName, Model>,
    pub groups: SharedMap<ModelName, ModelGroup>,
    pub routes: SharedMap<ModelName, Route>,
    pub budgets: SharedMap<Name, Budget>,
    #[serde(default, with = "base::Since::<2>")]
    pub issuers: SharedMap<Name, Issuer>,
    #[serde(default, with = "base::Since::<2>")]
    pub role_bindings: SharedMap<Name, RoleBinding>,
    /// The objects of [`Owner::Api`]. Empty at edges.
    #[serde(default, with = "base::Since::<2>")]
    pub api_owned: SharedMap<ObjectId, ()>,
    #[serde(default, with = "base::Since::<2>")]
    pub regions: SharedMap<RegionName, Region>,
    #[serde(default, with = "base::Since::<2>")]
    pub guardrails: SharedMap<Name, Guardrail>,
    #[serde(default, with = "base::Since::<2>")]
    pub prompts: SharedMap<Name, Prompt>,
    #[serde(default, with = "base::Since::<4>")]
    pub dns_zones: SharedMap<Name, ManagedZone>,
    /// Empty at edges.
    #[serde(default, with = "base::Since::<4>")]
    pub integrations: SharedMap<Name, Arc<integration::Integration>>,
}

impl Catalog {
    /// Applies one change. The caller is responsible for consistency.
    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Put(object) => self.put(object),
            Change::Remove(id) => self.remove(&id),
            Change::SetOwner((id, owner)) => self.set_owner(id, owner),
        }
    }
}

/// How a provider is reached. It contains no secrets, because every edge holds it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderNetwork {
    /// Applies to its API and its token endpoint.
    pub proxy: ProxyChoice,
}

/// The forward proxy of a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProxyChoice {
    /// The one that the calling node's environment selects, if any.
    #[default]
    Environment,
    /// No proxy.
    Direct,
    /// The proxy at this URL, which has no user name or password.
    Url(String),
}

/// A domain that is delegated to the edges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagedZone {
    /// Also the name of the zone's certificate.
    pub name: Name,
    /// In lower case and without a final dot.
    pub domain: String,
    pub dns_port: u16,
    pub https_port: u16,
    /// TTL in seconds of answers that contain edges.
    pub ttl_s: u32,
    /// The URL of a GeoIP database.
    pub geo_database: Option<String>,
}

impl ManagedZone {
    /// The name of a mesh's only zone.
    pub const NAME: &'static str = "dns";

    /// The name that resolves to the nearest edge. Each region has a name below it.
    pub fn api_name(&self) -> String {
        format!("api.{}", self.domain)
    }

    /// The names that central orders a certificate for, if it has ACME settings.
    pub fn certificate_domains(&self) -> Vec<String> {
        vec![self.api_name(), format!("*.{}", self.api_name())]
    }
}
