//! Writes the numbered events of one stream, with the event names of each item kind.

use std::io::Write as _;

use base::Code;
use serde_json::{Value, json};

use crate::canon::PartDelta;
use crate::openai::error::{client_code, kind};
use crate::openai::responses::item::{OutputItem, OutputItemKind, OutputStatus};
use crate::openai::responses::response::merge_objects;
use crate::openai::responses::tools::{ToolKind, custom};

/// Writes numbered events. Holds the next sequence number, from 0.
#[derive(Debug, Default)]
pub(crate) struct EventSequencer(u64);

impl EventSequencer {
    pub(super) const fn has_started(&self) -> bool {
        self.0 > 0
    }

    /// Writes one SSE event, repeating its type in the payload.
    pub(crate) fn event(&mut self, kind: &str, payload: Value, out: &mut Vec<u8>) {
        let payload = merge_objects(payload, json!({"type": kind, "sequence_number": self.0}));
        self.0 = self.0.saturating_add(1);
        out.extend_from_slice(format!("event: {kind}\ndata: {payload}\n\n").as_bytes());
    }

    /// The API reference puts the error's fields in the event itself, but the SDK raises only on an `error` field. Both
    /// are written.
    pub(super) fn error(&mut self, code: Code, message: &str, out: &mut Vec<u8>) {
        let error = json!({"type": kind(code), "code": client_code(code), "message": message, "param": null});
        self.event("error", merge_objects(json!({"error": error}), error), out);
    }

    /// Appends a delta to an item. The item's part starts with its first text.
    pub(super) fn write_delta(
        &mut self,
        index: usize,
        item: &mut OutputItem,
        delta: &PartDelta,
        out: &mut Vec<u8>,
    ) {
        let text =
            if let PartDelta::Text(text) | PartDelta::Arguments(text) = delta { text.as_str() } else { "" };
        if item.text.is_empty() && !text.is_empty() {
            self.part("added", index, item, out);
        }
        item.append(delta);
        if item.tool_kind() == Some(ToolKind::Custom) {
            let input = item.decoder.decode(&item.text);
            self.delta(index, item, &input, out);
        } else {
            self.delta(index, item, text, out);
        }
    }

    /// Ends an item. A completed function call without arguments gets an empty object.
    pub(super) fn done(
        &mut self,
        index: usize,
        item: &mut OutputItem,
        status: OutputStatus,
        out: &mut Vec<u8>,
    ) {
        let tool = item.tool_kind();
        if tool == Some(ToolKind::Function) && item.text.is_empty() && status == OutputStatus::Completed {
            self.write_delta(index, item, &PartDelta::Arguments("{}".to_owned()), out);
        }
        let full_text = match &item.kind {
            _any if item.text.is_empty() => None,
            OutputItemKind::Text => Some(json!({"text": item.text, "logprobs": []})),
            OutputItemKind::Reasoning => Some(json!({"text": item.text})),
            OutputItemKind::Refusal => Some(json!({"refusal": item.text})),
            OutputItemKind::Call { tool, .. } if tool.kind == ToolKind::Custom => {
                let input = custom::input(&item.text);
                if !item.decoder.has_begun() {
                    self.delta(index, item, &input, out);
                }
                Some(json!({"input": input}))
            }
            OutputItemKind::Call { tool, .. } => {
                (tool.kind == ToolKind::Function).then(|| json!({"name": tool.name, "arguments": item.text}))
            }
        };
        if let Some(full_text) = full_text {
            let kind = format!("response.{}.done", text_event(item).0);
            self.event(&kind, merge_objects(item_position(index, item), full_text), out);
            self.part("done", index, item, out);
        }
        item.status = status;
        self.item("done", index, item, out);
    }

    pub(super) fn item(&mut self, step: &str, index: usize, item: &OutputItem, out: &mut Vec<u8>) {
        let payload = json!({"output_index": index, "item": item.to_json()});
        self.event(&format!("response.output_item.{step}"), payload, out);
    }

    fn part(&mut self, step: &str, index: usize, item: &OutputItem, out: &mut Vec<u8>) {
        let Some(part) = item.part() else { return };
        let name =
            if item.kind == OutputItemKind::Reasoning { "reasoning_summary_part" } else { "content_part" };
        self.event(
            &format!("response.{name}.{step}"),
            merge_objects(item_position(index, item), json!({"part": part})),
            out,
        );
    }

    /// Writes a delta without building a JSON tree, since nearly every event is one.
    fn delta(&mut self, index: usize, item: &OutputItem, text: &str, out: &mut Vec<u8>) {
        if text.is_empty() {
            return;
        }
        let (name, more) = text_event(item);
        let number = self.0;
        self.0 = number.saturating_add(1);
        // Writing to a vector does not fail.
        drop(write!(
            out,
            "event: response.{name}.delta\ndata: {{\"type\":\"response.{name}.delta\",\"item_id\":"
        ));
        drop(serde_json::to_writer(&mut *out, &item.id));
        drop(write!(out, ",\"output_index\":{index}{more},\"sequence_number\":{number},\"delta\":"));
        drop(serde_json::to_writer(&mut *out, text));
        out.extend_from_slice(b"}\n\n");
    }
}

/// The name of the events with an item's text, and the constant fields of its deltas.
fn text_event(item: &OutputItem) -> (&'static str, &'static str) {
    match &item.kind {
        OutputItemKind::Text => ("output_text", r#","content_index":0,"logprobs":[]"#),
        OutputItemKind::Refusal => ("refusal", r#","content_index":0"#),
        OutputItemKind::Reasoning => ("reasoning_summary_text", r#","summary_index":0"#),
        OutputItemKind::Call { tool, .. } if tool.kind == ToolKind::Custom => ("custom_tool_call_input", ""),
        OutputItemKind::Call { .. } => ("function_call_arguments", ""),
    }
}

fn item_position(index: usize, item: &OutputItem) -> Value {
    match item.kind {
        OutputItemKind::Text | OutputItemKind::Refusal => {
            json!({"item_id": item.id, "output_index": index, "content_index": 0})
        }
        OutputItemKind::Reasoning => json!({"item_id": item.id, "output_index": index, "summary_index": 0}),
        OutputItemKind::Call { .. } => json!({"item_id": item.id, "output_index": index}),
    }
}
