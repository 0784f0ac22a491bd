//! The headers and the end mark of a response that is a stream of server-sent events.

use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue};

/// Disables response buffering in nginx and similar proxies.
const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

pub fn is_event_stream(headers: &HeaderMap) -> bool {
    pub(crate) const TYPE: &[u8] = b"text/event-stream";
    let value = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    value.get(..TYPE.len()).is_some_and(|start| start.eq_ignore_ascii_case(TYPE))
}

/// Sets headers that keep proxies from buffering a stream.
pub fn disable_buffering(headers: &mut HeaderMap) {
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(X_ACCEL_BUFFERING, HeaderValue::from_static("no"));
}

/// Whether these events end with the end mark of OpenAI's or Anthropic's API.
pub fn has_end_mark(events: &[u8]) -> bool {
    let events = events.trim_ascii_end();
    events.ends_with(b"[DONE]") || events.ends_with(br#""message_stop"}"#)
}
