//! Writes canonical events as a client's stream.
//!
//! This API's blocks are sequential. Deltas of a later part are buffered until the earlier part closes. Beyond a size
//! limit, blocks are interleaved instead; SDKs assemble deltas by index.

mod block;

use std::collections::BTreeMap;

use json::tree::{Json, Object, members};

use self::block::OutgoingBlock;
use super::response::{AnthropicResponseDefaults, envelope, stop_fields};
use super::{error, usage};
use crate::canon::{ChatEvent, PartDelta, PartStart, ReportedUsage, StopReason};

const MAX_BUFFERED_BYTES: usize = 1 << 20;

/// Writes canonical events to one client stream.
#[derive(Debug)]
pub struct AnthropicStreamWriter {
    id: String,
    model: String,
    usage: Option<ReportedUsage>,
    started: bool,
    ended: bool,
    stop: Option<StopReason>,
    next_index: u32,
    open: BTreeMap<u32, OutgoingBlock>,
    buffered: Vec<(u32, OutgoingBlock)>,
    buffered_bytes: usize,
}

impl AnthropicStreamWriter {
    /// Creates a writer for one stream.
    pub fn new(stamp: &AnthropicResponseDefaults<'_>) -> Self {
        Self {
            id: stamp.id.to_owned(),
            model: stamp.model.to_owned(),
            usage: None,
            started: false,
            ended: false,
            stop: None,
            next_index: 0,
            open: BTreeMap::new(),
            buffered: Vec::new(),
            buffered_bytes: 0,
        }
    }

    /// Writes a canonical event as complete SSE events. Only the first choice is written, since this API cannot request
    /// more.
    pub fn write(&mut self, event: &ChatEvent, out: &mut Vec<u8>) {
        if self.ended {
            return;
        }
        match event {
            ChatEvent::Start { id, model, created: _ } => self.start(id, model),
            ChatEvent::Open { choice: 0, part, opening } => self.open(*part, opening, out),
            ChatEvent::Delta { choice: 0, part, delta } => self.write_delta(*part, delta, out),
            ChatEvent::Close { choice: 0, part } => self.close(*part, out),
            ChatEvent::Stop { choice: 0, stop } => self.stop = Some(stop.clone()),
            ChatEvent::Usage(usage) => self.usage = Some(*usage),
            ChatEvent::Ping => self.ping(out),
            ChatEvent::End => self.end(out),
            ChatEvent::Logprobs { .. }
            | ChatEvent::Open { .. }
            | ChatEvent::Delta { .. }
            | ChatEvent::Close { .. }
            | ChatEvent::Stop { .. } => {}
        }
    }

    /// Ends the stream with an error. Blocks stay open and no `message_stop` follows, since either would signal
    /// completion.
    pub fn fail(&mut self, code: base::Code, message: &str, out: &mut Vec<u8>) {
        if !std::mem::replace(&mut self.ended, true) {
            out.extend_from_slice(&error::error_event(code, message));
        }
    }

    fn start(&mut self, id: &str, model: &str) {
        if !id.is_empty() {
            id.clone_into(&mut self.id);
        }
        if !model.is_empty() {
            model.clone_into(&mut self.model);
        }
    }

    /// Writes `message_start` once. It is delayed until needed so that it includes the usage known by then.
    fn begin(&mut self, out: &mut Vec<u8>) {
        if !std::mem::replace(&mut self.started, true) {
            let mut message = envelope(&self.id, &self.model);
            message.insert("usage".to_owned(), usage::write(self.usage.as_ref()).into());
            event("message_start", members! {"message": message}, out);
        }
    }

    fn ping(&mut self, out: &mut Vec<u8>) {
        self.begin(out);
        event("ping", Object::new(), out);
    }

    fn open(&mut self, part: u32, opening: &PartStart, out: &mut Vec<u8>) {
        self.begin(out);
        let mut block = OutgoingBlock::new(opening);
        if self.open.is_empty() || self.buffered_bytes > MAX_BUFFERED_BYTES {
            block.begin(&mut self.next_index, out);
            self.open.insert(part, block);
        } else {
            self.buffered.push((part, block));
        }
    }

    fn write_delta(&mut self, part: u32, delta: &PartDelta, out: &mut Vec<u8>) {
        if let Some(block) = self.open.get_mut(&part) {
            block.write(delta, &mut self.next_index, out);
        } else if let Some((_part, block)) =
            self.buffered.iter_mut().find(|(waiting, _block)| *waiting == part)
        {
            self.buffered_bytes = self.buffered_bytes.saturating_add(block.buffer(delta));
            if self.buffered_bytes > MAX_BUFFERED_BYTES {
                self.open_all(out);
            }
        }
    }

    fn close(&mut self, part: u32, out: &mut Vec<u8>) {
        if let Some(block) = self.open.remove(&part) {
            block.close(&mut self.next_index, out);
        } else if let Some((_part, block)) =
            self.buffered.iter_mut().find(|(waiting, _block)| *waiting == part)
        {
            block.closed = true;
        }
        while self.open.is_empty() && !self.buffered.is_empty() {
            self.open_next(out);
        }
    }

    /// Flushes the next buffered part, which stays open unless it is already complete.
    fn open_next(&mut self, out: &mut Vec<u8>) {
        let (part, mut block) = self.buffered.remove(0);
        self.buffered_bytes = self.buffered_bytes.saturating_sub(block.flush(&mut self.next_index, out));
        if block.closed {
            block.close(&mut self.next_index, out);
        } else {
            self.open.insert(part, block);
        }
    }

    fn open_all(&mut self, out: &mut Vec<u8>) {
        while !self.buffered.is_empty() {
            self.open_next(out);
        }
        // Disables buffering for the rest of the stream.
        self.buffered_bytes = usize::MAX;
    }

    fn end(&mut self, out: &mut Vec<u8>) {
        self.begin(out);
        self.open_all(out);
        for block in std::mem::take(&mut self.open).into_values() {
            block.close(&mut self.next_index, out);
        }
        let usage = usage::write(self.usage.as_ref());
        let delta = stop_fields(self.stop.as_ref());
        event("message_delta", members! {"delta": delta, "usage": usage}, out);
        event("message_stop", Object::new(), out);
        self.ended = true;
    }
}

/// Writes one SSE event, repeating its type in the payload.
fn event<'a>(kind: &'a str, mut payload: Object<'a>, out: &mut Vec<u8>) {
    payload.insert("type", Json::from(kind));
    out.extend_from_slice(b"event: ");
    out.extend_from_slice(kind.as_bytes());
    out.extend_from_slice(b"\ndata: ");
    Json::from(payload).write(out);
    out.extend_from_slice(b"\n\n");
}
