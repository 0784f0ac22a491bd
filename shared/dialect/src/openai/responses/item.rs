//! One item of a response's output. Each part of an answer is one, and the signature of a call is one before the call.
//!
//! What a provider must get back unchanged stands in the `encrypted_content` of a reasoning item, after a word for what it is and
//! a colon: callers send such items back as they are.

use serde::Serialize;
use serde_json::{Value, json};

use crate::canon::{Delta, Opening};

/// The signature of the item's own thoughts.
pub(super) const SIGNED: &str = "signed";
/// Thoughts that only their provider can read.
pub(super) const SEALED: &str = "sealed";
/// The signature of the function call after the item.
pub(super) const OF_CALL: &str = "of-call";

/// An item, as far as it came.
#[derive(Debug)]
pub(super) struct Item {
    pub(super) id: String,
    pub(super) kind: Kind,
    pub(super) status: Status,
    /// Words, thoughts or arguments.
    pub(super) text: String,
    encrypted: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    Refusal,
    Reasoning,
    Call { id: String, name: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Status {
    InProgress,
    Completed,
    Incomplete,
}

impl Item {
    /// The item of a part, at `index` in the output of the response with the id `response`.
    pub(super) fn of(opening: &Opening, response: &str, index: usize) -> Self {
        let (prefix, kind, encrypted) = match opening {
            Opening::Text => ("msg", Kind::Text, None),
            Opening::Refusal => ("msg", Kind::Refusal, None),
            Opening::Thought => ("rs", Kind::Reasoning, None),
            Opening::SealedThought(data) => ("rs", Kind::Reasoning, Some(format!("{SEALED}:{data}"))),
            Opening::ToolCall { id, name, .. } => {
                ("fc", Kind::Call { id: id.clone(), name: name.clone() }, None)
            }
        };
        let id = format!("{prefix}_{}_{index}", response.trim_start_matches("resp_"));
        Self { id, kind, status: Status::InProgress, text: String::new(), encrypted }
    }

    /// The item that stands before that of a signed call.
    pub(super) fn before(opening: &Opening, response: &str, index: usize) -> Option<Self> {
        let Opening::ToolCall { signature: Some(signature), .. } = opening else { return None };
        let encrypted = Some(format!("{OF_CALL}:{signature}"));
        Some(Self { encrypted, ..Self::of(&Opening::Thought, response, index) })
    }

    pub(super) fn grow(&mut self, delta: &Delta) {
        match delta {
            Delta::Text(more) | Delta::Arguments(more) => self.text.push_str(more),
            Delta::Signature(more) => {
                self.encrypted.get_or_insert_with(|| format!("{SIGNED}:")).push_str(more);
            }
        }
    }

    pub(super) fn written(&self) -> Value {
        let Self { id, kind, status, text, encrypted } = self;
        let parts: Value = self.part().filter(|_part| !text.is_empty()).into_iter().collect();
        match kind {
            Kind::Text | Kind::Refusal => {
                json!({"type": "message", "id": id, "status": status, "role": "assistant", "content": parts})
            }
            Kind::Reasoning => {
                json!({"type": "reasoning", "id": id, "status": status, "summary": parts, "encrypted_content": encrypted})
            }
            Kind::Call { id: call, name } => {
                json!({"type": "function_call", "id": id, "status": status, "call_id": call, "name": name, "arguments": text})
            }
        }
    }

    /// The one part of its content or summary; a call has none.
    pub(super) fn part(&self) -> Option<Value> {
        let text = &self.text;
        match self.kind {
            Kind::Text => {
                Some(json!({"type": "output_text", "text": text, "annotations": [], "logprobs": []}))
            }
            Kind::Refusal => Some(json!({"type": "refusal", "refusal": text})),
            Kind::Reasoning => Some(json!({"type": "summary_text", "text": text})),
            Kind::Call { .. } => None,
        }
    }
}
