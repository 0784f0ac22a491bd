//! An edge's knowledge of the MCP servers. After the edge's start, requests read it without waiting.
//!
//! [`refresh`] fetches each server's lists in the background, and [`status`] reports them. [`shared_sessions`] keeps
//! sessions for clients that have none. [`link`] sends the messages that are not billed.

pub mod link;
pub mod refresh;
pub(crate) mod shared_sessions;
pub mod status;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use base::{Mono, WallMs};
use edge_call::dispatch::Dispatcher;
use edge_route::context::NodeContext;
use egress::MemoryBudget;
use mcp::{SeenTools, ServerCatalog, ServerName, SessionKeys};
use runtime::Lock;
use tokio::sync::{Notify, watch};

use shared_sessions::SharedSessions;

/// Maximum number of event streams of sessions that an edge has open at servers.
const MAX_LISTENING: usize = 1_024;

/// Maximum number of notifications, responses and ends of sessions on their way to servers.
const MAX_BACKGROUND_MESSAGES: usize = 4_096;

/// The longest wait of a request for the keys of session ids.
const KEY_WAIT: Duration = Duration::from_secs(3);

pub type Catalogs = BTreeMap<ServerName, ServerCatalog>;

/// The state of the MCP gateway.
#[derive(Debug)]
pub struct McpServers {
    pub node: Arc<NodeContext>,
    pub dispatcher: Arc<Dispatcher>,
    catalogs: ArcSwap<Catalogs>,
    pub states: Lock<BTreeMap<ServerName, Arc<ServerState>>>,
    /// The time until which requests wait for lists that the edge has never had.
    pub(crate) startup_deadline: Lock<Option<Mono>>,
    session_keys: ArcSwap<SessionKeys>,
    keys_received: Notify,
    /// Counts open event streams, with a share for each tenant.
    pub listening: MemoryBudget,
    /// Counts messages that no client waits for, with a share for each tenant.
    pub background: MemoryBudget,
}

/// The state of one server apart from its catalog.
#[derive(Debug, Default)]
pub struct ServerState {
    /// Asks for an early fetch.
    pub refresh: Notify,
    pub(crate) last_fetch: watch::Sender<FetchReport>,
    pub(crate) sessions: SharedSessions,
    pub seen: Lock<SeenTools>,
}

/// The result of the last fetch of a server's lists.
#[derive(Clone, Debug, Default)]
pub(crate) struct FetchReport {
    /// `None` until the first fetch has ended.
    pub(crate) started: Option<Mono>,
    /// Whether the handshake and the first list succeeded.
    pub(crate) is_up: bool,
    pub(crate) error: Option<String>,
    /// The end of the last fetch that found the server up.
    pub(crate) succeeded_at: Option<WallMs>,
}

impl FetchReport {
    /// Whether a fetch has ended, and failed.
    pub(crate) const fn is_down(&self) -> bool {
        self.started.is_some() && !self.is_up
    }
}

impl McpServers {
    pub fn new(node: &Arc<NodeContext>, dispatcher: &Arc<Dispatcher>) -> Self {
        Self {
            node: Arc::clone(node),
            dispatcher: Arc::clone(dispatcher),
            catalogs: ArcSwap::default(),
            states: Lock::default(),
            startup_deadline: Lock::default(),
            session_keys: ArcSwap::default(),
            keys_received: Notify::new(),
            listening: MemoryBudget::new(MAX_LISTENING),
            background: MemoryBudget::new(MAX_BACKGROUND_MESSAGES),
        }
    }

    /// Derives the keys of session ids from the mesh's secrets, newest first. Without a secret, the keys stay.
    pub(crate) fn set_secrets<'a>(&self, secrets: impl IntoIterator<Item = &'a str>) {
        let mut keys = secrets.into_iter().map(|secret| edge_front::identity::hash(secret.as_bytes()).0);
        if let Some(current) = keys.next() {
            self.session_keys.store(Arc::new(SessionKeys::new(&current, keys.next().as_ref())));
            self.keys_received.notify_waiters();
        }
    }

    /// Whether every server's lists have been fetched.
    pub fn is_warm(&self) -> bool {
        self.states.lock().values().all(|state| state.last_fetch.borrow().is_up)
    }

    /// How long a request may still wait for a server's first lists.
    pub(crate) fn startup_time_left(&self, now: Mono) -> Option<Duration> {
        self.startup_deadline.lock().filter(|deadline| now < *deadline).map(|deadline| deadline.since(now))
    }

    /// Waits until a fetch from each of `servers` has succeeded.
    pub(crate) async fn wait_for_lists(&self, servers: Vec<&ServerName>) {
        for server in servers {
            let Some(mut reports) = self.state(server).map(|state| state.last_fetch.subscribe()) else {
                continue;
            };
            drop(reports.wait_for(|report| report.succeeded_at.is_some()).await);
        }
    }

    /// Waits briefly for the keys of session ids, which a new edge gets just after its configuration.
    pub(crate) async fn wait_for_session_keys(&self) {
        let received = self.keys_received.notified();
        if self.session_keys().is_empty() {
            let _received_or_late = self.node.host.timeout(KEY_WAIT, received).await;
        }
    }

    pub(crate) fn session_keys(&self) -> Arc<SessionKeys> {
        self.session_keys.load_full()
    }

    pub(crate) fn catalogs(&self) -> Arc<Catalogs> {
        self.catalogs.load_full()
    }

    /// Publishes a changed copy of the catalogs. `change` runs again if another task was faster.
    pub fn update(&self, change: impl Fn(&mut Catalogs)) {
        self.catalogs.rcu(|current| {
            let mut next = Catalogs::clone(current);
            change(&mut next);
            next
        });
    }

    pub fn state(&self, server: &ServerName) -> Option<Arc<ServerState>> {
        self.states.lock().get(server).cloned()
    }

    /// A user's session with `server`, for another edge.
    pub fn export_session(&self, server: &str, user: &shared_sessions::SessionUser) -> Option<String> {
        let states = self.states.lock();
        let (name, state) = states.iter().find(|(name, _state)| name.as_str() == server)?;
        state.sessions.peek(user)?.export(name)
    }

    pub(crate) fn is_up(&self, server: &ServerName) -> bool {
        self.state(server).is_some_and(|state| state.last_fetch.borrow().is_up)
    }

    pub(crate) fn request_refresh(&self, server: &ServerName) {
        if let Some(state) = self.state(server) {
            state.refresh.notify_one();
        }
    }
}
