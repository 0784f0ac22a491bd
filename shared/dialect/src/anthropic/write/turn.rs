//! Writes the system prompt and the turns as `system` and `messages`.

use serde_json::Value;

use super::AnthropicBodyBuilder;
use super::block::blocks;
use crate::canon::{ApiFeature, ChatRole, ChatTurn, ContentPart, ConversionError};

/// A user or assistant message under construction.
struct AnthropicMessage {
    role: ChatRole,
    blocks: Vec<Value>,
}

impl AnthropicBodyBuilder<'_> {
    /// Writes the conversation. Adjacent turns with the same role are merged, as the API would do. Assistant turns with
    /// no supported content are skipped.
    pub(super) fn conversation(
        &mut self,
        system: &[ContentPart],
        turns: &[ChatTurn],
    ) -> Result<(), ConversionError> {
        let instructions = blocks(system, self.losses)?;
        let mut messages: Vec<AnthropicMessage> = Vec::new();
        for turn in turns {
            let ChatTurn { role, name, parts } = turn;
            if name.is_some() {
                self.check_feature(ApiFeature::SpeakerName)?;
            }
            let turn_blocks = blocks(parts, self.losses)?;
            if turn_blocks.is_empty() && *role != ChatRole::User {
                continue;
            }
            // A later system message stays in its place, so that the start of the prompt does not change.
            let role = if *role == ChatRole::System { ChatRole::User } else { *role };
            match messages.last_mut() {
                Some(last) if last.role == role => last.blocks.extend(turn_blocks),
                Some(_) | None => messages.push(AnthropicMessage { role, blocks: turn_blocks }),
            }
        }
        if let Some(AnthropicMessage { role: ChatRole::Assistant, .. }) = messages.last() {
            self.check_feature(ApiFeature::Prefill)?;
        }
        self.put_some("system", (!instructions.is_empty()).then(|| content(instructions)));
        if messages.is_empty() {
            return Err(ConversionError::new(
                "messages",
                "contains only system messages; add a user message",
            ));
        }
        // A user message must keep its form when the mark moves on to a later one.
        let has_marks = turns.iter().flat_map(|turn| &turn.parts).any(ContentPart::is_cached);
        let messages =
            messages.into_iter().map(|one| message(one, has_marks)).collect::<Result<Vec<_>, _>>()?;
        self.put("messages", messages);
        Ok(())
    }

    /// Gives every cache mark written so far a lifetime of one hour.
    pub(super) fn cache_for_one_hour(&mut self) {
        self.fields.values_mut().for_each(extend_cache_lifetime);
    }
}

fn extend_cache_lifetime(list: &mut Value) {
    for item in list.as_array_mut().into_iter().flatten() {
        if let Some(Value::Object(mark)) = item.get_mut("cache_control") {
            mark.insert("ttl".to_owned(), "1h".into());
        }
        item.get_mut("content").into_iter().for_each(extend_cache_lifetime);
    }
}

fn message(message: AnthropicMessage, always_array: bool) -> Result<Value, ConversionError> {
    let AnthropicMessage { role, blocks } = message;
    if blocks.is_empty() {
        let hint = "contains a blank user message, which this model's API rejects; remove it";
        return Err(ConversionError::new("messages", hint));
    }
    Ok(match role {
        ChatRole::Assistant => crate::adapter::json::message("assistant", "content", content(blocks)),
        ChatRole::User | ChatRole::System => {
            let blocks = results_first(blocks);
            crate::adapter::json::message(
                "user",
                "content",
                if always_array { blocks.into() } else { content(blocks) },
            )
        }
    })
}

/// Moves tool results to the start of their message.
fn results_first(blocks: Vec<Value>) -> Vec<Value> {
    let (mut first, then): (Vec<_>, Vec<_>) = blocks
        .into_iter()
        .partition(|block| block.get("type").and_then(Value::as_str) == Some("tool_result"));
    first.extend(then);
    first
}

/// Writes a single plain text block as a string, which every server accepts, and anything else as an array.
pub(super) fn content(mut blocks: Vec<Value>) -> Value {
    if let [block] = blocks.as_mut_slice()
        && block.get("type").and_then(Value::as_str) == Some("text")
        && block.get("cache_control").is_none()
        && let Some(text) = block.get_mut("text")
    {
        return text.take();
    }
    blocks.into()
}
