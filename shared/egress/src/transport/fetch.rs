//! A one-shot HTTP client: one request on a new connection, with a buffered response. It is used for servers other than
//! models, such as a database.

use std::future::poll_fn;
use std::io;

use bytes::{Bytes, BytesMut};
use http::header::HOST;
use http::{Request, Response};
use runtime::Host;

use crate::transport::connection::UpstreamConnection;
use crate::transport::dial::{self, DialError};
use crate::transport::http2::Http2Options;
use crate::{Egress, Origin, UpstreamTls};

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
    let (stream, h2) = dial::connect(host, tls, origin).await.map_err(|error| match error {
        DialError::Connect(error) => FetchError::Connect(error),
        DialError::Tls(error) => FetchError::Tls(error),
        DialError::Proxy(error) => FetchError::Connect(io::Error::other(error)),
    })?;
    let opened = UpstreamConnection::open(host, stream, h2.then(Http2Options::default)).await;
    let mut connection = opened.map_err(|_fault| FetchError::Broken)?;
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
