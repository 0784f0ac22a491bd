//! An HTTP client with buffered responses, for servers other than models. [`fetch`] opens a connection for one request,
//! and a [`FetchPool`] reuses connections.

use std::future::poll_fn;
use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::header::HOST;
use http::{Request, Response};
use runtime::{Host, Lock};

use crate::transport::connection::{Http1Connection, UpstreamConnection};
use crate::transport::dial::{self, DialError};
use crate::transport::http2::{Http2Connection, Http2Options};
use crate::{Egress, Origin, UpstreamTls};

/// The most idle connections of a [`FetchPool`].
const MAX_IDLE: usize = 256;
/// Applies if the server announces no idle timeout.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Idle connections to a few servers, most recently used last. Each carries one request at a time.
#[derive(Default)]
pub struct FetchPool(Lock<Vec<(Origin, IdleConnection)>>);

/// A connection between two requests.
enum IdleConnection {
    Http1(Box<Http1Connection>),
    Http2(Http2Connection),
}

/// A [`fetch`] failed. The server is known not to have received the request only if connecting failed.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The TCP connection, or the tunnel through a proxy, failed.
    #[error("cannot connect: {0}")]
    Connect(#[source] io::Error),
    /// The TLS handshake failed: the server does not speak TLS, or its certificate is not trusted.
    #[error("TLS handshake failed: {0}")]
    Tls(#[source] io::Error),
    /// The connection closed early, or the response was not HTTP.
    #[error("the connection closed before the response was complete")]
    Broken,
    /// The response exceeds the size limit.
    #[error("the response has more than {0} bytes")]
    TooLong(usize),
    /// The path is not a valid request target.
    #[error("{0:?} is not a valid request path")]
    InvalidPath(String),
}

impl Egress {
    /// [`fetch`], trusting the CAs that upstreams are trusted by.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn fetch(
        &self,
        origin: &Origin,
        request: Request<Bytes>,
        max_bytes: usize,
    ) -> Result<Response<Bytes>, FetchError> {
        fetch(&self.shared.host, self.shared.options.tls.as_ref(), origin, request, max_bytes).await
    }
}

impl FetchPool {
    /// [`Egress::fetch`] for a request that is safe to repeat: it is sent again if a reused connection turns out closed.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn fetch(
        &self,
        egress: &Egress,
        origin: &Origin,
        request: Request<Bytes>,
        max_bytes: usize,
    ) -> Result<Response<Bytes>, FetchError> {
        let host = &egress.shared.host;
        if let Some(mut connection) = self.take(host, origin) {
            let response = exchange(&mut connection, origin, request.clone(), max_bytes).await;
            if !matches!(response, Err(FetchError::Broken)) {
                return response.inspect(|_response| self.put(host, origin, connection));
            }
        }
        let mut connection = connect(host, egress.shared.options.tls.as_ref(), origin).await?;
        let response = exchange(&mut connection, origin, request, max_bytes).await?;
        self.put(host, origin, connection);
        Ok(response)
    }

    fn take(&self, host: &Host, origin: &Origin) -> Option<UpstreamConnection> {
        let (now, mut idle) = (host.now(), self.0.lock());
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

impl std::fmt::Debug for FetchPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FetchPool({})", self.0.lock().len())
    }
}

/// Sends `request`, whose URI is a path under `origin`, and reads a response of at most `max_bytes`. The caller
/// enforces timeouts; dropping the future closes the connection.
///
/// # Errors
/// See [`FetchError`].
pub async fn fetch(
    host: &Host,
    tls: Option<&UpstreamTls>,
    origin: &Origin,
    request: Request<Bytes>,
    max_bytes: usize,
) -> Result<Response<Bytes>, FetchError> {
    let mut connection = connect(host, tls, origin).await?;
    exchange(&mut connection, origin, request, max_bytes).await
}

async fn connect(
    host: &Host,
    tls: Option<&UpstreamTls>,
    origin: &Origin,
) -> Result<UpstreamConnection, FetchError> {
    let (stream, h2) = dial::connect(host, tls, origin).await.map_err(|error| match error {
        DialError::Connect(error) => FetchError::Connect(error),
        DialError::Tls(error) => FetchError::Tls(error),
        DialError::Proxy(error) => FetchError::Connect(io::Error::other(error)),
    })?;
    let opened = UpstreamConnection::open(host, stream, h2.then(Http2Options::default)).await;
    opened.map_err(|_fault| FetchError::Broken)
}

async fn exchange(
    connection: &mut UpstreamConnection,
    origin: &Origin,
    request: Request<Bytes>,
    max_bytes: usize,
) -> Result<Response<Bytes>, FetchError> {
    let h2 = connection.is_shared();
    let (mut head, body) = request.into_parts();
    let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
    head.uri = origin.target(path, h2).ok_or_else(|| FetchError::InvalidPath(path.to_owned()))?;
    if !h2 {
        head.headers.insert(HOST, origin.host_header().clone());
    }
    let sent = connection.send(Request::from_parts(head, body.into())).await;
    let (head, mut body) = sent.map_err(|_unanswered| FetchError::Broken)?.into_parts();
    let mut buffer = BytesMut::new();
    while let Some(frame) = poll_fn(|cx| connection.poll_frame(&mut body, cx)).await {
        let Ok(data) = frame.map_err(|_error| FetchError::Broken)?.into_data() else { continue };
        if data.len() > max_bytes.saturating_sub(buffer.len()) {
            return Err(FetchError::TooLong(max_bytes));
        }
        buffer.extend_from_slice(&data);
    }
    Ok(Response::from_parts(head, buffer.freeze()))
}
