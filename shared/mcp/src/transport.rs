//! The HTTP messages that the gateway sends and receives, as plain values. Their `Debug` shows no bodies and no header
//! values.

use std::borrow::Cow;
use std::fmt;

use bytes::Bytes;
use json::framing::sse::{self, EventAction, SseData, SseSplitter};
use wire::call::SessionOwner;

use super::MAX_MESSAGE_BYTES;
use super::error::ServerError;
use super::handshake::ServerConnection;
use super::headers::{METHOD_HEADER, SESSION_HEADER, VERSION_HEADER};
use super::jsonrpc::{Message, MessageId, MessageKind};
use super::session::SessionId;
use super::value::Object;

/// The bytes of a message, in parts. Large parts share the memory of the message that they came from.
#[derive(Clone, Default)]
pub struct Body {
    pub(super) leading: Vec<Bytes>,
    /// Apart from the others, so that a message of one part needs no list.
    pub(super) last: Bytes,
}

impl Body {
    /// The parts, in order. An empty body has none.
    pub fn into_parts(mut self) -> Vec<Bytes> {
        self.leading.extend(Some(self.last).filter(|last| !last.is_empty()));
        self.leading
    }

    /// The parts joined. A single part is not copied.
    pub fn to_bytes(&self) -> Bytes {
        if self.leading.is_empty() { self.last.clone() } else { self.clone().into_parts().concat().into() }
    }
}

impl From<Bytes> for Body {
    fn from(last: Bytes) -> Self {
        Self { leading: Vec::new(), last }
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Body({} bytes)", self.leading.iter().chain([&self.last]).map(Bytes::len).sum::<usize>())
    }
}

/// A complete response to a client.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The HTTP status.
    pub status: u16,
    /// The value of `Mcp-Session-Id`, in the response to `initialize`.
    pub session_id: Option<SessionId>,
    /// Empty, or of the type `application/json`.
    pub body: Body,
}

impl Reply {
    pub(super) const fn json(status: u16, body: Body) -> Self {
        Self { status, session_id: None, body }
    }

    pub(super) fn empty(status: u16) -> Self {
        Self::json(status, Body::default())
    }
}

/// The HTTP methods of the transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpMethod {
    /// Sends a message.
    Post,
    /// Opens the stream of a session's messages that belong to no request.
    Get,
    /// Ends a session.
    Delete,
}

/// A request for a server's URL. It lacks only the server's credential.
#[derive(Clone)]
pub struct UpstreamRequest {
    /// The HTTP method.
    pub method: HttpMethod,
    /// Names in lower case, and values of printable ASCII.
    pub headers: Vec<(Cow<'static, str>, Cow<'static, str>)>,
    /// Empty unless the method is POST.
    pub body: Body,
    /// The only upstream that may get the request, if it belongs to a session.
    pub owner: Option<SessionOwner>,
}

impl UpstreamRequest {
    /// The headers as one `name:value` line each.
    pub fn header_lines(&self) -> String {
        let pieces = self.headers.iter().flat_map(|(name, value)| [&**name, ":", &**value, "\n"]);
        let mut lines = String::with_capacity(pieces.clone().map(str::len).sum());
        lines.extend(pieces);
        lines
    }

    /// A request without a body.
    pub(super) fn new(method: HttpMethod, connection: &ServerConnection) -> Self {
        let mut request = Self {
            method,
            headers: Vec::with_capacity(6),
            body: Body::default(),
            owner: connection.owner.clone(),
        };
        request.add_header("accept", "application/json, text/event-stream");
        request.add_header(VERSION_HEADER, connection.version.as_str());
        if let Some(id) = &connection.session_id {
            request.add_header(SESSION_HEADER, id.as_str().to_owned());
        }
        request
    }

    /// A POST of `message`, whose raw values may be slices of `source`.
    pub(super) fn post(connection: &ServerConnection, message: &Object<'_>, source: &Bytes) -> Self {
        let mut request = Self { body: message.write(source), ..Self::new(HttpMethod::Post, connection) };
        request.add_header("content-type", "application/json");
        if connection.version.is_stateless()
            && let Some(method) = message.text("method")
        {
            request.add_header(METHOD_HEADER, method.into_owned());
        }
        request
    }

    pub(super) fn add_header(
        &mut self,
        name: impl Into<Cow<'static, str>>,
        value: impl Into<Cow<'static, str>>,
    ) {
        self.headers.push((name.into(), value.into()));
    }
}

impl fmt::Debug for UpstreamRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UpstreamRequest")
            .field("method", &self.method)
            .field("body", &self.body)
            .finish_non_exhaustive()
    }
}

/// A server's complete response to a request of the gateway's own.
#[derive(Clone, Copy)]
pub struct ServerResponse<'a> {
    /// The HTTP status.
    pub status: u16,
    /// The value of `Mcp-Session-Id`.
    pub session_id: Option<&'a [u8]>,
    /// The upstream that answered.
    pub sender: Option<&'a SessionOwner>,
    /// A JSON message, or server-sent events. At most [`MAX_MESSAGE_BYTES`] are accepted.
    pub body: &'a Bytes,
}

impl ServerResponse<'_> {
    /// Checks the status of a response on `connection`.
    pub(super) fn check_status(&self, connection: &ServerConnection) -> Result<(), ServerError> {
        match self.status {
            200..300 => Ok(()),
            status if connection.session_id.is_some() && ends_session(status, self.body) => {
                Err(ServerError::SessionExpired)
            }
            status => Err(ServerError::Status(status)),
        }
    }

    /// Passes the result of the request `id` to `read`, and skips the messages before it.
    pub(super) fn read_result<T>(
        &self,
        id: &MessageId,
        mut read: impl FnMut(Object<'_>) -> Result<T, ServerError>,
    ) -> Result<T, ServerError> {
        if self.body.len() > MAX_MESSAGE_BYTES {
            return Err(ServerError::TooLarge { limit: MAX_MESSAGE_BYTES, unit: "bytes in a response" });
        }
        let mut read_message = |bytes: &[u8]| {
            let Message { kind, mut members } = Message::from_server(bytes)?;
            match kind {
                MessageKind::Result { id: answered } if answered == *id => {
                    members.take_object("result").map(&mut read)
                }
                MessageKind::Error { code, .. } => Some(Err(ServerError::Rpc(code))),
                MessageKind::Result { .. }
                | MessageKind::Request { .. }
                | MessageKind::Notification { .. } => None,
            }
        };
        if self.body.trim_ascii_start().starts_with(b"{") {
            return read_message(self.body).unwrap_or(Err(ServerError::Malformed));
        }
        let mut found = None;
        let inspect = |event: &[u8]| {
            found = event_payload(event).and_then(|payload| read_message(&payload));
            if found.is_some() { EventAction::Stop } else { EventAction::Drop }
        };
        let split = SseSplitter::new(MAX_MESSAGE_BYTES).push(self.body, inspect, drop);
        split.ok().and(found).unwrap_or(Err(ServerError::Malformed))
    }
}

impl fmt::Debug for ServerResponse<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerResponse").field("status", &self.status).finish_non_exhaustive()
    }
}

/// Whether a response to a request with a session id says that the server does not know the session. The protocol
/// prescribes 404. Servers made with the official SDKs also answer 400, in JSON or in plain text.
pub(super) fn ends_session(status: u16, body: &[u8]) -> bool {
    if status != 400 {
        return matches!(status, 404 | 410);
    }
    let text = String::from_utf8_lossy(body).to_ascii_lowercase();
    match Message::from_server(body).map(|message| message.kind) {
        // This may be the error of a tool that ran, so only the SDKs' own wording counts.
        Some(MessageKind::Error { id: Some(id), .. }) if id != MessageId::Text("server-error".into()) => {
            text.contains("no valid session id")
        }
        Some(MessageKind::Error { .. }) | None => {
            text.contains("session") || text.contains("not initialized")
        }
        Some(_other) => false,
    }
}

/// The message in a server-sent event, on one line. `None` for a comment, an empty event or an event of another type.
pub(super) fn event_payload(event: &[u8]) -> Option<Cow<'_, [u8]>> {
    let event = sse::read_event(event);
    let payload = match event.data {
        SseData::Absent => return None,
        SseData::One(line) => Cow::Borrowed(line),
        // A line break can only be whitespace between JSON tokens.
        SseData::Many(lines) => Cow::Owned(lines.join(&b' ')),
    };
    (matches!(event.kind, None | Some(b"" | b"message")) && !payload.trim_ascii().is_empty())
        .then_some(payload)
}
