//! Reads a client's POST and determines its revision.
//!
//! The body decides the method, the name and the revision of a request. A header that repeats one of them must agree
//! with the body, and is not used otherwise.

use std::fmt;

use bytes::Bytes;
use json::shape::{self, ShapeCheck};
use serde::de::IgnoredAny;

use super::MAX_MESSAGE_BYTES;
use super::error::{INVALID_PARAMS, INVALID_REQUEST, McpError, PARSE_ERROR, ReplyTo};
use super::forward::ForwardedMethod;
use super::headers::{self, METHOD_HEADER, NAME_HEADER, RequestHeaders, VERSION_HEADER};
use super::jsonrpc::{Message, MessageId, MessageKind};
use super::value::{Json, Object};
use super::version::{META_CAPABILITIES, META_VERSION, ProtocolVersion};

/// The parameters on which the gateway's decisions depend.
const DECISIVE_PARAMS: [&str; 7] = ["taskId", "name", "uri", "ref", "arguments", "task", "_meta"];

/// A client's request, notification or response, with valid syntax and headers.
pub struct ClientMessage<'a> {
    pub(super) version: ProtocolVersion,
    pub(super) message: Message<'a>,
    pub(super) source: &'a Bytes,
}

impl<'a> ClientMessage<'a> {
    /// Reads the body of a POST.
    ///
    /// # Errors
    /// The protocol's error for wrong media types, malformed JSON-RPC, a batch, a duplicate key, an unsupported version
    /// or a header that differs from the body. The body's limits are [`MAX_MESSAGE_BYTES`] and those of [`shape`].
    pub fn read(headers: &RequestHeaders<'_>, body: &'a Bytes) -> Result<Self, McpError> {
        headers.check_post()?;
        let mut message = parse(body)?;
        let version = match &message.kind {
            MessageKind::Request { id, method } => check_request(headers, method, &mut message.members)
                .map_err(|error| error.answering(Some(id)))?,
            MessageKind::Notification { method } => {
                check_repeated(METHOD_HEADER, headers.method, method, false)?;
                header_version(headers)?
            }
            MessageKind::Result { .. } | MessageKind::Error { .. } => match header_version(headers)? {
                version if version.is_stateless() => {
                    return Err(McpError::invalid_request(
                        "In this protocol version a client sends no responses.",
                    ));
                }
                version => version,
            },
        };
        Ok(Self { version, message, source: body })
    }

    /// The client's revision. A message of a session that names none counts as 2025-03-26.
    pub const fn version(&self) -> ProtocolVersion {
        self.version
    }

    /// Whether the message expects a response.
    pub const fn is_request(&self) -> bool {
        matches!(self.message.kind, MessageKind::Request { .. })
    }

    /// The id under which the message is refused.
    pub fn reply_to(&self) -> ReplyTo {
        ReplyTo(if let MessageKind::Request { id, .. } = &self.message.kind {
            Some(id.clone())
        } else {
            None
        })
    }

    /// The method as the client wrote it; `None` for a response.
    pub fn method(&self) -> Option<&str> {
        match &self.message.kind {
            MessageKind::Request { method, .. } | MessageKind::Notification { method } => Some(method),
            MessageKind::Result { .. } | MessageKind::Error { .. } => None,
        }
    }
}

impl fmt::Debug for ClientMessage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientMessage")
            .field("version", &self.version)
            .field("kind", &self.message.kind)
            .finish_non_exhaustive()
    }
}

/// The revision of a message whose body names none.
pub(super) fn header_version(headers: &RequestHeaders<'_>) -> Result<ProtocolVersion, McpError> {
    headers.version.map_or(Ok(ProtocolVersion::V2025_03_26), known_version)
}

fn known_version(text: &[u8]) -> Result<ProtocolVersion, McpError> {
    ProtocolVersion::parse(text).ok_or_else(|| McpError::unsupported_version(text))
}

fn parse(body: &Bytes) -> Result<Message<'_>, McpError> {
    if body.len() > MAX_MESSAGE_BYTES {
        return Err(McpError::new(
            413,
            INVALID_REQUEST,
            format!("The body exceeds {MAX_MESSAGE_BYTES} bytes."),
        ));
    }
    let Ok(text) = str::from_utf8(body) else {
        return Err(McpError::new(400, PARSE_ERROR, "The body is not UTF-8."));
    };
    match shape::check(body, ShapeCheck::UniqueKeys) {
        Ok(()) => Message::from_client(text).map_err(|reason| malformed(text, reason.to_owned())),
        Err(refused) => Err(malformed(text, format!("Invalid request: {refused}."))),
    }
}

/// The error for a text that is not a message. It has the request's id if that can be read.
fn malformed(text: &str, reason: String) -> McpError {
    if let Some(members) = Object::parse(text) {
        return McpError::invalid_request(reason)
            .answering(members.get("id").and_then(MessageId::read).as_ref());
    }
    match serde_json::from_str::<IgnoredAny>(text) {
        Err(error) => McpError::new(400, PARSE_ERROR, format!("The body is not valid JSON: {error}.")),
        Ok(IgnoredAny) if text.trim_ascii_start().starts_with('[') => {
            McpError::invalid_request("Batches are not supported. Send one message per request.")
        }
        Ok(IgnoredAny) => McpError::invalid_request(reason),
    }
}

/// Checks a request against its headers, and returns its revision.
fn check_request(
    headers: &RequestHeaders<'_>,
    method: &str,
    members: &mut Object<'_>,
) -> Result<ProtocolVersion, McpError> {
    let mut no_params = Object::default();
    let params = members.object_mut("params").unwrap_or(&mut no_params);
    if params.has_case_variant(&DECISIVE_PARAMS) {
        return Err(McpError::invalid_request("The protocol's parameters must be named in lower case."));
    }
    let version = request_version(headers, method, params)?;
    check_repeated(METHOD_HEADER, headers.method, method, version.is_stateless())?;
    if let Some(name) = ForwardedMethod::parse(method).and_then(|method| params.text(method.name_param()?)) {
        let decoded = headers.name.map(headers::decode_value);
        let decoded =
            decoded.map(|value| value.ok_or_else(|| McpError::header_mismatch(NAME_HEADER))).transpose()?;
        check_repeated(NAME_HEADER, decoded.as_deref(), &name, version.is_stateless())?;
    }
    Ok(version)
}

fn request_version(
    headers: &RequestHeaders<'_>,
    method: &str,
    params: &mut Object<'_>,
) -> Result<ProtocolVersion, McpError> {
    let bad_meta = |message: String| McpError::new(400, INVALID_PARAMS, message);
    let mut no_meta = Object::default();
    let meta = if params.has("_meta") { params.object_mut("_meta") } else { Some(&mut no_meta) };
    let meta =
        meta.ok_or_else(|| bad_meta("`_meta` must be an object with at most 128 members.".to_owned()))?;
    let version = match meta.get(META_VERSION).map(Json::as_str) {
        Some(Some(named)) => {
            check_repeated(VERSION_HEADER, headers.version, &named, true)?;
            known_version(named.as_bytes())?
        }
        Some(None) => return Err(bad_meta(format!("`{META_VERSION}` must be a string."))),
        None if method == "initialize" => {
            return Ok(ProtocolVersion::negotiate(&params.text("protocolVersion").unwrap_or_default()));
        }
        None => header_version(headers)?,
    };
    if version.is_stateless()
        && !(meta.has(META_VERSION) && meta.get(META_CAPABILITIES).is_some_and(Json::is_object))
    {
        return Err(bad_meta(format!(
            "`_meta` must have `{META_VERSION}` and the object `{META_CAPABILITIES}`."
        )));
    }
    Ok(version)
}

/// Checks a header that repeats a value of the body.
fn check_repeated(
    name: &str,
    header: Option<&[u8]>,
    in_body: &str,
    is_required: bool,
) -> Result<(), McpError> {
    let agrees = header.map_or(!is_required, |value| value == in_body.as_bytes());
    if agrees { Ok(()) } else { Err(McpError::header_mismatch(name)) }
}
