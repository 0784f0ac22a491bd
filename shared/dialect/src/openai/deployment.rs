//! Requests in the form of Azure's deployments, whose path names the model.

use bytes::Bytes;
use serde_json::json;

use super::BadRequestError;
use super::scan::object;

/// Returns the body with its `model` set, whether or not it had one.
///
/// # Errors
/// [`BadRequestError`] if the body is not one JSON object.
pub fn with_model(request: &json::IndexedJson, model: &str) -> Result<Bytes, BadRequestError> {
    let body = request.body();
    let (at, text) = if let [Some(given)] = object(request, &["model"])? {
        (given.span(), json!(model).to_string())
    } else {
        let start = memchr::memchr(b'{', body).map_or(0, |brace| brace + 1);
        let comma = if memchr::memchr(b'"', body).is_some() { "," } else { "" };
        (start..start, format!("\"model\":{}{comma}", json!(model)))
    };
    Ok(json::spliced(body, at, &text))
}
