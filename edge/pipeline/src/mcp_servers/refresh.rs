//! Fetches the lists of each MCP server in a task of its own, so that a server that hangs delays no other. After a failure
//! the last lists stay in use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Mono};
use edge_front::snapshot::ConfigSnapshot;
use mcp::{
    ConnectedServer, Handshake, ListFetch, ListKind, Listing, SeenTools, ServerCatalog, ServerConnection,
    ServerError, ServerName, ToolApproval, ToolDigest,
};
use runtime::AbortOnDrop;
use wire::catalog::Model;
use wire::catalog::policy::mcp::{McpApproval, McpServer};
use wire::credentials::CredentialSet;

use super::link::{LinkError, ServerLink};
use super::{FetchReport, McpServers, ServerState};

/// The shortest pause between two fetches, however often a server announces a change.
const MIN_PAUSE: Duration = Duration::from_millis(250);

/// The pause after a failure.
const RETRY_PAUSE: Backoff = Backoff { first: MIN_PAUSE, cap: Duration::from_secs(8) };

/// For this long after an edge gets its first servers, requests wait for their lists. A client would keep an incomplete
/// list for its whole session.
const STARTUP_WAIT: Duration = Duration::from_secs(5);

/// The time for a survey, which is a fetch of the tools as a client with every capability.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(3);

/// The longest time between two surveys. One also follows each change of the tools.
const SURVEY_INTERVAL: Duration = Duration::from_secs(3_600);

/// The fetching tasks, each with the model that it was last told of. Dropping this ends them.
#[derive(Debug, Default)]
pub struct CatalogRefreshers(BTreeMap<ServerName, (Model, AbortOnDrop<()>)>);

impl CatalogRefreshers {
    /// Applies a configuration whose upstreams are installed already.
    pub fn install(&mut self, mcp: &Arc<McpServers>, snapshot: &ConfigSnapshot, credentials: &CredentialSet) {
        mcp.set_secrets(credentials.mcp_secrets());
        let servers = snapshot.all_routes().mcp_servers();
        let servers: BTreeMap<ServerName, _> = servers
            .filter_map(|routes| Some((routes.server().model.name.as_str().parse().ok()?, routes)))
            .collect();
        if self.0.is_empty() && !servers.is_empty() {
            *mcp.startup_deadline.lock() = Some(mcp.node.host.now() + STARTUP_WAIT);
        }
        mcp.update(|catalogs| {
            catalogs.retain(|name, _catalog| servers.contains_key(name));
            for (name, routes) in &servers {
                let catalog =
                    catalogs.entry(name.clone()).or_insert_with(|| ServerCatalog::new(ToolApproval::Any));
                catalog.approval = approval(routes.settings());
                catalog.is_personal = routes.settings().forward.is_some();
                catalog.keeps_stateless = routes.settings().keep_stateless;
            }
        });
        let mut before = std::mem::take(&mut self.0);
        for (name, routes) in servers {
            let model = &routes.server().model;
            let task = match before.remove(&name) {
                Some((known, task)) => {
                    if known != *model || !mcp.is_up(&name) {
                        mcp.request_refresh(&name);
                    }
                    task
                }
                None => CatalogRefresher::start(mcp, &name),
            };
            self.0.insert(name, (model.clone(), task));
        }
        for (removed, _task) in before {
            mcp.states.lock().remove(&removed);
            mcp.node.metrics.mcp.remove_server(removed.as_str());
        }
    }
}

fn approval(settings: &McpServer) -> ToolApproval {
    let digests = settings.approved_digests().map(|(tool, digest)| (tool.clone(), ToolDigest(*digest)));
    match settings.approval {
        McpApproval::Pinned => ToolApproval::Pinned(Arc::new(digests.collect())),
        McpApproval::Any => ToolApproval::Any,
    }
}

/// The task of one server.
struct CatalogRefresher {
    link: ServerLink,
    state: Arc<ServerState>,
    /// The gateway's own session, which is kept between fetches.
    session: Option<ConnectedServer>,
    /// The fingerprint of the last list of tools.
    tools: Option<u64>,
    next_survey: Mono,
}

impl CatalogRefresher {
    fn start(mcp: &Arc<McpServers>, server: &ServerName) -> AbortOnDrop<()> {
        let state = Arc::<ServerState>::default();
        mcp.states.lock().insert(server.clone(), Arc::clone(&state));
        let refresher = Self {
            link: ServerLink::of_mesh(mcp, server),
            state,
            session: None,
            tools: None,
            next_survey: Mono::ZERO,
        };
        mcp.node.host.spawn("mcp-lists", refresher.run()).abort_on_drop()
    }

    async fn run(mut self) {
        let host = self.link.mcp.node.host.clone();
        let mut retry_pause = MIN_PAUSE;
        loop {
            let started = host.now();
            self.link = ServerLink::of_mesh(&self.link.mcp, &self.link.server);
            let fetched = match self.fetch().await {
                // The server talks only to users, so their requests find its revision and its lists.
                Err(LinkError::Protocol(ServerError::Status(401 | 403)))
                    if self.link.sender.caller.is_some() =>
                {
                    self.update(|catalog| {
                        catalog.connected = None;
                        catalog.clear_listings();
                    });
                    Ok(None)
                }
                other => other,
            };
            if fetched.is_ok() {
                let _done_or_late = host.timeout(SURVEY_TIMEOUT, Box::pin(self.survey())).await;
            }
            let pause = if fetched.is_ok() { self.interval() } else { retry_pause.min(self.interval()) };
            retry_pause = if fetched.is_ok() { MIN_PAUSE } else { RETRY_PAUSE.after(retry_pause) };
            self.report(started, fetched);
            for (user, idle) in self.state.sessions.take_idle(host.now()) {
                self.link.release(user, &idle).await;
            }
            host.sleep(MIN_PAUSE).await;
            let _asked_or_due =
                host.timeout(pause.saturating_sub(MIN_PAUSE), self.state.refresh.notified()).await;
        }
    }

    fn interval(&self) -> Duration {
        let snapshot = self.link.mcp.node.snapshots.load();
        let routes = snapshot.all_routes().mcp_server(self.link.server.as_str());
        routes.map_or(RETRY_PAUSE.cap, |routes| Duration::from_secs(routes.settings().refresh_s.into()))
    }

    /// Returns the error of a list after the first, which leaves the server usable.
    async fn fetch(&mut self) -> Result<Option<String>, LinkError> {
        if let Some(session) = self.session.take() {
            match self.fetch_lists(session).await {
                Err(LinkError::Protocol(_) | LinkError::Transport(_)) => {}
                other => return other,
            }
        }
        let known = self.link.mcp.catalogs().get(&self.link.server).and_then(|one| one.connected.clone());
        let was_stateless = known.is_some_and(|known| known.connection.version.is_stateless());
        let connected = self.link.handshake(Handshake::discover()).await?;
        let fetched = self.fetch_lists(connected).await;
        // The discovery may have failed by accident, so the next fetch repeats it.
        if let Some(session) = self.session.take_if(|_session| was_stateless) {
            self.link.close(&session.connection);
        }
        fetched
    }

    async fn fetch_lists(&mut self, connected: ConnectedServer) -> Result<Option<String>, LinkError> {
        self.update(|catalog| catalog.connected = Some(connected.clone()));
        let catalog = self.link.mcp.catalogs().get(&self.link.server).cloned();
        let kinds: Vec<_> = catalog.iter().flat_map(ServerCatalog::offered_lists).collect();
        let mut problem = None;
        for (at, kind) in kinds.into_iter().enumerate() {
            match self.fetch_list(kind, &connected.connection).await {
                Ok(()) => {}
                Err(error) if at == 0 => {
                    self.link.close(&connected.connection);
                    return Err(error);
                }
                Err(error) => problem = Some(format!("{}: {error}", kind.method())),
            }
        }
        self.session = connected.connection.session_id.is_some().then_some(connected);
        Ok(problem)
    }

    async fn fetch_list(&self, kind: ListKind, connection: &ServerConnection) -> Result<(), LinkError> {
        let step = ListFetch::start(kind, connection.clone(), self.link.mcp.node.rng.next_u128());
        let listing = self.link.list(step).await?;
        self.update(|catalog| catalog.set_listing(listing.clone()));
        Ok(())
    }

    /// Finds the tools that need a client's capability, so that they can be approved before a client asks. A server may
    /// wait in vain for such a client's answers, so this has a session of its own and its failure is not reported.
    async fn survey(&mut self) -> Option<()> {
        let link = &self.link;
        let node = &self.link.mcp.node;
        self.state.seen.lock().expire(node.host.wall());
        let catalog = link.mcp.catalogs().get(&link.server)?.clone();
        let tools = catalog.listing(ListKind::Tools).map(Listing::fingerprint)?;
        if self.tools.replace(tools) != Some(tools) {
            *self.state.seen.lock() = SeenTools::default();
            self.next_survey = Mono::ZERO;
        }
        if catalog.approval == ToolApproval::Any || node.host.now() < self.next_survey {
            return None;
        }
        self.next_survey = node.host.now() + SURVEY_INTERVAL;
        let mut connection = catalog.connected.as_ref()?.connection.clone();
        if connection.session_id.is_some() {
            connection = link.handshake(Handshake::survey()).await.ok()?.connection;
        }
        let listing = link
            .list_once(ListFetch::survey(connection.clone(), node.rng.next_u128()), connection)
            .await
            .ok()?;
        self.state.seen.lock().add_tools(&catalog, &listing, node.host.wall());
        Some(())
    }

    fn update(&self, change: impl Fn(&mut ServerCatalog)) {
        self.link.mcp.update(|catalogs| catalogs.get_mut(&self.link.server).into_iter().for_each(&change));
    }

    fn report(&self, started: Mono, fetched: Result<Option<String>, LinkError>) {
        let ServerLink { mcp, server, .. } = &self.link;
        let (before, is_up) = (self.state.last_fetch.borrow().clone(), fetched.is_ok());
        let error = fetched.unwrap_or_else(|error| Some(error.to_string()));
        if let Some(error) = error.as_ref().filter(|_| before.error.is_none()) {
            tracing::warn!(%server, error, "cannot fetch the lists of an MCP server");
        }
        let pending = mcp.catalogs().get(server).map_or(0, |catalog| {
            let further = self.state.seen.lock().beyond(catalog);
            catalog.pending_tools().count()
                + further
                    .iter()
                    .filter(|(name, digest, _definition)| !catalog.is_approved(name, *digest))
                    .count()
        });
        mcp.node.metrics.mcp.set_server(server.as_str(), is_up, pending);
        let succeeded_at = is_up.then(|| mcp.node.host.wall()).or(before.succeeded_at);
        self.state.last_fetch.send_replace(FetchReport {
            started: Some(started),
            is_up,
            error,
            succeeded_at,
        });
        if mcp.is_warm() {
            *mcp.startup_deadline.lock() = None;
        }
    }
}
