//! Reasoning in messages: `reasoning_content` or `reasoning` on compatible servers, and `reasoning_details`, in which
//! clients keep data that must return to the provider unchanged.

use serde_json::{Map, Value, json};

use crate::canon::{ContentPart, ConversionError, ObjectReader};

/// Reads a message's reasoning from the details if there are any, or else from the plain text. Fragments that a client
/// collected from a stream are joined.
pub(crate) fn read_reasoning(message: &mut ObjectReader) -> Result<Vec<ContentPart>, ConversionError> {
    let (mut parts, mut open) = (Vec::new(), None);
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
    message: &mut ObjectReader,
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

fn detail(item: &mut ObjectReader) -> Result<Option<ContentPart>, ConversionError> {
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

/// Adds reasoning to a message or delta. `index` is its position among the message's reasoning parts.
pub(crate) fn add_reasoning(
    into: &mut Map<String, Value>,
    index: usize,
    text: &str,
    signature: Option<&str>,
) {
    add_plain(into, text);
    let mut detail = json!({"type": "reasoning.text", "index": index});
    if let Some(detail) = detail.as_object_mut() {
        if !text.is_empty() {
            detail.insert("text".to_owned(), text.into());
        }
        if let Some(signature) = signature {
            detail.insert("signature".to_owned(), signature.into());
        }
    }
    add_detail(into, detail);
}

/// Appends to a message's `reasoning_content`.
pub(crate) fn add_plain(into: &mut Map<String, Value>, text: &str) {
    if !text.is_empty()
        && let Value::String(combined) = into.entry("reasoning_content").or_insert_with(|| "".into())
    {
        combined.push_str(text);
    }
}

/// Adds reasoning that only its provider can read.
pub(crate) fn add_encrypted(into: &mut Map<String, Value>, index: usize, data: &str) {
    add_detail(into, json!({"type": "reasoning.encrypted", "index": index, "data": data}));
}

fn add_detail(into: &mut Map<String, Value>, detail: Value) {
    if let Value::Array(details) = into.entry("reasoning_details").or_insert_with(|| json!([])) {
        details.push(detail);
    }
}

/// Takes a tool call's signature from `extra_content.google.thought_signature`, where Google's OpenAI-compatible
/// endpoint puts it (Gemini API, "Thought signatures", OpenAI compatibility).
pub(crate) fn take_signature(call: &mut ObjectReader) -> Option<String> {
    let extra = call.take("extra_content")?;
    Some(extra.get("google")?.get("thought_signature")?.as_str()?.to_owned())
}

/// Adds a tool call's signature.
pub(crate) fn add_signature(call: &mut Value, signature: Option<&str>) {
    if let (Some(call), Some(signature)) = (call.as_object_mut(), signature) {
        let extra = json!({"google": {"thought_signature": signature}});
        call.insert("extra_content".to_owned(), extra);
    }
}
