//! Reasoning in messages: `reasoning_content` or `reasoning` on compatible servers, and `reasoning_details`, in which
//! clients keep data that must return to the provider unchanged.

use json::tree::{Json, Object, object};
use serde_json::Value;

use crate::canon::{ContentPart, ConversionError, ObjectReader};

/// Reads a message's reasoning from the details if there are any, or else from the plain text. Fragments that a client
/// collected from a stream are joined.
pub(crate) fn read_reasoning(message: &mut ObjectReader<'_>) -> Result<Vec<ContentPart>, ConversionError> {
    let mut parts = Vec::new();
    let mut open = None;
    for (index, fragment) in read_fragments(message)? {
        let continues = std::mem::replace(&mut open, index) == index && index.is_some();
        match (parts.last_mut(), fragment) {
            (
                Some(ContentPart::Reasoning { text, signature: signature @ None }),
                ContentPart::Reasoning { text: more, signature: given },
            ) if continues => {
                text.push_str(&more);
                *signature = given;
            }
            (_other, fragment) => parts.push(fragment),
        }
    }
    Ok(parts)
}

/// Reads the reasoning of a message or delta, each fragment with the index of its part if it has one.
pub(crate) fn read_fragments(
    message: &mut ObjectReader<'_>,
) -> Result<Vec<(Option<u64>, ContentPart)>, ConversionError> {
    let plain = [message.string("reasoning_content")?, message.string("reasoning")?].into_iter().flatten();
    let plain = plain.into_iter().find(|text| !text.is_empty());
    let mut details = Vec::new();
    for (path, item) in message.items("reasoning_details")? {
        let mut item = ObjectReader::new(path, item)?;
        let index = item.take("index").as_ref().and_then(Value::as_u64);
        details.extend(detail(&mut item)?.map(|part| (index, part)));
    }
    match plain {
        Some(text) if details.is_empty() => {
            Ok(vec![(None, ContentPart::Reasoning { text, signature: None })])
        }
        Some(_) | None => Ok(details),
    }
}

fn detail(item: &mut ObjectReader<'_>) -> Result<Option<ContentPart>, ConversionError> {
    let signature = item.string("signature")?.filter(|signature| !signature.is_empty());
    let text = match item.require_string("type")?.as_str() {
        "reasoning.text" => item.string("text")?,
        "reasoning.summary" => item.string("summary")?,
        "reasoning.encrypted" => {
            return Ok(item.string("data")?.map(|data| ContentPart::EncryptedReasoning { data }));
        }
        _newer => None,
    };
    let text = text.unwrap_or_default();
    Ok((!text.is_empty() || signature.is_some()).then_some(ContentPart::Reasoning { text, signature }))
}

/// The text of the `thinking` parts of a response's content, in which Mistral's models reason.
pub(crate) fn text_of_thinking_parts(content: &[Value]) -> String {
    let chunks = content.iter().filter_map(|part| part.get("thinking")?.as_array()).flatten();
    chunks.filter_map(|chunk| chunk.get("text")?.as_str()).collect()
}

/// Adds reasoning to a message or delta. `index` is its position among the message's reasoning parts.
pub(crate) fn add_reasoning<'a>(
    into: &mut Object<'a>,
    index: usize,
    text: &'a str,
    signature: Option<&'a str>,
) {
    add_plain(into, text);
    let mut detail = object! {"type": "reasoning.text", "index": index};
    if let Some(detail) = detail.as_object_mut() {
        if !text.is_empty() {
            detail.insert("text", text.into());
        }
        if let Some(signature) = signature {
            detail.insert("signature", signature.into());
        }
    }
    into.push_to("reasoning_details", detail);
}

/// Appends to a message's `reasoning_content`.
pub(crate) fn add_plain<'a>(into: &mut Object<'a>, text: &'a str) {
    match into.get_mut("reasoning_content") {
        _any if text.is_empty() => {}
        Some(Json::String(combined)) => combined.to_mut().push_str(text),
        Some(_other) => {}
        None => into.insert("reasoning_content", text.into()),
    }
}

/// Adds reasoning that only its provider can read.
pub(crate) fn add_encrypted<'a>(into: &mut Object<'a>, index: usize, data: &'a str) {
    into.push_to("reasoning_details", object! {"type": "reasoning.encrypted", "index": index, "data": data});
}

/// Takes a tool call's signature from `extra_content.google.thought_signature`, where Google's OpenAI-compatible
/// endpoint puts it (Gemini API, "Thought signatures", OpenAI compatibility).
pub(crate) fn take_signature(call: &mut ObjectReader<'_>) -> Option<String> {
    let extra = call.take("extra_content")?;
    Some(extra.get("google")?.get("thought_signature")?.as_str()?.to_owned())
}

/// Adds a tool call's signature.
pub(crate) fn add_signature<'a>(call: &mut Json<'a>, signature: Option<&'a str>) {
    if let (Some(call), Some(signature)) = (call.as_object_mut(), signature) {
        let extra = object! {"google": object!{"thought_signature": signature}};
        call.insert("extra_content", extra);
    }
}
