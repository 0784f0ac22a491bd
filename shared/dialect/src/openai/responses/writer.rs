//! Writes canonical events as a client's stream.
//!
//! The last event repeats the whole output, so the output is retained up to a limit. An item whose part has closed is
//! marked done only when the next one starts or the response stops, because until then the token limit may have
//! truncated it. A call of a tool that the API defines has no deltas, so its item starts only when its arguments are
//! complete.

pub(super) mod sequence;

use std::collections::BTreeMap;
use std::mem;

use base::Code;
use bytes::Bytes;
use serde_json::json;

use self::sequence::EventSequencer;
use super::item::{OutputItem, OutputStatus};
use super::response::{ResponseObject, merge_objects};
use crate::ResponseDefaults;
use crate::canon::{ChatEvent, PartDelta, PartStart};
use crate::openai::error::client_code;

/// Limit on the retained output: about a million tokens.
const MAX_RETAINED_BYTES: usize = 4 << 20;

/// Approximate memory that an item's JSON takes, in addition to its text.
const ITEM_OVERHEAD_BYTES: usize = 1 << 10;

/// Writes canonical events to one client stream.
#[derive(Debug)]
pub struct ResponsesStreamWriter {
    response: ResponseObject,
    sequence: EventSequencer,
    /// The index of each open part's item.
    open: BTreeMap<u32, usize>,
    /// Items whose parts were closed and that are not done yet.
    closed: Vec<usize>,
    /// The start and the arguments so far of each open call that has no item yet.
    delayed: BTreeMap<u32, (PartStart, String)>,
    retained_bytes: usize,
    ended: bool,
}

impl ResponsesStreamWriter {
    /// Creates a writer for one stream.
    pub fn new(stamp: &ResponseDefaults) -> Self {
        let response = ResponseObject::new(stamp);
        let sequence = EventSequencer::default();
        Self {
            response,
            sequence,
            open: BTreeMap::new(),
            closed: Vec::new(),
            delayed: BTreeMap::new(),
            retained_bytes: 0,
            ended: false,
        }
    }

    /// Writes a canonical event as complete SSE events. Only the first choice is written, since this API cannot request
    /// more.
    pub fn write(&mut self, event: &ChatEvent, out: &mut Vec<u8>) {
        if self.ended || self.is_full() {
            return;
        }
        match event {
            ChatEvent::Start { model, .. } => {
                self.response.set_model(model);
                self.begin(out);
            }
            ChatEvent::Open { choice: 0, part, opening } => self.open(*part, opening, out),
            ChatEvent::Delta { choice: 0, part, delta } => self.write_delta(*part, delta, out),
            ChatEvent::Close { choice: 0, part } => self.close(*part, out),
            ChatEvent::Stop { choice: 0, stop } => {
                self.response.stop = Some(stop.clone());
                self.finish_closed_items(self.response.final_status(), out);
            }
            ChatEvent::Usage(usage) => self.response.usage = Some(*usage),
            ChatEvent::End => self.end(out),
            ChatEvent::Ping
            | ChatEvent::Logprobs { .. }
            | ChatEvent::Open { .. }
            | ChatEvent::Delta { .. }
            | ChatEvent::Close { .. }
            | ChatEvent::Stop { .. } => {}
        }
    }

    /// Whether the output exceeds the retention limit. After that, only [`Self::fail`] writes anything.
    pub const fn is_full(&self) -> bool {
        self.retained_bytes > MAX_RETAINED_BYTES
    }

    /// Ends the stream with `error` and `response.failed`. No further item is marked done, because clients would act on
    /// it.
    pub fn fail(&mut self, code: Code, message: &str, out: &mut Vec<u8>) {
        if mem::replace(&mut self.ended, true) {
            return;
        }
        self.begin(out);
        self.sequence.error(code, message, out);
        for item in self.response.items.iter_mut().filter(|item| item.status == OutputStatus::InProgress) {
            item.status = OutputStatus::Incomplete;
        }
        let failed = json!({"status": "failed", "error": {"code": client_code(code), "message": message}});
        let response = merge_objects(self.response.to_json(OutputStatus::Incomplete), failed);
        self.sequence.event("response.failed", json!({"response": response}), out);
    }

    fn begin(&mut self, out: &mut Vec<u8>) {
        if !self.sequence.has_started() {
            let payload = json!({"response": self.response.to_json(OutputStatus::InProgress)});
            self.sequence.event("response.created", payload.clone(), out);
            self.sequence.event("response.in_progress", payload, out);
        }
    }

    fn open(&mut self, part: u32, opening: &PartStart, out: &mut Vec<u8>) {
        self.begin(out);
        if let PartStart::ToolCall { id, name, signature } = opening
            && self.response.stamp.echo.tools.tool(name).kind.builtin_name().is_some()
        {
            let bytes = ITEM_OVERHEAD_BYTES + id.len() + signature.as_ref().map_or(0, String::len);
            self.retained_bytes = self.retained_bytes.saturating_add(bytes);
            self.delayed.insert(part, (opening.clone(), String::new()));
        } else {
            let index = self.start_item(opening, String::new(), out);
            self.open.insert(part, index);
        }
    }

    fn close(&mut self, part: u32, out: &mut Vec<u8>) {
        let delayed =
            self.delayed.remove(&part).map(|(opening, arguments)| self.start_item(&opening, arguments, out));
        self.closed.extend(delayed.or_else(|| self.open.remove(&part)));
    }

    /// Starts the item of a part that has `text` already, and returns its index.
    fn start_item(&mut self, opening: &PartStart, text: String, out: &mut Vec<u8>) -> usize {
        self.finish_closed_items(OutputStatus::Completed, out);
        if let Some(signature) =
            OutputItem::for_tool_signature(opening, &self.response.stamp, self.response.items.len())
        {
            let index = self.add(signature, out);
            self.closed.push(index);
            self.finish_closed_items(OutputStatus::Completed, out);
        }
        let mut item = OutputItem::new(opening, &self.response.stamp, self.response.items.len());
        item.text = text;
        self.add(item, out)
    }

    /// Starts an item and returns its index.
    fn add(&mut self, item: OutputItem, out: &mut Vec<u8>) -> usize {
        let index = self.response.items.len();
        let before = out.len();
        self.sequence.item("added", index, &item, out);
        self.retained_bytes = self
            .retained_bytes
            .saturating_add(ITEM_OVERHEAD_BYTES)
            .saturating_add(out.len().saturating_sub(before));
        self.response.items.push(item);
        index
    }

    fn write_delta(&mut self, part: u32, delta: &PartDelta, out: &mut Vec<u8>) {
        let (PartDelta::Text(text) | PartDelta::Signature(text) | PartDelta::Arguments(text)) = delta;
        if let Some((_opening, arguments)) = self.delayed.get_mut(&part) {
            self.retained_bytes = self.retained_bytes.saturating_add(text.len());
            arguments.push_str(text);
        } else if let Some(&index) = self.open.get(&part)
            && let Some(item) = self.response.items.get_mut(index)
            && !text.is_empty()
        {
            self.retained_bytes = self.retained_bytes.saturating_add(text.len());
            self.sequence.write_delta(index, item, delta, out);
        }
    }

    fn finish_closed_items(&mut self, status: OutputStatus, out: &mut Vec<u8>) {
        for index in self.closed.drain(..) {
            if let Some(item) = self.response.items.get_mut(index) {
                self.sequence.done(index, item, status, out);
            }
        }
    }

    fn end(&mut self, out: &mut Vec<u8>) {
        self.begin(out);
        let status = self.response.final_status();
        while let Some(&part) = self.delayed.keys().next() {
            self.close(part, out);
        }
        self.closed.extend(mem::take(&mut self.open).into_values());
        self.finish_closed_items(status, out);
        let kind =
            if status == OutputStatus::Completed { "response.completed" } else { "response.incomplete" };
        self.sequence.event(kind, json!({"response": self.response.to_json(status)}), out);
        self.ended = true;
    }
}

/// The events that end a failed stream whose response object is unknown. Some clients act only on `response.failed`.
pub fn error_event(code: Code, message: &str) -> Bytes {
    let mut sequence = EventSequencer::default();
    let mut out = Vec::new();
    sequence.error(code, message, &mut out);
    let error = json!({"code": client_code(code), "message": message});
    let response = json!({"object": "response", "status": "failed", "error": error, "output": []});
    sequence.event("response.failed", json!({"response": response}), &mut out);
    out.into()
}
