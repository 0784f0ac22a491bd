//! Messages as turns.

use std::mem;

use serde_json::Value;

use super::block;
use crate::anthropic::escape;
use crate::canon::{
    ArrayItems, ChatRole, ChatTurn, ContentPart, ConversionError, LossReport, ObjectReader,
    fill_tool_result_names,
};

/// All turns, in order. A text that is empty says nothing and is left out, and so is the last message when it is the
/// assistant's and says nothing.
pub(super) fn turns(messages: ArrayItems, losses: &mut LossReport) -> Result<Vec<ChatTurn>, ConversionError> {
    let last = messages.len().saturating_sub(1);
    let mut turns = Vec::new();
    for (index, (path, message)) in messages.into_iter().enumerate() {
        let before = turns.len();
        let mut message = ObjectReader::new(path, message)?;
        let role = role(&mut message)?;
        let content = message.require("content")?;
        read_content(role, &message.path("content"), content, &mut turns, losses)?;
        if turns.len() == before && (role != ChatRole::Assistant || index < last) {
            return Err(ConversionError::new(message.path("content"), "says nothing; leave the message out"));
        }
        message.finish(losses);
    }
    fill_tool_result_names(&mut turns);
    match turns.is_empty() {
        true => Err(ConversionError::new("messages", "hold no message; send at least one")),
        false => Ok(turns),
    }
}

fn role(message: &mut ObjectReader) -> Result<ChatRole, ConversionError> {
    match message.require_string("role")?.as_str() {
        "user" => Ok(ChatRole::User),
        "assistant" => Ok(ChatRole::Assistant),
        "system" => Ok(ChatRole::System),
        _other => {
            Err(ConversionError::new(message.path("role"), "must be \"user\", \"assistant\" or \"system\""))
        }
    }
}

/// Instructions among what the user says are a turn of their own.
fn read_content(
    role: ChatRole,
    path: &str,
    content: Value,
    turns: &mut Vec<ChatTurn>,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    let mut parts = Vec::new();
    for (path, item) in block::items(path, content)? {
        let mut item = ObjectReader::new(path, item)?;
        let kind = item.require_string("type")?;
        if kind == "mid_conv_system" {
            add(role, mem::take(&mut parts), turns);
            add(ChatRole::System, block::instructions(item, losses)?, turns);
        } else {
            parts.extend(block::part(&kind, item, losses)?);
        }
    }
    add(role, parts, turns);
    Ok(())
}

fn add(role: ChatRole, parts: Vec<ContentPart>, turns: &mut Vec<ChatTurn>) {
    let parts = restore_tool_signatures(parts);
    if !parts.is_empty() {
        turns.push(ChatTurn { role, name: None, parts });
    }
}

/// Gives calls the signatures that were put before them.
fn restore_tool_signatures(parts: Vec<ContentPart>) -> Vec<ContentPart> {
    let mut joined = Vec::with_capacity(parts.len());
    let mut pending: Option<String> = None;
    for mut part in parts {
        if let ContentPart::Reasoning { signature: Some(signature), .. } = &part
            && let Some(of_call) = escape::unwrap_tool_signature(signature)
        {
            pending = Some(of_call.to_owned());
            continue;
        }
        if let ContentPart::ToolCall(call) = &mut part {
            call.signature = pending.take();
        }
        joined.push(part);
    }
    joined
}

/// Marks the end of the conversation, as the field of the whole body does.
pub(super) fn mark_last_cached(turns: &mut [ChatTurn]) {
    let mut parts = turns.iter_mut().rev().flat_map(|turn| turn.parts.iter_mut().rev());
    if let Some(mark) = parts.find_map(cache_flag) {
        *mark = true;
    }
}

const fn cache_flag(part: &mut ContentPart) -> Option<&mut bool> {
    match part {
        ContentPart::Text { cache, .. } => Some(cache),
        ContentPart::Media(media) => Some(&mut media.cache),
        ContentPart::ToolCall(call) => Some(&mut call.cache),
        ContentPart::ToolResult(result) => Some(&mut result.cache),
        ContentPart::Reasoning { .. }
        | ContentPart::EncryptedReasoning { .. }
        | ContentPart::Refusal { .. } => None,
    }
}
