//! Checks and cleans the `input` of a request that passes to a Responses upstream as the client's bytes.
//!
//! After a failover, the history holds items that the gateway wrote for another model. The upstream would reject their
//! ids and their reasoning, so those are removed. Every other item passes byte for byte.

use std::borrow::Cow;

use json::IndexedJson;
use json::index::Value;
use serde_json::Map;

use super::item::{is_gateway_content, is_gateway_id};
use crate::canon::{ConversionError, LossReport};
use crate::openai::scan::{object, optional_string, unique_fields};
use crate::priced_fields::is_hosted_tool;

/// An input item, reduced to the fields that decide whether it passes.
#[derive(Default)]
struct ItemHead<'a> {
    r#type: Option<Cow<'a, str>>,
    id: Option<Cow<'a, str>>,
    role: Option<Value<'a>>,
    encrypted_content: Option<Value<'a>>,
    tools: Option<Value<'a>>,
}

/// The handling that `input` items need before passthrough.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct InputFacts {
    /// Whether [`clean`] changes anything.
    pub(crate) needs_cleaning: bool,
    /// Whether the provider may load an item's content by its id, so that the body does not bound it.
    pub(crate) has_stored_items: bool,
}

impl<'a> ItemHead<'a> {
    /// A field of the wrong type leaves the head empty, and the upstream rejects the item.
    fn of(item: Value<'a>) -> Self {
        let read = || {
            let [kind, id, role, encrypted_content, tools] =
                unique_fields(item, ["type", "id", "role", "encrypted_content", "tools"])?;
            Some(Self {
                r#type: optional_string(kind)?,
                id: optional_string(id)?,
                role,
                encrypted_content,
                tools,
            })
        };
        read().unwrap_or_default()
    }

    fn kind(&self) -> &str {
        let implied = if self.id.is_some() && self.role.is_none() { "item_reference" } else { "message" };
        self.r#type.as_deref().unwrap_or(implied)
    }

    fn has_gateway_id(&self) -> bool {
        self.id.as_deref().is_some_and(is_gateway_id)
    }

    /// The reason why the whole item is removed, if it is.
    fn removal(&self) -> Option<&'static str> {
        let is_foreign = |content: Value<'_>| is_gateway_content(content.raw().trim_start_matches('"'));
        match self.kind() {
            "item_reference" if self.has_gateway_id() => Some("the item is not stored"),
            "reasoning" if self.has_gateway_id() || self.encrypted_content.is_some_and(is_foreign) => {
                Some("another model produced this reasoning")
            }
            _other => None,
        }
    }

    /// Hosted tools are priced only in the request's `tools`.
    fn has_hosted_tools(&self) -> bool {
        let tools = self.tools.filter(|_tools| self.kind() != "mcp_list_tools");
        tools.is_some_and(|tools| tools.elements().any(is_hosted_tool))
    }

    fn is_stored(&self) -> bool {
        match self.kind() {
            "reasoning" | "compaction" => self.id.is_some() && self.encrypted_content.is_none(),
            "item_reference"
            | "web_search_call"
            | "file_search_call"
            | "image_generation_call"
            | "code_interpreter_call"
            | "mcp_call"
            | "mcp_list_tools"
            | "mcp_approval_response" => true,
            _complete => false,
        }
    }
}

/// Refuses a request that no upstream may receive, given which of its fields are set.
pub(crate) fn refusal(is_set: impl Fn(&str) -> bool) -> Option<ConversionError> {
    let hint = "must be `true` or `false`, and only the client can set it";
    is_set("background").then(|| ConversionError::new("background", hint))
}

pub(crate) fn inspect(input: Option<Value<'_>>) -> InputFacts {
    let mut facts = InputFacts::default();
    for head in input.unwrap_or(Value::ABSENT).elements().map(ItemHead::of) {
        let is_removed = head.removal().is_some();
        facts.needs_cleaning |= is_removed || head.has_gateway_id() || head.has_hosted_tools();
        facts.has_stored_items |= !is_removed && head.is_stored();
    }
    facts
}

/// Returns `body` without the items, ids and tools of its `input` that must not pass.
pub(crate) fn clean(body: &IndexedJson, losses: &mut LossReport) -> IndexedJson {
    let Ok([Some(input)]) = object(body, &["input"]) else { return body.clone() };
    let mut kept = Vec::new();
    for (index, item) in input.elements().enumerate() {
        let head = ItemHead::of(item);
        if let Some(reason) = head.removal() {
            losses.drop(format!("input[{index}]"), reason);
        } else if head.has_gateway_id() || head.has_hosted_tools() {
            kept.push(Cow::Owned(cleaned_item(index, item, &head, losses)));
        } else {
            kept.push(Cow::Borrowed(item.raw()));
        }
    }
    json::spliced(body.body(), input.span(), &format!("[{}]", kept.join(","))).into()
}

fn cleaned_item(index: usize, item: Value<'_>, head: &ItemHead<'_>, losses: &mut LossReport) -> String {
    let mut fields: Map<String, serde_json::Value> = serde_json::from_str(item.raw()).unwrap_or_default();
    if head.has_gateway_id() {
        fields.shift_remove("id");
    }
    if let (Some(serde_json::Value::Array(tools)), Some(given)) = (fields.get_mut("tools"), head.tools) {
        let mut hosted = given.elements().map(is_hosted_tool).enumerate();
        tools.retain(|_tool| {
            let Some((at, true)) = hosted.next() else { return true };
            losses.drop(format!("input[{index}].tools[{at}]"), "hosted tools are accepted only in `tools`");
            false
        });
    }
    serde_json::Value::Object(fields).to_string()
}
