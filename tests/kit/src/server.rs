//! A server of HTTP/1.1 and HTTP/2 whose responses a test scripts.

use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fmt, io};

use bytes::Bytes;
use futures_util::{FutureExt as _, TryFutureExt as _};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto;
use runtime::{BoxFuture, ByteStream, Host, StreamListener, Task};
use tokio_rustls::TlsAcceptor;

use crate::body::Body;
use crate::executor::HostExecutor;

type ResponseFuture = BoxFuture<'static, io::Result<Response<Body>>>;

/// Responds to a request whose body has been read whole.
#[derive(Clone)]
pub struct Handler(Arc<dyn Fn(Request<Bytes>) -> ResponseFuture + Send + Sync>);

impl Handler {
    /// A handler that may wait or fail. An error closes an HTTP/1.1 connection. It resets an HTTP/2 stream, with the
    /// reason of the `h2::Error` that it wraps, if any.
    pub fn new<F>(respond: impl Fn(Request<Bytes>) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<Response<Body>>> + Send + 'static,
    {
        Self(Arc::new(move |request| Box::pin(respond(request))))
    }

    /// A handler that responds at once.
    pub fn immediate(respond: impl Fn(Request<Bytes>) -> Response<Body> + Send + Sync + 'static) -> Self {
        Self::new(move |request| std::future::ready(Ok(respond(request))))
    }

    /// Answers an edge's periodic requests for a replica's models and metrics with 404, unseen by this handler. A test
    /// then counts the same requests however slowly it runs.
    #[must_use]
    pub fn without_polls(self) -> Self {
        Self::new(move |request: Request<Bytes>| -> ResponseFuture {
            let is_poll = request.method() == http::Method::GET
                && ["/v1/models", "/api/ps", "/metrics"]
                    .into_iter()
                    .any(|path| request.uri().path().ends_with(path));
            if is_poll {
                Box::pin(std::future::ready(Ok(response(404, "text/plain", crate::body::full("")))))
            } else {
                self.0(request)
            }
        })
    }

    async fn respond(self, request: Request<Incoming>) -> io::Result<Response<Body>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
        self.0(Request::from_parts(head, body)).await
    }
}

impl fmt::Debug for Handler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Handler")
    }
}

/// A response whose only header is `Content-Type`.
pub fn response(status: u16, media_type: &str, body: Body) -> Response<Body> {
    Response::builder().status(status).header("content-type", media_type).body(body).unwrap()
}

/// The settings of a server's connections.
#[derive(Clone, Debug, Default)]
pub struct HttpOptions {
    /// `None` for cleartext.
    pub tls: Option<Arc<rustls::ServerConfig>>,
    /// Whether an HTTP/1.1 connection closes after one response.
    pub closes: bool,
    /// Whether responses lack the `Date` header.
    pub omits_date: bool,
    /// Whether clients may use HTTP/2. Otherwise such a request fails, as at a server that lacks it.
    pub allows_http2: bool,
    /// The limit of concurrent HTTP/2 streams.
    pub max_streams: Option<u32>,
}

/// Listens on a free loopback port.
pub async fn listen(host: &Host) -> Box<dyn StreamListener> {
    host.listen((Ipv4Addr::LOCALHOST, 0).into()).await.unwrap()
}

/// A running server. Dropping it closes its port and its connections.
#[derive(Debug)]
pub struct TestServer {
    address: SocketAddr,
    accepted: Arc<AtomicUsize>,
    /// Owns the listener and the connections; `None` once detached.
    task: Option<Task<()>>,
}

impl TestServer {
    /// Serves cleartext HTTP on a free loopback port.
    pub async fn start(host: &Host, handler: Handler) -> Self {
        Self::on(host, listen(host).await, HttpOptions::default(), handler)
    }

    /// Serves HTTP on `listener`.
    pub fn on(
        host: &Host,
        listener: Box<dyn StreamListener>,
        options: HttpOptions,
        handler: Handler,
    ) -> Self {
        let own = host.clone();
        // How a connection ends shows at its client.
        let serve =
            move |stream| serve_connection(&own, stream, options.clone(), handler.clone()).map(drop).boxed();
        Self::per_connection(host, listener, Box::new(serve))
    }

    /// Runs `serve` for each connection, for tests that write raw bytes or control single connections.
    pub fn per_connection(
        host: &Host,
        listener: Box<dyn StreamListener>,
        serve: Box<dyn Fn(ByteStream) -> BoxFuture<'static, ()> + Send>,
    ) -> Self {
        let address = listener.local_addr().unwrap();
        let accepted = Arc::<AtomicUsize>::default();
        let spawner = host.clone();
        let count = Arc::clone(&accepted);
        let task = host.spawn("test server", async move {
            let mut connections = Vec::new();
            while let Ok((stream, _peer)) = listener.accept().await {
                count.fetch_add(1, Ordering::SeqCst);
                connections.push(spawner.spawn("test connection", serve(stream)).abort_on_drop());
            }
        });
        Self { address, accepted, task: Some(task) }
    }

    /// Lets the server outlive this value, until its runtime ends.
    #[must_use]
    pub fn detached(mut self) -> Self {
        self.task = None;
        self
    }

    /// The bound address.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The `http` URL of the bound address, without a path.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The number of connections accepted so far.
    pub fn connections(&self) -> usize {
        self.accepted.load(Ordering::SeqCst)
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

/// Serves one connection, in the HTTP version that its client uses, until it ends or is upgraded.
pub fn serve_connection(
    host: &Host,
    mut stream: ByteStream,
    mut options: HttpOptions,
    handler: Handler,
) -> BoxFuture<'static, io::Result<()>> {
    let host = host.clone();
    Box::pin(async move {
        if let Some(tls) = options.tls.take() {
            stream = Box::new(TlsAcceptor::from(tls).accept(stream).await?);
        }
        serve_http(host, stream, &options, handler).await
    })
}

fn serve_http(
    host: Host,
    stream: ByteStream,
    options: &HttpOptions,
    handler: Handler,
) -> BoxFuture<'static, io::Result<()>> {
    let mut http = auto::Builder::new(HostExecutor(host));
    http.http1().keep_alive(!options.closes).auto_date_header(!options.omits_date);
    http.http2().max_concurrent_streams(options.max_streams).auto_date_header(!options.omits_date);
    let allows_http2 = options.allows_http2;
    let service = service_fn(move |request: Request<Incoming>| {
        assert!(allows_http2 || request.version() != http::Version::HTTP_2, "this server has no HTTP/2");
        handler.clone().respond(request).map_err(wrapped_error)
    });
    Box::pin(
        http.serve_connection_with_upgrades(TokioIo::new(stream), service)
            .into_owned()
            .map_err(io::Error::other),
    )
}

/// hyper looks for the reason of a reset among an error's sources, which omit the error that an `io::Error` wraps.
fn wrapped_error(error: io::Error) -> Box<dyn Error + Send + Sync> {
    let kind = error.kind();
    error.into_inner().unwrap_or_else(|| Box::new(io::Error::from(kind)))
}
