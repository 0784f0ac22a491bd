//! The numbered events of one stream, and what each kind of item calls its own.

use base::Code;
use serde_json::{Value, json};

use crate::canon::Delta;
use crate::openai::error::{kind, spelled};
use crate::openai::responses::answer::joined;
use crate::openai::responses::item::{Item, Kind, Status};

/// The number of the next event, from 0.
#[derive(Debug, Default)]
pub(super) struct Sequence(u64);

impl Sequence {
    pub(super) const fn has_begun(&self) -> bool {
        self.0 > 0
    }

    /// Writes one event, whose type stands in its payload too.
    pub(super) fn event(&mut self, kind: &str, payload: Value, out: &mut Vec<u8>) {
        let payload = joined(payload, json!({"type": kind, "sequence_number": self.0}));
        self.0 = self.0.saturating_add(1);
        out.extend_from_slice(format!("event: {kind}\ndata: {payload}\n\n").as_bytes());
    }

    /// The reference has the error's members in the event itself; the SDK raises only at a member `error`. Both are written.
    pub(super) fn error(&mut self, code: Code, message: &str, out: &mut Vec<u8>) {
        let error = json!({"type": kind(code), "code": spelled(code), "message": message, "param": null});
        self.event("error", joined(json!({"error": error}), error), out);
    }

    /// Adds a piece to an item. Its part begins with its first text.
    pub(super) fn piece(&mut self, index: usize, item: &mut Item, delta: &Delta, out: &mut Vec<u8>) {
        if let Delta::Text(text) | Delta::Arguments(text) = delta {
            if item.text.is_empty() {
                self.part("added", index, item, out);
            }
            self.text("delta", index, item, json!({"delta": text}), out);
        }
        item.grow(delta);
    }

    /// Ends an item. A whole call without arguments has an empty object.
    pub(super) fn done(&mut self, index: usize, item: &mut Item, status: Status, out: &mut Vec<u8>) {
        if matches!(item.kind, Kind::Call { .. }) && item.text.is_empty() && status == Status::Completed {
            self.piece(index, item, &Delta::Arguments("{}".to_owned()), out);
        }
        if !item.text.is_empty() {
            let whole = match &item.kind {
                Kind::Text | Kind::Reasoning => json!({"text": item.text}),
                Kind::Refusal => json!({"refusal": item.text}),
                Kind::Call { name, .. } => json!({"name": name, "arguments": item.text}),
            };
            self.text("done", index, item, whole, out);
            self.part("done", index, item, out);
        }
        item.status = status;
        self.item("done", index, item, out);
    }

    pub(super) fn item(&mut self, step: &str, index: usize, item: &Item, out: &mut Vec<u8>) {
        let payload = json!({"output_index": index, "item": item.written()});
        self.event(&format!("response.output_item.{step}"), payload, out);
    }

    fn part(&mut self, step: &str, index: usize, item: &Item, out: &mut Vec<u8>) {
        let Some(part) = item.part() else { return };
        let name = if item.kind == Kind::Reasoning { "reasoning_summary_part" } else { "content_part" };
        self.event(
            &format!("response.{name}.{step}"),
            joined(place(index, item), json!({"part": part})),
            out,
        );
    }

    fn text(&mut self, step: &str, index: usize, item: &Item, said: Value, out: &mut Vec<u8>) {
        let (name, said) = match item.kind {
            Kind::Text => ("output_text", joined(said, json!({"logprobs": []}))),
            Kind::Refusal => ("refusal", said),
            Kind::Reasoning => ("reasoning_summary_text", said),
            Kind::Call { .. } => ("function_call_arguments", said),
        };
        self.event(&format!("response.{name}.{step}"), joined(place(index, item), said), out);
    }
}

fn place(index: usize, item: &Item) -> Value {
    match item.kind {
        Kind::Text | Kind::Refusal => json!({"item_id": item.id, "output_index": index, "content_index": 0}),
        Kind::Reasoning => json!({"item_id": item.id, "output_index": index, "summary_index": 0}),
        Kind::Call { .. } => json!({"item_id": item.id, "output_index": index}),
    }
}
