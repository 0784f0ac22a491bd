//! Canonical events as a caller's stream.
//!
//! The last event repeats the whole output, which is therefore kept, up to a bound. An item whose part was closed is done only when
//! the next begins or the answer stops: until then nobody knows whether the limit of tokens cut it short.

mod sequence;

use std::collections::BTreeMap;
use std::mem;

use base::Code;
use bytes::Bytes;
use serde_json::json;

use self::sequence::Sequence;
use super::answer::{Response, joined};
use super::item::{Item, Status};
use crate::Stamp;
use crate::canon::{Delta, Event, Opening};
use crate::openai::error::spelled;

/// Most bytes of output that are kept: about a million tokens.
const MOST_KEPT: usize = 4 << 20;

/// What an item counts besides its texts, in bytes: about what its JSON takes in memory.
const ITEM: usize = 1 << 10;

/// Writes one stream.
#[derive(Debug)]
pub struct Writer {
    response: Response,
    sequence: Sequence,
    /// The index of each open part's item.
    open: BTreeMap<u32, usize>,
    /// Items whose parts were closed and that are not done yet.
    closed: Vec<usize>,
    kept: usize,
    over: bool,
}

impl Writer {
    /// A writer for one stream.
    #[must_use]
    pub fn new(stamp: &Stamp) -> Self {
        let (response, sequence) = (Response::new(stamp), Sequence::default());
        Self { response, sequence, open: BTreeMap::new(), closed: Vec::new(), kept: 0, over: false }
    }

    /// Writes what an event says, as whole events. Of several answers the first is told: no call of this API asks for more.
    pub fn write(&mut self, event: &Event, out: &mut Vec<u8>) {
        if self.over || self.is_full() {
            return;
        }
        match event {
            Event::Start { model, .. } => {
                self.response.made_by(model);
                self.begin(out);
            }
            Event::Open { choice: 0, part, opening } => self.open(*part, opening, out),
            Event::Piece { choice: 0, part, delta } => self.piece(*part, delta, out),
            Event::Close { choice: 0, part } => self.closed.extend(self.open.remove(part)),
            Event::Stop { choice: 0, stop } => {
                self.response.stop = Some(stop.clone());
                self.settle(self.response.ending(), out);
            }
            Event::Usage(usage) => self.response.usage = Some(*usage),
            Event::End => self.end(out),
            Event::Ping
            | Event::Logprobs { .. }
            | Event::Open { .. }
            | Event::Piece { .. }
            | Event::Close { .. }
            | Event::Stop { .. } => {}
        }
    }

    /// Whether the output is longer than can be kept. Nothing more is written then, but for [`Self::fail`].
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.kept > MOST_KEPT
    }

    /// Ends the stream in failure, with `error` and `response.failed`. No further item is done: callers would act on it.
    pub fn fail(&mut self, code: Code, message: &str, out: &mut Vec<u8>) {
        if mem::replace(&mut self.over, true) {
            return;
        }
        self.begin(out);
        self.sequence.error(code, message, out);
        for item in self.response.items.iter_mut().filter(|item| item.status == Status::InProgress) {
            item.status = Status::Incomplete;
        }
        let failed = json!({"status": "failed", "error": {"code": spelled(code), "message": message}});
        let response = joined(self.response.written(Status::Incomplete), failed);
        self.sequence.event("response.failed", json!({"response": response}), out);
    }

    fn begin(&mut self, out: &mut Vec<u8>) {
        if !self.sequence.has_begun() {
            let payload = json!({"response": self.response.written(Status::InProgress)});
            self.sequence.event("response.created", payload.clone(), out);
            self.sequence.event("response.in_progress", payload, out);
        }
    }

    fn open(&mut self, part: u32, opening: &Opening, out: &mut Vec<u8>) {
        self.begin(out);
        self.settle(Status::Completed, out);
        if let Some(signature) = Item::before(opening, &self.response.stamp.id, self.response.items.len()) {
            let index = self.add(signature, out);
            self.closed.push(index);
            self.settle(Status::Completed, out);
        }
        let index = self.add(Item::of(opening, &self.response.stamp.id, self.response.items.len()), out);
        self.open.insert(part, index);
    }

    /// Begins an item, and gives its index.
    fn add(&mut self, item: Item, out: &mut Vec<u8>) -> usize {
        let (index, before) = (self.response.items.len(), out.len());
        self.sequence.item("added", index, &item, out);
        self.kept = self.kept.saturating_add(ITEM).saturating_add(out.len().saturating_sub(before));
        self.response.items.push(item);
        index
    }

    fn piece(&mut self, part: u32, delta: &Delta, out: &mut Vec<u8>) {
        let (Delta::Text(text) | Delta::Signature(text) | Delta::Arguments(text)) = delta;
        if let Some(&index) = self.open.get(&part)
            && let Some(item) = self.response.items.get_mut(index)
            && !text.is_empty()
        {
            self.kept = self.kept.saturating_add(text.len());
            self.sequence.piece(index, item, delta, out);
        }
    }

    fn settle(&mut self, status: Status, out: &mut Vec<u8>) {
        for index in self.closed.drain(..) {
            if let Some(item) = self.response.items.get_mut(index) {
                self.sequence.done(index, item, status, out);
            }
        }
    }

    fn end(&mut self, out: &mut Vec<u8>) {
        self.begin(out);
        let status = self.response.ending();
        self.closed.extend(mem::take(&mut self.open).into_values());
        self.settle(status, out);
        let kind = if status == Status::Completed { "response.completed" } else { "response.incomplete" };
        self.sequence.event(kind, json!({"response": self.response.written(status)}), out);
        self.over = true;
    }
}

/// The only event of a stream that fails before there is a response.
#[must_use]
pub fn error_event(code: Code, message: &str) -> Bytes {
    let mut out = Vec::new();
    Sequence::default().error(code, message, &mut out);
    out.into()
}
