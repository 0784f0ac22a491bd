//! The headers of a client's request, the `Origin` check, and the encoding of values that headers repeat from the body.

use std::borrow::Cow;
use std::fmt;

use base::base64;

use super::error::{INVALID_REQUEST, McpError};

pub(super) const VERSION_HEADER: &str = "mcp-protocol-version";
pub(super) const METHOD_HEADER: &str = "mcp-method";
pub(super) const NAME_HEADER: &str = "mcp-name";
pub(super) const SESSION_HEADER: &str = "mcp-session-id";
pub(super) const LAST_EVENT_HEADER: &str = "last-event-id";
pub(super) const PARAM_PREFIX: &str = "mcp-param-";

/// Maximum number of `Mcp-Param-*` headers of a request, and of their declarations in a tool.
pub(super) const MAX_PARAM_HEADERS: usize = 32;

const BASE64_PREFIX: &str = "=?base64?";
const BASE64_SUFFIX: &str = "?=";

/// The headers that the protocol defines.
#[derive(Default)]
pub struct RequestHeaders<'a> {
    pub(super) version: Option<&'a [u8]>,
    pub(super) method: Option<&'a [u8]>,
    pub(super) name: Option<&'a [u8]>,
    pub(super) session_id: Option<&'a [u8]>,
    pub(super) last_event: Option<&'a [u8]>,
    /// The `Mcp-Param-*` headers, by their full names.
    pub(super) params: Vec<(&'a str, &'a [u8])>,
    content_type: Option<&'a [u8]>,
    accept: Vec<&'a [u8]>,
}

impl<'a> RequestHeaders<'a> {
    /// Reads all headers of a request; their names must be in lower case.
    ///
    /// A request with an `Origin` is accepted only if that is one of `allowed_origins`. The request's own `Host` does
    /// not count, because it equals the origin after DNS rebinding.
    ///
    /// # Errors
    /// Status 403 for another origin. Status 400 for a repeated header or more than 32 `Mcp-Param-*` headers.
    pub fn read(
        headers: impl IntoIterator<Item = (&'a str, &'a [u8])>,
        allowed_origins: &[String],
    ) -> Result<Self, McpError> {
        let mut read = Self::default();
        for (name, value) in headers {
            let is_repeated = match name {
                "origin" => check_origin(value, allowed_origins).map(|()| false)?,
                "accept" => {
                    read.accept.push(value);
                    false
                }
                "content-type" => read.content_type.replace(value).is_some(),
                VERSION_HEADER => read.version.replace(value).is_some(),
                METHOD_HEADER => read.method.replace(value).is_some(),
                NAME_HEADER => read.name.replace(value).is_some(),
                LAST_EVENT_HEADER => read.last_event.replace(value).is_some(),
                SESSION_HEADER => read.session_id.replace(value).is_some(),
                _other => name.starts_with(PARAM_PREFIX) && read.add_param(name, value)?,
            };
            if is_repeated {
                return Err(McpError::header_mismatch(name));
            }
        }
        Ok(read)
    }

    pub(super) fn param(&self, name: &str) -> Option<&'a [u8]> {
        self.params.iter().find(|(known, _value)| *known == name).map(|(_name, value)| *value)
    }

    /// Checks the media types of a POST. The server chooses between JSON and a stream, so the client must accept both.
    pub(super) fn check_post(&self) -> Result<(), McpError> {
        if !self.content_type.is_some_and(|value| media_type(value).eq_ignore_ascii_case(b"application/json"))
        {
            return Err(McpError::new(415, INVALID_REQUEST, "Content-Type must be application/json."));
        }
        if !(self.accepts("application/json", "application/*") && self.accepts_stream()) {
            let message = "Accept must include application/json and text/event-stream.";
            return Err(McpError::new(406, INVALID_REQUEST, message));
        }
        Ok(())
    }

    pub(super) fn accepts_stream(&self) -> bool {
        self.accepts("text/event-stream", "text/*")
    }

    fn accepts(&self, exact: &str, range: &str) -> bool {
        let mut offered =
            self.accept.iter().flat_map(|line| line.split(|byte| *byte == b',')).map(media_type);
        self.accept.is_empty()
            || offered
                .any(|one| [exact, range, "*/*"].iter().any(|fit| one.eq_ignore_ascii_case(fit.as_bytes())))
    }

    /// Adds an `Mcp-Param-*` header, and returns whether it was there already.
    fn add_param(&mut self, name: &'a str, value: &'a [u8]) -> Result<bool, McpError> {
        if self.params.len() == MAX_PARAM_HEADERS {
            let message = format!("A request may have at most {MAX_PARAM_HEADERS} Mcp-Param headers.");
            return Err(McpError::invalid_request(message));
        }
        let is_repeated = self.param(name).is_some();
        self.params.push((name, value));
        Ok(is_repeated)
    }
}

/// Shows no values, since they include the session id and arguments.
impl fmt::Debug for RequestHeaders<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestHeaders").finish_non_exhaustive()
    }
}

/// Writes `text` as a header value, in Base64 if HTTP would not preserve it or it looks encoded.
pub fn encode_value(text: &str) -> String {
    let is_plain = text.bytes().all(|byte| matches!(byte, b' '..=b'~')) && text.trim_ascii() == text;
    if is_plain && base64_payload(text.as_bytes()).is_none() {
        text.to_owned()
    } else {
        [BASE64_PREFIX, &base64::encode(text), BASE64_SUFFIX].concat()
    }
}

/// The inverse of [`encode_value`]. `None` for invalid or non-canonical Base64.
pub(super) fn decode_value(value: &[u8]) -> Option<Cow<'_, [u8]>> {
    match base64_payload(value) {
        Some(payload) => base64::decode(payload).ok().map(Cow::Owned),
        None => Some(value.into()),
    }
}

fn base64_payload(value: &[u8]) -> Option<&[u8]> {
    value.strip_circumfix(BASE64_PREFIX.as_bytes(), BASE64_SUFFIX.as_bytes())
}

fn check_origin(origin: &[u8], allowed: &[String]) -> Result<(), McpError> {
    if allowed.iter().any(|one| one.as_bytes().eq_ignore_ascii_case(origin)) {
        Ok(())
    } else {
        Err(McpError::new(403, INVALID_REQUEST, "Pages of this origin may not use this endpoint."))
    }
}

/// A media type without its parameters.
fn media_type(value: &[u8]) -> &[u8] {
    value.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii()
}
