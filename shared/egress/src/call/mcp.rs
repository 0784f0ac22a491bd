//! The HTTP exchange with an MCP server. The edge that has the client reads the protocol, so responses pass unparsed,
//! with the server's credential masked.

use std::borrow::Cow;
use std::fmt;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_ENCODING, CONTENT_TYPE};
use http::response::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use json::framing::sse::{EventAction, SseSplitter};
use mcp::MAX_MESSAGE_BYTES;
use upstream::{HealthSignal, UpstreamFault};
use wire::call::{McpCall, McpCallKind};
use wire::catalog::{Dialect, Operation, RequestOverrides};

use super::opaque::{BodyReadError, BodyReader, OpaqueStream};
use super::receive::{EVENT_STREAM, media_type, starts_with};
use super::source::BodySource;
use super::{AttemptProgress, ExchangeError, ResponseContent, UpstreamAttempt};
use crate::Upstream;
use crate::credential::RequestAuth;

const SESSION_ID: HeaderName = HeaderName::from_static("mcp-session-id");

/// The protocol's request headers, apart from those that repeat arguments.
static REQUEST_HEADERS: [HeaderName; 6] = [
    ACCEPT,
    CONTENT_TYPE,
    SESSION_ID,
    HeaderName::from_static("mcp-protocol-version"),
    HeaderName::from_static("mcp-method"),
    HeaderName::from_static("mcp-name"),
];

/// Whether the protocol gives a status its meaning. Any other is a failure of the server or of its credential. GET
/// and DELETE are optional, so no way of refusing them counts as a failure.
pub(super) const fn is_protocol_status(kind: McpCallKind, status: u16) -> bool {
    matches!(status, 200..300 | 400 | 404 | 405) || matches!(kind, McpCallKind::Listen | McpCallKind::Close)
}

/// The method, and the path after the server's URL.
pub(super) fn request_line<'a>(call: &McpCall, upstream: &'a Upstream) -> (Method, Cow<'a, str>) {
    let method = match call.kind {
        McpCallKind::ToolCall | McpCallKind::Read | McpCallKind::Control => Method::POST,
        McpCallKind::Listen => Method::GET,
        McpCallKind::Close => Method::DELETE,
    };
    (method, upstream.request.path(Operation::Mcp, false).map_or("", String::as_str).into())
}

/// Adds the call's headers. `None` if one is invalid or is not the protocol's.
pub(super) fn add_headers(call: &McpCall, headers: &mut HeaderMap) -> Option<()> {
    let shared = Bytes::copy_from_slice(call.headers.as_bytes());
    for line in str::from_utf8(&shared).ok()?.lines() {
        let (name, value) = line.split_once(':')?;
        let known = REQUEST_HEADERS.iter().find(|known| known.as_str() == name).cloned();
        let name = known.or_else(|| name.parse().ok().filter(|_| name.starts_with("mcp-param-")))?;
        headers.append(name, HeaderValue::from_maybe_shared(shared.slice_ref(value.as_bytes())).ok()?);
    }
    Some(())
}

/// An origin drops the final slash of `url`, but an MCP server's URL is its whole endpoint. A URL without a path needs
/// the slash too.
pub(crate) fn keep_final_slash(
    mut request: RequestOverrides,
    dialect: Dialect,
    url: &str,
) -> RequestOverrides {
    if dialect == Dialect::Mcp && (url.ends_with('/') || url.matches('/').count() == 2) {
        request.paths.entry(Operation::Mcp.as_str().to_owned()).or_insert_with(|| "/".to_owned());
    }
    request
}

impl UpstreamAttempt<'_> {
    /// Starts an event stream, or reads any other body whole.
    pub(super) async fn read_mcp(
        &self,
        source: BodySource,
        mut head: Parts,
        auth: Option<RequestAuth>,
        progress: &mut AttemptProgress,
    ) -> Result<(u16, HeaderMap, ResponseContent), ExchangeError> {
        if head.headers.get(CONTENT_ENCODING).is_some_and(|value| value != "identity") {
            return Err(ExchangeError::from_fault(UpstreamFault::Malformed));
        }
        let (status, mut reader) = (head.status.as_u16(), BodyReader::new(source, None));
        let content = if status == 200 && starts_with(media_type(&head.headers), EVENT_STREAM) {
            let mut stream = Box::new(OpaqueStream::new(reader, None, None, None));
            stream.masker = auth
                .map(|auth| Box::new(EventMasker { auth, splitter: SseSplitter::new(MAX_MESSAGE_BYTES) }));
            ResponseContent::Opaque(stream)
        } else {
            let body = self.read_all(&mut reader, MAX_MESSAGE_BYTES).await?;
            progress.first_byte = reader.source.first_byte();
            reader.source.permit.set_health(HealthSignal::Good);
            reader.source.finish();
            // The original counts in the memory budget, so it is kept unless it has a secret.
            let masked = auth.map(|auth| auth.mask_secrets(&body)).filter(|masked| *masked != body);
            ResponseContent::Buffered(masked.unwrap_or(body), None)
        };
        let kept =
            [CONTENT_TYPE, SESSION_ID].map(|name| head.headers.remove(&name).map(|value| (name, value)));
        head.headers.clear();
        head.headers.extend(kept.into_iter().flatten());
        Ok((status, head.headers, content))
    }
}

/// Masks a credential in an event stream. It works on whole events, since a secret may be split between two reads.
pub(crate) struct EventMasker {
    auth: RequestAuth,
    splitter: SseSplitter,
}

impl EventMasker {
    /// Polls the next whole events of `reader`.
    pub(super) fn poll(
        &mut self,
        reader: &mut BodyReader,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, BodyReadError>> {
        let mut events = Vec::new();
        while events.is_empty() {
            let Some(read) = ready!(reader.poll(cx))? else { return Poll::Ready(Ok(None)) };
            self.splitter
                .push(&read, |_event| EventAction::Keep, |whole| events.extend_from_slice(&whole))
                .map_err(|_too_long| BodyReadError::Transport(UpstreamFault::Aborted))?;
        }
        Poll::Ready(Ok(Some(self.auth.mask_secrets(&events))))
    }
}

impl fmt::Debug for EventMasker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EventMasker(..)")
    }
}
