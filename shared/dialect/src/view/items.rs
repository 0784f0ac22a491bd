//! The input items of the Responses API, as they are stored, listed and referred to by id.

use bytes::Bytes;
use json::index::Value;
use json::{RawObject, quoted};
use serde_json::json;

/// The field of a request that has its items.
pub const INPUT_FIELD: &str = "input";

/// Types of calls that hold everything that a model is given. A provider may complete any other from its own store.
const COMPLETE_TYPES: [&str; 6] = [
    "function_call",
    "custom_tool_call",
    "local_shell_call",
    "shell_call",
    "apply_patch_call",
    "computer_call",
];

/// An element of `input`.
#[derive(Debug)]
pub struct InputItem {
    pub json: Bytes,
    /// The item's id, if content may be loaded by it.
    pub id: Option<String>,
    /// Whether it has nothing but its id and type.
    pub is_bare: bool,
}

impl InputItem {
    /// The message that a string in place of the items stands for.
    pub fn of_text(text: Value<'_>) -> Self {
        let json = [br#"{"role":"user","content":"#.as_slice(), text.bytes(), b"}"].concat().into();
        Self { json, id: None, is_bare: false }
    }

    /// Reads an item of `body`.
    pub fn read(item: Value<'_>, body: &Bytes) -> Option<Self> {
        let json = body.slice_ref(item.bytes());
        if !item.is_object() {
            return Some(Self { json, id: None, is_bare: false });
        }
        is_unambiguous(item).then_some(())?;
        let [kind, id, content, encrypted] =
            item.fields(["type", "id", "content", "encrypted_content"]).ok()?;
        let kind = kind.and_then(Value::string);
        let is_empty = |value: Value<'_>| matches!(value.raw(), "null" | "[]");
        let is_bare = kind.as_deref() == Some("item_reference")
            || item
                .members()
                .all(|(name, value)| matches!(&*name, "id" | "type" | "status") || is_empty(value));
        let is_complete = encrypted.is_some_and(|content| content.raw() != "\"\"")
            || match kind.as_deref() {
                None | Some("message") => !content.is_none_or(is_empty),
                Some(kind) => COMPLETE_TYPES.contains(&kind) || kind.ends_with("_output"),
            };
        let id = id.filter(|_id| is_bare || !is_complete).and_then(Value::string).map(String::from);
        Some(Self { json, id, is_bare })
    }
}

/// Whether a value is an object whose keys are distinct for every parser.
pub fn is_unambiguous(object: Value<'_>) -> bool {
    object.is_object() && !object.has_invalid_key() && !object.repeats_own_key()
}

/// An item in the form that lists have: with an id, a type and a status, and with a message's text in parts.
pub fn listed(id: &str, item: &[u8]) -> Option<Bytes> {
    let mut item = RawObject::parse_unique(item)?;
    item.set("id", quoted(id));
    for (name, default) in [("type", "message"), ("status", "completed")] {
        if item.get(name).is_none() {
            item.set(name, quoted(default));
        }
    }
    if let Some(text) = item.string("content") {
        let part = match item.string("role").as_deref() {
            Some("assistant") => json!({"type": "output_text", "text": text, "annotations": []}),
            _input => json!({"type": "input_text", "text": text}),
        };
        item.set("content", json!([part]).to_string());
    }
    Some(item.write())
}
