//! Sends an MCP server the messages that have no receipt: handshakes, requests for lists, notifications and responses.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Name, Priority, RequestId, TenantName};
use bytes::Bytes;
use edge_core::plan::UpstreamPath;
use edge_front::ingress::event_stream::is_event_stream;
use edge_route::convert::mcp::{McpMessage, McpSender};
use edge_route::destination::Destination;
use edge_route::request::CallRequest;
use edge_route::routing::CallRoute;
use egress::{CallError, UpstreamBody, UpstreamResponse};
use http::{HeaderName, HeaderValue};
use mcp::{
    AnswerScanner, ConnectedServer, HandshakeStep, HttpMethod, ListStep, Listing, MAX_MESSAGE_BYTES,
    ServerConnection, ServerError, ServerName, ServerResponse, UpstreamRequest,
};
use runtime::{Elapsed, Task};
use wire::call::{McpCallKind, McpCaller, SessionOwner};
use wire::catalog::Residency;

use crate::mcp_servers::McpServers;

pub(crate) const SESSION_ID: HeaderName = HeaderName::from_static("mcp-session-id");

/// The time for one message and its whole response.
pub(crate) const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The wait for the end of a stream after its last message. The end frees the connection for reuse.
pub(crate) const END_TIMEOUT: Duration = Duration::from_millis(100);

/// The same wait after a handshake, where the end also names the upstream that has the session.
const OWNER_TIMEOUT: Duration = Duration::from_secs(1);

/// A message got no usable response. No variant has the server's text.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error("the request to the server failed ({})", .0.as_str())]
    Transport(Code),
    #[error("the server did not answer within {} s", EXCHANGE_TIMEOUT.as_secs())]
    Timeout,
    /// No token could be had for the caller.
    #[error("{0}")]
    Identity(String),
    #[error(transparent)]
    Protocol(#[from] ServerError),
}

impl LinkError {
    pub(crate) const fn code(&self) -> Code {
        match self {
            Self::Transport(code) => *code,
            Self::Identity(_) => Code::Forbidden,
            Self::Timeout => Code::UpstreamTimeout,
            Self::Protocol(_) => Code::UpstreamError,
        }
    }
}

/// One sender's way to one server. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ServerLink {
    pub(crate) mcp: Arc<McpServers>,
    pub(crate) server: ServerName,
    pub(crate) sender: McpSender,
}

impl ServerLink {
    /// A link within the caller's residency.
    pub(crate) fn of_caller(
        mcp: &Arc<McpServers>,
        server: &ServerName,
        CallRequest { arrival, caller, .. }: &CallRequest,
        forwarded: Option<McpCaller>,
    ) -> Self {
        let principal = caller.principal();
        let sender = McpSender {
            request: arrival.request,
            tenant: principal.tenant.clone(),
            key: principal.key.clone(),
            priority: principal.priority.max(arrival.attribution.priority),
            weight: principal.weight,
            residency: caller.residency().clone(),
            caller: forwarded,
        };
        Self { mcp: Arc::clone(mcp), server: server.clone(), sender }
    }

    /// A link for messages that have no client's content.
    pub(crate) fn of_mesh(mcp: &Arc<McpServers>, server: &ServerName) -> Self {
        let sender = McpSender {
            request: RequestId::default(),
            tenant: TenantName::mesh(),
            key: Name::mesh(),
            priority: Priority::Interactive,
            weight: 1,
            residency: Residency::default(),
            caller: mcp
                .catalogs()
                .get(server)
                .filter(|catalog| catalog.is_personal)
                .map(|_catalog| McpCaller::default()),
        };
        Self { mcp: Arc::clone(mcp), server: server.clone(), sender }
    }

    /// Sends a message, and waits for the head of its response.
    pub(crate) async fn send(
        &self,
        request: &UpstreamRequest,
    ) -> Result<(UpstreamResponse, UpstreamPath), Box<CallError>> {
        let Self { mcp, server, sender } = self;
        let mut route = (mcp.node.snapshots.load().all_routes().mcp_server(server.as_str()))
            .and_then(Destination::for_mcp_control)
            .map(|server| CallRoute::to_mcp_server(&mcp.node, server, &sender.residency, Vec::new()))
            .ok_or_else(|| CallError::aborted(Code::NoTarget, "the server was removed", false))?;
        let kind = match request.method {
            HttpMethod::Post => McpCallKind::Control,
            HttpMethod::Get => McpCallKind::Listen,
            HttpMethod::Delete => McpCallKind::Close,
        };
        Box::pin(mcp.dispatcher.dispatch_mcp(McpMessage { sender, kind, request }, &mut route, None)).await
    }

    /// Sends a message, and passes its whole response to `read`.
    pub(crate) async fn exchange<T>(
        &self,
        request: &UpstreamRequest,
        read: impl FnOnce(&ServerResponse<'_>) -> Result<T, ServerError>,
    ) -> Result<T, LinkError> {
        let exchanging = async {
            let (mut response, path) = match self.send(request).await {
                Ok(started) => started,
                Err(failed) => {
                    let status = failed.failure.upstream_status.ok_or_else(|| match failed.failure.code {
                        Code::Forbidden => LinkError::Identity(failed.failure.message.clone()),
                        code => LinkError::Transport(code),
                    })?;
                    return Ok(read(&ServerResponse {
                        status,
                        session_id: None,
                        sender: None,
                        body: &Bytes::new(),
                    })?);
                }
            };
            let body = if response.status == 200 && is_event_stream(&response.headers) {
                Box::pin(self.read_answer(request, &mut response)).await
            } else {
                self.read_body(&mut response.body).await
            };
            let body = body.map_err(LinkError::Transport)?;
            let sender = response.body.tail().hops.pop().map(|hop| match path.is_provider() {
                true => SessionOwner::Provider(hop.key),
                false => SessionOwner::Replica(hop.upstream),
            });
            let session_id = response.headers.get(SESSION_ID).map(HeaderValue::as_bytes);
            Ok(read(&ServerResponse {
                status: response.status,
                session_id,
                sender: sender.as_ref(),
                body: &body,
            })?)
        };
        self.mcp
            .node
            .host
            .timeout(EXCHANGE_TIMEOUT, exchanging)
            .await
            .map_err(|Elapsed| LinkError::Timeout)?
    }

    /// Reads a stream up to its answer, and resumes it as often as the server closes it. Empty if it has no answer.
    async fn read_answer(
        &self,
        request: &UpstreamRequest,
        response: &mut UpstreamResponse,
    ) -> Result<Bytes, Code> {
        let host = &self.mcp.node.host;
        let mut scanner = AnswerScanner::default();
        let opens_session = request.owner.is_none() && response.headers.contains_key(SESSION_ID);
        while response.status == 200 {
            while let Some(read) = response.body.next().await {
                if let Some(answer) = scanner.push(&read) {
                    let ending = async { while response.body.next().await.is_some() {} };
                    let _ended_or_late =
                        host.timeout(if opens_session { OWNER_TIMEOUT } else { END_TIMEOUT }, ending).await;
                    return Ok(answer);
                }
            }
            let Some((resuming, pause)) = scanner.resumption(request) else { break };
            host.sleep(pause).await;
            *response = self.send(&resuming).await.map_err(|failed| failed.failure.code)?.0;
        }
        response.body.tail().code.map_or_else(|| Ok(Bytes::new()), Err)
    }

    /// Fetches all pages of a list.
    pub(crate) async fn list(&self, mut step: ListStep) -> Result<Listing, LinkError> {
        loop {
            match step {
                ListStep::Send(fetch, request) => {
                    step = self
                        .exchange(&request, |response| fetch.advance(response, self.mcp.node.host.wall()))
                        .await?;
                }
                ListStep::Done(listing) => return Ok(listing),
            }
        }
    }

    /// Fetches a list, and ends the session afterwards or when the fetch is dropped.
    pub(crate) async fn list_once(
        &self,
        step: ListStep,
        session: ServerConnection,
    ) -> Result<Listing, LinkError> {
        let _closing = SessionCloser(self, session);
        self.list(step).await
    }

    /// Reads a whole body, within the tenant's share of the memory for responses.
    pub(crate) async fn read_body(&self, body: &mut UpstreamBody) -> Result<Bytes, Code> {
        if let Some(whole) = body.take_buffered() {
            return Ok(whole);
        }
        let mut all = self.mcp.dispatcher.response_memory().for_tenant(&self.sender.tenant).buffer();
        while let Some(piece) = body.next().await {
            if all.len() + piece.len() > MAX_MESSAGE_BYTES {
                return Err(Code::UpstreamInvalid);
            }
            all.push(piece).map_err(|_full| Code::Overloaded)?;
        }
        body.tail().code.map_or_else(|| Ok(all.finish()), Err)
    }

    pub(crate) async fn handshake(&self, mut step: HandshakeStep) -> Result<ConnectedServer, LinkError> {
        loop {
            match step {
                HandshakeStep::Send(handshake, request) => {
                    step = self.exchange(&request, |response| handshake.advance(response)).await?;
                }
                HandshakeStep::Done(connected) => return Ok(connected),
            }
        }
    }

    /// Sends a message in a task, and ignores its response. `None` if the tenant has too many such messages under way.
    pub(crate) fn notify(&self, request: UpstreamRequest) -> Option<Task<()>> {
        let slot = self.mcp.background.for_tenant(&self.sender.tenant).reserve(1).ok()?;
        let link = self.clone();
        Some(self.mcp.node.host.spawn("mcp-notify", async move {
            if let Err(error) = link.exchange(&request, |_response| Ok(())).await {
                tracing::debug!(server = %link.server, %error, "a message did not reach an MCP server");
            }
            drop(slot);
        }))
    }

    /// Ends a session in the background.
    pub(crate) fn close(&self, connection: &ServerConnection) {
        drop(connection.close().and_then(|request| self.notify(request)));
    }
}

struct SessionCloser<'a>(&'a ServerLink, ServerConnection);

impl Drop for SessionCloser<'_> {
    fn drop(&mut self) {
        self.0.close(&self.1);
    }
}
