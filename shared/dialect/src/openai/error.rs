//! Reads upstream errors and writes client errors in OpenAI's format.

mod known;
mod meaning;

use base::Code;
use bytes::Bytes;
use serde::Serialize;
use serde_json::Value;

/// An error reported by an upstream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpstreamError {
    /// The upstream's message, which may describe a mistake in the client's request.
    pub message: String,
    /// The `type` field.
    pub kind: String,
    /// The `code` field, with numbers converted to text.
    pub code: String,
    /// The `code` field if it is an HTTP status. Some servers report the status of a stream failure there.
    pub status: Option<u16>,
}

/// Parses an error body in the format of OpenAI or a compatible server; `None` if it is not one.
pub fn upstream_error(body: &[u8]) -> Option<UpstreamError> {
    let root: Value = serde_json::from_slice(body).ok()?;
    let inner = match root.get("error") {
        Some(Value::String(message)) => {
            let kind = root.get("error_type").and_then(Value::as_str).unwrap_or_default().to_owned();
            return Some(UpstreamError { message: message.clone(), kind, ..UpstreamError::default() });
        }
        Some(error @ Value::Object(_)) => error,
        Some(_other) => return None,
        None if root.get("object").and_then(Value::as_str) == Some("error") => &root,
        None => root.get("message").or_else(|| root.get("detail")).map(|_value| &root)?,
    };
    let text = |name: &str| match inner.get(name) {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Number(number)) => number.to_string(),
        Some(_) | None => String::new(),
    };
    // Azure nests the code one level deeper.
    let deeper = inner
        .pointer("/innererror/code")
        .and_then(Value::as_str)
        .filter(|code| known::KNOWN.iter().any(|known| known.codes.contains(code)));
    let message = text("message");
    let code = deeper.map_or_else(|| text("code"), str::to_owned);
    let status = code.parse().ok().filter(|status| (400..600).contains(status));
    let message = if message.is_empty() { text("detail") } else { message };
    Some(UpstreamError { message, kind: text("type"), code, status })
}

#[derive(Serialize)]
struct OpenaiErrorBody<'a> {
    error: OpenaiErrorDetail<'a>,
}

#[derive(Serialize)]
struct OpenaiErrorDetail<'a> {
    message: &'a str,
    r#type: &'static str,
    param: Option<&'a str>,
    code: &'static str,
}

/// Builds an error body for the client.
pub fn error_body(code: Code, message: &str, param: Option<&str>) -> Bytes {
    let body = OpenaiErrorBody {
        error: OpenaiErrorDetail { message, r#type: kind(code), param, code: client_code(code) },
    };
    // Serializing strings cannot fail.
    Bytes::from(serde_json::to_vec(&body).unwrap_or_default())
}

/// Builds the event that ends a failed stream. No `[DONE]` follows, because that would mark the response as complete.
pub fn error_event(code: Code, message: &str) -> Bytes {
    let body = error_body(code, message, None);
    [&b"data: "[..], &body, b"\n\n"].concat().into()
}

pub(super) const fn kind(code: Code) -> &'static str {
    match code.status() {
        401 => "authentication_error",
        402 => "insufficient_quota",
        403 => "permission_error",
        429 => "rate_limit_error",
        400..=499 => "invalid_request_error",
        _server => "server_error",
    }
}

/// Returns the code that OpenAI's clients recognize, where they act on one. Agents compact their context only on this
/// code.
pub(super) const fn client_code(code: Code) -> &'static str {
    match code {
        Code::ContextTooLong => "context_length_exceeded",
        other => other.as_str(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_code(body: &str) -> Option<Code> {
        upstream_error(body.as_bytes()).and_then(|error| error.error_code())
    }

    /// Case B089.
    #[test]
    fn a_context_overflow_is_recognised_and_a_mention_is_not() {
        for body in [
            r#"{"error":{"code":400,"message":"maximum context length is 1000 tokens, you asked for 1500"}}"#,
            r#"{"error":{"type":"context_window_exceeded","message":"x"}}"#,
            r#"{"error":{"code":400,"type":"exceed_context_size_error","n_prompt_tokens":1500,"n_ctx":1000}}"#,
            r#"{"error":{"message":"prompt is too long: 9 tokens"}}"#,
        ] {
            assert_eq!(error_code(body), Some(Code::ContextTooLong), "{body}");
        }
        assert_eq!(error_code(r#"{"error":{"message":"tool `context` has no schema"}}"#), None);
    }

    #[test]
    fn what_a_key_may_not_have_is_no_refusal_of_the_key() {
        let missing =
            r#"{"error":{"type":"invalid_request_error","code":"model_not_found","message":"no access"}}"#;
        assert_eq!(error_code(missing), Some(Code::UpstreamError));
        let denied = r#"{"type":"error","error":{"type":"permission_error","message":"denied"}}"#;
        assert_eq!(error_code(denied), Some(Code::Forbidden));
        assert_eq!(error_code(r#"{"error":{"code":"invalid_api_key"}}"#), Some(Code::UpstreamAuth));
    }

    #[test]
    fn look_alikes_of_the_error_shape_are_read() {
        assert_eq!(upstream_error(br#"{"error":"busy"}"#).unwrap().message, "busy");
        assert_eq!(
            upstream_error(br#"{"object":"error","message":"m","code":40303}"#).unwrap().code,
            "40303"
        );
        assert_eq!(upstream_error(br#"{"detail":"Not Found"}"#).unwrap().message, "Not Found");
        assert_eq!(upstream_error(br#"{"error":{"code":503,"message":"l"}}"#).unwrap().status, Some(503));
        assert_eq!(upstream_error(br#"{"error":null,"choices":[]}"#), None);
        assert_eq!(upstream_error(b"<html>"), None);
    }

    #[test]
    fn errors_are_written_in_the_callers_shape() {
        assert_eq!(
            error_body(Code::InvalidRequest, "say \"hi\"", Some("n")),
            r#"{"error":{"message":"say \"hi\"","type":"invalid_request_error","param":"n","code":"invalid_request"}}"#
        );
        let event = error_event(Code::UpstreamCut, "broken off");
        assert_eq!(
            event,
            "data: {\"error\":{\"message\":\"broken off\",\"type\":\"server_error\",\"param\":null,\"code\":\"upstream_cut\"}}\n\n"
        );
    }
}
