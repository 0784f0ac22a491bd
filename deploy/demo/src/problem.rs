//! Error responses in OpenAI's format.

use http::StatusCode;
use serde_json::{Value, json};

use super::CONTEXT_TOKENS;

/// A rejected request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DemoError {
    pub(super) status: StatusCode,
    message: String,
    param: Option<&'static str>,
    code: Option<&'static str>,
}

impl DemoError {
    /// The parameter `param` is missing or invalid.
    pub(super) fn invalid_param(param: &'static str, message: impl Into<String>) -> Self {
        Self { param: Some(param), ..Self::new(StatusCode::BAD_REQUEST, message) }
    }

    /// The prompt exceeds the context length.
    pub(super) fn context_too_long(tokens: u64) -> Self {
        let message = format!(
            "This model's maximum context length is {CONTEXT_TOKENS} tokens; the messages have {tokens}."
        );
        Self { code: Some("context_length_exceeded"), ..Self::invalid_param("messages", message) }
    }

    /// The body is not JSON.
    pub(super) fn not_json(error: &serde_json::Error) -> Self {
        Self::new(StatusCode::BAD_REQUEST, format!("The body could not be parsed as a JSON object: {error}."))
    }

    /// The body exceeds `bytes` or is truncated.
    pub(super) fn body_too_large(bytes: usize) -> Self {
        Self::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("The body is incomplete or larger than {bytes} bytes."),
        )
    }

    /// The key is missing or wrong.
    pub(super) fn invalid_key() -> Self {
        Self {
            code: Some("invalid_api_key"),
            ..Self::new(StatusCode::UNAUTHORIZED, "Incorrect API key provided.")
        }
    }

    /// The path is unknown.
    pub(super) fn not_found(path: &str) -> Self {
        Self {
            code: Some("unknown_url"),
            ..Self::new(StatusCode::NOT_FOUND, format!("Unknown URL: {path}."))
        }
    }

    /// The path does not support the method.
    pub(super) fn method_not_allowed() -> Self {
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "Method not allowed for this URL.")
    }

    /// The failure that a marker in the prompt asks for.
    pub(super) fn overloaded() -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "The server is overloaded. Please try again later.")
    }

    /// The error response body.
    pub(super) fn body_json(&self) -> Value {
        json!({"error": {
            "message": self.message,
            "type": if self.status.is_server_error() { "server_error" } else { "invalid_request_error" },
            "param": self.param,
            "code": self.code,
        }})
    }

    fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), param: None, code: None }
    }
}
