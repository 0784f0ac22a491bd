//! Reads the items of `input` as the system prompt and canonical turns. Consecutive model items become one turn, as do
//! consecutive results.

use json::tree::{Json, object};
use serde_json::Value;

use super::content;
use super::tools::{ToolReader, identity};
use crate::canon::{
    ArrayItems, ChatCall, ChatRole, ChatTurn, ContentPart, ConversionError, LossReport, ObjectReader,
    ToolCall, ToolResult, fill_tool_result_names, signature,
};
use crate::openai::responses::item::{ENCRYPTED_TAG, SIGNATURE_TAG, TOOL_SIGNATURE_TAG};
use crate::openai::responses::tools::{ToolKind, builtin, custom};

const COMPACTED: &str = "is a compaction, which only the provider that made it can read; send the conversation that it \
                         replaced, or use that provider's model";

/// Fields of items that mean nothing to a model of another API.
const BOOKKEEPING_FIELDS: [&str; 10] = [
    "id",
    "status",
    "phase",
    "parsed_arguments",
    "created_by",
    "execution",
    "environment",
    "max_output_length",
    "pending_safety_checks",
    "acknowledged_safety_checks",
];

/// Reads all items, in order.
pub(super) fn read(
    input: Json<'_>,
    call: &mut ChatCall,
    tools: &mut ToolReader,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    let items = match input {
        Json::String(text) => vec![object! {"role": "user", "content": text}],
        Json::Array(items) => items,
        _other => return Err(ConversionError::new("input", "must be a string or a list of items")),
    };
    call.turns.reserve(items.len());
    let mut reader = InputReader { call, tools, losses, signature: None };
    for (path, item) in ArrayItems::new("input".into(), items) {
        reader.item(ObjectReader::new(path, item)?)?;
    }
    reader.drop_signature();
    if call.turns.is_empty() {
        return Err(ConversionError::new("input", "is empty; send at least one user message"));
    }
    fill_tool_result_names(&mut call.turns);
    Ok(())
}

/// Adds the items of a Responses API request's `input` to a canonical call.
struct InputReader<'a> {
    call: &'a mut ChatCall,
    tools: &'a mut ToolReader,
    losses: &'a mut LossReport,
    /// The signature of the next function call.
    signature: Option<String>,
}

impl InputReader<'_> {
    fn item(&mut self, mut item: ObjectReader<'_>) -> Result<(), ConversionError> {
        let kind = item.text("type")?;
        let implied = if item.has("id") && !item.has("role") { "item_reference" } else { "message" };
        let kind = kind.as_deref().unwrap_or(implied);
        let called = ToolKind::of_call(kind);
        if called.is_none() {
            self.drop_signature();
        }
        match (kind, called) {
            ("message", _) => self.message(&mut item)?,
            ("reasoning", _) => self.reasoning(&mut item)?,
            ("tool_search_call", _) if !item.has("call_id") => {
                return self.skip(&item, "the provider ran this tool");
            }
            (_, Some(called)) => self.tool_call(called, &mut item)?,
            ("additional_tools" | "tool_search_output", _) => self.more_tools(&mut item)?,
            _ if kind.strip_suffix("_output").and_then(ToolKind::of_call).is_some() => {
                self.result(kind, &mut item)?;
            }
            ("item_reference", _) => return self.skip(&item, "the item is not stored"),
            ("compaction" | "compaction_trigger", _) => {
                return Err(ConversionError::new(item.path("type"), COMPACTED));
            }
            _ if item.has("content") => self.unknown_message(&mut item),
            _ => return self.skip(&item, "only a Responses model reads this type of item"),
        }
        if !item.is_empty() {
            for name in BOOKKEEPING_FIELDS {
                item.take_json(name);
            }
        }
        item.finish(self.losses);
        Ok(())
    }

    fn message(&mut self, item: &mut ObjectReader<'_>) -> Result<(), ConversionError> {
        let role = match item.require_text("role")?.as_ref() {
            "system" | "developer" => ChatRole::System,
            "user" => ChatRole::User,
            "assistant" => ChatRole::Assistant,
            _other => {
                return Err(ConversionError::new(
                    item.path("role"),
                    "must be system, developer, user or assistant",
                ));
            }
        };
        let parts = content::parts(item, "content", role, self.losses)?;
        self.add(role, parts);
        Ok(())
    }

    fn reasoning(&mut self, item: &mut ObjectReader<'_>) -> Result<(), ConversionError> {
        let text = self.reasoning_text(item)?;
        let mut signature = None;
        let mut encrypted = None;
        if let Some(content) = item.string("encrypted_content")? {
            match content.split_once(':') {
                Some((SIGNATURE_TAG, rest)) => signature = Some(rest.to_owned()),
                Some((ENCRYPTED_TAG, rest)) => {
                    encrypted = Some(ContentPart::EncryptedReasoning { data: rest.to_owned() });
                }
                Some((TOOL_SIGNATURE_TAG, rest)) => self.signature = Some(rest.to_owned()),
                // Content without a tag comes from a response that passed through.
                Some(_) | None => {
                    let id = item.string("id")?.unwrap_or_default();
                    signature = Some(signature::tag(signature::OPENAI, &signature::join_item(&id, &content)));
                }
            }
        } else if text.is_empty() {
            self.losses.drop(item.own_path(), "the item has no content");
        }
        let reasoning_part =
            (!text.is_empty() || signature.is_some()).then_some(ContentPart::Reasoning { text, signature });
        self.add(ChatRole::Assistant, reasoning_part.into_iter().chain(encrypted).collect());
        Ok(())
    }

    fn reasoning_text(&mut self, item: &mut ObjectReader<'_>) -> Result<String, ConversionError> {
        let mut texts = Vec::new();
        for (path, part) in item.items("summary")?.chain(item.items("content")?) {
            let mut part = ObjectReader::new(path, part)?;
            part.take("type");
            texts.push(part.require_string("text")?);
            part.finish(self.losses);
        }
        Ok(texts.join("\n\n"))
    }

    #[expect(clippy::unnecessary_wraps, reason = "the result of the item that is skipped")]
    fn skip(&mut self, item: &ObjectReader<'_>, reason: &'static str) -> Result<(), ConversionError> {
        self.losses.drop(item.own_path(), reason);
        Ok(())
    }

    /// Keeps the text of an item of unknown type, such as a message between agents.
    fn unknown_message(&mut self, item: &mut ObjectReader<'_>) {
        self.losses.drop(item.path("type"), "the item's text is sent as the user's");
        let parts = content::parts(item, "content", ChatRole::User, self.losses);
        self.add(ChatRole::User, parts.unwrap_or_default());
    }

    fn tool_call(&mut self, kind: ToolKind, item: &mut ObjectReader<'_>) -> Result<(), ConversionError> {
        let kind =
            if kind == ToolKind::Computer && !item.has("actions") { ToolKind::ComputerPreview } else { kind };
        let id = call_id(item, kind == ToolKind::LocalShell)?;
        let id = id.ok_or_else(|| ConversionError::new(item.path("call_id"), "is missing"))?;
        let name = self.tools.function_name(identity(kind, item)?);
        let arguments = match kind {
            ToolKind::Function => match item.take("arguments") {
                Some(Value::String(text)) if !text.trim().is_empty() => text,
                Some(object @ Value::Object(_)) => object.to_string(),
                Some(_) | None => "{}".to_owned(),
            },
            ToolKind::Custom => custom::arguments(&item.string("input")?.unwrap_or_default()),
            _builtin => builtin::arguments(kind, |name| item.take(name)),
        };
        let call = ToolCall { id, name, arguments, signature: self.signature.take(), cache: false };
        self.add(ChatRole::Assistant, vec![ContentPart::ToolCall(call)]);
        Ok(())
    }

    /// Offers the tools of an item. If it answers the client's search, the result names them.
    fn more_tools(&mut self, item: &mut ObjectReader<'_>) -> Result<(), ConversionError> {
        item.take("role");
        let names = self.tools.add(item.items("tools")?, self.losses)?;
        if let Some(id) = call_id(item, false)? {
            let text = match names.as_slice() {
                [] => "No tools were found.".to_owned(),
                found => format!("These tools can now be called: {}", found.join(", ")),
            };
            self.add_result(id, vec![ContentPart::text(text)], None);
        }
        Ok(())
    }

    fn result(&mut self, kind: &str, item: &mut ObjectReader<'_>) -> Result<(), ConversionError> {
        let id = call_id(item, kind == "local_shell_call_output")?;
        let failed = item.take("status").filter(|status| status == "failed").map(|_status| true);
        let mut parts = match kind {
            "shell_call_output" => item.take("output").iter().map(content::json_text).collect(),
            _parts => content::parts(item, "output", ChatRole::User, self.losses)?,
        };
        if kind == "apply_patch_call_output" && parts.is_empty() {
            parts.push(ContentPart::text(if failed.is_some() { "failed" } else { "completed" }));
        }
        // The call has the tool's name.
        for name in ["name", "namespace"] {
            item.take(name);
        }
        match id {
            Some(id) => self.add_result(id, parts, failed),
            None => self.add(ChatRole::User, parts),
        }
        Ok(())
    }

    fn add_result(&mut self, id: String, parts: Vec<ContentPart>, failed: Option<bool>) {
        let result = ToolResult { id, name: String::new(), parts, failed, cache: false };
        self.add(ChatRole::User, vec![ContentPart::ToolResult(result)]);
    }

    fn add(&mut self, role: ChatRole, parts: Vec<ContentPart>) {
        let results = |parts: &[ContentPart]| matches!(parts.last(), Some(ContentPart::ToolResult(_)));
        match self.call.turns.last_mut() {
            _any if parts.is_empty() => {}
            None if role == ChatRole::System => self.call.system.extend(parts),
            Some(last) if role == ChatRole::Assistant && last.role == role => last.parts.extend(parts),
            Some(last) if results(&last.parts) && results(&parts) => last.parts.extend(parts),
            Some(_) | None => self.call.turns.push(ChatTurn { role, name: None, parts }),
        }
    }

    fn drop_signature(&mut self) {
        if self.signature.take().is_some() {
            self.losses
                .drop("input[].encrypted_content", "the function call that it signs does not follow it");
        }
    }
}

/// Reads the id that links a call and its output. The items of `local_shell` may have it in `id`.
fn call_id(item: &mut ObjectReader<'_>, or_id: bool) -> Result<Option<String>, ConversionError> {
    let name = if or_id && !item.has("call_id") { "id" } else { "call_id" };
    Ok(item.string(name)?.filter(|id| !id.is_empty()))
}
