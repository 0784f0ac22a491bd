//! Sessions with a server that needs them, for clients that have none with it. A server keeps state in a session, so only
//! the requests of one key and end user share one. An edge that has none takes that of another edge of its region, and the
//! last edge to use a session closes it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Code, KeyHash, Mono, TenantName};
use mcp::{Handshake, ServerConnection};
use runtime::{Elapsed, Lock};
use tokio::sync::OnceCell;
use wire::exchange;
use wire::siblings::SiblingQuery;

use super::link::{EXCHANGE_TIMEOUT, LinkError, ServerLink};

/// Maximum number of sessions of one edge with one server.
const MAX_SESSIONS: usize = 4_096;

/// A session that has been unused for this long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// A key and the hash of an end user.
pub(crate) type SessionUser = (KeyHash, u64);

/// A session, which the first request opens while the others wait. It is not closed while a request holds it.
pub(crate) type SharedSession = Arc<OnceCell<ServerConnection>>;

/// The shared sessions with one server.
#[derive(Debug, Default)]
pub(crate) struct SharedSessions(Lock<BTreeMap<SessionUser, SessionEntry>>);

#[derive(Debug)]
struct SessionEntry {
    tenant: TenantName,
    used: Mono,
    session: SharedSession,
}

impl SessionEntry {
    fn is_unused(&self) -> bool {
        Arc::strong_count(&self.session) == 1
    }
}

impl ServerLink {
    /// Closes a session that this edge no longer uses, unless another edge does.
    pub(crate) async fn release(&self, user: SessionUser, connection: &ServerConnection) {
        if Box::pin(self.sibling_session(user, |found| found == connection)).await.is_none() {
            self.close(connection);
        }
    }

    async fn sibling_session(
        &self,
        user: SessionUser,
        accepts: impl Fn(&ServerConnection) -> bool,
    ) -> Option<ServerConnection> {
        let query = SiblingQuery::McpSession { server: self.server.as_str().to_owned(), user };
        let is_usable = |text: &String| {
            ServerConnection::import(&self.server, text.clone()).is_some_and(|found| accepts(&found))
        };
        let (text, ..) = self
            .mcp
            .dispatcher
            .ask_siblings(&self.mcp.node, &exchange::SIBLING_SESSION, &query, is_usable)
            .await?;
        ServerConnection::import(&self.server, text)
    }
}

impl SharedSessions {
    /// The user's session, which is opened if no edge has one. `lost` are those that the server no longer has. Also
    /// returns whether this call took it from another edge.
    pub(crate) async fn open(
        &self,
        link: &ServerLink,
        user: SessionUser,
        lost: &[ServerConnection],
    ) -> Result<(SharedSession, ServerConnection, bool), LinkError> {
        let host = &link.mcp.node.host;
        let (session, evicted) = self
            .entry(&link.sender.tenant, user, host.now())
            .ok_or(LinkError::Transport(Code::Overloaded))?;
        if let Some(evicted) = evicted {
            ServerLink::of_mesh(&link.mcp, &link.server).close(&evicted);
        }
        let is_adopted = AtomicBool::new(false);
        let opening = session.get_or_try_init(|| async {
            if let Some(connection) =
                Box::pin(link.sibling_session(user, |found| !lost.contains(found))).await
            {
                is_adopted.store(true, Ordering::Relaxed);
                return Ok(connection);
            }
            Box::pin(link.handshake(Handshake::initialize())).await.map(|connected| connected.connection)
        });
        let connection =
            host.timeout(EXCHANGE_TIMEOUT, opening).await.map_err(|Elapsed| LinkError::Timeout)??.clone();
        Ok((session, connection, is_adopted.load(Ordering::Relaxed)))
    }

    /// The user's open session, for another edge.
    pub(crate) fn peek(&self, user: &SessionUser) -> Option<ServerConnection> {
        self.0.lock().get(user)?.session.get().cloned()
    }

    /// Forgets a session that its server no longer has, unless another request has replaced it.
    pub(crate) fn forget(&self, user: &SessionUser, session: &SharedSession) {
        let mut entries = self.0.lock();
        if entries.get(user).is_some_and(|entry| Arc::ptr_eq(&entry.session, session)) {
            entries.remove(user);
        }
    }

    /// The user's session at any edge of the region, without opening one.
    pub(crate) async fn find(&self, link: &ServerLink, user: SessionUser) -> Option<ServerConnection> {
        match self.peek(&user) {
            None => Box::pin(link.sibling_session(user, |_found| true)).await,
            found => found,
        }
    }

    /// Forgets a session in which the server refuses even a ping.
    pub(crate) async fn verify(&self, link: &ServerLink, user: SessionUser, session: &SharedSession) {
        let Some(connection) = session.get() else { return };
        let ping = connection.ping(link.mcp.node.rng.next_u128());
        if matches!(link.exchange(&ping, |response| Ok(response.status)).await, Ok(400..=428 | 500)) {
            self.forget(&user, session);
        }
    }

    /// Removes the idle sessions, for the caller to close.
    pub(crate) fn take_idle(&self, now: Mono) -> Vec<(SessionUser, ServerConnection)> {
        let mut idle = Vec::new();
        self.0.lock().retain(|user, entry| {
            let is_idle = entry.is_unused() && now.since(entry.used) >= IDLE_TIMEOUT;
            idle.extend(
                entry.session.get().filter(|_| is_idle).map(|connection| (*user, connection.clone())),
            );
            !is_idle
        });
        idle
    }

    /// Also returns the session that made room: the least recently used one of the tenant that has the most. `None` if
    /// all are in use.
    fn entry(
        &self,
        tenant: &TenantName,
        user: SessionUser,
        now: Mono,
    ) -> Option<(SharedSession, Option<ServerConnection>)> {
        let mut entries = self.0.lock();
        let mut evicted = None;
        if entries.len() >= MAX_SESSIONS && !entries.contains_key(&user) {
            let mut counts = BTreeMap::<_, usize>::new();
            entries.values().for_each(|entry| *counts.entry(&entry.tenant).or_default() += 1);
            let unused = entries.iter().filter(|(_user, entry)| entry.is_unused());
            let oldest =
                *unused.max_by_key(|(_user, entry)| (counts.get(&entry.tenant), now.since(entry.used)))?.0;
            evicted = entries.remove(&oldest)?.session.get().cloned();
        }
        let new = || SessionEntry { tenant: tenant.clone(), used: now, session: Arc::default() };
        let entry = entries.entry(user).or_insert_with(new);
        entry.used = now;
        Some((Arc::clone(&entry.session), evicted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_tenant_makes_room_and_a_session_in_use_stays() {
        let sessions = SharedSessions::default();
        let key = KeyHash([1; 32]);
        let enter = |tenant: &str, user| {
            sessions
                .entry(&tenant.parse().unwrap(), (key, user), Mono::ZERO + Duration::from_millis(user))
                .unwrap()
                .0
        };
        let users = || sessions.0.lock().keys().map(|(_key, user)| *user).take(3).collect::<Vec<_>>();
        enter("small", 0);
        let _in_use = enter("large", 1);

        (2..=MAX_SESSIONS as u64).for_each(|user| drop(enter("large", user)));
        assert_eq!(users(), [0, 1, 3]);

        sessions.take_idle(Mono::ZERO + IDLE_TIMEOUT * 2);
        assert_eq!(users(), [1]);
    }
}
