//! `countTokens`: a call that is counted and not answered.

use serde_json::{Value, json};

use super::error::upstream_error;
use super::read::read_body;
use super::write::write_body;
use super::{GeminiModelProfile, chunk, names};
use crate::canon::{ChatCall, ConversionError, LossReport};
use crate::openai::BadResponseError;

/// Reads a request: the contents alone, or a whole call in `generateContentRequest`.
///
/// # Errors
/// [`ConversionError`] names the field at fault.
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

/// Writes a request to a target, of the whole call. Vertex takes all that it counts beside each other.
///
/// # Errors
/// [`ConversionError`] names what the API cannot express.
pub fn write_count(
    call: &ChatCall,
    target: GeminiModelProfile,
    losses: &mut LossReport,
) -> Result<Vec<u8>, ConversionError> {
    let mut request = write_body(call, target, losses)?;
    if target.vertex {
        // Which tool is called has no tokens, and no place there.
        drop(request.remove("toolConfig"));
        return Ok(Value::Object(request).to_string().into_bytes());
    }
    let model = call.model.as_str();
    let model = if model.contains('/') { model.to_owned() } else { format!("models/{model}") };
    request.insert("model".to_owned(), model.into());
    Ok(json!({"generateContentRequest": request}).to_string().into_bytes())
}

/// Reads a target's answer: tokens of the prompt.
///
/// # Errors
/// [`BadResponseError`] when it is none.
pub fn read_token_count(body: &[u8]) -> Result<u64, BadResponseError> {
    let payload: Value = serde_json::from_slice(body).map_err(|_not_json| BadResponseError::Malformed)?;
    if chunk::is_error(&payload) {
        return Err(BadResponseError::Error(upstream_error(body).unwrap_or_default()));
    }
    match payload.get("totalTokens") {
        // A zero is left out of this JSON.
        None | Some(Value::Null) if payload.is_object() => Ok(0),
        Some(count) => count.as_u64().ok_or(BadResponseError::Malformed),
        None => Err(BadResponseError::Malformed),
    }
}

/// Writes an answer for a caller.
#[must_use]
pub fn write_token_count(tokens: u64) -> Vec<u8> {
    json!({"totalTokens": tokens}).to_string().into_bytes()
}
