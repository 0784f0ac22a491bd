//! Opens a client's sessions with servers, and passes on its messages that need no answer. No request here waits for a
//! server that is known to be down.

use std::time::Duration;

use base::Code;
use futures_util::future::join_all;
use http::Response;
use mcp::{Initialization, ServerName, UpstreamRequest};

use super::McpRequest;
use super::reply::{self, McpResult};
use crate::ingress::ResponseBody;
use crate::rejection::Rejection;

/// The longest wait for all servers. A handshake takes two round trips.
const SERVER_WAIT: Duration = Duration::from_secs(2);

const SESSION_LIFETIME: Duration = Duration::from_secs(24 * 3_600);

impl McpRequest<'_> {
    /// A server whose handshake fails stays usable through a shared session.
    pub(super) async fn initialize(&self, opening: Initialization<'_>) -> McpResult<Response<ResponseBody>> {
        let (edge, mut handshakes) = (self.edge, Vec::new());
        for (server, step) in opening.handshakes().filter(|(server, _step)| edge.mcp.is_up(server)) {
            let link = self.link(server);
            handshakes.push(async move {
                let connected =
                    edge.host.timeout(SERVER_WAIT, link.handshake(step)).await.ok().and_then(Result::ok);
                if connected.is_none() {
                    edge.mcp.request_refresh(&link.server);
                }
                Some((link.server, connected?))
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
        let (guard, mut sending) = (self.guard(""), Vec::new());
        for (server, mut request) in requests {
            if let Some(masked) = guard.check_input(&request.body.to_bytes()).await? {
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
