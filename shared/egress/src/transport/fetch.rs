//! The client of every auxiliary HTTP call, which is any call other than an inference or a message between nodes.
//!
//! It applies the proxy, the trusted CAs, a timeout and a size limit. It buffers the response and follows no redirect.

use std::future::poll_fn;
use std::net::IpAddr;
use std::time::Duration;
use std::{fmt, io};

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use http::header::{CONTENT_LENGTH, HOST, USER_AGENT};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use runtime::{Host, Lock};
use wire::catalog::ProxyChoice;

use super::connection::Http1Connection;
use super::http2::Http2Connection;
use crate::transport::connection::UpstreamConnection;
use crate::transport::dial::{self, DialError};
use crate::transport::http2::Http2Options;
use crate::transport::proxy::Proxy;
use crate::{Egress, Origin, ProxyError, UpstreamTls};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const DEFAULT_MAX_BYTES: usize = 1024 * 1024;
const AGENT: &str = concat!("portolan/", env!("CARGO_PKG_VERSION"));
/// Behind a proxy, the resolver may never answer for a public name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The most idle connections of a [`FetchPool`].
const MAX_IDLE: usize = 256;
/// Applies if the server announces no idle timeout.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts auxiliary HTTP calls. Cheap to clone.
#[derive(Clone, Debug)]
pub struct HttpClient {
    host: Host,
    tls: Option<UpstreamTls>,
    is_direct_if_internal: bool,
}

/// A call that is not sent yet. An invalid URL or header is reported when it is.
#[must_use]
pub struct HttpCall<'a> {
    /// The server and the request, or the name of the invalid part.
    target: Result<(Origin, Request<Bytes>), &'static str>,
    sender: Sender<'a>,
}

/// The settings of one call.
struct Sender<'a> {
    client: HttpClient,
    timeout: Duration,
    max_bytes: usize,
    pool: Option<&'a FetchPool>,
    requires_http2: bool,
    requires_success: bool,
}

impl Egress {
    /// The client for auxiliary calls that trusts the same CAs as calls to upstreams.
    pub fn http(&self) -> HttpClient {
        HttpClient::new(&self.shared.host, self.shared.options.tls.clone())
    }
}

impl HttpClient {
    /// A client that trusts the CAs of `tls`. Without them, it calls only `http://` URLs.
    pub fn new(host: &Host, tls: Option<UpstreamTls>) -> Self {
        Self { host: host.clone(), tls, is_direct_if_internal: false }
    }

    /// Uses no proxy for a server with a private address or a cluster-local name, even if `NO_PROXY` lacks it.
    pub fn direct_if_internal(self) -> Self {
        Self { is_direct_if_internal: true, ..self }
    }

    /// A client that trusts the public CAs and those of `host`.
    pub fn system(host: &Host) -> Self {
        Self::new(host, UpstreamTls::new(host, &[]).ok())
    }

    /// Starts a `GET`.
    pub fn get<'a>(&self, url: &str) -> HttpCall<'a> {
        self.call_url(Method::GET, url, Bytes::new())
    }

    /// Starts a `POST`.
    pub fn post<'a>(&self, url: &str, content_type: &str, body: Bytes) -> HttpCall<'a> {
        self.call_url(Method::POST, url, body).header("content-type", content_type)
    }

    /// Starts a `POST` of an encoded form that asks for JSON, as requests of OAuth do.
    pub fn post_form<'a>(&self, url: &str, form: String) -> HttpCall<'a> {
        self.post(url, "application/x-www-form-urlencoded", form.into()).header("accept", "application/json")
    }

    /// Starts any request. Its path is below that of `origin`.
    pub fn request<'a>(&self, origin: &Origin, request: Request<Bytes>) -> HttpCall<'a> {
        self.call(Ok((origin.clone(), request)))
    }

    fn call_url<'a>(&self, method: Method, url: &str, body: Bytes) -> HttpCall<'a> {
        self.call(Origin::split(url).map_err(|_invalid| "the URL").map(|(origin, path)| {
            let mut request = Request::new(body);
            *request.method_mut() = method;
            *request.uri_mut() = path;
            (origin, request)
        }))
    }

    fn call<'a>(&self, target: Result<(Origin, Request<Bytes>), &'static str>) -> HttpCall<'a> {
        let sender = Sender {
            client: self.clone(),
            timeout: DEFAULT_TIMEOUT,
            max_bytes: DEFAULT_MAX_BYTES,
            pool: None,
            requires_http2: false,
            requires_success: false,
        };
        HttpCall { target, sender }
    }
}

impl<'a> HttpCall<'a> {
    /// Sets a header.
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.target = self.target.and_then(|(origin, mut request)| {
            let name = HeaderName::try_from(name).map_err(|_invalid| "a header's name")?;
            let mut value = HeaderValue::from_bytes(value.as_bytes())
                .map_err(|_invalid| "a credential or another header")?;
            value.set_sensitive(true);
            request.headers_mut().insert(name, value);
            Ok((origin, request))
        });
        self
    }

    /// Sends a bearer token, without the white space that a file may have around it.
    pub fn bearer(self, token: &str) -> Self {
        self.header("authorization", &format!("Bearer {}", token.trim()))
    }

    /// Replaces the proxy that the environment or the origin selects.
    pub fn proxy(mut self, proxy: ProxyChoice) -> Self {
        self.target = self.target.map(|(origin, request)| (origin.with_proxy(proxy), request));
        self
    }

    /// Limits the time from connecting to the last byte. Default: 10 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.sender.timeout = timeout;
        self
    }

    /// Limits the size of the response's body. Default: 1 MiB.
    pub fn max_bytes(mut self, max_bytes: usize) -> Self {
        self.sender.max_bytes = max_bytes;
        self
    }

    /// Reuses connections. The request must be safe to repeat: it is sent again if a reused connection turns out closed.
    pub fn pool(mut self, pool: &'a FetchPool) -> Self {
        self.sender.pool = Some(pool);
        self
    }

    /// Speaks HTTP/2 without negotiating it, as gRPC does.
    pub fn http2(mut self) -> Self {
        self.sender.requires_http2 = true;
        self
    }

    /// Returns the response, with any trailers among its headers. Dropping the future closes the connection.
    ///
    /// # Errors
    /// [`FetchError`] if no complete response arrives.
    pub fn send(self) -> BoxFuture<'a, Result<Response<Bytes>, FetchError>> {
        let Self { target, sender } = self;
        Box::pin(async move {
            let invalid = |part| FetchError { server: String::new(), kind: FetchErrorKind::Invalid(part) };
            let (mut origin, request) = target.map_err(invalid)?;
            let sending = Box::pin(sender.send(&mut origin, request));
            let kind = match sender.client.host.timeout(sender.timeout, sending).await {
                Ok(Ok(response)) if sender.requires_success && !response.status().is_success() => {
                    FetchErrorKind::Status(response.status())
                }
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(kind)) => kind,
                Err(runtime::Elapsed) => FetchErrorKind::Timeout(sender.timeout),
            };
            Err(sender.error(&origin, kind))
        })
    }

    /// Returns the body of a response with a status of 2xx.
    ///
    /// # Errors
    /// [`FetchError`], also for any other status.
    pub async fn success(mut self) -> Result<Bytes, FetchError> {
        self.sender.requires_success = true;
        self.send().await.map(Response::into_body)
    }
}

impl fmt::Debug for HttpCall<'_> {
    /// The request may hold secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpCall").finish_non_exhaustive()
    }
}

impl Sender<'_> {
    fn error(&self, origin: &Origin, kind: FetchErrorKind) -> FetchError {
        let server = match Proxy::select(self.client.host.environment(), origin) {
            Ok(Some(proxy)) if !matches!(kind, FetchErrorKind::Proxy(_)) => {
                format!("{} through the proxy {}", origin.address(), proxy.origin.address())
            }
            _direct_or_named => origin.address(),
        };
        FetchError { server, kind }
    }

    /// Takes an idle connection if there is one, and turns off the proxy of `origin` if the call bypasses it.
    async fn route(&self, origin: &mut Origin) -> Option<UpstreamConnection> {
        let host = &self.client.host;
        if self.client.is_direct_if_internal && !matches!(Proxy::select(host.environment(), origin), Ok(None))
        {
            if let Some(tunnel) = self.take_idle(origin) {
                return Some(tunnel);
            }
            let direct = origin.clone().with_proxy(ProxyChoice::Direct);
            if let Some(connection) = self.take_idle(&direct) {
                *origin = direct;
                return Some(connection);
            }
            if is_internal(host, origin).await {
                *origin = direct;
            }
        }
        self.take_idle(origin)
    }

    fn take_idle(&self, origin: &Origin) -> Option<UpstreamConnection> {
        self.pool?.take(&self.client.host, origin)
    }

    async fn send(
        &self,
        origin: &mut Origin,
        mut request: Request<Bytes>,
    ) -> Result<Response<Bytes>, FetchErrorKind> {
        let HttpClient { host, tls, .. } = &self.client;
        request.headers_mut().entry(USER_AGENT).or_insert_with(|| HeaderValue::from_static(AGENT));
        let idle = self.route(origin).await;
        let origin = &*origin;
        if let Some((pool, mut connection)) = self.pool.zip(idle) {
            let response = self.exchange(&mut connection, origin, request.clone(), false).await;
            if !matches!(response, Err(FetchErrorKind::Broken)) {
                return response.inspect(|_response| pool.put(host, origin, connection));
            }
        }
        let (stream, h2) = match dial::connect(host, tls.as_ref(), origin).await {
            // Many proxies, such as Squid by default, allow tunnels only to port 443.
            Err(DialError::Proxy(ProxyError::Refused(_, 400..=405)))
                if !origin.is_tls() && !self.requires_http2 =>
            {
                return Box::pin(self.forward(origin, request)).await;
            }
            dialled => dialled?,
        };
        let opened =
            UpstreamConnection::open(host, stream, (h2 || self.requires_http2).then(Http2Options::default));
        let mut connection = opened.await.map_err(|_fault| FetchErrorKind::Broken)?;
        let response = self.exchange(&mut connection, origin, request, false).await?;
        if let Some(pool) = self.pool {
            pool.put(host, origin, connection);
        }
        Ok(response)
    }

    /// Has the proxy itself send a cleartext request (RFC 9112, section 3.2.2).
    async fn forward(
        &self,
        origin: &Origin,
        mut request: Request<Bytes>,
    ) -> Result<Response<Bytes>, FetchErrorKind> {
        let HttpClient { host, tls, .. } = &self.client;
        let proxy = Proxy::select(host.environment(), origin)?.ok_or(FetchErrorKind::Broken)?;
        let stream = dial::connect_to_proxy(host, tls.as_ref(), &proxy).await?;
        let opened = UpstreamConnection::open(host, stream, None).await;
        let mut connection = opened.map_err(|_fault| FetchErrorKind::Broken)?;
        proxy.add_headers(request.headers_mut());
        if request.method() != Method::GET && request.body().is_empty() {
            request.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        let response = self.exchange(&mut connection, origin, request, true).await?;
        proxy.check_forwarded(response.status().as_u16(), response.headers())?;
        Ok(response)
    }

    async fn exchange(
        &self,
        connection: &mut UpstreamConnection,
        origin: &Origin,
        request: Request<Bytes>,
        is_to_proxy: bool,
    ) -> Result<Response<Bytes>, FetchErrorKind> {
        let h2 = connection.is_shared();
        let (mut head, body) = request.into_parts();
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        head.uri = origin.target(path, h2 || is_to_proxy).ok_or(FetchErrorKind::Invalid("the URL's path"))?;
        if !h2 {
            head.headers.insert(HOST, origin.host_header().clone());
        }
        let sent = connection.send(Request::from_parts(head, body.into())).await;
        let (mut head, mut body) = sent.map_err(|_unanswered| FetchErrorKind::Broken)?.into_parts();
        let mut buffer = BytesMut::new();
        while let Some(frame) = poll_fn(|cx| connection.poll_frame(&mut body, cx)).await {
            match frame.map_err(|_error| FetchErrorKind::Broken)?.into_data() {
                Ok(data) if data.len() > self.max_bytes.saturating_sub(buffer.len()) => {
                    return Err(FetchErrorKind::TooLong(self.max_bytes));
                }
                Ok(data) => buffer.extend_from_slice(&data),
                Err(frame) => head.headers.extend(frame.into_trailers().unwrap_or_default()),
            }
        }
        Ok(Response::from_parts(head, buffer.freeze()))
    }
}

/// Whether the server has a cluster-local name or a private address.
async fn is_internal(host: &Host, origin: &Origin) -> bool {
    let name = origin.host().trim_end_matches('.').to_ascii_lowercase();
    if let Ok(address) = name.parse::<IpAddr>() {
        return is_private(address);
    }
    // These names stop resolving while their containers are down.
    if matches!(name.rsplit_once('.'), None | Some((_, "svc"))) || name.contains(".svc.cluster.") {
        return true;
    }
    let lookup = host.timeout(LOOKUP_TIMEOUT, Box::pin(host.lookup(origin.host(), origin.port())));
    let Ok(Ok(addresses)) = lookup.await else { return false };
    addresses.iter().any(|address| address.ip().is_loopback() || is_private(address.ip()))
}

/// The ranges of RFC 1918, RFC 6598 and RFC 4193.
fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => address.is_private() || matches!(address.octets(), [100, 64..=127, ..]),
        IpAddr::V6(address) => address.is_unique_local(),
    }
}

/// A failed call. Its message names the server and any proxy, but no path or header, which may be secret.
#[derive(Debug)]
pub struct FetchError {
    /// Empty if the URL is invalid.
    server: String,
    /// The cause.
    pub kind: FetchErrorKind,
}

/// The cause of a [`FetchError`].
#[derive(Debug, thiserror::Error)]
pub enum FetchErrorKind {
    /// The TCP connection failed.
    #[error("cannot connect: {0}")]
    Connect(#[source] io::Error),
    /// The proxy is misconfigured or unreachable, or it refused the call.
    #[error("{0}")]
    Proxy(#[from] ProxyError),
    /// The server does not speak TLS, or its certificate is not trusted.
    #[error("TLS handshake failed: {0}")]
    Tls(#[source] io::Error),
    /// The response was not complete within this time.
    #[error("no response within {} s", .0.as_secs_f64())]
    Timeout(Duration),
    /// The connection closed early, or the response was not HTTP.
    #[error("the connection closed before the response was complete")]
    Broken,
    /// The response exceeds the size limit.
    #[error("the response has more than {0} bytes")]
    TooLong(usize),
    /// The caller required a success.
    #[error("HTTP {}", .0.as_u16())]
    Status(StatusCode),
    /// This part of the request cannot be sent.
    #[error("{0} is not valid")]
    Invalid(&'static str),
}

impl fmt::Display for FetchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.server.is_empty() { "" } else { ": " };
        write!(f, "{}{separator}{}", self.server, self.kind)
    }
}

impl std::error::Error for FetchError {}

impl From<DialError> for FetchErrorKind {
    fn from(error: DialError) -> Self {
        match error {
            DialError::Connect(error) => Self::Connect(error),
            DialError::Tls(error) => Self::Tls(error),
            DialError::Proxy(error) => Self::Proxy(error),
        }
    }
}

/// Idle connections to a few servers, most recently used last. Each carries one request at a time.
#[derive(Default)]
pub struct FetchPool(Lock<Vec<(Origin, IdleConnection)>>);

/// A connection between two requests.
enum IdleConnection {
    Http1(Box<Http1Connection>),
    Http2(Http2Connection),
}

impl FetchPool {
    fn take(&self, host: &Host, origin: &Origin) -> Option<UpstreamConnection> {
        let now = host.now();
        let mut idle = self.0.lock();
        loop {
            let newest = idle.iter().rposition(|(server, _connection)| server == origin)?;
            let usable = match idle.remove(newest).1 {
                IdleConnection::Http1(mut one) => {
                    one.is_usable(now, IDLE_TIMEOUT).then_some(UpstreamConnection::Http1(one))
                }
                IdleConnection::Http2(one) => {
                    one.is_usable(now, IDLE_TIMEOUT).then(|| UpstreamConnection::Http2(one.stream()))
                }
            };
            if usable.is_some() {
                return usable;
            }
        }
    }

    fn put(&self, host: &Host, origin: &Origin, connection: UpstreamConnection) {
        let multiplexed = match &connection {
            UpstreamConnection::Http2(stream) => Some(IdleConnection::Http2(stream.connection.clone())),
            UpstreamConnection::Http1(_) => None,
        };
        let Some(connection) = connection.release(host.now()).map(IdleConnection::Http1).or(multiplexed)
        else {
            return;
        };
        let mut idle = self.0.lock();
        if idle.len() >= MAX_IDLE {
            idle.remove(0);
        }
        idle.push((origin.clone(), connection));
    }
}

impl fmt::Debug for FetchPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FetchPool({})", self.0.lock().len())
    }
}
