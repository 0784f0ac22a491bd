//! `countTokens`: counts a call's tokens without generating a response.

use json::tree::Json;
use serde_json::{Value, json};

use super::error::upstream_error;
use super::read::read_body;
use super::{chunk, names};
use crate::canon::{ChatCall, ConversionError, LossReport};
use crate::openai::BadResponseError;

/// Parses a request, which holds either bare contents or a full call in `generateContentRequest`.
///
/// # Errors
/// [`ConversionError`] names the offending field.
pub fn read_count(model: &str, body: &[u8], losses: &mut LossReport) -> Result<ChatCall, ConversionError> {
    let mut body = names::body(body)?;
    let request = names::object(&mut body, "generateContentRequest")?;
    match request {
        Some(request) => {
            body.finish(losses);
            read_body(model, false, request, losses)
        }
        None => read_body(model, false, body, losses),
    }
}

/// Parses an upstream's prompt token count.
///
/// # Errors
/// [`BadResponseError`] if the body is not a valid response.
pub fn read_token_count(body: &[u8]) -> Result<u64, BadResponseError> {
    let payload: Value = serde_json::from_slice(body).map_err(|_not_json| BadResponseError::Malformed)?;
    if chunk::is_error(&Json::from(&payload)) {
        return Err(BadResponseError::Error(upstream_error(body).unwrap_or_default()));
    }
    match payload.get("totalTokens") {
        // Protobuf JSON omits zeros.
        None | Some(Value::Null) if payload.is_object() => Ok(0),
        Some(count) => count.as_u64().ok_or(BadResponseError::Malformed),
        None => Err(BadResponseError::Malformed),
    }
}

/// Writes a token count for a client.
pub fn write_token_count(tokens: u64) -> Vec<u8> {
    json!({"totalTokens": tokens}).to_string().into_bytes()
}
