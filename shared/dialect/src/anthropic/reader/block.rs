//! State of one content block while it is streamed from an upstream.

use serde_json::Value;

use crate::canon::{ChatEvent, ConversionError, ObjectReader, PartDelta, PartStart};

/// An open content block.
#[derive(Debug)]
pub(super) struct IncomingBlock {
    /// Index among the response's parts.
    part: u32,
    kind: IncomingBlockKind,
}

/// The type of a content block that is being streamed from an upstream.
#[derive(Debug)]
enum IncomingBlockKind {
    Text,
    Reasoning,
    Encrypted,
    Call {
        /// Input from the block's start event, used unless a delta replaces it. Some servers send complete arguments
        /// there.
        input: Option<String>,
    },
    /// A provider-specific block type, which is skipped.
    Unknown,
}

impl IncomingBlock {
    /// Starts a block as part number `part`.
    pub(super) fn open(
        part: u32,
        content: &mut ObjectReader<'_>,
        events: &mut Vec<ChatEvent>,
    ) -> Result<Self, ConversionError> {
        let (kind, opening) = match content.require_string("type")?.as_str() {
            "text" => (IncomingBlockKind::Text, PartStart::Text),
            "thinking" => (IncomingBlockKind::Reasoning, PartStart::Reasoning),
            "redacted_thinking" => {
                (IncomingBlockKind::Encrypted, PartStart::EncryptedReasoning(content.require_string("data")?))
            }
            "tool_use" => (IncomingBlockKind::Call { input: input(content) }, call(content)?),
            _unknown => return Ok(Self { part, kind: IncomingBlockKind::Unknown }),
        };
        events.push(ChatEvent::Open { choice: 0, part, opening });
        let block = Self { part, kind };
        match block.kind {
            IncomingBlockKind::Text => block.add(content.string("text")?.map(PartDelta::Text), events),
            IncomingBlockKind::Reasoning => {
                block.add(content.string("thinking")?.map(PartDelta::Text), events);
                block.add(content.string("signature")?.map(PartDelta::Signature), events);
            }
            IncomingBlockKind::Encrypted | IncomingBlockKind::Call { .. } | IncomingBlockKind::Unknown => {}
        }
        Ok(block)
    }

    /// Whether the block corresponds to a canonical part.
    pub(super) const fn has_part(&self) -> bool {
        !matches!(self.kind, IncomingBlockKind::Unknown)
    }

    /// Applies a delta. Unknown delta types, such as citations, have no canonical form and are skipped.
    pub(super) fn apply_delta(
        &mut self,
        delta: &mut ObjectReader<'_>,
        events: &mut Vec<ChatEvent>,
    ) -> Result<(), ConversionError> {
        let kind = delta.require_string("type")?;
        let added = match (&mut self.kind, kind.as_str()) {
            (IncomingBlockKind::Unknown, _any) => None,
            (IncomingBlockKind::Text, "text_delta") => Some(PartDelta::Text(delta.require_string("text")?)),
            (IncomingBlockKind::Reasoning, "thinking_delta") => {
                Some(PartDelta::Text(delta.require_string("thinking")?))
            }
            (IncomingBlockKind::Reasoning, "signature_delta") => {
                Some(PartDelta::Signature(delta.require_string("signature")?))
            }
            (IncomingBlockKind::Call { input }, "input_json_delta") => {
                let more = delta.require_string("partial_json")?;
                if !more.is_empty() {
                    *input = None;
                }
                Some(PartDelta::Arguments(more))
            }
            (_other, "text_delta" | "thinking_delta" | "signature_delta" | "input_json_delta") => {
                return Err(ConversionError::new("delta.type", "does not match its block's type"));
            }
            (_any, _newer) => None,
        };
        self.add(added, events);
        Ok(())
    }

    pub(super) fn close(self, events: &mut Vec<ChatEvent>) {
        let Self { part, kind } = self;
        match kind {
            IncomingBlockKind::Unknown => return,
            IncomingBlockKind::Call { input: Some(input) } => {
                events.push(ChatEvent::Delta { choice: 0, part, delta: PartDelta::Arguments(input) });
            }
            IncomingBlockKind::Text
            | IncomingBlockKind::Reasoning
            | IncomingBlockKind::Encrypted
            | IncomingBlockKind::Call { input: None } => {}
        }
        events.push(ChatEvent::Close { choice: 0, part });
    }

    fn add(&self, delta: Option<PartDelta>, events: &mut Vec<ChatEvent>) {
        let is_non_empty = |delta: &PartDelta| match delta {
            PartDelta::Text(text) | PartDelta::Signature(text) | PartDelta::Arguments(text) => {
                !text.is_empty()
            }
        };
        let piece = |delta| ChatEvent::Delta { choice: 0, part: self.part, delta };
        events.extend(delta.filter(is_non_empty).map(piece));
    }
}

fn call(content: &mut ObjectReader<'_>) -> Result<PartStart, ConversionError> {
    let id = content.require_string("id")?;
    if id.is_empty() {
        return Err(ConversionError::new(content.path("id"), "is empty"));
    }
    Ok(PartStart::ToolCall { id, name: content.require_string("name")?, signature: None })
}

fn input(content: &mut ObjectReader<'_>) -> Option<String> {
    match content.take("input") {
        Some(Value::Object(input)) if !input.is_empty() => Some(Value::Object(input).to_string()),
        Some(_) | None => None,
    }
}
