//! Opens a client's sessions with servers, and passes on its messages that need no answer. No request here waits for a
//! server that is known to be down.

use std::time::Duration;

use base::Code;
use edge_front::ingress::ResponseBody;
use edge_front::rejection::Rejection;
use futures_util::future::join_all;
use http::Response;
use mcp::{Initialization, ServerName, UpstreamRequest};

use super::McpRequest;
use super::reply::{self, McpResult};
use crate::mcp_servers::link::EXCHANGE_TIMEOUT;

/// The longest wait for all servers. A handshake takes two round trips.
pub(super) const SERVER_WAIT: Duration = Duration::from_secs(2);

const SESSION_LIFETIME: Duration = Duration::from_secs(24 * 3_600);

/// The wait for the handshakes or lists of `count` servers. A single one delays no other, so it may take longer.
pub(super) const fn server_wait(count: usize) -> Duration {
    if count == 1 { EXCHANGE_TIMEOUT } else { SERVER_WAIT }
}

impl McpRequest<'_> {
    /// A server whose handshake fails stays usable through a shared session.
    pub(super) async fn initialize(&self, opening: Initialization<'_>) -> McpResult<Response<ResponseBody>> {
        let edge = self.edge;
        let catalogs = self.edge.mcp.catalogs();
        let mut handshakes = Vec::new();
        let steps: Vec<_> = opening.handshakes().collect();
        let wait = server_wait(steps.len());
        for (server, step) in steps {
            let Some((catalog, state)) = catalogs.get(server).zip(edge.mcp.state(server)) else { continue };
            let (is_down, link) = (state.last_fetch.borrow().is_down(), self.link(server));
            if is_down && !catalog.is_personal {
                continue;
            }
            let needs_session =
                catalog.connected.as_ref().is_some_and(|known| known.connection.session_id.is_some());
            handshakes.push(async move {
                let connected = edge.host.timeout(wait, link.handshake(step)).await;
                match &connected {
                    Ok(Ok(connected)) => {
                        state.seen.lock().add_instructions(catalog, connected, edge.host.wall());
                    }
                    Ok(Err(_refused)) if !needs_session => {}
                    Ok(Err(_)) | Err(_) => state.refresh.notify_one(),
                }
                Some((link.server, connected.ok()?.ok()?))
            });
        }
        let connected = join_all(handshakes).await.into_iter().flatten().collect();
        let mut nonce = [0; 12];
        edge.host.fill_random(&mut nonce);
        let (closing, reply) = opening.finish(&connected, SESSION_LIFETIME, nonce)?;
        for (server, request) in closing {
            drop(self.link(&server).notify(request));
        }
        Ok(reply::response(&reply))
    }

    /// Waits briefly for the servers, so that they usually get a client's messages in order.
    pub(super) async fn notify(&mut self, requests: Vec<(ServerName, UpstreamRequest)>) -> McpResult<()> {
        let guard = self.guard("");
        let mut sending = Vec::new();
        for (server, mut request) in requests {
            if let Some(masked) = guard.check_tool_input(server.as_str(), &request.body.to_bytes()).await? {
                request.body = masked.into();
            }
            let task = self.link(&server).notify(request).ok_or_else(|| {
                let why = "Too many messages are on their way to MCP servers. Retry shortly.";
                Rejection::new(Code::Overloaded, why).retry_after(Duration::from_secs(1))
            })?;
            sending.extend(self.edge.mcp.is_up(&server).then_some(task));
        }
        drop(self.edge.host.timeout(SERVER_WAIT, join_all(sending)).await);
        Ok(())
    }
}
