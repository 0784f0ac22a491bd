//! Admits a request that goes to one server, and dispatches it on the right session.

use std::sync::Arc;

use base::Code;
use bytes::Bytes;
use edge_call::admission::AdmissionPermit;
use edge_front::ingress::ResponseBody;
use edge_front::ingress::event_stream::is_event_stream;
use edge_front::rejection::Rejection;
use edge_route::convert::ParsedCall;
use edge_route::convert::mcp::McpMessage;
use edge_route::destination::payers;
use edge_route::routing::CallRoute;
use egress::{CallError, UpstreamResponse};
use http::Response;
use mcp::{Exchange, Forward, McpError, Outcome, ServerConnection};
use wire::call::{CallTail, McpCallKind, SessionOwner};
use wire::catalog::Catalog;

use super::McpRequest;
use super::reply::{McpResult, RefusalError};
use super::running::{RunningCall, ServerAnswer};
use super::stream::ServerStream;
use crate::mcp_servers::McpServers;
use crate::mcp_servers::shared_sessions::SessionUser;

impl McpRequest<'_> {
    /// Once the request is admitted it gets a receipt, whatever its outcome.
    pub(super) async fn forward(mut self, forward: Forward<'_>, body: &Bytes) -> Response<ResponseBody> {
        self.edge.reporter.sample(&mut self.request);
        let mut parsed = ParsedCall::of_mcp(&self.request.arrival.target, forward.server(), body.clone());
        let (mut route, permit) = match self.admit(&forward, &mut parsed).await {
            Ok(admitted) => admitted,
            Err(refusal) => {
                self.request.details.requested_model = forward.server().as_str().parse().ok();
                return self.refuse(refusal);
            }
        };
        let link = self.link(forward.server());
        let user = self.session_user(&link);
        let guard = self.guard(forward.server().as_str());
        let Self { edge, request, reply_to, method, .. } = self;
        let (mut state, headers) = edge.settlement.open(request, &parsed, permit, Vec::new());
        state.set_tool(forward.billable_tool());
        let mut call = RunningCall::new(link, state, guard, &forward, (reply_to, method));
        let response = match call.dispatch(forward, body, &mut route, user).await {
            Ok(answer) => call.respond(answer).await,
            Err(refusal) => call.refuse(refusal),
        };
        headers.add_to(response)
    }

    async fn admit(
        &mut self,
        forward: &Forward<'_>,
        parsed: &mut ParsedCall,
    ) -> McpResult<(CallRoute, AdmissionPermit)> {
        let edge = self.edge;
        let caller = &self.request.caller;
        let server =
            super::destination(caller, forward.server(), forward.billable_tool()).ok_or_else(removed)?;
        let payers = payers(caller, &self.request.arrival.attribution, std::iter::once(server));
        let mut route = CallRoute::to_mcp_server(&edge.node, server, caller.residency(), payers);
        let permit = edge.admission.admit(&mut self.request, parsed, &mut route).await?;
        Ok((route, permit))
    }
}

/// The result of sending a request on one connection.
#[expect(clippy::large_enum_variant, reason = "the largest variant is the usual one")]
enum Delivery {
    Answered(ServerAnswer),
    /// The request did not run, and it needs another session.
    SessionLost(McpError),
}

impl RunningCall {
    /// # Errors
    /// The request did not run.
    async fn dispatch(
        &mut self,
        forward: Forward<'_>,
        body: &Bytes,
        route: &mut CallRoute,
        user: SessionUser,
    ) -> McpResult<ServerAnswer> {
        let masked = if self.kind == McpCallKind::ToolCall {
            self.guard.check_tool_input(self.link.server.as_str(), body).await?
        } else {
            self.guard.check_input(body).await?
        };
        let mut forward = forward;
        let mut may_reopen = true;
        let mut lost = Vec::new();
        if let Some(masked) = &masked {
            forward.replace_input(masked)?;
        }
        loop {
            let (connection, shared) = match forward.connection() {
                Some(connection) => (connection, None),
                None => {
                    let server = self.link.mcp.state(&self.link.server).ok_or_else(removed)?;
                    let (session, connection, is_adopted) =
                        server.sessions.open(&self.link, user, &lost).await.map_err(|error| {
                            let why =
                                format!("The MCP server {} opened no session: {error}.", self.link.server);
                            Rejection::new(error.code(), why)
                        })?;
                    self.session = Some(Arc::clone(&session));
                    (connection, Some((server, session, forward.clone(), is_adopted)))
                }
            };
            let error = match self.deliver(forward, connection, route).await? {
                Delivery::Answered(answer) => {
                    // A server may report a lost session in a way of its own, and this client cannot ask for a new one.
                    if let Some((server, session, ..)) = shared.filter(|_shared| answer.may_be_lost_session())
                    {
                        Box::pin(server.sessions.verify(&self.link, user, &session)).await;
                    }
                    return Ok(answer);
                }
                Delivery::SessionLost(error) => error,
            };
            // A server that has restarted may have other tools.
            self.link.mcp.request_refresh(&self.link.server);
            let Some((server, session, copy, is_adopted)) = shared else { return Err(error.into()) };
            server.sessions.forget(&user, &session);
            lost.extend(session.get().cloned());
            // Other edges may not know yet that their sessions are lost.
            if !(is_adopted || std::mem::take(&mut may_reopen)) {
                return Err(error.into());
            }
            forward = copy;
        }
    }

    async fn deliver(
        &mut self,
        forward: Forward<'_>,
        connection: ServerConnection,
        route: &mut CallRoute,
    ) -> McpResult<Delivery> {
        let McpServers { node, dispatcher, .. } = &*self.link.mcp;
        let (request, exchange) = forward.prepare(connection, node.rng.next_u128())?;
        self.exchange = request.owner.is_some().then(|| exchange.clone());
        let message = McpMessage { sender: &self.link.sender, kind: self.kind, request: &request };
        let failed = match Box::pin(dispatcher.dispatch_mcp(message, route, Some(&mut self.state))).await {
            Ok((response, _path)) => return Ok(self.read_response(response, exchange).await),
            Err(failed) => failed,
        };
        if self.kind == McpCallKind::ToolCall && failed.tail.reached_upstream {
            return Ok(Delivery::Answered(ServerAnswer::Failed(failed)));
        }
        let is_unreachable = matches!(
            failed.failure.code,
            Code::NoTarget | Code::UpstreamUnreachable | Code::MeshUnreachable | Code::UpstreamAuth
        );
        let snapshot = node.snapshots.load();
        let server = &self.link.server;
        match request
            .owner
            .filter(|owner| is_unreachable && has_other_upstream(snapshot.catalog(), server.as_str(), owner))
        {
            Some(_lost) => Ok(Delivery::SessionLost(exchange.session_expired())),
            None => Err(RefusalError::of_failure(server, &failed, false)),
        }
    }

    async fn read_response(&mut self, response: UpstreamResponse, exchange: Exchange) -> Delivery {
        let UpstreamResponse { status, headers, mut body, provider_key, .. } = response;
        self.state.set_provider_key(provider_key);
        if status == 200 && is_event_stream(&headers) {
            return Delivery::Answered(ServerAnswer::Stream(Box::new(ServerStream::of_response(
                &self.link,
                body,
                exchange.into_stream(),
            ))));
        }
        let read = match self.link.read_body(&mut body).await {
            Ok(whole) => {
                let reading =
                    self.link.mcp.node.host.compute_if_large(whole.len(), move || {
                        (exchange.read_body(status, &whole), exchange)
                    });
                reading.await.map_err(|_lost| Code::Internal)
            }
            Err(code) => Err(code),
        };
        let tail = body.tail();
        let failure = |code, reached| {
            let mut failed = CallError::aborted(code, "", reached);
            failed.tail = CallTail { hops: tail.hops.clone(), ..failed.tail };
            failed
        };
        match read {
            Ok(((_reply, Outcome::SessionExpired), exchange)) => {
                self.state.on_attempt_failed(&failure(Code::NotFound, false));
                Delivery::SessionLost(exchange.session_expired())
            }
            Ok(((reply, outcome), _exchange)) => {
                Delivery::Answered(ServerAnswer::Whole(reply, outcome, tail))
            }
            Err(code) => Delivery::Answered(ServerAnswer::Failed(failure(code, true))),
        }
    }
}

fn removed() -> Rejection {
    Rejection::new(Code::NoTarget, "The MCP server is no longer configured.")
}

/// Whether a new session could be opened elsewhere. If not, a session outlasts an outage of its `owner`.
fn has_other_upstream(catalog: &Catalog, server: &str, owner: &SessionOwner) -> bool {
    let Some(model) = catalog.models.get(server) else { return false };
    let provider = model.provider.as_ref().and_then(|name| catalog.providers.get(name));
    match owner {
        SessionOwner::Replica(own) => {
            provider.is_some() || model.replicas.iter().any(|other| other.name != *own)
        }
        SessionOwner::Provider(own) => {
            !model.replicas.is_empty()
                || provider
                    .zip(own.as_ref())
                    .is_some_and(|(provider, own)| provider.keys.len() > 1 || !provider.has_key(own))
        }
    }
}
