//! Reads a server's response to a forwarded request, and reports how the request ended.
//!
//! A server's HTTP failure reaches the client only as the gateway's own error. Its body might repeat the server's
//! credential, and its 401 would make the client discard a valid key.

use bytes::Bytes;

use super::error::{
    self, HEADER_MISMATCH, INVALID_PARAMS, McpError, RESOURCE_NOT_FOUND, UNSUPPORTED_VERSION,
    URL_ELICITATION_REQUIRED,
};
use super::forward::ForwardedMethod;
use super::handshake::ServerConnection;
use super::jsonrpc::{Message, MessageId, MessageKind};
use super::names::{Endpoint, ServerName};
use super::relay::StreamRelay;
use super::results;
use super::signed::IdSigner;
use super::transport::{self, Reply, UpstreamRequest};
use super::value::{Json, Object};
use super::version::ProtocolVersion;

/// The outcome of a forwarded request at its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The server returned a final result.
    Completed,
    /// The tool returned a result with `isError`.
    ToolFailed,
    /// The server asked for input. The client continues with a new request, which is decided like any other.
    InputRequired,
    /// The server returned a JSON-RPC error with this code.
    Error(i64),
    /// The server refused the request before running it, with this HTTP status.
    Refused(u16),
    /// The server does not know the session, and did not run the request. The connection must not be used again.
    SessionExpired,
    /// No valid response arrived.
    Unknown,
}

impl Outcome {
    /// The outcome of a response that has a failure's HTTP status and no answer to the request.
    pub const fn of_failure(status: u16) -> Self {
        match status {
            // A proxy may answer 408 or 499 after it has passed the request on.
            300..=407 | 409..=498 => Self::Refused(status),
            _other => Self::Unknown,
        }
    }

    /// Whether the server may have run the request, or part of it.
    pub const fn may_have_run(self) -> bool {
        match self {
            Self::Completed | Self::ToolFailed | Self::InputRequired | Self::Error(_) | Self::Unknown => true,
            Self::Refused(_) | Self::SessionExpired => false,
        }
    }
}

/// The two sides between which messages are translated.
#[derive(Clone, Debug)]
pub(super) struct Peers {
    pub(super) endpoint: Endpoint,
    pub(super) server: ServerName,
    pub(super) connection: ServerConnection,
    pub(super) client: ProtocolVersion,
    /// Whether the server's session is sealed in the client's, so that the client can answer the server's requests.
    /// Also set for the stream of a stateless client's subscription.
    pub(super) owns_session: bool,
    /// The least severe log messages that the client gets; `None` if it gets none.
    pub(super) min_log_severity: Option<usize>,
    pub(super) signer: IdSigner,
}

/// A forwarded request that waits for its response.
#[derive(Clone, Debug)]
pub struct Exchange {
    pub(super) peers: Peers,
    pub(super) method: ForwardedMethod,
    pub(super) client_id: MessageId,
    pub(super) sent_id: MessageId,
}

/// The final message for the client, or the gateway's error in its place.
pub(super) type Final<'a> = Result<Object<'a>, McpError>;

impl Exchange {
    /// Reads a response with status 200 and the type `text/event-stream`.
    pub fn into_stream(self) -> StreamRelay {
        StreamRelay::for_request(self)
    }

    /// Reads any other response. A body above [`super::MAX_MESSAGE_BYTES`] is invalid.
    pub fn read_body(&self, status: u16, body: &Bytes) -> (Reply, Outcome) {
        if self.peers.connection.session_id.is_some() && transport::ends_session(status, body) {
            return (self.session_expired().reply(), Outcome::SessionExpired);
        }
        // The stateless revision gives some errors these statuses.
        let is_answer = |message: &Message<'_>| match &message.kind {
            MessageKind::Error { id: Some(id), .. } if matches!(status, 400 | 404) => *id == self.sent_id,
            _other => status == 200,
        };
        let (message, outcome) = match Message::from_server(body).filter(is_answer) {
            Some(message) => self.translate(message),
            None if status == 200 => self.invalid(),
            None => self.failed(status),
        };
        let (status, outcome) = match outcome {
            Outcome::Error(HEADER_MISMATCH | UNSUPPORTED_VERSION) if status == 400 => {
                (200, Outcome::Refused(status))
            }
            Outcome::Error(code) => (error::status_of(code, self.peers.client), outcome),
            other => (200, other),
        };
        (
            message.map_or_else(|error| error.reply(), |message| Reply::json(status, message.write(body))),
            outcome,
        )
    }

    /// The request that cancels this one, to be sent after a timeout or when a stateless client disconnects. `None` if
    /// closing the connection is the only way.
    pub fn cancellation(&self) -> Option<UpstreamRequest> {
        let connection = &self.peers.connection;
        let params = Object::default().with("requestId", self.sent_id.to_json());
        connection.session_id.is_some().then(|| connection.notify("notifications/cancelled", params))
    }

    /// Translates the message that ends the request.
    pub(super) fn translate<'a>(&self, message: Message<'a>) -> (Final<'a>, Outcome) {
        let Message { kind, mut members } = message;
        members.set("id", self.client_id.to_json());
        match kind {
            MessageKind::Result { id } if id == self.sent_id => {
                let Some(result) = members.object_mut("result") else { return self.invalid() };
                let outcome = results::outcome(self.method, result);
                match results::translate(&self.peers, self.method, result) {
                    Ok(()) => (Ok(members), outcome),
                    Err(problem) => (Err(self.error(problem)), outcome),
                }
            }
            MessageKind::Error { id, code } if id.as_ref().is_none_or(|id| *id == self.sent_id) => {
                self.translate_error(code, members)
            }
            MessageKind::Result { .. }
            | MessageKind::Error { .. }
            | MessageKind::Request { .. }
            | MessageKind::Notification { .. } => self.invalid(),
        }
    }

    fn translate_error<'a>(&self, code: i64, mut members: Object<'a>) -> (Final<'a>, Outcome) {
        let client = self.peers.client.is_stateless();
        let server = self.peers.connection.version.is_stateless();
        match code {
            // The gateway wrote the headers and the version, so the client cannot correct them.
            HEADER_MISMATCH | UNSUPPORTED_VERSION if server => {
                let error = self.error("refused the gateway's headers or protocol version");
                return (Err(error), Outcome::Error(code));
            }
            URL_ELICITATION_REQUIRED if client => {
                let error =
                    self.error("needs a URL elicitation, which only a client of 2025-11-25 can receive");
                return (Err(error), Outcome::Error(code));
            }
            RESOURCE_NOT_FOUND if client => {
                if let Some(error) = members.object_mut("error") {
                    error.set("code", Json::Integer(INVALID_PARAMS));
                }
            }
            _other => {}
        }
        (Ok(members), Outcome::Error(code))
    }

    fn failed(&self, status: u16) -> (Final<'static>, Outcome) {
        let error = self.error(&format!("answered with HTTP status {status}"));
        (Err(error), Outcome::of_failure(status))
    }

    fn invalid(&self) -> (Final<'static>, Outcome) {
        (Err(self.error("sent an invalid or oversized response; the request may have run")), Outcome::Unknown)
    }

    pub(super) fn lost(&self) -> McpError {
        self.error("did not complete its response; the request may have run")
    }

    /// The error after the server's session has ended. If that was the client's own, a 404 makes it start a new one.
    pub fn session_expired(&self) -> McpError {
        if self.peers.owns_session {
            McpError::unknown_session().answering(Some(&self.client_id))
        } else {
            self.error("ended its session and did not run the request; send it again")
        }
    }

    fn error(&self, problem: &str) -> McpError {
        McpError::internal(format!("The MCP server {} {problem}.", self.peers.server))
            .answering(Some(&self.client_id))
    }
}
