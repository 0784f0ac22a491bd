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
mod content_log;
mod credit;
mod currency;
mod edit;
mod epoch_limit;
mod fan_out;
mod guardrail_test;
mod guardrails;
mod http;
mod identities;
mod inspect;
mod keys;
mod limit_default;
mod live;
mod mcp;
mod members;
mod objects;
mod playground;
mod presets;
mod propose;
mod reads;
mod refusals;
mod regions;
mod registration;
mod requests;
mod revocations;
mod rollback;
mod rollouts;
mod route_explain;
mod secrets;
mod staging;
mod storage;
mod tokens;
mod usage;
mod verification;
mod webhooks;

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::middleware::from_fn_with_state;
use runtime::Host;

use crate::allowed_hosts::AllowedHosts;
use crate::audit::AuditLog;
use crate::consensus::Consensus;
use crate::live::LiveView;
use crate::metrics::NodeMetrics;
use crate::regions::RegionScheduler;
use crate::seal::SealKeys;
use crate::status::StatusCollector;
use crate::usage::UsageService;
use crate::vault::VaultClient;
use auth::actor::Actor;
pub(crate) use auth::bearer::BearerState;
pub(crate) use console::{ConsoleState, serve as serve_console};
pub(crate) use fan_out::MAX_FAN_OUTS;
use http::error::AdminError;
use http::json::parse_json;
pub(crate) use http::listener::serve;
pub use http::openapi::openapi;
pub(crate) use http::rate_limit::RateLimiter;
use http::routes::Routes;
pub(crate) use requests::HistogramCache;

/// Maximum size of a request with configuration files, in bytes. `portolan config show` prints about 140 bytes per key or
/// budget.
const MAX_FILES_BODY_BYTES: usize = 256 * 1024 * 1024;

/// Maximum size of any other request, in bytes.
const MAX_BODY_BYTES: usize = 16 * 1024 * 1024;

/// State shared by the admin handlers.
#[derive(Debug)]
pub(crate) struct AdminState {
    pub(crate) host: Host,
    pub(crate) consensus: Consensus,
    pub(crate) audit: Arc<AuditLog>,
    pub(crate) overview: StatusCollector,
    pub(crate) keys: Option<Arc<SealKeys>>,
    pub(crate) vault: Option<Arc<VaultClient>>,
    pub(crate) allowed_hosts: Arc<AllowedHosts>,
    pub(crate) metrics: Arc<NodeMetrics>,
    pub(crate) usage: UsageService,
    pub(crate) webhooks: Arc<crate::webhooks::Webhooks>,
    pub(crate) regions: Arc<RegionScheduler>,
    pub(crate) live: Arc<LiveView>,
    /// Held while large files are parsed, which takes about thirty times their size in memory, and during
    /// `delete` and `set`.
    pub(crate) large_files: tokio::sync::Mutex<()>,
    /// Held while a backup is sent, which keeps the encoded state in memory.
    pub(crate) backup_turn: Arc<tokio::sync::Mutex<()>>,
    /// One permit for each request that queries other nodes.
    pub(crate) fan_outs: tokio::sync::Semaphore,
    pub(crate) histograms: HistogramCache,
    pub(crate) rate_limiter: RateLimiter,
    pub(crate) bearers: BearerState,
    pub(crate) console: ConsoleState,
    /// The node's data directory.
    pub(crate) data: std::path::PathBuf,
}

type SharedState = axum::extract::State<Arc<AdminState>>;
type ActorExtension = axum::Extension<Actor>;
type ApiResult<T> = Result<axum::Json<T>, AdminError>;

/// Every route of the API.
fn route_table() -> Routes {
    let mut routes = Routes::default();
    reads::routes(&mut routes);
    catalog::routes(&mut routes);
    edit::routes(&mut routes);
    revocations::routes(&mut routes);
    verification::routes(&mut routes);
    members::routes(&mut routes);
    backup::routes(&mut routes);
    credit::routes(&mut routes);
    refusals::routes(&mut routes);
    route_explain::routes(&mut routes);
    regions::routes(&mut routes);
    objects::routes(&mut routes);
    access::routes(&mut routes);
    auth::bearer::routes(&mut routes);
    console::routes(&mut routes);
    playground::routes(&mut routes);
    tokens::routes(&mut routes);
    usage::routes(&mut routes);
    currency::routes(&mut routes);
    storage::routes(&mut routes);
    webhooks::routes(&mut routes);
    identities::routes(&mut routes);
    inspect::routes(&mut routes);
    presets::routes(&mut routes);
    keys::routes(&mut routes);
    budgets::routes(&mut routes);
    rollouts::routes(&mut routes);
    registration::routes(&mut routes);
    requests::routes(&mut routes);
    captures::routes(&mut routes);
    cache::routes(&mut routes);
    limit_default::routes(&mut routes);
    guardrails::routes(&mut routes);
    guardrail_test::routes(&mut routes);
    content_log::routes(&mut routes);
    mcp::routes(&mut routes);
    audit::routes(&mut routes);
    live::routes(&mut routes);
    http::openapi::routes(&mut routes);
    routes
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
