//! Writes what a rewritten stream adds: events, sequence numbers and the punctuation of a JSON array.

use base::Code;
use dialect::ClientFormat;
use dialect::gemini::ResponseFraming;
use json::framing::sse::split_events;
use json::index::{JsonIndex, Value, number_of};
use json::{Edits, quoted};

use super::template::Tail;

/// Room for the text that an event usually gains from the one before it.
pub(super) const SPARE_BYTES: usize = 32;

pub(super) struct EventWriter {
    format: ClientFormat,
    array: ArrayState,
    /// The next sequence number, once an event has had one.
    next_number: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ArrayState {
    /// The stream is not an array.
    Absent,
    Empty,
    Open,
    Closed,
}

impl EventWriter {
    pub(super) const fn new(format: ClientFormat) -> Self {
        let array = match format.framing {
            ResponseFraming::Sse => ArrayState::Absent,
            ResponseFraming::Array => ArrayState::Empty,
        };
        Self { format, array, next_number: None }
    }

    /// Writes what precedes an element of the array.
    pub(super) fn separate(&mut self, out: &mut Vec<u8>) {
        match self.array {
            ArrayState::Empty => {
                out.push(b'[');
                self.array = ArrayState::Open;
            }
            ArrayState::Open => out.extend_from_slice(b",\r\n"),
            ArrayState::Absent | ArrayState::Closed => {}
        }
    }

    pub(super) fn end(&mut self, out: &mut Vec<u8>) {
        match self.array {
            ArrayState::Empty => out.extend_from_slice(b"[]"),
            ArrayState::Open => out.push(b']'),
            ArrayState::Absent | ArrayState::Closed => return,
        }
        self.array = ArrayState::Closed;
    }

    /// Raises an event's sequence number above those that were written.
    pub(super) fn renumber(&mut self, number: Option<Value<'_>>, edits: &mut Edits) {
        let Some(value) = number else { return };
        let given = number_of(number);
        let written = given.max(self.next_number.unwrap_or_default());
        if written != given {
            edits.replace(value.span(), &written.to_string());
        }
        self.next_number = Some(written.saturating_add(1));
    }

    /// Writes the events of `tails`. The fields that repeat a choice's reasoning share one, because clients read only
    /// one of those fields in each chunk.
    pub(super) fn add_events(&mut self, tails: Vec<Tail>, out: &mut Vec<u8>) {
        let mut events: Vec<Vec<Tail>> = Vec::new();
        for tail in tails {
            let fits = |other: &Tail| {
                other.template.head == tail.template.head
                    && other.template.member_name() != tail.template.member_name()
            };
            match events.last_mut().filter(|event| event.iter().all(fits)) {
                Some(event) => event.push(tail),
                None => events.push(vec![tail]),
            }
        }
        for event in events {
            self.add_event(&event, out);
        }
    }

    pub(super) fn fail(&mut self, code: Code, message: &str, out: &mut Vec<u8>) {
        match self.array {
            ArrayState::Absent => {
                for event in split_events(&self.format.error_event(code, message)) {
                    self.write_renumbered(&event, out);
                }
            }
            ArrayState::Empty | ArrayState::Open => {
                self.separate(out);
                out.extend_from_slice(&self.format.api.error_body(code, message, None, None));
                self.end(out);
            }
            ArrayState::Closed => {}
        }
    }

    fn add_event(&mut self, tails: &[Tail], out: &mut Vec<u8>) {
        let Some(Tail { template, .. }) = tails.first() else { return };
        let member = |Tail { template, text }: &Tail| {
            format!("{}{}{}", template.member, quoted(text), template.member_end)
        };
        let members = tails.iter().map(member).collect::<Vec<_>>().join(",");
        let number =
            self.next_number.map(|number| format!(r#","sequence_number":{number}"#)).unwrap_or_default();
        self.next_number = self.next_number.map(|number| number.saturating_add(1));
        let json = format!("{{{}{members}{}{number}}}", template.head, template.foot);
        let event = match (self.format.framing, template.name.as_str()) {
            (ResponseFraming::Array, _name) => json,
            (ResponseFraming::Sse, "") => format!("data: {json}\n\n"),
            (ResponseFraming::Sse, name) => format!("event: {name}\ndata: {json}\n\n"),
        };
        self.separate(out);
        out.extend_from_slice(event.as_bytes());
    }

    /// Writes one of the gateway's own events, whose JSON comes last.
    fn write_renumbered(&mut self, event: &[u8], out: &mut Vec<u8>) {
        let (before, json) = event.split_at(memchr::memchr(b'{', event).unwrap_or_default());
        let mut index = JsonIndex::default();
        let mut edits = Edits::default();
        let number = index.parse(json).and_then(|root| root.field("sequence_number"));
        self.renumber(number.unwrap_or_default(), &mut edits);
        out.extend_from_slice(before);
        edits.write(json, out);
    }
}
