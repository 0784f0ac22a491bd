//! Asks servers for the lists that they give one client. The gateway's copy stands in for a server that fails, unless the
//! server is told about callers.

use std::sync::Arc;

use base::Code;
use edge_front::rejection::Rejection;
use futures_util::future::join_all;
use mcp::{
    Gateway, Handshake, HandshakeStep, ListKind, Listing, Lookup, ServerCatalog, ServerConnection,
    ServerError,
};

use super::reply::McpResult;
use super::{McpRequest, server_wait};
use crate::mcp_servers::link::{EXCHANGE_TIMEOUT, LinkError, ServerLink};
use crate::mcp_servers::shared_sessions::SessionUser;
use crate::mcp_servers::{Catalogs, ServerState};

impl McpRequest<'_> {
    /// Returns the catalogs as this client sees them.
    pub(super) async fn look_up(
        &mut self,
        gateway: Gateway<'_>,
        lookups: Vec<Lookup>,
    ) -> McpResult<Catalogs> {
        let edge = self.edge;
        let mut tasks = Vec::new();
        // The use of an item that is known to exist is counted when it is admitted.
        let is_admitted_later = lookups.iter().all(|lookup| {
            let known = lookup.item.as_ref().zip(edge.mcp.state(&lookup.server));
            known.is_some_and(|(item, state)| lookup.kind.is_none() || state.seen.lock().has(item))
        });
        let _permits = if is_admitted_later { None } else { self.check_limits(true).await? };
        for lookup in lookups {
            let link = self.link(&lookup.server);
            if let Some((catalog, state)) =
                gateway.servers.get(&lookup.server).zip(edge.mcp.state(&lookup.server))
            {
                tasks.push(ServerLookup {
                    user: self.session_user(&link),
                    link,
                    state,
                    catalog: catalog.clone(),
                    lookup,
                });
            }
        }
        let count = tasks.len();
        let mut running = Vec::new();
        for task in &mut tasks {
            // No copy stands in for such a server, and a user's first request includes a token exchange.
            let is_irreplaceable = task.catalog.is_personal && edge.mcp.is_up(&task.lookup.server);
            let wait = if is_irreplaceable { EXCHANGE_TIMEOUT } else { server_wait(count) };
            running.push(Box::pin(edge.host.timeout(wait, task.run())));
        }
        let results = join_all(running).await;
        let mut catalogs = gateway.servers.clone();
        for (ServerLookup { lookup, mut catalog, .. }, result) in tasks.into_iter().zip(results) {
            let server = lookup.server;
            let is_only_server =
                count == 1 && (lookup.item.is_some() || *gateway.endpoint != mcp::Endpoint::Joined);
            match result.unwrap_or(Err(LinkError::Timeout)) {
                Ok(()) => {}
                Err(LinkError::Protocol(ServerError::SessionExpired)) if lookup.session.is_some() => {
                    return Err(self.reply_to.session_ended().into());
                }
                Err(error) if catalog.is_personal && is_only_server => {
                    return Err(Rejection::new(
                        error.code(),
                        format!("The MCP server {server} cannot be used: {error}."),
                    )
                    .into());
                }
                Err(_error) if catalog.is_personal => catalog.clear_listings(),
                Err(_error) => edge.mcp.request_refresh(&server),
            }
            catalogs.insert(server, catalog);
        }
        Ok(catalogs)
    }
}

/// One lookup, with the copy of the catalog that it updates.
struct ServerLookup {
    lookup: Lookup,
    link: ServerLink,
    user: SessionUser,
    state: Arc<ServerState>,
    catalog: ServerCatalog,
}

impl ServerLookup {
    async fn run(&mut self) -> Result<(), LinkError> {
        // A server that fails for the gateway may still serve a user.
        if !(self.catalog.is_personal || self.link.mcp.is_up(&self.link.server)) {
            return Ok(());
        }
        if self.catalog.connected.is_none() {
            Box::pin(self.discover()).await?;
        }
        let Some(listing) = Box::pin(self.fetch()).await? else { return Ok(()) };
        let now = self.link.mcp.node.host.wall();
        if self.lookup.kind == Some(ListKind::Tools)
            && self.state.seen.lock().add_tools(&self.catalog, &listing, now)
        {
            self.state.refresh.notify_one();
        }
        if self.lookup.kind != Some(ListKind::Tasks)
            || listing.entries().len() == 0
            || Box::pin(self.has_private_tasks()).await
        {
            self.catalog.set_listing(listing);
        }
        Ok(())
    }

    /// Finds the revision of a server that talks only to users, and tells other requests.
    async fn discover(&mut self) -> Result<(), LinkError> {
        let mut connected = self.link.handshake(Handshake::discover()).await?;
        self.link.close(&connected.connection);
        self.state.seen.lock().add_instructions(&self.catalog, &connected, self.link.mcp.node.host.wall());
        self.catalog.connected = Some(connected.clone());
        connected.description = connected.description.without_instructions();
        self.link.mcp.update(|catalogs| {
            if let Some(catalog) = catalogs.get_mut(&self.link.server) {
                catalog.connected.get_or_insert_with(|| connected.clone());
            }
        });
        Ok(())
    }

    /// `None` if the gateway's copy is what the client would get.
    async fn fetch(&self) -> Result<Option<Listing>, LinkError> {
        let Some((known, kind)) = self.catalog.connected.as_ref().zip(self.lookup.kind) else {
            return Ok(None);
        };
        let connection = match &self.lookup.session {
            Some(session) => Some(session.clone()),
            None if kind == ListKind::Tasks => None,
            None if known.connection.session_id.is_none() => Some(known.connection.clone()),
            None if self.catalog.is_personal => return Box::pin(self.fetch_in_shared_session()).await,
            None => self.state.sessions.find(&self.link, self.user).await,
        };
        match connection {
            Some(connection) => self.fetch_on(connection).await,
            None => Ok(None),
        }
    }

    async fn fetch_in_shared_session(&self) -> Result<Option<Listing>, LinkError> {
        let mut lost = Vec::new();
        // This edge and another may each have a lost session.
        while lost.len() < 3 {
            let (session, connection, _is_adopted) =
                self.state.sessions.open(&self.link, self.user, &lost).await?;
            match self.fetch_on(connection.clone()).await {
                Err(
                    LinkError::Protocol(ServerError::SessionExpired) | LinkError::Transport(Code::NoTarget),
                ) => self.state.sessions.forget(&self.user, &session),
                other => return other,
            }
            lost.push(connection);
        }
        Err(ServerError::SessionExpired.into())
    }

    async fn fetch_on(&self, connection: ServerConnection) -> Result<Option<Listing>, LinkError> {
        let Some(step) = self.lookup.start(connection, self.link.mcp.node.rng.next_u128()) else {
            return Ok(None);
        };
        self.link.list(step).await.map(Some)
    }

    /// Whether a new session of the gateway's own sees no tasks. A server may list all tasks of a credential, which here
    /// would be those of all tenants.
    async fn has_private_tasks(&self) -> bool {
        let link = ServerLink::of_mesh(&self.link.mcp, &self.link.server);
        let mut step = Handshake::initialize();
        if let HandshakeStep::Send(_handshake, request) = &mut step {
            request.owner = self.lookup.session.as_ref().and_then(|session| session.owner.clone());
        }
        let session = match link.handshake(step).await {
            Ok(connected) => connected.connection,
            Err(error) => {
                return self.catalog.is_personal
                    && matches!(error, LinkError::Protocol(ServerError::Status(401 | 403)));
            }
        };
        let Some(step) = self.lookup.start(session.clone(), 0) else { return false };
        link.list_once(step, session).await.is_ok_and(|tasks| tasks.entries().len() == 0)
    }
}
