//! One request on a connection of its own, its answer read whole: for what is no model, such as a database that takes rows.

use std::future::poll_fn;
use std::io;

use bytes::{Bytes, BytesMut};
use http::header::HOST;
use http::{Request, Response};
use runtime::Host;

use crate::transport::connection::UpstreamConnection;
use crate::{Origin, UpstreamTls};

/// Why there is no answer. Only what could not be connected to has surely not heard the request.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// Nobody took the connection.
    #[error("cannot connect: {0}")]
    Connect(#[source] io::Error),
    /// The server took the connection, and there is no TLS with it: it speaks none, or its certificate is not trusted.
    #[error("no TLS with it: {0}")]
    Tls(#[source] io::Error),
    /// The connection broke off, or what came was no HTTP.
    #[error("the connection broke off before the answer was whole")]
    Broken,
    /// The answer is longer than asked for.
    #[error("the answer has more than {0} bytes")]
    TooLong(usize),
    /// The path is none.
    #[error("{0:?} cannot be asked for")]
    InvalidPath(String),
}

/// Sends `request`, whose target is a path below `origin`, and reads the answer, at most `longest` bytes. Limits of time are the
/// caller's: dropped, it closes the connection.
///
/// # Errors
/// [`FetchError`].
pub async fn fetch(
    host: &Host,
    tls: Option<&UpstreamTls>,
    origin: &Origin,
    request: Request<Bytes>,
    max_bytes: usize,
) -> Result<Response<Bytes>, FetchError> {
    let stream = host.connect(origin.host(), origin.port()).await.map_err(FetchError::Connect)?;
    let (stream, h2) = match (origin.is_tls(), tls) {
        (false, _) => (stream, false),
        (true, Some(tls)) => tls.handshake(stream, origin.host()).await.map_err(FetchError::Tls)?,
        (true, None) => return Err(FetchError::Tls(io::Error::other("TLS is not set up"))),
    };
    let opened = UpstreamConnection::open(host, stream, h2).await;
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
