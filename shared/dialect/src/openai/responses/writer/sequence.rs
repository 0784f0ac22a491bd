//! Writes the numbered events of one stream, with the event names of each item kind.

use base::Code;
use serde_json::{Value, json};

use crate::canon::PartDelta;
use crate::openai::error::{client_code, kind};
use crate::openai::responses::item::{OutputItem, OutputItemKind, OutputStatus};
use crate::openai::responses::response::merge_objects;

/// Writes numbered events. Holds the next sequence number, from 0.
#[derive(Debug, Default)]
pub(super) struct EventSequencer(u64);

impl EventSequencer {
    pub(super) const fn has_started(&self) -> bool {
        self.0 > 0
    }

    /// Writes one SSE event, repeating its type in the payload.
    pub(super) fn event(&mut self, kind: &str, payload: Value, out: &mut Vec<u8>) {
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
        if let PartDelta::Text(text) | PartDelta::Arguments(text) = delta {
            if item.text.is_empty() {
                self.part("added", index, item, out);
            }
            self.text("delta", index, item, json!({"delta": text}), out);
        }
        item.append(delta);
    }

    /// Ends an item. A completed tool call without arguments gets an empty object.
    pub(super) fn done(
        &mut self,
        index: usize,
        item: &mut OutputItem,
        status: OutputStatus,
        out: &mut Vec<u8>,
    ) {
        if matches!(item.kind, OutputItemKind::Call { .. })
            && item.text.is_empty()
            && status == OutputStatus::Completed
        {
            self.write_delta(index, item, &PartDelta::Arguments("{}".to_owned()), out);
        }
        if !item.text.is_empty() {
            let full_text = match &item.kind {
                OutputItemKind::Text | OutputItemKind::Reasoning => json!({"text": item.text}),
                OutputItemKind::Refusal => json!({"refusal": item.text}),
                OutputItemKind::Call { name, .. } => json!({"name": name, "arguments": item.text}),
            };
            self.text("done", index, item, full_text, out);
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

    fn text(&mut self, step: &str, index: usize, item: &OutputItem, payload: Value, out: &mut Vec<u8>) {
        let (name, payload) = match item.kind {
            OutputItemKind::Text => ("output_text", merge_objects(payload, json!({"logprobs": []}))),
            OutputItemKind::Refusal => ("refusal", payload),
            OutputItemKind::Reasoning => ("reasoning_summary_text", payload),
            OutputItemKind::Call { .. } => ("function_call_arguments", payload),
        };
        self.event(
            &format!("response.{name}.{step}"),
            merge_objects(item_position(index, item), payload),
            out,
        );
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
