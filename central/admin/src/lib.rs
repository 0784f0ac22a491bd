//! The admin API server: JSON over HTTPS, authenticated by an operator's certificate (mTLS) or a bearer token.
//!
//! Any node serves it. The receiving node proposes a change to the log together with its origin, for the audit log, and
//! logs one line (target `audit`) with the operator, the action and the outcome.
//! Reads of configuration and budgets include every acknowledged write. The
//! status shows this node's own view, even without a quorum. This module holds no state.

mod access;
mod audit;
mod auth;
mod backup;
mod budgets;
mod cache;
mod captures;
mod catalog;
mod console;
pub mod console_server;
mod content_log;
mod credit;
mod currency;
mod dns;
mod edit;
mod erasure;
mod evacuation;
mod fan_out;
mod guardrail_test;
mod guardrails;
mod http;
pub mod http_server;
mod identities;
mod inspect;
pub mod integrations;
mod keys;
mod limit_default;
pub mod listener_certificate;
mod live;
pub mod machine_removal;
mod mcp;
mod members;
mod objects;
mod operators;
mod people;
mod playground;
mod presets;
mod propose;
mod reads;
mod recovery;
mod refusals;
mod regions;
mod registration;
mod removal;
mod requests;
mod revocations;
mod rollback;
mod rollouts;
mod route_explain;
mod secrets;
mod sources;
mod storage;
mod tokens;
mod usage;
mod verification;
mod webhooks;

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::middleware::from_fn_with_state;
use central_consensus::Consensus;
use central_monitor::live::LiveView;
use central_monitor::status::StatusCollector;
use central_oidc::allowed_hosts::AllowedHosts;
use central_services::audit::AuditLog;
use central_services::metrics::NodeMetrics;
use central_services::regions::RegionScheduler;
use central_services::seal::SealKeys;
use central_services::usage::UsageService;
use runtime::Host;

use crate::integrations::Integrations;
use auth::actor::Actor;
pub use auth::bearer::BearerAuth;
pub use backup::BackupSender;
pub use console::{ConsoleState, serve as serve_console};
pub use fan_out::NodeQueries;
use http::error::AdminError;
use http::json::{Json, parse_json};
pub use http::listener::serve;
pub use http::openapi::openapi;
pub use http::rate_limit::RateLimiter;
use http::routes::RouteTable;
pub use propose::ConfigChanges;
pub use requests::{HistogramCache, LiveSearches};

/// Four times the rate at which one caller must be able to mint keys.
pub const DEFAULT_ADMIN_REQUESTS_PER_S: u32 = 2_000;

/// Maximum size of a request with configuration files, in bytes. `portolan config show` prints about 140 bytes per key or
/// budget.
const MAX_FILES_BODY_BYTES: usize = 256 * 1024 * 1024;

/// Maximum size of any other request, in bytes.
const MAX_BODY_BYTES: usize = 16 * 1024 * 1024;

/// The services that the admin handlers use. A job with state of its own has its own type.
#[derive(Debug)]
pub struct AdminState {
    pub host: Host,
    pub consensus: Consensus,
    pub audit: Arc<AuditLog>,
    pub overview: StatusCollector,
    pub keys: Option<Arc<SealKeys>>,
    pub integrations: Arc<Integrations>,
    pub allowed_hosts: Arc<AllowedHosts>,
    pub metrics: Arc<NodeMetrics>,
    pub usage: UsageService,
    pub webhooks: Arc<central_monitor::webhooks::Webhooks>,
    pub regions: Arc<RegionScheduler>,
    pub live: Arc<LiveView>,
    pub problems: Arc<central_monitor::problems::ProblemList>,
    pub changes: ConfigChanges,
    pub backups: BackupSender,
    pub queries: NodeQueries,
    pub histograms: HistogramCache,
    pub live_searches: LiveSearches,
    pub rate_limiter: RateLimiter,
    pub bearers: BearerAuth,
    pub console: ConsoleState,
}

type SharedState = axum::extract::State<Arc<AdminState>>;
type ActorExtension = axum::Extension<Actor>;
type ApiResult<T> = Result<Json<T>, AdminError>;

/// Every route of the API.
fn route_table() -> RouteTable {
    let mut table = RouteTable::default();
    reads::routes(&mut table);
    catalog::routes(&mut table);
    edit::routes(&mut table);
    revocations::routes(&mut table);
    verification::routes(&mut table);
    members::routes(&mut table);
    backup::routes(&mut table);
    removal::routes(&mut table);
    sources::routes(&mut table);
    recovery::routes(&mut table);
    credit::routes(&mut table);
    refusals::routes(&mut table);
    route_explain::routes(&mut table);
    regions::routes(&mut table);
    objects::routes(&mut table);
    access::routes(&mut table);
    auth::bearer::routes(&mut table);
    console::routes(&mut table);
    operators::routes(&mut table);
    playground::routes(&mut table);
    tokens::routes(&mut table);
    usage::routes(&mut table);
    currency::routes(&mut table);
    storage::routes(&mut table);
    webhooks::routes(&mut table);
    identities::routes(&mut table);
    inspect::routes(&mut table);
    presets::routes(&mut table);
    keys::routes(&mut table);
    people::routes(&mut table);
    budgets::routes(&mut table);
    rollouts::routes(&mut table);
    registration::routes(&mut table);
    requests::routes(&mut table);
    captures::routes(&mut table);
    cache::routes(&mut table);
    dns::routes(&mut table);
    limit_default::routes(&mut table);
    guardrails::routes(&mut table);
    guardrail_test::routes(&mut table);
    content_log::routes(&mut table);
    erasure::routes(&mut table);
    mcp::routes(&mut table);
    audit::routes(&mut table);
    live::routes(&mut table);
    http::openapi::routes(&mut table);
    table
}

fn router(admin: Arc<AdminState>) -> Router {
    route_table()
        .into_router()
        .fallback(http::error::no_such_path)
        .method_not_allowed_fallback(http::error::no_such_method)
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .layer(from_fn_with_state(Arc::clone(&admin), http::rate_limit::enforce))
        .layer(from_fn_with_state(Arc::clone(&admin), audit::record_request))
        .with_state(admin)
}

impl AdminState {
    /// Runs work whose duration grows with the configuration on the compute pool.
    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, AdminError> {
        compute(&self.host, work).await
    }
}

async fn compute<T: Send + 'static>(
    host: &Host,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, AdminError> {
    host.compute(work).await.map_err(|_gone| AdminError::internal("the request's work was interrupted"))
}
