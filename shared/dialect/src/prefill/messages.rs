//! Joins segments of Anthropic's events. A later segment's first text block extends the block that was open.

use base::Usage;
use json::tree::Json;
use serde_json::{Map, Value, json};

use super::Obstacle;
use super::splice::{Answer, Seam};

/// The content blocks that the client has seen.
#[derive(Debug, Default)]
pub(super) struct ContentBlocks {
    /// The index of the block that has started and not stopped.
    open: Option<u64>,
    /// The index of the next new block.
    next: u64,
    /// The client's index of the current segment's block 0; `None` until that has started.
    offset: Option<u64>,
}

impl ContentBlocks {
    pub(super) const fn begin_segment(&mut self) {
        self.offset = None;
    }

    /// Adds an event that the client gets to `answer`.
    pub(super) fn observe(&mut self, event: &Json<'_>, answer: &mut Answer) {
        let mut add = |part: &str| {
            let Some(part) = event.get(part) else { return };
            match part.text("type") {
                "text" | "text_delta" => answer.add(part.text("text")),
                kind if kind.contains("thinking") => answer.block(Obstacle::Reasoning),
                kind if kind.contains("tool") => answer.block(Obstacle::ToolCall),
                _other => answer.block(Obstacle::NotText),
            }
        };
        match event.text("type") {
            "content_block_start" => {
                let index = event.get("index").and_then(Json::as_u64).unwrap_or(self.next);
                (self.open, self.next) = (Some(index), index.saturating_add(1));
                add("content_block");
            }
            "content_block_delta" => add("delta"),
            "content_block_stop" => self.open = None,
            "message_delta" | "message_stop" => answer.finish(),
            _preamble_or_ping => {}
        }
    }

    /// Writes the events that stand for a later segment's `event` in the whole stream.
    pub(super) fn rewrite(&mut self, mut event: Value, seam: &mut Seam, out: &mut Vec<u8>) {
        match event.get("type").and_then(Value::as_str).unwrap_or_default() {
            // SDKs hide pings, so the mark on the segment's first event must not land on one.
            "message_start" | "ping" => return,
            "content_block_start" if self.offset.is_none() => {
                let is_text = event.pointer("/content_block/type").is_some_and(|kind| kind == "text");
                if let Some(open) = self.open.filter(|_open| is_text) {
                    self.offset = Some(open);
                    let delta = json!({"type": "text_delta", "text": event.pointer("/content_block/text")});
                    event = json!({"type": "content_block_delta", "index": 0, "delta": delta});
                } else {
                    self.close_earlier_block(out);
                }
            }
            "message_delta" => {
                self.close_earlier_block(out);
                if let Some((Value::Object(usage), total)) = event.get_mut("usage").zip(seam.total()) {
                    write_usage(usage, &total);
                }
            }
            _other => {}
        }
        if let Some(text) = event.pointer_mut("/delta/text") {
            let Value::String(text) = text else { return };
            seam.remove_repeated(text);
            if text.is_empty() {
                return;
            }
        }
        if let Some(index) = event.get_mut("index") {
            *index = index.as_u64().unwrap_or(0).saturating_add(self.offset.unwrap_or(0)).into();
        }
        write_event(&event, out);
    }

    /// Stops the block that an earlier segment left open, unless this segment has taken it over.
    fn close_earlier_block(&mut self, out: &mut Vec<u8>) {
        if self.offset.is_none() {
            self.offset = Some(self.next);
            if let Some(index) = self.open {
                write_event(&json!({"type": "content_block_stop", "index": index}), out);
            }
        }
    }
}

fn write_event(event: &Value, out: &mut Vec<u8>) {
    let kind = event.get("type").and_then(Value::as_str).filter(|kind| !kind.contains(['\r', '\n']));
    out.extend_from_slice(format!("event: {}\ndata: {event}\n\n", kind.unwrap_or("message")).as_bytes());
}

/// This API's `input_tokens` excludes the tokens that were read from or written to the cache.
fn write_usage(usage: &mut Map<String, Value>, total: &Usage) {
    let read = total.cached_input.0;
    let written = total.cache_write.0;
    let counts = [
        ("input_tokens", total.input.0.saturating_sub(read).saturating_sub(written)),
        ("cache_read_input_tokens", read),
        ("cache_creation_input_tokens", written),
        ("output_tokens", total.output.0),
    ];
    usage.retain(|name, _value| !matches!(name.as_str(), "cache_creation" | "iterations"));
    usage.extend(counts.map(|(name, count)| (name.to_owned(), count.into())));
}
