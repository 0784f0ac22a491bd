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
use std::time::Duration;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::middleware::from_fn_with_state;
use central_consensus::{Consensus, ProposeError};
use central_core::access::{Permission, Reach, visible_change_counts};
use central_core::{CatalogChange, Command, CommandReply, StagedChange};
use central_monitor::live::LiveView;
use central_monitor::status::StatusCollector;
use central_oidc::allowed_hosts::AllowedHosts;
use central_services::audit::AuditLog;
use central_services::metrics::NodeMetrics;
use central_services::regions::RegionScheduler;
use central_services::seal::SealKeys;
use central_services::usage::UsageService;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use runtime::Host;
use wire::catalog::{Catalog, take_part};

use crate::integrations::Integrations;
use auth::actor::Actor;
pub use auth::bearer::BearerState;
pub use console::{ConsoleState, serve as serve_console};
pub use fan_out::MAX_FAN_OUTS;
use http::error::AdminError;
use http::json::{Json, parse_json};
pub use http::listener::serve;
pub use http::openapi::openapi;
pub use http::rate_limit::RateLimiter;
use http::routes::RouteTable;
pub use requests::{HistogramCache, LiveSearches};

/// Four times the rate at which one caller must be able to mint keys.
pub const DEFAULT_ADMIN_REQUESTS_PER_S: u32 = 2_000;

/// Maximum size of a request with configuration files, in bytes. `portolan config show` prints about 140 bytes per key or
/// budget.
const MAX_FILES_BODY_BYTES: usize = 256 * 1024 * 1024;

/// Maximum size of any other request, in bytes.
const MAX_BODY_BYTES: usize = 16 * 1024 * 1024;

/// Maximum number of a tenant's epochs within [`EPOCH_WINDOW`]. It is below the number of retained epochs.
const MAX_EPOCHS: usize = 48;

const EPOCH_WINDOW: Duration = Duration::from_secs(900);

/// Size of a large change's part in bytes, as the decoder counts them. About half of that is transmitted.
const PART_BYTES: usize = 512 * 1024;

/// Maximum number of uncommitted parts.
const MAX_PARTS_IN_FLIGHT: usize = 3;

/// State shared by the admin handlers.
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
    /// Held while large files are parsed, which takes about thirty times their size in memory, and during
    /// `delete` and `set`.
    pub large_files: tokio::sync::Mutex<()>,
    /// Held while a backup is sent, which keeps the encoded state in memory.
    pub backup_turn: Arc<tokio::sync::Mutex<()>>,
    /// One permit for each request that queries other nodes.
    pub fan_outs: tokio::sync::Semaphore,
    pub histograms: HistogramCache,
    pub live_searches: LiveSearches,
    pub rate_limiter: RateLimiter,
    pub bearers: BearerState,
    pub console: ConsoleState,
    /// The node's data directory.
    pub data: std::path::PathBuf,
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
    /// Refuses a further epoch to a caller who may change only tenants that have reached the limit together. Each epoch
    /// makes other callers' plans outdated. The count is taken from the history of epochs, so all nodes and callers share it.
    async fn check_epoch_rate(&self, by: &Actor, current: &Arc<Catalog>) -> Result<(), AdminError> {
        let reach = by.grants_in(current).reach(Permission::ChangeConfig);
        if reach == Reach::Mesh {
            return Ok(());
        }
        let (history, newest) =
            self.consensus.read(|state| (state.history().clone(), state.shared_catalog()));
        let now = self.consensus.wall();
        let author = by.name.clone();
        let counting = self.compute(move || {
            let recent: Vec<_> =
                history.records().filter(|record| now.since(record.at) < EPOCH_WINDOW).collect();
            if recent.len() < MAX_EPOCHS {
                return None;
            }
            let own = visible_change_counts(&reach, &history, &newest);
            let mut counted =
                recent.iter().rev().filter(|record| record.by == author || own.contains_key(&record.epoch));
            counted.nth(MAX_EPOCHS - 1).map(|oldest| EPOCH_WINDOW.saturating_sub(now.since(oldest.at)))
        });
        let Some(wait) = counting.await? else { return Ok(()) };
        let seconds = u32::try_from(wait.as_millis().div_ceil(1_000)).unwrap_or(u32::MAX);
        let message = format!(
            "nothing was changed: a tenant may have {MAX_EPOCHS} epochs in {} minutes; retry in {seconds} s, and put \
             several changes into one `apply`",
            EPOCH_WINDOW.as_secs() / 60
        );
        Err(AdminError::rate_limited(message).with_retry_after(seconds))
    }

    /// Proposes a command. A large configuration change is split into parts, so that grants can commit
    /// between them and no entry outlasts a replication timeout.
    fn propose_change(&self, command: Command) -> BoxFuture<'_, Result<CommandReply, ProposeError>> {
        Box::pin(async move {
            if let Command::ChangeCatalog(change) = command {
                return self.propose_in_parts(change).await;
            }
            self.consensus.propose(command).await
        })
    }

    async fn propose_in_parts(&self, mut change: CatalogChange) -> Result<CommandReply, ProposeError> {
        let mut remaining = std::mem::take(&mut change.changes).into_iter();
        let mut part = take_part(&mut remaining, PART_BYTES);
        if remaining.as_slice().is_empty() {
            return self
                .consensus
                .propose(Command::ChangeCatalog(CatalogChange { changes: part, ..change }))
                .await;
        }
        let upload = self.host.random_u64();
        let base = change.base;
        let mut proposed = FuturesOrdered::new();
        let mut parts = 0;
        loop {
            while !part.is_empty() && proposed.len() < MAX_PARTS_IN_FLIGHT {
                let changes = Arc::new(std::mem::replace(&mut part, take_part(&mut remaining, PART_BYTES)));
                let staged = StagedChange::Part { upload, base, index: parts, changes };
                proposed.push_back(self.consensus.propose(Command::Staged(staged)));
                parts += 1;
            }
            match proposed.next().await {
                Some(Ok(CommandReply::Done)) => {}
                Some(refused) => return refused,
                None => break,
            }
        }
        drop(remaining);
        self.consensus.propose(Command::Staged(StagedChange::Commit { upload, parts, change })).await
    }
}
