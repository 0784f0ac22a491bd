//! Token count responses.

use serde_json::{Value, json};

use super::error::upstream_error;
use crate::openai::BadResponseError;

/// Parses an upstream's token count.
///
/// # Errors
/// [`BadResponseError`] if the body is not a valid response.
pub fn read_token_count(body: &[u8]) -> Result<u64, BadResponseError> {
    let root: Value = serde_json::from_slice(body).map_err(|_not_json| BadResponseError::Malformed)?;
    if root.get("error").is_some_and(|error| !error.is_null()) {
        return Err(BadResponseError::Error(upstream_error(body).unwrap_or_default()));
    }
    root.get("input_tokens").and_then(Value::as_u64).ok_or(BadResponseError::Malformed)
}

/// Writes a token count for a client.
pub fn write_token_count(tokens: u64) -> Vec<u8> {
    json!({"input_tokens": tokens}).to_string().into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_is_read_as_it_was_written_and_an_error_is_none() {
        assert_eq!(read_token_count(&write_token_count(57)), Ok(57));
        let busy = br#"{"type":"error","error":{"type":"overloaded_error","message":"busy"}}"#;
        assert!(
            matches!(read_token_count(busy), Err(BadResponseError::Error(error)) if error.message == "busy")
        );
        assert_eq!(read_token_count(br#"{"input_tokens":-1}"#), Err(BadResponseError::Malformed));
        assert_eq!(read_token_count(b"<html>"), Err(BadResponseError::Malformed));
    }
}
