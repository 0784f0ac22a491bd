//! The settings of tenants and apps, and the `limits` that they share with keys and models.

use std::sync::Arc;

use base::{Priority, TenantName};
use settings::scalar::{FLAG, MODEL_NAME, NAME, Scalar, TENANT_NAME, U32, U64, either};
use settings::shape::Shape::{List, OneOf};
use settings::shape::TEXT;
use settings::{SettingValue, text, word};
use wire::catalog::policy::{
    CallerPolicy, CertificateTrust, ContentLog, ProviderTool, ScenarioModels, TenantPolicy,
};
use wire::catalog::storage::TenantStorage;
use wire::catalog::{App, Catalog, Limits, PersonalKeys, Tenant, TenantSteering};
use wire::idempotency::IdempotencyFallback;
use wire::limits::LimitScope;

use super::{access, callers, certificates, content_log, personal, prompts, serving, storage, substitutes};

/// One day.
const DEFAULT_MAX_STALE_S: u32 = 86_400;

/// Fields whose absence means "unlimited".
pub(super) const LIMIT_FIELDS: [&str; 6] =
    ["requests_per_s", "concurrency", "streams", "requests_per_min", "tokens_per_min", "tokens_per_day"];

pub(super) const PRIORITY: Scalar<Priority> = choice!(Priority, "a priority", either);
pub(super) const LIMIT_SCOPE: Scalar<LimitScope> = choice!(LimitScope, "a scope", either);
const PROVIDER_TOOL: Scalar<ProviderTool> = choice!(ProviderTool, "a kind of tool", either);
const FALLBACK: Scalar<IdempotencyFallback> =
    Scalar { shape: OneOf(&["refuse", "local"]), parse: fallback, export: |one| one.as_str().into() };

section! {
    pub(super) fn tenant(fields) -> Tenant;
    [export_first: name limits max_stale_s weight priority idempotency_fallback models client_certificates
        max_objects prompts content_log allow_shadow store_responses provider_ids residency callers second_worth
        score overrides allowed_ips guardrails mcp environment labels]
    /// Unique in the mesh. `_mesh` is reserved.
    name: required(TEXT.parsed_by(unreserved));
    { fields.reject_blank(&["limits"]); }
    /// Rate and concurrency limits for all its requests.
    limits: nested_or_default(Limits, limits);
    /// How long an edge that cannot reach central serves the tenant from its last configuration, across restarts too.
    /// After a restart, the edge measures this by its wall clock. Range: 60 to 86400.
    max_stale_s: or_shown(U32, DEFAULT_MAX_STALE_S);
    /// Share of capacity, relative to other tenants, when requests queue. Range: 1 to 1000.
    weight: or_shown(U32, 1);
    /// Highest queue priority of its requests. The header `x-portolan-priority: batch` lowers a request's priority.
    priority: or_shown(PRIORITY, Priority::Interactive);
    /// While central is unavailable, requests with an `Idempotency-Key` are refused, or deduplicated by each edge
    /// alone.
    idempotency_fallback: or_shown(FALLBACK, IdempotencyFallback::Refuse);
    steering: flatten(TenantSteering, serving::steering(fields));
    storage: flatten(TenantStorage, storage::read(fields));
    policy: flatten(TenantPolicy, tenant_policy(fields));
}

section! {
    fn tenant_policy(fields) -> TenantPolicy;
    caller: flatten(CallerPolicy, callers::read(fields));
    /// Replacements for models, groups and routes that fail, are limited or are out of budget. Range: 0 to 1024.
    substitutes: custom(List(&substitutes::SHAPE), substitutes::substitutes(fields), |all| substitutes::to_json(all));
    scenarios: flatten(ScenarioModels, substitutes::scenarios(fields));
    /// Whether the tenant consents to copies of its requests as shadow traffic.
    allows_shadow "allow_shadow": or(FLAG, false);
    /// The only names and patterns that it sees and may request. Default: all.
    models: allow_list(MODEL_NAME, access::MAX_MODELS);
    /// Lets its keys authenticate by client certificate.
    certificates "client_certificates": nested(CertificateTrust, certificates::trust);
    /// The quota of apps, keys, budgets and role bindings up to which its own admins may add objects. Default: `10000`.
    max_objects: optional(U32);
    /// System prompts to add, as `NAME` or `NAME@VERSION`.
    prompts: distinct(prompts::REFERENCE, prompts::MAX_LISTED);
    /// Logs its redacted prompts and completions. Default: off.
    content_log: nested(ContentLog, content_log::read);
    { fields.reject_blank(&["provider_tools", "retain_prompts"]); }
    /// The tools that providers may run for it against other servers. Default: none under a data residency, only `web`
    /// with an `mcp` list, and otherwise both.
    provider_tools: custom(List(&PROVIDER_TOOL.shape), fields.list("provider_tools", PROVIDER_TOOL.parse), |tools| tools);
    /// Whether nodes may keep its prompts, and results about them, in memory to speed up later turns. Default: results are
    /// kept, and prompts unless `store_responses` is `false`.
    retain_prompts: optional(FLAG);
    cache_generation: computed(Some(0));
    generation: computed(Some(0));
}

/// The tenant that `{name: NAME}` defines.
pub(super) fn default_tenant(name: TenantName) -> Tenant {
    Tenant {
        name,
        limits: Limits::default(),
        max_stale_s: DEFAULT_MAX_STALE_S,
        weight: 1,
        priority: Priority::Interactive,
        idempotency_fallback: IdempotencyFallback::Refuse,
        steering: Arc::default(),
        storage: Default::default(),
        policy: Default::default(),
    }
}

fn unreserved(value: &SettingValue) -> Result<TenantName, String> {
    match word(value)? {
        name if name == TenantName::mesh() => {
            Err(format!("{name:?} is reserved for receipts that no tenant pays; choose another name"))
        }
        name => Ok(name),
    }
}

section! {
    pub(super) fn app(fields, current: &Catalog) -> App;
    [export_first: tenant name limits overrides allowed_ips guardrails mcp environment labels]
    /// The tenant that owns the application.
    tenant: required(TENANT_NAME);
    /// Unique in the tenant.
    name: required(NAME);
    { fields.reject_blank(&["limits"]); }
    /// Rate and concurrency limits for all its keys together.
    limits: nested_or_default(Limits, limits);
    policy: flatten(Option<Arc<CallerPolicy>>, callers::read_optional(fields));
    { let known = tenant.as_ref().and_then(|tenant| current.personal_keys(tenant)).map(Arc::as_ref); }
    /// Lets people sign in and mint their own keys. Only for the app named `personal-keys`.
    personal_keys: nested(PersonalKeys, |fields| personal::terms(fields, known).map(Arc::new));
    generation: computed(Some(0));
}

fn fallback(value: &SettingValue) -> Result<IdempotencyFallback, String> {
    match text(value)?.as_str() {
        "refuse" => Ok(IdempotencyFallback::Refuse),
        "local" => Ok(IdempotencyFallback::Local),
        other => Err(format!("{other:?} is not a fallback; expected refuse or local")),
    }
}

section! {
    pub(super) fn limits(fields) -> Limits as "limits";
    { fields.reject_blank(&LIMIT_FIELDS); }
    /// Requests per second. Default: unlimited.
    requests_per_s: optional(U32);
    /// Requests in progress, streams included. Default: unlimited.
    concurrency: optional(U32);
    /// Streaming requests in progress. Default: unlimited.
    streams: optional(U32);
    /// Requests per minute. Default: unlimited.
    requests_per_min: optional(U32);
    /// Input and output tokens per minute. Default: unlimited.
    tokens_per_min: optional(U64);
    /// Input and output tokens per 24 hours. Default: unlimited.
    tokens_per_day: optional(U64);
    /// The nodes whose requests count together. Default: `region`.
    scope: optional(LIMIT_SCOPE);
}
