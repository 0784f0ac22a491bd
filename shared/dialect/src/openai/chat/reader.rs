//! Reads an upstream's stream of chunks as canonical events.
//!
//! Chunks carry deltas but no part boundaries. A part ends when another kind of text starts, and a tool call ends when
//! something else starts and its arguments are complete. Anything still open ends with the choice.

mod choice;

use std::collections::BTreeMap;
use std::mem;

use json::tree::{self, Json};
use serde_json::Value;

use self::choice::OpenaiChoiceState;
use super::response::usage;
use crate::canon::{ChatEvent, ConversionError, ObjectReader};
use crate::openai::{StreamReadError, upstream_error};

/// Maximum number of choices tracked per stream, which is OpenAI's limit for `n`.
const MAX_CHOICES: u32 = 128;

/// Reads the events of one upstream stream.
#[derive(Debug, Default)]
pub struct OpenaiStreamReader {
    started: bool,
    /// The first id, model and creation time that the chunks name.
    id: String,
    model: String,
    created: Option<u64>,
    ended: bool,
    choices: BTreeMap<u32, OpenaiChoiceState>,
}

impl OpenaiStreamReader {
    /// Reads the payload of one event.
    ///
    /// # Errors
    /// [`StreamReadError`] if the event is an error or is malformed. Do not read further after an error.
    pub fn read(
        &mut self,
        kind: Option<&[u8]>,
        data: &[u8],
        events: &mut Vec<ChatEvent>,
    ) -> Result<(), StreamReadError> {
        let data = data.trim_ascii();
        if self.ended || data.is_empty() {
            return Ok(());
        }
        if data == b"[DONE]" {
            return self.done(events);
        }
        if kind == Some(b"error") {
            return Err(StreamReadError::Error(upstream_error(data).unwrap_or_default()));
        }
        let chunk = tree::parse(data).map_err(|_not_json| StreamReadError::Malformed)?;
        if is_error(&chunk) {
            return Err(StreamReadError::Error(upstream_error(data).unwrap_or_default()));
        }
        let mut chunk = ObjectReader::new("", chunk).map_err(malformed)?;
        self.chunk(&mut chunk, events).map_err(malformed)
    }

    /// Handles the end of the stream's body.
    ///
    /// # Errors
    /// [`StreamReadError::Truncated`] if the response is incomplete.
    pub fn close(&mut self, events: &mut Vec<ChatEvent>) -> Result<(), StreamReadError> {
        match (self.ended, self.is_complete()) {
            (true, _) => Ok(()),
            (false, true) => self.done(events),
            (false, false) => Err(StreamReadError::Truncated),
        }
    }

    /// Whether every choice has a finish reason, or the end marker was received.
    pub fn is_complete(&self) -> bool {
        self.ended || (!self.choices.is_empty() && self.choices.values().all(OpenaiChoiceState::has_ended))
    }

    /// Handles the end marker, which completes the response even without a finish reason.
    fn done(&mut self, events: &mut Vec<ChatEvent>) -> Result<(), StreamReadError> {
        self.start(events);
        for (number, choice) in &mut self.choices {
            choice.end(*number, events).map_err(malformed)?;
        }
        self.ended = true;
        events.push(ChatEvent::End);
        Ok(())
    }

    fn chunk(
        &mut self,
        chunk: &mut ObjectReader<'_>,
        events: &mut Vec<ChatEvent>,
    ) -> Result<(), ConversionError> {
        if !self.started {
            self.read_identity(chunk)?;
        }
        for (path, item) in chunk.items("choices")? {
            self.start(events);
            let mut item = ObjectReader::new(path, item)?;
            let number = item.count("index")?.unwrap_or(0);
            let number = u32::try_from(number).ok().filter(|number| *number < MAX_CHOICES);
            let number = number.ok_or_else(|| ConversionError::new(item.path("index"), "is out of range"))?;
            self.choices.entry(number).or_default().add(number, &mut item, events)?;
        }
        let tier = chunk.take("service_tier");
        let tier = tier.as_ref().and_then(Value::as_str);
        events.extend(chunk.take("usage").and_then(|value| usage(&value, tier)).map(ChatEvent::Usage));
        Ok(())
    }

    /// A chunk before the first choice may leave these fields out or, as Azure's does, empty.
    fn read_identity(&mut self, chunk: &mut ObjectReader<'_>) -> Result<(), ConversionError> {
        for (name, known) in [("id", &mut self.id), ("model", &mut self.model)] {
            if known.is_empty() {
                *known = chunk.string(name)?.unwrap_or_default();
            }
        }
        let created = chunk.take("created").as_ref().and_then(Value::as_u64);
        self.created = self.created.filter(|created| *created > 0).or(created);
        Ok(())
    }

    fn start(&mut self, events: &mut Vec<ChatEvent>) {
        if !mem::replace(&mut self.started, true) {
            let id = mem::take(&mut self.id);
            let model = mem::take(&mut self.model);
            events.push(ChatEvent::Start { id, model, created: self.created });
        }
    }
}

fn malformed(_error: ConversionError) -> StreamReadError {
    StreamReadError::Malformed
}

fn is_error(chunk: &Json<'_>) -> bool {
    chunk.has("error") || chunk.text("object") == "error"
}
