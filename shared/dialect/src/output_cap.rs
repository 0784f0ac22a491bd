//! Removes the output cap of a written request, so that the server's own limit applies.

use bytes::Bytes;
use json::RawObject;

const CAP_FIELDS: [&str; 5] =
    ["max_tokens", "max_completion_tokens", "max_output_tokens", "maxOutputTokens", "maxTokens"];
/// The objects in which Gemini's and Bedrock's requests have their cap.
const SETTINGS_FIELDS: [&str; 3] = ["generationConfig", "generation_config", "inferenceConfig"];

/// The request without a cap; `None` if it is no JSON object.
pub fn remove(body: &[u8]) -> Option<Bytes> {
    let mut request = RawObject::parse(body)?;
    CAP_FIELDS.into_iter().for_each(|name| request.remove(name));
    for field in SETTINGS_FIELDS {
        if let Some(mut settings) = request.get(field).and_then(RawObject::parse) {
            CAP_FIELDS.into_iter().for_each(|name| settings.remove(name));
            request.set(field, settings.write());
        }
    }
    Some(request.write())
}
