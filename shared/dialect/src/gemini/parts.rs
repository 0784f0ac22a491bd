//! Builds the JSON parts of a Gemini content.

use serde_json::{Map, Value, json};

/// Builds a text part.
pub(super) fn text(content: &str) -> Value {
    json!({"text": content})
}

/// Builds a reasoning part.
pub(super) fn reasoning(content: &str) -> Value {
    json!({"text": content, "thought": true})
}

/// Builds a function call part; `None` if the arguments are not an object.
pub(super) fn call(id: Option<&str>, name: &str, arguments: &str) -> Option<Value> {
    let mut call = Map::new();
    call.extend(id.map(|id| ("id".to_owned(), id.into())));
    call.insert("name".to_owned(), name.into());
    call.insert("args".to_owned(), object(arguments)?);
    Some(json!({"functionCall": call}))
}

/// Parses tool arguments as an object. Blank arguments become an empty one.
fn object(arguments: &str) -> Option<Value> {
    if arguments.trim().is_empty() {
        return Some(json!({}));
    }
    serde_json::from_str(arguments).ok().filter(Value::is_object)
}

/// Adds the signature, if any, to a part.
pub(super) fn with_signature(mut part: Value, signature: Option<&str>) -> Value {
    if let (Some(fields), Some(signature)) = (part.as_object_mut(), signature) {
        fields.insert("thoughtSignature".to_owned(), signature.into());
    }
    part
}

/// Appends reasoning with its signature. A signature without text goes on the preceding text part, or else in a part of
/// its own.
pub(super) fn add_reasoning(parts: &mut Vec<Value>, content: &str, signature: Option<&str>) {
    if !content.is_empty() {
        parts.push(with_signature(reasoning(content), signature));
        return;
    }
    let Some(signature) = signature else { return };
    match parts.last_mut().and_then(Value::as_object_mut) {
        Some(last) if last.len() == 1 && last.contains_key("text") => {
            last.insert("thoughtSignature".to_owned(), signature.into());
        }
        Some(_) | None => parts.push(with_signature(text(""), Some(signature))),
    }
}
