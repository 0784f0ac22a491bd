//! What operators configure, as every node holds it: tenants, apps, keys, providers, models, groups, routes, budgets.
//!
//! Central checks a whole change before it becomes an epoch, so that a [`Catalog`] is always consistent: every name
//! that an object mentions exists. Credentials are not here: edges that need some get them as [`crate::credentials`].

use std::fmt;
use std::sync::Arc;

use base::{Epoch, KeyHash, ModelName, Name, Price, Priority, RegionName, SharedMap, TenantName, Tokens};
use serde::{Deserialize, Serialize};

use crate::idempotency::IdempotencyFallback;

mod auth;
mod budget;
mod credit;
mod dialect;
mod diff;
pub mod mapping;
mod operation;
mod overrides;
mod pricing;
pub mod schema;
mod scoring;
mod serving;
mod steering;
mod thresholds;
mod transport;

pub use auth::{Auth, ClientAuth, Hmac, Jwt, JwtAlgorithm, Oauth2, SignatureEncoding, Sigv4};
pub use budget::{Budget, BudgetMode, BudgetScope, Window};
pub use credit::{CreditPolicy, MAX_STANDING_MS, WhenShort};
pub use dialect::Dialect;
pub use diff::take_part;
pub use mapping::Mapping;
pub use operation::Operation;
pub use overrides::RequestOverrides;
pub use pricing::{DefaultPrices, GUARDED_FIELDS, TIER_FIELDS, UnpricedAction, UnpricedPolicy};
pub use schema::ModelSchema;
pub use scoring::{GroupScoring, ModelRating, ScoreTerm, ScoreWeights};
pub use serving::{BalancePolicy, LatchAlarm, PLACED_PREFIX, ResourceProfile, ServingPolicy, SpeedProfile};
pub use steering::{Residency, TenantSteering, UNKNOWN_COUNTRY};
pub use thresholds::{CallFeature, Threshold, ThresholdAction};
pub use transport::Transport;

/// Limits at one level; `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
}

/// A paying customer of the mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenant {
    /// Its name and identifier.
    pub name: TenantName,
    /// Limits of all its calls at one edge.
    pub limits: Limits,
    /// Longest time an edge may serve it from configuration it could not refresh, in seconds.
    pub max_stale_s: u32,
    /// Its share of what comes free where calls wait, against other tenants'.
    pub weight: u32,
    /// How pressing its calls are at most.
    pub priority: Priority,
    /// What becomes of its calls with an idempotency key while central cannot be asked.
    pub idempotency_fallback: IdempotencyFallback,
    /// Where its calls may go.
    pub steering: Arc<TenantSteering>,
}

/// One of a tenant's applications.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct App {
    /// Whose it is.
    pub tenant: TenantName,
    /// Its name, unique in its tenant.
    pub name: Name,
    /// Limits of its calls at one edge.
    pub limits: Limits,
}

/// An API key, by its hash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// Its name, unique in the mesh; safe to log.
    pub name: Name,
    /// Whose it is.
    pub tenant: TenantName,
    /// The application that holds it.
    pub app: Name,
    /// SHA-256 of the secret.
    pub hash: KeyHash,
    /// Limits of its calls at one edge.
    pub limits: Limits,
    /// Names it may ask for; `None`: all.
    pub models: Option<Vec<ModelName>>,
    /// Whether it may ask for debugging headers.
    pub debug: bool,
    /// Whether it was revoked.
    pub revoked: bool,
    /// How pressing its calls are at most.
    pub priority: Priority,
}

/// A company whose models the mesh calls with its own credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provider {
    /// Its name.
    pub name: Name,
    /// The API it speaks.
    pub dialect: Dialect,
    /// Root of its API, without `/v1` or `/v1beta`.
    pub base_url: String,
    /// Its keys; none: it has the one that is called [`DEFAULT_KEY`], or is called without a credential.
    pub keys: Vec<ProviderKey>,
    /// How a credential makes us known to it.
    pub auth: Auth,
    /// Where its requests differ from its dialect's.
    pub request: RequestOverrides,
    /// Where it processes calls; `None`: anywhere, so it gets none that are bound.
    pub region: Option<RegionName>,
    /// Prices that its models have unless they give their own.
    #[serde(default)]
    pub default_prices: base::Since<2, DefaultPrices>,
    /// Regions whose edges get its credentials and call it themselves, in order of name.
    #[serde(default)]
    pub direct: base::Since<2, Vec<RegionName>>,
}

impl Provider {
    /// Whether it has a key of this name.
    #[must_use]
    pub fn has_key(&self, name: &Name) -> bool {
        let named = self.keys.iter().any(|key| key.name == *name);
        named || (self.keys.is_empty() && name.as_str() == DEFAULT_KEY)
    }
}

/// The name of a provider's key where only one is given, and no name for it.
pub const DEFAULT_KEY: &str = "default";

/// A key of a provider, without its credential. Its limits are of all models together, at one central node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderKey {
    /// Its name, unique in its provider; safe to log.
    pub name: Name,
    /// Its share of calls against the provider's other keys, from 1.
    pub weight: u32,
    /// Calls at once.
    pub concurrency: Option<u32>,
    /// Calls per minute, with a burst of one minute's worth.
    pub requests_per_min: Option<u32>,
    /// Input and output tokens per minute, with a burst of one minute's worth.
    pub tokens_per_min: Option<u64>,
}

/// A model server in a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// Its name, unique in its model.
    pub name: Name,
    /// The region whose edges may call it.
    pub region: RegionName,
    /// Root of its API, without `/v1` or `/v1beta`.
    pub url: String,
    /// Calls it takes at once; `None`: as many as come.
    pub concurrency: Option<u32>,
    /// Calls that one edge gives it per second, with a burst of one second's worth.
    pub requests_per_s: Option<u32>,
    /// Calls that one edge gives it per minute, with a burst of one minute's worth.
    pub requests_per_min: Option<u32>,
    /// Input and output tokens that one edge gives it per minute, with a burst of one minute's worth.
    pub tokens_per_min: Option<u64>,
    /// Whether it is called with a credential.
    #[serde(default)]
    pub authenticated: base::Since<2, bool>,
}

/// How long a call may take, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeouts {
    /// Until a connection stands.
    pub connect_ms: u32,
    /// From sending until the first byte of the answer's body.
    pub first_byte_ms: u32,
    /// Between two chunks of the answer.
    pub idle_ms: u32,
    /// For the whole call.
    pub total_ms: u32,
}

impl Default for Timeouts {
    /// 2 s, 60 s, 60 s and 10 min: a slow first token is common, a silent minute is not.
    fn default() -> Self {
        Self { connect_ms: 2_000, first_byte_ms: 60_000, idle_ms: 60_000, total_ms: 600_000 }
    }
}

/// A physical model: replicas in regions, a provider, or both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Model {
    /// What callers may ask for.
    pub name: ModelName,
    /// What its upstreams call it; `None`: as `name`.
    pub upstream_model: Option<String>,
    /// The API its upstreams speak.
    pub dialect: Dialect,
    /// What it can do.
    pub operations: Vec<Operation>,
    /// What it costs; `None` is unknown, and no strict budget pays for it.
    pub price: Option<Price>,
    /// Input and output tokens that fit together; `None` is unknown.
    pub context: Option<Tokens>,
    /// Most output tokens of a call; put on the wire when the caller gave no cap.
    pub output_cap: Option<Tokens>,
    /// The tokenizer's name and version; `None`, or one that a build does not have: bytes bound tokens.
    pub tokenizer: Option<String>,
    /// Most input tokens of one image; `None`: nothing but `context` bounds calls with images.
    pub image_tokens: Option<Tokens>,
    /// What bounds the input tokens of sound; `None`: nothing but `context` does.
    pub audio: Option<AudioBounds>,
    /// Most input tokens of one file; `None`: nothing but `context` bounds calls with files.
    pub file_tokens: Option<Tokens>,
    /// Model servers.
    pub replicas: Vec<Replica>,
    /// The provider that serves it through central.
    pub provider: Option<Name>,
    /// How long a call may take.
    pub timeouts: Timeouts,
    /// Limits of its calls at one edge, whoever calls and wherever it is served.
    pub limits: Limits,
    /// Where its requests differ from its dialect's; counts before its provider's.
    pub request: Box<RequestOverrides>,
    /// Its API, where its dialect is [`Dialect::Mapped`].
    pub mapping: Option<Arc<Mapping>>,
    /// What it takes and gives.
    pub schema: Arc<ModelSchema>,
    /// How its servers are used.
    pub serving: Arc<ServingPolicy>,
}

impl Model {
    /// What its upstreams call it.
    #[must_use]
    pub fn upstream_name(&self) -> &str {
        self.upstream_model.as_deref().unwrap_or_else(|| self.name.as_str())
    }
}

/// What bounds the input tokens of sound in a call: its length, a most for each piece, or the smaller of both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AudioBounds {
    /// Input tokens of a second of it.
    pub tokens_per_s: Option<u32>,
    /// The lowest bit rate, in 1000 bits a second, of sound that tells none, which is all but uncompressed WAV; `None`: the
    /// length of such sound is not known.
    pub least_kbps: Option<u32>,
    /// Most input tokens of one piece.
    pub most_tokens: Option<Tokens>,
}

/// A capability that several models have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelGroup {
    /// What callers may ask for.
    pub name: ModelName,
    /// Models, best first.
    pub models: Vec<ModelName>,
    /// With it, each call orders them anew.
    pub scoring: Option<Arc<GroupScoring>>,
}

/// How a route picks among its targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RouteStrategy {
    /// The first that can serve.
    Ordered,
    /// Drawn by weight, the others after it by weight.
    Weighted,
}

/// One of a route's targets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteTarget {
    /// A model or a group.
    pub model: ModelName,
    /// Its share under [`RouteStrategy::Weighted`].
    pub weight: u32,
}

/// A name that callers may ask for, and what it stands for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// What callers may ask for.
    pub name: ModelName,
    /// Other names for the same.
    pub aliases: Vec<ModelName>,
    /// How to pick.
    pub strategy: RouteStrategy,
    /// From what to pick; never empty.
    pub targets: Vec<RouteTarget>,
    /// For how many seconds an answer is kept, to be given to the same call when every target fails (RFC 5861, section 4).
    pub stale_if_error_s: Option<u32>,
    /// The model that is asked when every target fails and no answer is kept; none of the targets.
    pub last_resort: Option<ModelName>,
}

/// Any configured object. A new form of an object is a new variant at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatalogObject {
    /// A tenant.
    Tenant(Tenant),
    /// An application.
    App(App),
    /// An API key.
    Key(Key),
    /// A provider.
    Provider(Provider),
    /// A model.
    Model(Model),
    /// A group.
    Group(ModelGroup),
    /// A route.
    Route(Route),
    /// A budget.
    Budget(Budget),
}

/// Names any configured object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ObjectId {
    /// A tenant.
    Tenant(TenantName),
    /// An application.
    App(TenantName, Name),
    /// An API key.
    Key(Name),
    /// A provider.
    Provider(Name),
    /// A model.
    Model(ModelName),
    /// A group.
    Group(ModelName),
    /// A route.
    Route(ModelName),
    /// A budget, by name.
    Budget(Name),
}

impl CatalogObject {
    /// The object's name among all.
    #[must_use]
    pub fn id(&self) -> ObjectId {
        match self {
            Self::Tenant(tenant) => ObjectId::Tenant(tenant.name.clone()),
            Self::App(app) => ObjectId::App(app.tenant.clone(), app.name.clone()),
            Self::Key(key) => ObjectId::Key(key.name.clone()),
            Self::Provider(provider) => ObjectId::Provider(provider.name.clone()),
            Self::Model(model) => ObjectId::Model(model.name.clone()),
            Self::Group(group) => ObjectId::Group(group.name.clone()),
            Self::Route(route) => ObjectId::Route(route.name.clone()),
            Self::Budget(budget) => ObjectId::Budget(budget.name.clone()),
        }
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tenant(name) => write!(f, "tenant {name}"),
            Self::App(tenant, name) => write!(f, "app {tenant}/{name}"),
            Self::Key(name) => write!(f, "key {name}"),
            Self::Provider(name) => write!(f, "provider {name}"),
            Self::Model(name) => write!(f, "model {name}"),
            Self::Group(name) => write!(f, "group {name}"),
            Self::Route(name) => write!(f, "route {name}"),
            Self::Budget(name) => write!(f, "budget {name}"),
        }
    }
}

/// One object put or removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::large_enum_variant,
    reason = "objects are moved when configuration changes, and never on a call's path"
)]
pub enum Change {
    /// The object is new or replaces the one of its name.
    Put(CatalogObject),
    /// The object is gone.
    Remove(ObjectId),
}

/// The whole configuration of one epoch. Cheap to clone: clones share every part that neither changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// Its version.
    pub epoch: Epoch,
    /// Tenants.
    pub tenants: SharedMap<TenantName, Tenant>,
    /// Applications.
    pub apps: SharedMap<(TenantName, Name), App>,
    /// API keys.
    pub keys: SharedMap<Name, Key>,
    /// Providers.
    pub providers: SharedMap<Name, Provider>,
    /// Models.
    pub models: SharedMap<ModelName, Model>,
    /// Groups.
    pub groups: SharedMap<ModelName, ModelGroup>,
    /// Routes.
    pub routes: SharedMap<ModelName, Route>,
    /// Budgets, by name.
    pub budgets: SharedMap<Name, Budget>,
}

impl Catalog {
    /// Makes one change. The caller keeps the whole consistent.
    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Put(object) => self.put(object),
            Change::Remove(id) => self.remove(&id),
        }
    }

    fn put(&mut self, object: CatalogObject) {
        match object {
            CatalogObject::Tenant(tenant) => drop(self.tenants.insert(tenant.name.clone(), tenant)),
            CatalogObject::App(app) => drop(self.apps.insert((app.tenant.clone(), app.name.clone()), app)),
            CatalogObject::Key(key) => drop(self.keys.insert(key.name.clone(), key)),
            CatalogObject::Provider(provider) => drop(self.providers.insert(provider.name.clone(), provider)),
            CatalogObject::Model(model) => drop(self.models.insert(model.name.clone(), model)),
            CatalogObject::Group(group) => drop(self.groups.insert(group.name.clone(), group)),
            CatalogObject::Route(route) => drop(self.routes.insert(route.name.clone(), route)),
            CatalogObject::Budget(budget) => drop(self.budgets.insert(budget.name.clone(), budget)),
        }
    }

    fn remove(&mut self, id: &ObjectId) {
        match id {
            ObjectId::Tenant(name) => drop(self.tenants.remove(name)),
            ObjectId::App(tenant, name) => drop(self.apps.remove(&(tenant.clone(), name.clone()))),
            ObjectId::Key(name) => drop(self.keys.remove(name)),
            ObjectId::Provider(name) => drop(self.providers.remove(name)),
            ObjectId::Model(name) => drop(self.models.remove(name)),
            ObjectId::Group(name) => drop(self.groups.remove(name)),
            ObjectId::Route(name) => drop(self.routes.remove(name)),
            ObjectId::Budget(name) => drop(self.budgets.remove(name)),
        }
    }

    /// Every object, in an order in which each follows what it mentions.
    pub fn objects(&self) -> impl Iterator<Item = CatalogObject> {
        let tenants = self.tenants.values().cloned().map(CatalogObject::Tenant);
        let apps = self.apps.values().cloned().map(CatalogObject::App);
        let keys = self.keys.values().cloned().map(CatalogObject::Key);
        let providers = self.providers.values().cloned().map(CatalogObject::Provider);
        let models = self.models.values().cloned().map(CatalogObject::Model);
        let groups = self.groups.values().cloned().map(CatalogObject::Group);
        let routes = self.routes.values().cloned().map(CatalogObject::Route);
        let budgets = self.budgets.values().cloned().map(CatalogObject::Budget);
        tenants
            .chain(apps)
            .chain(keys)
            .chain(providers)
            .chain(models)
            .chain(groups)
            .chain(routes)
            .chain(budgets)
    }
}
