//! The events of an answer of one choice, in lawful order, from what a reader finds as it goes.

use std::collections::BTreeMap;

use super::{Delta, Event, Opening, Stop, Usage};
use crate::openai::StreamFault;

/// Most calls of tools in one answer, and the longest key of one in bytes.
const MOST_CALLS: usize = 1_024;
const LONGEST_KEY: usize = 1_024;

/// Numbers, opens and closes parts.
#[derive(Debug, Default)]
pub(crate) struct Sequence {
    /// Not taken yet.
    pub(crate) events: Vec<Event>,
    parts: u32,
    /// The open part that is no call.
    prose: Option<(u32, Opening)>,
    /// By the key that their API has for them.
    calls: BTreeMap<String, Call>,
    stopped: bool,
    ended: bool,
}

#[derive(Debug)]
struct Call {
    part: u32,
    has_arguments: bool,
    open: bool,
}

impl Sequence {
    /// Text, thoughts or a refusal go on, or begin.
    pub(crate) fn say(&mut self, kind: Opening, text: &str) -> Result<(), StreamFault> {
        if text.is_empty() { Ok(()) } else { self.add(kind, Delta::Text(text.to_owned())) }
    }

    /// The signature of the thoughts under way.
    pub(crate) fn sign(&mut self, signature: &str) -> Result<(), StreamFault> {
        self.add(Opening::Thought, Delta::Signature(signature.to_owned()))
    }

    /// Thoughts that only the provider can read.
    pub(crate) fn seal(&mut self, data: &str) -> Result<(), StreamFault> {
        let part = self.open(Opening::SealedThought(data.to_owned()))?;
        self.events.push(Event::Close { choice: 0, part });
        Ok(())
    }

    /// A call of a tool begins, unless it has.
    pub(crate) fn call(&mut self, key: &str, id: &str, name: &str) -> Result<(), StreamFault> {
        if self.calls.contains_key(key) {
            return Ok(());
        }
        if id.is_empty() || name.is_empty() || key.len() > LONGEST_KEY || self.calls.len() >= MOST_CALLS {
            return Err(StreamFault::Malformed);
        }
        let part =
            self.open(Opening::ToolCall { id: id.to_owned(), name: name.to_owned(), signature: None })?;
        self.calls.insert(key.to_owned(), Call { part, has_arguments: false, open: true });
        Ok(())
    }

    /// A piece of a call's arguments.
    pub(crate) fn arguments(&mut self, key: &str, text: &str) -> Result<(), StreamFault> {
        let call = self.calls.get_mut(key).filter(|call| call.open).ok_or(StreamFault::Malformed)?;
        if !text.is_empty() {
            call.has_arguments = true;
            self.events.push(Event::Piece {
                choice: 0,
                part: call.part,
                delta: Delta::Arguments(text.to_owned()),
            });
        }
        Ok(())
    }

    /// All of a call's arguments; they count where no piece came.
    pub(crate) fn all_arguments(&mut self, key: &str, text: &str) -> Result<(), StreamFault> {
        if self.calls.get(key).is_some_and(|call| call.has_arguments || !call.open) {
            Ok(())
        } else {
            self.arguments(key, text)
        }
    }

    /// The call of this key is whole, or else the part under way.
    pub(crate) fn close(&mut self, key: &str) {
        match self.calls.get_mut(key) {
            Some(call) => self.events.extend(call.close()),
            None => self.close_prose(),
        }
    }

    /// The answer ended; the first reason counts.
    pub(crate) fn stop(&mut self, stop: Stop) {
        if std::mem::replace(&mut self.stopped, true) {
            return;
        }
        self.close_prose();
        self.events.extend(self.calls.values_mut().filter_map(Call::close));
        let stop = if stop == Stop::End && !self.calls.is_empty() { Stop::Tools } else { stop };
        self.events.push(Event::Stop { choice: 0, stop });
    }

    /// What was used so far, where that is told.
    pub(crate) fn used(&mut self, usage: Option<Usage>) {
        self.events.extend(usage.map(Event::Usage));
    }

    /// Nothing follows. An answer that has not stopped gets no end: it was cut.
    pub(crate) fn end(&mut self) {
        if self.stopped && !std::mem::replace(&mut self.ended, true) {
            self.events.push(Event::End);
        }
    }

    pub(crate) const fn is_stopped(&self) -> bool {
        self.stopped
    }

    pub(crate) const fn is_ended(&self) -> bool {
        self.ended
    }

    /// Whether nothing was said.
    pub(crate) const fn is_empty(&self) -> bool {
        self.parts == 0
    }

    fn add(&mut self, kind: Opening, delta: Delta) -> Result<(), StreamFault> {
        let part = match &self.prose {
            Some((part, open)) if *open == kind => *part,
            Some(_) | None => self.open(kind.clone())?,
        };
        self.prose = Some((part, kind));
        self.events.push(Event::Piece { choice: 0, part, delta });
        Ok(())
    }

    fn open(&mut self, opening: Opening) -> Result<u32, StreamFault> {
        let part = self.parts;
        self.parts = part.checked_add(1).filter(|_next| !self.stopped).ok_or(StreamFault::Malformed)?;
        self.close_prose();
        self.events.push(Event::Open { choice: 0, part, opening });
        Ok(part)
    }

    fn close_prose(&mut self) {
        self.events.extend(self.prose.take().map(|(part, _kind)| Event::Close { choice: 0, part }));
    }
}

impl Call {
    fn close(&mut self) -> Option<Event> {
        std::mem::take(&mut self.open).then_some(Event::Close { choice: 0, part: self.part })
    }
}
