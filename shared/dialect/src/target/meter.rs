//! Follows a target's stream: what each event is, what the whole used, and whether it ended well.

use base::Usage;
use bytes::Bytes;

use super::skim::Skim;
use super::{Reader, Target};
use crate::canon::{Event, Tally};
use crate::framing::sse::{Data, Judged, read_event};
use crate::openai::{self, StreamFault, typed};

/// The event that ends Anthropic's streams, where a server left it out.
const MESSAGE_STOP: &[u8] = b"event: message_stop\ndata: {\"type\":\"message_stop\"}\n\n";

/// The end mark of chat completions, with which some servers end every stream.
pub(super) const DONE: &[u8] = b"[DONE]";

/// Follows one stream.
#[derive(Debug)]
pub struct Meter(Kind);

#[derive(Debug)]
enum Kind {
    /// Most chat chunks are never parsed.
    Openai(openai::Meter),
    /// Others are read.
    Other(Box<Read>),
    /// Of operations that write no choices.
    Typed(typed::Meter),
}

#[derive(Debug)]
struct Read {
    reader: Reader,
    /// Of the event that is read; kept for its room.
    events: Vec<Event>,
    tally: Tally,
    skim: Skim,
    started: bool,
    done: bool,
    fault: Option<StreamFault>,
}

impl Meter {
    /// A meter for one stream; `hide_usage` when the caller did not ask for usage and we did, where it is asked for.
    #[must_use]
    pub fn new(target: Target, hide_usage: bool) -> Self {
        Self(match target {
            Target::Openai => Kind::Openai(openai::Meter::new(hide_usage)),
            Target::Anthropic | Target::Gemini => Kind::Other(Box::new(Read::of(target))),
        })
    }

    /// A meter for a stream of a transcript, speech or images; a second of sound that it reports is `tokens_per_s` of input.
    #[must_use]
    pub fn typed(tokens_per_s: Option<u32>) -> Self {
        Self(Kind::Typed(typed::Meter { tokens_per_s, ..typed::Meter::default() }))
    }

    /// What the upstream reported so far; the latest report counts. In APIs that report before the end, an answer that
    /// is not whole has a token more for each byte written since.
    #[must_use]
    pub fn usage(&self) -> Option<Usage> {
        match &self.0 {
            Kind::Openai(meter) => meter.usage(),
            Kind::Typed(meter) => meter.usage,
            Kind::Other(read) => read.skim.tallied(read.tally).usage(read.reader.is_whole()),
        }
    }

    /// Bytes of text after the latest report, each of which [`Self::usage`] counts as a token.
    #[must_use]
    pub fn unreported_bytes(&self) -> u64 {
        match &self.0 {
            Kind::Openai(_) | Kind::Typed(_) => 0,
            Kind::Other(read) => read.skim.tallied(read.tally).unreported(read.reader.is_whole()),
        }
    }

    /// Whether the answer began; comments, pings and chunks without a choice do not begin it.
    #[must_use]
    pub fn started(&self) -> bool {
        match &self.0 {
            Kind::Openai(meter) => meter.started(),
            Kind::Typed(meter) => meter.started,
            Kind::Other(read) => read.started,
        }
    }

    /// Whether the answer is whole: it said why it ended, or the end mark came. Nothing else proves it.
    #[must_use]
    pub fn complete(&self) -> bool {
        match &self.0 {
            Kind::Openai(meter) => meter.complete(),
            Kind::Typed(meter) => meter.done,
            Kind::Other(read) => read.reader.is_whole(),
        }
    }

    /// Whether the end mark came.
    #[must_use]
    pub fn done(&self) -> bool {
        match &self.0 {
            Kind::Openai(meter) => meter.done(),
            Kind::Typed(meter) => meter.done,
            Kind::Other(read) => read.done,
        }
    }

    /// Why the stream was stopped.
    #[must_use]
    pub fn fault(&self) -> Option<&StreamFault> {
        match &self.0 {
            Kind::Openai(meter) => meter.fault(),
            Kind::Typed(meter) => meter.fault.as_ref(),
            Kind::Other(read) => read.fault.as_ref(),
        }
    }

    /// Looks at one whole event.
    pub fn judge(&mut self, event: &[u8]) -> Judged {
        match &mut self.0 {
            Kind::Openai(meter) => meter.judge(event),
            Kind::Typed(meter) => meter.judge(event),
            Kind::Other(read) => read.judge(event),
        }
    }

    /// Looks at what was left when the stream ended: the last event may lack its blank line. Gives what the caller still
    /// gets: that event, and the end mark where the upstream left it out.
    pub fn close(&mut self, rest: &[u8]) -> Option<Bytes> {
        match &mut self.0 {
            Kind::Openai(meter) => meter.close(rest),
            Kind::Typed(meter) => meter.close(rest),
            Kind::Other(read) => read.close(rest),
        }
    }
}

impl Read {
    fn of(target: Target) -> Self {
        let (reader, events) = (Reader::of(target), Vec::new());
        Self {
            reader,
            events,
            tally: Tally::default(),
            skim: Skim::default(),
            started: false,
            done: false,
            fault: None,
        }
    }

    fn judge(&mut self, event: &[u8]) -> Judged {
        if self.done {
            return Judged::Drop;
        }
        let event = read_event(event);
        match event.data {
            // Google's own clients take a comment for a response.
            Data::Absent if matches!(self.reader, Reader::Gemini(_)) => Judged::Drop,
            Data::Absent => Judged::Keep,
            Data::One(payload) => self.take(event.kind, payload),
            Data::Many(lines) => self.take(event.kind, &lines.join(&b'\n')),
        }
    }

    fn take(&mut self, kind: Option<&[u8]>, payload: &[u8]) -> Judged {
        let payload = payload.trim_ascii();
        if payload.is_empty() || payload == DONE {
            return Judged::Drop;
        }
        if kind != Some(b"error") && self.skim.takes(&self.reader, payload) {
            return Judged::Keep;
        }
        self.tally = std::mem::take(&mut self.skim).tallied(self.tally);
        if let Err(fault) = self.reader.read(kind, payload, &mut self.events) {
            self.fault = Some(fault);
            return Judged::Stop;
        }
        for event in self.events.drain(..) {
            self.tally.add(&event);
            match event {
                Event::Ping | Event::Usage(_) => {}
                Event::End => self.done = true,
                Event::Start { .. }
                | Event::Open { .. }
                | Event::Piece { .. }
                | Event::Close { .. }
                | Event::Logprobs { .. }
                | Event::Stop { .. } => self.started = true,
            }
        }
        Judged::Keep
    }

    fn close(&mut self, rest: &[u8]) -> Option<Bytes> {
        let mut last = Vec::new();
        if !rest.trim_ascii().is_empty() && self.judge(rest) == Judged::Keep {
            last.extend_from_slice(&[rest, b"\n\n"].concat());
        }
        let unended = matches!(self.reader, Reader::Anthropic(_)) && !self.done && self.reader.is_whole();
        if unended && self.fault.is_none() {
            self.done = true;
            last.extend_from_slice(MESSAGE_STOP);
        }
        (!last.is_empty()).then(|| last.into())
    }
}
