//! One item of a response's output. Each canonical part is an item, and a tool call's signature is a separate item
//! before the call.
//!
//! Data that must return to the provider unchanged goes in the `encrypted_content` of a reasoning item, prefixed with a
//! tag and a colon. Clients send such items back as they are.

use serde::Serialize;
use serde_json::{Value, json};

use super::response::merge_objects;
use super::tools::custom::{self, InputDecoder};
use super::tools::{ClientTool, ToolKind, builtin};
use crate::ResponseDefaults;
use crate::canon::{PartDelta, PartStart};

/// Tags the signature of the item's own reasoning.
pub(super) const SIGNATURE_TAG: &str = "signed";
/// Tags reasoning that only its provider can read.
pub(super) const ENCRYPTED_TAG: &str = "sealed";
/// Tags the signature of the function call that follows the item.
pub(super) const TOOL_SIGNATURE_TAG: &str = "of-call";

/// The start of the response ids that the gateway generates. Their items have the same mark after the first underscore.
pub const RESPONSE_ID_PREFIX: &str = "resp_gw";

/// Whether the gateway generated an item id. Providers' ids are hexadecimal after the underscore.
pub(super) fn is_gateway_id(id: &str) -> bool {
    id.split_once('_').is_some_and(|(_kind, rest)| rest.starts_with("gw"))
}

/// Whether the gateway wrote an `encrypted_content`.
pub(super) fn is_gateway_content(content: &str) -> bool {
    matches!(content.split_once(':'), Some((SIGNATURE_TAG | ENCRYPTED_TAG | TOOL_SIGNATURE_TAG, _)))
}

/// An output item, possibly still in progress.
#[derive(Debug)]
pub(super) struct OutputItem {
    pub(super) id: String,
    pub(super) kind: OutputItemKind,
    pub(super) status: OutputStatus,
    /// Text, reasoning or arguments.
    pub(super) text: String,
    encrypted: Option<String>,
    /// For the call of a custom tool.
    pub(super) decoder: InputDecoder,
}

/// The type of an item in the `output` of a Responses API response.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum OutputItemKind {
    Text,
    Refusal,
    Reasoning,
    Call { id: String, tool: ClientTool },
}

/// The `status` of an item in a response's `output`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum OutputStatus {
    InProgress,
    Completed,
    Incomplete,
}

impl OutputItem {
    /// Creates the item for a part, at `index` in the output of `response`.
    pub(super) fn new(opening: &PartStart, response: &ResponseDefaults, index: usize) -> Self {
        let (prefix, kind, encrypted) = match opening {
            PartStart::Text | PartStart::Media(_) => ("msg", OutputItemKind::Text, None),
            PartStart::Refusal => ("msg", OutputItemKind::Refusal, None),
            PartStart::Reasoning => ("rs", OutputItemKind::Reasoning, None),
            PartStart::EncryptedReasoning(data) => {
                ("rs", OutputItemKind::Reasoning, Some(format!("{ENCRYPTED_TAG}:{data}")))
            }
            PartStart::ToolCall { id, name, .. } => {
                let tool = response.echo.tools.tool(name);
                (tool.kind.call_item().1, OutputItemKind::Call { id: id.clone(), tool }, None)
            }
        };
        let id = format!("{prefix}_{}_{index}", response.id.trim_start_matches("resp_"));
        Self {
            id,
            kind,
            status: OutputStatus::InProgress,
            text: String::new(),
            encrypted,
            decoder: InputDecoder::default(),
        }
    }

    /// Creates the item that precedes a signed tool call.
    pub(super) fn for_tool_signature(
        opening: &PartStart,
        response: &ResponseDefaults,
        index: usize,
    ) -> Option<Self> {
        let PartStart::ToolCall { signature: Some(signature), .. } = opening else { return None };
        let encrypted = Some(format!("{TOOL_SIGNATURE_TAG}:{signature}"));
        Some(Self { encrypted, ..Self::new(&PartStart::Reasoning, response, index) })
    }

    pub(super) fn append(&mut self, delta: &PartDelta) {
        match delta {
            PartDelta::Text(more) | PartDelta::Arguments(more) => self.text.push_str(more),
            PartDelta::Signature(more) => {
                self.encrypted.get_or_insert_with(|| format!("{SIGNATURE_TAG}:")).push_str(more);
            }
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let Self { id, kind, status, text, encrypted, .. } = self;
        let parts: Value = self.part().filter(|_part| !text.is_empty()).into_iter().collect();
        match kind {
            OutputItemKind::Text | OutputItemKind::Refusal => {
                json!({"type": "message", "id": id, "status": status, "role": "assistant", "content": parts})
            }
            OutputItemKind::Reasoning => {
                json!({"type": "reasoning", "id": id, "status": status, "summary": parts, "encrypted_content": encrypted})
            }
            OutputItemKind::Call { id: call, tool } => {
                let fields = match tool.kind {
                    ToolKind::Function => json!({"name": tool.name, "arguments": text}),
                    ToolKind::Custom => json!({"name": tool.name, "input": custom::input(text)}),
                    // The API has no incomplete patch.
                    ToolKind::ApplyPatch if *status == OutputStatus::Incomplete => {
                        merge_objects(builtin::item_fields(tool.kind, text), json!({"status": "in_progress"}))
                    }
                    kind => builtin::item_fields(kind, text),
                };
                let namespace =
                    tool.namespace.as_ref().map(|name| json!({"namespace": name})).unwrap_or_default();
                let head =
                    json!({"type": tool.kind.call_item().0, "id": id, "status": status, "call_id": call});
                merge_objects(merge_objects(head, namespace), fields)
            }
        }
    }

    /// The type of the tool, if the item is a call.
    pub(super) const fn tool_kind(&self) -> Option<ToolKind> {
        if let OutputItemKind::Call { tool, .. } = &self.kind { Some(tool.kind) } else { None }
    }

    /// Returns the single part of the item's content or summary. A tool call has none.
    pub(super) fn part(&self) -> Option<Value> {
        let text = &self.text;
        match self.kind {
            OutputItemKind::Text => {
                Some(json!({"type": "output_text", "text": text, "annotations": [], "logprobs": []}))
            }
            OutputItemKind::Refusal => Some(json!({"type": "refusal", "refusal": text})),
            OutputItemKind::Reasoning => Some(json!({"type": "summary_text", "text": text})),
            OutputItemKind::Call { .. } => None,
        }
    }
}
