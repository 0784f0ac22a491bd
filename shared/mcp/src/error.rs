//! JSON-RPC errors for clients, with their HTTP statuses, and the failures of the gateway's own requests to servers.
//!
//! An error in a well-formed request has status 200 unless the protocol assigns another. Clients and proxies may repeat
//! a request after a 5xx, and a client with a session reads 404 as the end of that session.

use std::borrow::Cow;

use base::Code;
use bytes::Bytes;

use super::jsonrpc::{self, MessageId};
use super::transport::Reply;
use super::value::{Json, Object};
use super::version::ProtocolVersion;

pub(super) const PARSE_ERROR: i64 = -32700;
pub(super) const INVALID_REQUEST: i64 = -32600;
pub(super) const METHOD_NOT_FOUND: i64 = -32601;
pub(super) const INVALID_PARAMS: i64 = -32602;
pub(super) const INTERNAL_ERROR: i64 = -32603;
/// The first code that is left to implementations.
pub(super) const SERVER_ERROR: i64 = -32000;
/// Only in the revisions of 2025; the stateless one uses [`INVALID_PARAMS`].
pub(super) const RESOURCE_NOT_FOUND: i64 = -32002;
pub(super) const HEADER_MISMATCH: i64 = -32020;
pub(super) const MISSING_CAPABILITY: i64 = -32021;
pub(super) const UNSUPPORTED_VERSION: i64 = -32022;
/// Only in 2025-11-25.
pub(super) const URL_ELICITATION_REQUIRED: i64 = -32042;

/// The bytes of an unsupported version that its error repeats.
const MAX_SHOWN_VERSION_BYTES: usize = 64;

/// An error that the gateway sends to a client. `Display` shows only the code, since the message may repeat the
/// client's text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("JSON-RPC error {code}")]
pub struct McpError {
    status: u16,
    code: i64,
    message: Cow<'static, str>,
    /// JSON text.
    data: Option<Box<str>>,
    id: Option<MessageId>,
}

/// The id of the client's request that an error answers. The default stands for a message that is no request, or that
/// has not been read.
#[derive(Clone, Debug, Default)]
pub struct ReplyTo(pub(super) Option<MessageId>);

impl ReplyTo {
    /// The error that makes the client start a new session.
    pub fn session_ended(&self) -> McpError {
        McpError::unknown_session().answering(self.0.as_ref())
    }

    /// A refusal for a reason outside the protocol, such as a missing key or an exhausted budget. Its `data` has the
    /// gateway's error code.
    pub fn refusal(&self, code: Code, message: &str) -> McpError {
        let status = if self.0.is_some() { 200 } else { code.status() };
        McpError::new(status, SERVER_ERROR, message.to_owned())
            .with_data(Object::default().with("code", code.as_str()))
            .answering(self.0.as_ref())
    }
}

impl McpError {
    /// Whether the gateway or a server is at fault, rather than the request.
    pub const fn is_internal(&self) -> bool {
        self.code == INTERNAL_ERROR
    }

    /// The error as the last event of a stream.
    pub fn event(&self) -> Bytes {
        self.to_message().write_event(&Bytes::new()).to_bytes()
    }

    /// The JSON-RPC error code.
    pub const fn code(&self) -> i64 {
        self.code
    }

    /// The HTTP response.
    pub fn reply(&self) -> Reply {
        Reply::json(self.status, self.to_message().write(&Bytes::new()))
    }

    pub(super) fn new(status: u16, code: i64, message: impl Into<Cow<'static, str>>) -> Self {
        Self { status, code, message: message.into(), data: None, id: None }
    }

    pub(super) fn invalid_request(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(400, INVALID_REQUEST, message)
    }

    pub(super) fn invalid_params(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(200, INVALID_PARAMS, message)
    }

    pub(super) fn internal(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(200, INTERNAL_ERROR, message)
    }

    pub(super) fn method_not_found(client: ProtocolVersion, message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(status_of(METHOD_NOT_FOUND, client), METHOD_NOT_FOUND, message)
    }

    pub(super) fn header_mismatch(header: &str) -> Self {
        let message = format!("The {header} header must be sent once and agree with the body.");
        Self::new(400, HEADER_MISMATCH, message)
    }

    pub(super) fn unsupported_version(requested: &[u8]) -> Self {
        let shown = requested.iter().take(MAX_SHOWN_VERSION_BYTES).copied().collect::<Vec<_>>();
        let data = Object::default()
            .with("supported", ProtocolVersion::supported())
            .with("requested", String::from_utf8_lossy(&shown).into_owned());
        Self::new(400, UNSUPPORTED_VERSION, "The protocol version is not supported.").with_data(data)
    }

    pub(super) fn unknown_resource(client: ProtocolVersion, uri: &str) -> Self {
        let code = if client.is_stateless() { INVALID_PARAMS } else { RESOURCE_NOT_FOUND };
        Self::new(200, code, format!("Unknown resource: {uri}")).with_data(Object::default().with("uri", uri))
    }

    pub(super) fn unknown_session() -> Self {
        Self::new(404, INVALID_REQUEST, "The session is unknown or has expired. Send `initialize` again.")
    }

    /// Makes the error the response to the request `id`.
    pub(super) fn answering(self, id: Option<&MessageId>) -> Self {
        Self { id: id.cloned(), ..self }
    }

    pub(super) fn to_message(&self) -> Object<'_> {
        let mut error =
            Object::default().with("code", Json::Integer(self.code)).with("message", &*self.message);
        if let Some(data) = &self.data {
            error.set("data", Json::Raw(data));
        }
        jsonrpc::error(self.id.as_ref(), error)
    }

    fn with_data(self, data: Object<'_>) -> Self {
        Self { data: Some(Json::from(data).to_text().into()), ..self }
    }
}

/// The HTTP status of an error in a well-formed request.
pub(super) const fn status_of(code: i64, client: ProtocolVersion) -> u16 {
    match code {
        METHOD_NOT_FOUND if client.is_stateless() => 404,
        MISSING_CAPABILITY if client.is_stateless() => 400,
        _other => 200,
    }
}

/// A handshake or the fetching of a list failed. No variant holds the server's text, which may repeat a credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServerError {
    /// The HTTP status is not one of success.
    #[error("the server answered with HTTP status {0}")]
    Status(u16),
    /// The response is a JSON-RPC error with this code.
    #[error("the server answered with JSON-RPC error {0}")]
    Rpc(i64),
    /// The server no longer knows the session; a new handshake is needed.
    #[error("the server's session has expired")]
    SessionExpired,
    /// The response is not the one that the protocol prescribes.
    #[error("the server's response is malformed")]
    Malformed,
    /// The server speaks no revision that the gateway speaks.
    #[error("the server speaks no supported protocol version")]
    UnsupportedVersion,
    /// A response or a list exceeds a limit.
    #[error("the server sent more than {limit} {unit}")]
    TooLarge {
        /// The limit, in `unit`.
        limit: usize,
        /// The unit of the limit, in the plural.
        unit: &'static str,
    },
}
