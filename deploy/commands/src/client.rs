//! Client for central's admin API: JSON over HTTPS, with the operator's certificate (mTLS) or a bearer token.
//!
//! Any central node can serve a request. Nodes are tried in order until one is reachable and available: the one that
//! responded last, the given ones, then those learned from earlier responses.

mod bearer;
mod members;

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base::Mono;
use bytes::Bytes;
use central_api::routes::Route;
use central_api::{ErrorResponse, MEMBERS_HEADER};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use mesh::{ExpectedPeer, NodeCredentials, tls};
use runtime::{AbortOnDrop, Host};
use rustls_pki_types::ServerName;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_rustls::TlsConnector;

use crate::failure::{CliError, ExitReason};
use crate::out::progress::show_wait;

pub use bearer::Bearer;
pub(crate) use members::MemberCache;

const ALPN: &[&[u8]] = &[b"http/1.1"];

/// Timeout for connecting to a node, including the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Base timeout for a response. A commit that spans a leader election takes seconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The response timeout grows by one second per this many request bytes: large files are slow to send and parse.
const BYTES_PER_SECOND: usize = 256 * 1024;
/// Maximum response size: twice the maximum request size, so that any configuration and its plan fit.
const MAX_RESPONSE_BYTES: usize = 512 * 1024 * 1024;
/// Longest silence within a body.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum size of an error response, in bytes.
const MAX_ERROR_BYTES: usize = 1024 * 1024;

/// Admin API client that fails over between central nodes.
pub struct AdminClient {
    host: Host,
    nodes: Vec<String>,
    /// The number of `nodes` that the operator gave. The rest were learned.
    given: usize,
    /// The index of the node that is tried first.
    preferred: AtomicUsize,
    members: Option<MemberCache>,
    /// Tried in order until one accepts the server's certificate.
    trust: Vec<ServerTrust>,
    /// `None` if the client has a certificate.
    bearer: Option<Bearer>,
    response_timeout: Duration,
    /// The start of the command, if a slow response is to be reported.
    started: Option<Mono>,
}

/// A way to verify a central node.
enum ServerTrust {
    /// By its identity in the mesh.
    Mesh(TlsConnector),
    /// By a listener certificate for the host in its address.
    HostName(TlsConnector),
}

/// A request that any node may serve.
struct AdminRequest<'a> {
    method: Method,
    path: &'a str,
    body: Bytes,
    /// Whether the body of a successful response is left to the caller to stream.
    is_download: bool,
}

/// One node's response.
struct NodeResponse {
    status: StatusCode,
    /// Empty for a successful download.
    body: Bytes,
    /// The part of the body that was not read.
    rest: Download,
}

/// A request to one node failed; the next node may succeed.
struct NodeRequestError {
    message: String,
    /// Whether TLS rejected either side's certificate. Other nodes will most likely do the same.
    is_certificate_error: bool,
}

impl NodeRequestError {
    fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_certificate_error: false }
    }

    /// Formats an error with its chain of causes.
    fn from(error: &(dyn Error + 'static)) -> Self {
        let mut message = String::new();
        let mut is_certificate_error = false;
        let mut next = Some(error);
        while let Some(cause) = next {
            let text = cause.to_string();
            if !message.contains(&text) {
                message = if message.is_empty() { text } else { format!("{message}: {text}") };
            }
            is_certificate_error |= is_certificate_rejection(cause);
            let inner = cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
            next = match inner {
                Some(inner) => Some(inner),
                None => cause.source(),
            };
        }
        Self { message, is_certificate_error }
    }
}

fn is_certificate_rejection(cause: &(dyn Error + 'static)) -> bool {
    matches!(
        cause.downcast_ref::<rustls::Error>(),
        Some(rustls::Error::AlertReceived(_) | rustls::Error::InvalidCertificate(_))
    )
}

impl AdminClient {
    /// Creates a client for `nodes` (`host:port`, optionally with `https://`) that presents `credentials`.
    pub fn new(host: &Host, nodes: &[String], credentials: &NodeCredentials) -> Result<Self, CliError> {
        let expect = ExpectedPeer::role(base::Role::Central);
        let tls = tls::client_config(credentials, &expect, ALPN).map_err(CliError::local)?;
        Ok(Self::with_trust(host, nodes, vec![ServerTrust::Mesh(TlsConnector::from(Arc::new(tls)))], None))
    }

    fn with_trust(host: &Host, nodes: &[String], trust: Vec<ServerTrust>, bearer: Option<Bearer>) -> Self {
        let nodes = nodes.iter().map(|node| node.trim_start_matches("https://").trim_end_matches('/'));
        Self {
            host: host.clone(),
            given: nodes.len(),
            preferred: AtomicUsize::new(0),
            members: None,
            nodes: nodes.map(str::to_owned).collect(),
            trust,
            bearer,
            response_timeout: RESPONSE_TIMEOUT,
            started: None,
        }
    }

    /// The same client, which also tries the members in `cache`, and keeps it current.
    pub fn learning(mut self, cache: Option<MemberCache>) -> Self {
        let Some(cache) = cache else { return self };
        let mut learned = cache.read();
        learned.members.retain(|member| !self.nodes.contains(member));
        self.nodes.append(&mut learned.members);
        let preferred = self.nodes.iter().position(|node| Some(node) == learned.preferred.as_ref());
        Self { preferred: AtomicUsize::new(preferred.unwrap_or(0)), members: Some(cache), ..self }
    }

    /// Sets the time for responses, for a request that takes longer than a commit.
    pub(crate) const fn set_timeout(&mut self, timeout: Duration) {
        self.response_timeout = timeout;
    }

    /// The same client, for a command that tells its user while it waits.
    pub(crate) fn showing_progress(self) -> Self {
        Self { started: Some(self.host.now()), ..self }
    }

    /// The admin address that responded last, or else the first.
    pub fn address(&self) -> &str {
        self.nodes.get(self.preferred.load(Ordering::Relaxed)).map_or("", String::as_str)
    }

    /// Yields each address, and makes it the first that the following request tries.
    pub(crate) fn prefer_each(&self) -> impl Iterator<Item = &str> {
        self.in_order().into_iter().map(|(index, node)| {
            self.preferred.store(index, Ordering::Relaxed);
            node
        })
    }

    fn in_order(&self) -> Vec<(usize, &str)> {
        let preferred = self.preferred.load(Ordering::Relaxed);
        let mut nodes: Vec<_> = self.nodes.iter().map(String::as_str).enumerate().collect();
        nodes.sort_by_key(|(index, _node)| *index != preferred);
        nodes
    }

    /// Calls a route that takes no body.
    pub async fn call<R: DeserializeOwned>(&self, route: Route<(), R>) -> Result<R, CliError> {
        self.request(route.method, &route.path, Bytes::new()).await
    }

    /// Calls a route with a body.
    pub async fn send<Q: Serialize + Sync, R: DeserializeOwned>(
        &self,
        route: Route<Q, R>,
        body: &Q,
    ) -> Result<R, CliError> {
        let body = serde_json::to_vec(body).map_err(CliError::local)?;
        self.request(route.method, &route.path, body.into()).await
    }

    /// Calls a route whose response is streamed instead of buffered.
    pub async fn download(&self, route: Route<(), ()>) -> Result<Download, CliError> {
        let request =
            AdminRequest { method: route.method, path: &route.path, body: Bytes::new(), is_download: true };
        Ok(Box::pin(self.perform(&request)).await?.rest)
    }

    async fn request<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<T, CliError> {
        let request = AdminRequest { method, path, body, is_download: false };
        let NodeResponse { body, rest: Download { node, .. }, .. } = Box::pin(self.perform(&request)).await?;
        serde_json::from_slice(&body)
            .map_err(|error| CliError::local(format!("{node} sent an unexpected response: {error}")))
    }

    async fn perform(&self, request: &AdminRequest<'_>) -> Result<NodeResponse, CliError> {
        let sending = Box::pin(self.try_nodes(request));
        let Some(started) = self.started else { return sending.await };
        tokio::select! {
            biased;
            response = sending => response,
            never = show_wait(&self.host, activity(request.path), started) => match never {},
        }
    }

    /// Tries the nodes in turn, and returns the first successful response.
    async fn try_nodes(&self, request: &AdminRequest<'_>) -> Result<NodeResponse, CliError> {
        let mut tried = Vec::new();
        let mut certificates = 0;
        let mut unresponsive = None;
        let mut outage = None;
        let mut token = self.token(None).await?;
        for (index, node) in self.in_order() {
            let mut outcome = self.exchange(node, request, token.as_deref()).await;
            if matches!(outcome, Ok(NodeResponse { status: StatusCode::UNAUTHORIZED, .. }))
                && self.renew(&mut token).await?
            {
                outcome = self.exchange(node, request, token.as_deref()).await;
            }
            let why = match outcome {
                Ok(response) if response.status.is_success() => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(response);
                }
                Ok(NodeResponse { status: status @ StatusCode::SERVICE_UNAVAILABLE, body, .. }) => {
                    if !request.is_download {
                        unresponsive = unresponsive.or_else(|| unresponsive_error(&body));
                    }
                    outage = outage.or_else(|| clickhouse_error(&body));
                    if unresponsive.is_some() {
                        break;
                    }
                    error_message(status, &body)
                }
                // During a rolling upgrade, another node may have the route.
                Ok(NodeResponse { status: StatusCode::NOT_FOUND, .. }) if request.is_download => {
                    format!("its release has no {}; upgrade it first", request.path)
                }
                Ok(response) => return Err(response_error(response.status, &response.body)),
                Err(NodeRequestError { message, is_certificate_error }) => {
                    certificates += usize::from(is_certificate_error);
                    message
                }
            };
            tried.push(format!("{node}: {why}"));
        }
        Err(unresponsive
            .or(outage)
            .unwrap_or_else(|| no_node_error(&tried, certificates, self.bearer.is_some())))
    }

    async fn exchange(
        &self,
        node: &str,
        AdminRequest { method, path, body, is_download }: &AdminRequest<'_>,
        token: Option<&str>,
    ) -> Result<NodeResponse, NodeRequestError> {
        let stream = self.host.timeout(CONNECT_TIMEOUT, self.connect(node)).await.map_err(timed_out)??;
        let timeout = self.response_timeout + Duration::from_secs((body.len() / BYTES_PER_SECOND) as u64);
        let round_trip = async {
            let (mut sender, connection) =
                hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
            let connection = self.host.spawn("admin connection", connection).abort_on_drop();
            let mut request = bearer::authorize(Request::builder(), token)
                .method(method)
                .uri(*path)
                .header(http::header::HOST, node);
            if !is_download {
                request = request.header(http::header::CONTENT_TYPE, "application/json");
            }
            let (head, mut incoming) = match sender.send_request(request.body(Full::new(body.clone()))?).await
            {
                Ok(response) => response.into_parts(),
                // A TLS alert can end the connection before the request is sent. Only the connection has that error.
                Err(error) if error.is_canceled() => {
                    return Err(connection.await.ok().and_then(Result::err).unwrap_or(error).into());
                }
                Err(error) => return Err(error.into()),
            };
            if let Some(cache) = self.members.as_ref().filter(|_cache| head.status.is_success())
                && let Some(listed) = head.headers.get(MEMBERS_HEADER).and_then(|value| value.to_str().ok())
            {
                cache.update(node, listed);
            }
            let body = if *is_download {
                Bytes::new()
            } else {
                Limited::new(&mut incoming, MAX_RESPONSE_BYTES).collect().await?.to_bytes()
            };
            let host = self.host.clone();
            let node = node.to_owned();
            let rest = Download { host, node, body: incoming, _connection: connection };
            Ok::<_, Box<dyn Error + Send + Sync>>(NodeResponse { status: head.status, body, rest })
        };
        let response = self.host.timeout(timeout, round_trip).await.map_err(timed_out)?;
        let mut response = response.map_err(|error| NodeRequestError::from(&*error))?;
        if *is_download && !response.status.is_success() {
            response.body = response.rest.error_body().await;
        }
        Ok(response)
    }

    async fn connect(
        &self,
        node: &str,
    ) -> Result<tokio_rustls::client::TlsStream<runtime::ByteStream>, NodeRequestError> {
        let parts = node.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) =
            parts.ok_or_else(|| NodeRequestError::new("the address must have the form HOST:PORT"))?;
        let mut failure = NodeRequestError::new("a learned address needs the mesh's ca.pem in --ca");
        let is_given = self.nodes.iter().take(self.given).any(|given| given == node);
        for trust in &self.trust {
            let (connector, name) = match trust {
                ServerTrust::Mesh(connector) => (connector, tls::SERVER_NAME),
                // A learned address may have passed to a stranger, who can get a public certificate for it.
                ServerTrust::HostName(_) if !is_given => continue,
                ServerTrust::HostName(connector) => (connector, host.trim_matches(['[', ']'])),
            };
            let name =
                ServerName::try_from(name.to_owned()).map_err(|error| NodeRequestError::from(&error))?;
            let stream =
                self.host.connect(host, port).await.map_err(|error| NodeRequestError::from(&error))?;
            match connector.connect(name, stream).await {
                Ok(stream) => return Ok(stream),
                Err(error) => failure = NodeRequestError::from(&error),
            }
            if !failure.is_certificate_error {
                break;
            }
        }
        Err(failure)
    }
}

/// The error after every node was `tried`, of which `certificates` failed on a certificate.
fn no_node_error(tried: &[String], certificates: usize, is_bearer: bool) -> CliError {
    if certificates > 0 && certificates == tried.len() {
        let message = format!(
            "central and this command do not accept each other's certificates\n  {}",
            tried.join("\n  ")
        );
        return CliError::new(ExitReason::Refused, message).hint(if is_bearer {
            "give the mesh's ca.pem with --ca; central demands a certificate until it has an issuer with `sign_in`, or an admin token"
        } else {
            "inspect the certificate with `portolan nodes pki show`; issue an operator certificate for this mesh with `portolan nodes pki issue --role operator`"
        });
    }
    let message = format!("no central node is available\n  {}", tried.join("\n  "));
    // No release has an error code for this cause.
    let lacks_majority =
        tried.iter().any(|why| why.contains("central has no leader") || why.contains(" majority"));
    CliError::new(ExitReason::Unreachable, message).hint(if lacks_majority {
        "start a majority of central's members, which `portolan status` lists; if they are lost for good, run `portolan recover`"
    } else {
        "check that central is running, and list its nodes with --admin HOST:PORT,…"
    })
}

/// The error for a 503 whose cause is other nodes that did not respond to central.
fn unresponsive_error(response: &[u8]) -> Option<CliError> {
    let problem: ErrorResponse = serde_json::from_slice(response).ok()?;
    (!problem.unresponsive.is_empty()).then(|| {
        CliError::new(ExitReason::Unreachable, settings::escape_controls(&problem.message))
            .hint("see `portolan status`, and try again")
    })
}

/// The error for a 503 whose cause is ClickHouse.
fn clickhouse_error(response: &[u8]) -> Option<CliError> {
    let problem: ErrorResponse = serde_json::from_slice(response).ok()?;
    (problem.dependency.as_deref() == Some(ErrorResponse::CLICKHOUSE)).then(|| {
        let why = settings::escape_controls(&problem.message);
        CliError::new(ExitReason::Unreachable, format!("central cannot read usage from ClickHouse\n  {why}"))
            .hint("check that ClickHouse is running, and see `portolan usage store status`")
    })
}

/// The work that a request to `path` waits for.
fn activity(path: &str) -> &'static str {
    match path.split(['/', '?']).nth(2) {
        Some("verify") => "sending test requests to the model",
        Some("plan") => "checking the configuration",
        Some("apply" | "rollback") => "applying the configuration",
        Some("usage" | "spend" | "receipts" | "requests") => "reading the records of requests",
        _other => "waiting for the gateway",
    }
}

fn timed_out(_elapsed: runtime::Elapsed) -> NodeRequestError {
    NodeRequestError::new("timed out")
}

fn response_error(status: StatusCode, response: &[u8]) -> CliError {
    if matches!(status, StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY) {
        return CliError::invalid_request(error_message(status, response));
    }
    let error = CliError::new(ExitReason::Refused, error_message(status, response));
    if status == StatusCode::UNAUTHORIZED {
        return error.hint("check PORTOLAN_TOKEN, or sign in again with `portolan auth login`");
    }
    error
}

/// Extracts the message and validation errors from an error response.
fn error_message(status: StatusCode, response: &[u8]) -> String {
    match serde_json::from_slice::<ErrorResponse>(response) {
        Ok(problem) => {
            let faults = problem.faults.iter().map(|fault| format!("\n  {fault}"));
            format!("{}{}", settings::escape_controls(&problem.message), faults.collect::<String>())
        }
        Err(_something_else) => format!("HTTP {status}"),
    }
}

/// A response whose body is still arriving.
pub struct Download {
    host: Host,
    node: String,
    body: Incoming,
    _connection: AbortOnDrop<hyper::Result<()>>,
}

impl Download {
    /// The next bytes of the body; `None` at its end.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, CliError> {
        let why = match self.host.timeout(CHUNK_TIMEOUT, self.body.frame()).await {
            Ok(None) => return Ok(None),
            Ok(Some(Ok(frame))) => return Ok(Some(frame.into_data().unwrap_or_default())),
            Ok(Some(Err(error))) => NodeRequestError::from(&error),
            Err(elapsed) => timed_out(elapsed),
        };
        let message = format!("the transfer from {} broke off: {}", self.node, why.message);
        Err(CliError::new(ExitReason::Unreachable, message))
    }

    /// The body of an error response; empty if it cannot be read.
    async fn error_body(&mut self) -> Bytes {
        let body = self
            .host
            .timeout(RESPONSE_TIMEOUT, Limited::new(&mut self.body, MAX_ERROR_BYTES).collect())
            .await;
        body.ok().and_then(Result::ok).map(|body| body.to_bytes()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
