//! Reads the items of `input` as the system prompt and canonical turns. Consecutive model items become one turn, as do
//! consecutive results.

use serde_json::{Value, json};

use super::{NO_STORED_STATE, content};
use crate::canon::{
    ChatCall, ChatRole, ChatTurn, ContentPart, ConversionError, LossReport, ObjectReader, ToolCall,
    ToolResult, fill_tool_result_names, with_paths,
};
use crate::openai::chat::read::message::validate_arguments;
use crate::openai::responses::item::{ENCRYPTED_TAG, SIGNATURE_TAG, TOOL_SIGNATURE_TAG};

const UNSUPPORTED_ITEM: &str =
    "is a provider-specific item type; send message, reasoning, function_call or function_call_output";

/// Reads all items, in order.
pub(super) fn read(
    input: Value,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    let items = match input {
        Value::String(text) => vec![json!({"role": "user", "content": text})],
        Value::Array(items) => items,
        _other => return Err(ConversionError::new("input", "must be a string or a list of items")),
    };
    let mut reader = InputReader { call, losses, signature: None };
    for (path, item) in with_paths("input", items) {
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
    losses: &'a mut LossReport,
    /// The signature of the next function call.
    signature: Option<String>,
}

impl InputReader<'_> {
    fn item(&mut self, mut item: ObjectReader) -> Result<(), ConversionError> {
        let kind = item.string("type")?;
        let implied = if item.has("id") && !item.has("role") { "item_reference" } else { "message" };
        let kind = kind.as_deref().unwrap_or(implied);
        if kind != "function_call" {
            self.drop_signature();
        }
        match kind {
            "message" => self.message(&mut item)?,
            "reasoning" => self.reasoning(&mut item)?,
            "function_call" => self.function_call(&mut item)?,
            "function_call_output" => self.result(&mut item)?,
            "item_reference" => return Err(ConversionError::new(item.path("id"), NO_STORED_STATE)),
            _other => return Err(ConversionError::new(item.path("type"), UNSUPPORTED_ITEM)),
        }
        // Output that a client sends back has these fields, which mean nothing to a model.
        for name in ["id", "status", "parsed_arguments"] {
            item.take(name);
        }
        item.finish(self.losses);
        Ok(())
    }

    fn message(&mut self, item: &mut ObjectReader) -> Result<(), ConversionError> {
        let role = match item.require_string("role")?.as_str() {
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

    fn reasoning(&mut self, item: &mut ObjectReader) -> Result<(), ConversionError> {
        let text = self.reasoning_text(item)?;
        let (mut signature, mut encrypted) = (None, None);
        if let Some(content) = item.string("encrypted_content")? {
            match content.split_once(':') {
                Some((SIGNATURE_TAG, rest)) => signature = Some(rest.to_owned()),
                Some((ENCRYPTED_TAG, rest)) => {
                    encrypted = Some(ContentPart::EncryptedReasoning { data: rest.to_owned() });
                }
                Some((TOOL_SIGNATURE_TAG, rest)) => self.signature = Some(rest.to_owned()),
                Some(_) | None => self
                    .losses
                    .drop(item.path("encrypted_content"), "only the service that made it can read it"),
            }
        } else if text.is_empty() {
            self.losses.drop(item.own_path(), "nothing is stored");
        }
        let reasoning_part =
            (!text.is_empty() || signature.is_some()).then_some(ContentPart::Reasoning { text, signature });
        self.add(ChatRole::Assistant, reasoning_part.into_iter().chain(encrypted).collect());
        Ok(())
    }

    fn reasoning_text(&mut self, item: &mut ObjectReader) -> Result<String, ConversionError> {
        let mut texts = Vec::new();
        for (path, part) in item.items("summary")?.into_iter().chain(item.items("content")?) {
            let mut part = ObjectReader::new(path, part)?;
            part.take("type");
            texts.push(part.require_string("text")?);
            part.finish(self.losses);
        }
        Ok(texts.join("\n\n"))
    }

    fn function_call(&mut self, item: &mut ObjectReader) -> Result<(), ConversionError> {
        let (id, name) = (call_id(item)?, item.require_string("name")?);
        let arguments =
            validate_arguments(&item.path("arguments"), item.string("arguments")?.unwrap_or_default())?;
        let call = ToolCall { id, name, arguments, signature: self.signature.take(), cache: false };
        self.add(ChatRole::Assistant, vec![ContentPart::ToolCall(call)]);
        Ok(())
    }

    fn result(&mut self, item: &mut ObjectReader) -> Result<(), ConversionError> {
        let (id, parts) = (call_id(item)?, content::parts(item, "output", ChatRole::User, self.losses)?);
        let result = ToolResult { id, name: String::new(), parts, failed: None, cache: false };
        self.add(ChatRole::User, vec![ContentPart::ToolResult(result)]);
        Ok(())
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

fn call_id(item: &mut ObjectReader) -> Result<String, ConversionError> {
    let id = item.string("call_id")?.filter(|id| !id.is_empty());
    id.ok_or_else(|| ConversionError::new(item.path("call_id"), "is missing"))
}
