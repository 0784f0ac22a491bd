//! The stages of a request to the MCP gateway. The `mcp` crate decides what the protocol requires, and this module does
//! the I/O. It also opens clients' sessions, without waiting for a server that is known to be down, and applies guardrails.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`super::mcp_servers`] | Each server's lists and shared sessions, and the link to it. |
//! | [`call`], [`running`] | A request that goes to one server: admission, dispatch, response and settlement. |
//! | [`listen`] | The event streams of clients' sessions. |
//! | [`lookup`] | The lists that a server gives one client. |
//! | [`identity`] | The facts about the caller that a server gets. |
//! | [`stream`] | A server's event streams. |
//! | [`reply`] | Responses and errors for clients. |

mod call;
mod identity;
mod listen;
mod lookup;
mod reply;
mod running;
mod stream;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base::Code;
use bytes::Bytes;
use content::BodyKind;
use dialect::ClientApi;
use edge_call::admission::AdmissionError;
use edge_core::plan::ModelRole;
use edge_front::config::CorsOrigins;
use edge_front::identity::Caller;
use edge_front::ingress::{PathError, RequestBody, ResponseBody};
use edge_front::limits::LimitPermits;
use edge_front::rejection::Rejection;
use edge_route::arrival::Arrival;
use edge_route::destination::{Approach, Destination, Scenario, Sender};
use edge_route::request::CallRequest;
use edge_route::upload::read_body;
use edge_stages::guardrails::{CallPolicy, tags};
use futures_util::future::join_all;
use http::{HeaderMap, Method, Response};
use mcp::{
    Access, ClientMessage, Decision, Endpoint, Gateway, Initialization, ReplyTo, RequestHeaders, ServerName,
    UpstreamRequest,
};
use wire::catalog::Operation;

use crate::mcp_servers::link::{EXCHANGE_TIMEOUT, ServerLink};
use crate::mcp_servers::shared_sessions::SessionUser;
use crate::services::Edge;
use reply::{McpResult, RefusalError};

pub use reply::rejection_response;

/// The longest wait for all servers. A handshake takes two round trips.
const SERVER_WAIT: Duration = Duration::from_secs(2);
const SESSION_LIFETIME: Duration = Duration::from_secs(24 * 3_600);

/// An authenticated request.
struct McpRequest<'a> {
    edge: &'a Arc<Edge>,
    request: CallRequest,
    reply_to: ReplyTo,
    /// The method's label in metrics.
    method: &'static str,
    headers: &'a HeaderMap,
    /// Whether the request has been counted against the caller's rate limits.
    is_counted: bool,
}

/// Serves one HTTP request. Every error is one of JSON-RPC.
pub async fn handle(
    edge: &Arc<Edge>,
    arrival: Box<Arrival>,
    (method, endpoint): (&Method, &Endpoint),
    body: RequestBody,
) -> Response<ResponseBody> {
    let reply_to = ReplyTo::default();
    let mut request = match edge.authenticate_call(arrival) {
        Ok(request) => request,
        Err(rejection) => return rejection_response(&edge.node, rejection, &reply_to),
    };
    if let Err(rejection) = edge.pacer.wait(&request).await {
        return rejection_response(&edge.node, rejection, &reply_to);
    }
    request.attribute_to_token_user();
    let all = std::mem::take(&mut request.arrival.headers);
    let mut request = McpRequest::new(edge, request, &all);
    let (headers, body) = match request.read(&all, body).await {
        Ok(read) => read,
        Err(refusal) => return request.refuse(refusal),
    };
    if !request.request.details.unchecked_tags.is_empty()
        && let MessageGuard(Some(policy)) = request.guard("")
        && let Err(rejection) = Box::pin(tags::check(&policy, &mut request.request)).await
    {
        return request.refuse(rejection.into());
    }
    if body.len() <= runtime::MAX_INLINE_BYTES {
        return Box::pin(answer(request, (method, endpoint), headers, body)).await;
    }
    let own = Arc::clone(edge);
    let request = request.request;
    let all = all.clone();
    let method = method.clone();
    let endpoint = endpoint.clone();
    let answering = Box::pin(async move {
        let request = McpRequest::new(&own, request, &all);
        let headers = request.read_headers(&all);
        match headers {
            Ok(headers) => Box::pin(answer(request, (&method, &endpoint), headers, body)).await,
            Err(refusal) => request.refuse(refusal),
        }
    });
    let answered = edge.host.compute_in_steps(answering).await;
    answered.unwrap_or_else(|lost| rejection_response(&edge.node, lost.into(), &reply_to))
}

/// Answers a request whose body has arrived.
async fn answer(
    mut request: McpRequest<'_>,
    (method, endpoint): (&Method, &Endpoint),
    headers: RequestHeaders<'_>,
    body: Bytes,
) -> Response<ResponseBody> {
    let edge = request.edge;
    let caller = request.request.caller.clone();
    let now = request.request.arrival.at;
    edge.dispatcher.pool_sync().wait().await;
    if edge.mcp.session_keys().is_empty()
        && !ClientMessage::read(&headers, &body).is_ok_and(|message| message.version().is_stateless())
    {
        Box::pin(edge.mcp.wait_for_session_keys()).await;
    }
    let startup_left = edge.mcp.startup_time_left(edge.host.now());
    let servers = edge.mcp.catalogs();
    let session_keys = edge.mcp.session_keys();
    let (fetched, personal);
    let mut gateway = Gateway {
        endpoint,
        servers: &servers,
        is_offered: &|server| is_offered(&caller, server),
        access: access(&caller),
        caller: &request.key(),
        session_keys: &session_keys,
        now,
    };
    let message = match request.read_message(gateway, method, &headers, &body) {
        Ok(message) => message,
        Err(refusal) => return request.refuse(refusal),
    };
    if let Some(message) = &message {
        let mut lookups = gateway.lookups(&headers, message);
        if let Some(left) = startup_left {
            let needed = lookups.iter().map(|lookup| &lookup.server).collect();
            let _fetched_or_late = Box::pin(edge.host.timeout(left, edge.mcp.wait_for_lists(needed))).await;
            fetched = edge.mcp.catalogs();
            gateway.servers = &fetched;
            lookups = gateway.lookups(&headers, message);
        }
        if !lookups.is_empty() {
            let found = Box::pin(request.look_up(gateway, lookups)).await;
            personal = match found {
                Ok(catalogs) => catalogs,
                Err(refusal) => return request.refuse(refusal),
            };
            gateway.servers = &personal;
        }
    }
    match decide(gateway, method, &headers, message) {
        Ok((decision, is_request)) => request.execute(decision, is_request, endpoint, &body).await,
        Err(refusal) => request.refuse(refusal),
    }
}

impl<'e> McpRequest<'e> {
    fn new(edge: &'e Arc<Edge>, request: CallRequest, headers: &'e HeaderMap) -> Self {
        Self { edge, request, reply_to: ReplyTo::default(), method: "other", headers, is_counted: false }
    }

    fn read_headers<'h>(&self, all: &'h HeaderMap) -> McpResult<RequestHeaders<'h>> {
        let origins = match &self.edge.cors {
            CorsOrigins::Listed(listed) => listed.as_slice(),
            CorsOrigins::Any => &[],
        };
        Ok(RequestHeaders::read(all.iter().map(|(name, value)| (name.as_str(), value.as_bytes())), origins)?)
    }

    async fn read<'h>(
        &mut self,
        all: &'h HeaderMap,
        body: RequestBody,
    ) -> McpResult<(RequestHeaders<'h>, Bytes)> {
        self.request.arrival.share =
            edge_call::admission::shares::count_call(&self.request.arrival.connection, &self.request.caller)?;
        let headers = self.read_headers(all)?;
        let reading = pin!(read_body(&self.edge.node, &self.request.caller, all, body));
        let body =
            self.edge.admission.read_under_limits(&self.request.caller, ClientApi::Openai, reading).await?;
        self.request.details.bytes_in = body.len() as u64;
        Ok((headers, body))
    }

    /// `None` unless the request is a POST.
    fn read_message<'a>(
        &mut self,
        gateway: Gateway<'_>,
        method: &Method,
        headers: &RequestHeaders<'_>,
        body: &'a Bytes,
    ) -> McpResult<Option<ClientMessage<'a>>> {
        let message = (method == Method::POST).then(|| ClientMessage::read(headers, body)).transpose()?;
        if let Some(message) = &message {
            self.reply_to = message.reply_to();
            self.method = telemetry::metrics::McpMetrics::method_label(message.method());
        }
        // The answer to an unknown session would make the client discard a valid one.
        if gateway.session_keys.is_empty()
            && message.as_ref().is_none_or(|message| !message.version().is_stateless())
        {
            let why = "This node has not received the key of MCP sessions from central. Retry shortly.";
            return Err(Rejection::new(Code::ConfigStale, why).retry_after(Duration::from_secs(1)).into());
        }
        Ok(message)
    }

    async fn execute(
        mut self,
        decision: Decision<'_>,
        is_request: bool,
        endpoint: &Endpoint,
        body: &Bytes,
    ) -> Response<ResponseBody> {
        // A forwarded request passes admission instead.
        let is_forwarded = matches!(decision, Decision::Forward(_));
        let checked =
            if is_forwarded || self.is_counted { Ok(None) } else { self.check_limits(is_request).await };
        let _permits = match checked {
            Ok(permits) => permits,
            Err(refusal) => return self.refuse(refusal),
        };
        let answered = match decision {
            Decision::Forward(forward) => return self.forward(*forward, body).await,
            Decision::Reply(reply) => Ok(reply::response(&reply)),
            Decision::Initialize(opening) => Box::pin(self.initialize(*opening)).await,
            Decision::Notify(requests, reply) => {
                Box::pin(self.notify(requests)).await.map(|()| reply::response(&reply))
            }
            Decision::Listen(streams, listening) => {
                Box::pin(self.listen(streams, *listening, endpoint)).await
            }
        };
        match answered {
            Ok(response) => {
                self.edge.node.metrics.mcp.count_request(self.method, true);
                response
            }
            Err(refusal) => self.refuse(refusal),
        }
    }

    /// A response or a cancellation needs no concurrency slot, because the call that waits for it may have the last.
    async fn check_limits(&mut self, is_request: bool) -> McpResult<Option<LimitPermits>> {
        self.is_counted = true;
        let checked = self.edge.admission.check_caller_limits(&self.request.caller).await;
        match checked {
            Ok((permits, _allowance)) => Ok(is_request.then_some(permits)),
            Err(AdmissionError::Limit(limited)) if !is_request && limited.can_wait_for_slot() => Ok(None),
            Err(denied) => Err(self.edge.admission.refuse(&mut self.request, denied).into()),
        }
    }

    /// Records and answers a request that was not admitted.
    fn refuse(&self, refusal: RefusalError) -> Response<ResponseBody> {
        let Self { edge, request, reply_to, method, .. } = self;
        let recorded = refusal.to_rejection();
        let response = refusal.into_response(&edge.node, reply_to);
        // Clients try a GET to learn whether there is an event stream.
        if response.status() != http::StatusCode::METHOD_NOT_ALLOWED {
            edge.node.metrics.mcp.count_request(method, false);
            edge.reporter.reject(request, recorded);
        }
        response
    }

    /// The hash that authenticated the request.
    fn key(&self) -> base::KeyHash {
        let key = self.request.arrival.key.map_or([0; 32], |key| key.0);
        base::KeyHash(self.request.caller.principal().tenant_id.scope(key))
    }

    /// The caller's guardrails, whose results go into the request's record. No route applies.
    fn guard(&mut self, server: &str) -> MessageGuard {
        let CallRequest { arrival, caller, details } = &mut self.request;
        let policy =
            CallPolicy::of(&self.edge.guardrails, arrival, caller, server, || super::call_runner(self.edge));
        details.policy = policy.clone().map(|policy| policy as _);
        MessageGuard(policy)
    }

    fn link(&self, server: &ServerName) -> ServerLink {
        ServerLink::of_caller(
            &self.edge.mcp,
            server,
            &self.request,
            identity::forwarded(&self.request, self.headers, server),
        )
    }

    /// The owner of a shared session. Requests that tell the server different things about their caller share none.
    fn session_user(&self, link: &ServerLink) -> SessionUser {
        let key = match &link.sender.caller {
            Some(caller) => {
                let mut text = self.key().0.to_vec();
                for (name, value) in &caller.headers {
                    text.extend_from_slice(format!("{name}:{value}\n").as_bytes());
                }
                edge_front::identity::hash(&text)
            }
            None => self.key(),
        };
        (key, self.request.arrival.attribution.user)
    }
}

/// Also returns whether the message is a JSON-RPC request.
fn decide<'a>(
    gateway: Gateway<'a>,
    method: &Method,
    headers: &RequestHeaders<'_>,
    message: Option<ClientMessage<'a>>,
) -> McpResult<(Decision<'a>, bool)> {
    let is_request = message.as_ref().is_some_and(ClientMessage::is_request);
    let decision = match message {
        Some(message) => gateway.post(headers, message)?,
        None if method == Method::GET => gateway.get(headers)?,
        None if method == Method::DELETE => gateway.delete(headers)?,
        None => return Err(Rejection::from(PathError::MethodNotAllowed("GET, POST, DELETE")).into()),
    };
    Ok((decision, is_request))
}

/// The allow-lists of the caller's tenant, app and key.
fn access(caller: &Caller) -> Access<'_> {
    let principal = caller.principal();
    let catalog = caller.snapshot().catalog();
    let app = catalog.apps.get(&(principal.tenant.clone(), principal.app.clone()));
    Access {
        tenant: principal.tenant_policy.caller.mcp.as_deref(),
        app: app.and_then(|app| app.policy.as_ref()?.mcp.as_deref()),
        key: principal.definition(catalog).and_then(|key| key.policy.as_ref()?.mcp.as_deref()),
    }
}

fn is_offered(caller: &Caller, server: &ServerName) -> bool {
    destination(caller, server, None).is_some()
}

/// A server at the price of `tool`, if the caller's data may go there.
fn destination<'a>(caller: &'a Caller, server: &ServerName, tool: Option<&str>) -> Option<Destination<'a>> {
    let route = caller.snapshot().all_routes().mcp_server(server.as_str())?.route(tool);
    let sender = Sender { caller, name: server.as_str(), scenario: Scenario::Exempt, call: None };
    let model = route.candidates().next()?;
    sender.check(model, Approach::new(route, ModelRole::Target, model)).ok()
}

/// The guardrails of one request. Each check returns the masked copy, or `None` if nothing changes.
#[derive(Clone, Debug, Default)]
struct MessageGuard(Option<Arc<CallPolicy>>);

impl MessageGuard {
    /// Checks a client's message.
    async fn check_input(&self, message: &Bytes) -> Result<Option<Bytes>, Rejection> {
        self.check(BodyKind::Request(Operation::Mcp), message).await
    }

    /// Checks a message on which a tool of `server` acts.
    async fn check_tool_input(&self, server: &str, message: &Bytes) -> Result<Option<Bytes>, Rejection> {
        let Some((masked, policy)) = self.check_input(message).await?.zip(self.0.as_ref()) else {
            return Ok(None);
        };
        Box::pin(policy.restore_for_tool(server, masked)).await.map(Some)
    }

    /// Checks a server's message, and restores the request's values in it.
    async fn check_output(&self, message: &Bytes) -> Result<Option<Bytes>, Rejection> {
        let checked = self.check(BodyKind::Response(Operation::Mcp), message).await?;
        let Some(policy) = self.0.as_ref().filter(|_policy| !message.is_empty()) else { return Ok(checked) };
        Ok(policy.restore_body(checked.as_ref().unwrap_or(message)).await?.or(checked))
    }

    /// Checks an event that the gateway wrote, whose message is on its last line. Returns the event to send.
    async fn filter_event(&self, event: Bytes) -> Result<Bytes, Rejection> {
        let Some(start) = self.0.as_ref().and_then(|_policy| memchr::memchr(b'{', &event)) else {
            return Ok(event);
        };
        Ok(match self.check_output(&event.slice(start..event.trim_ascii_end().len())).await? {
            Some(masked) => [&*event.slice(..start), &masked, b"\n\n"].concat().into(),
            None => event,
        })
    }

    async fn check(&self, kind: BodyKind, message: &Bytes) -> Result<Option<Bytes>, Rejection> {
        let Some(policy) = self.0.as_ref().filter(|_policy| !message.is_empty()) else { return Ok(None) };
        let checked = Box::pin(policy.check_body(kind, message)).await;
        let sent = checked.as_ref().ok().and_then(Option::as_ref).unwrap_or(message);
        Box::pin(policy.log_mcp_message(kind, sent, checked.is_err())).await;
        checked
    }
}

/// The wait for the handshakes or lists of `count` servers. A single one delays no other, so it may take longer.
const fn server_wait(count: usize) -> Duration {
    if count == 1 { EXCHANGE_TIMEOUT } else { SERVER_WAIT }
}

impl McpRequest<'_> {
    /// A server whose handshake fails stays usable through a shared session.
    async fn initialize(&self, opening: Initialization<'_>) -> McpResult<Response<ResponseBody>> {
        let edge = self.edge;
        let catalogs = self.edge.mcp.catalogs();
        let mut handshakes = Vec::new();
        let steps: Vec<_> = opening.handshakes().collect();
        let wait = server_wait(steps.len());
        for (server, step) in steps {
            let Some((catalog, state)) = catalogs.get(server).zip(edge.mcp.state(server)) else { continue };
            let is_down = state.last_fetch.borrow().is_down();
            let link = self.link(server);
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
    async fn notify(&mut self, requests: Vec<(ServerName, UpstreamRequest)>) -> McpResult<()> {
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
