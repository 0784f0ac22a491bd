//! Reads an upstream's stream of responses as canonical events.
//!
//! The stream has no end marker: it is complete when every choice has a finish reason and the body has ended. A finish
//! reason may arrive in a separate event after the tool call that it refers to, so it is emitted only at the end.

use std::collections::BTreeMap;

use json::tree;

use super::chunk::{self, FunctionCall, GeminiCandidate, PartUpdate, ToolCallIdGenerator, is_error};
use super::error::upstream_error;
use crate::canon::{ChatEvent, PartDelta, PartStart, ReportedUsage};
use crate::openai::StreamReadError;

/// Reads the events of one upstream stream.
#[derive(Debug, Default)]
pub struct GeminiStreamReader {
    started: bool,
    id: String,
    usage: Option<ReportedUsage>,
    web_searches: Option<u64>,
    choices: BTreeMap<u32, GeminiChoiceState>,
}

/// The state of one choice.
#[derive(Debug)]
struct GeminiChoiceState {
    choice: u32,
    parts: u32,
    open: Option<(OpenTextKind, u32)>,
    ids: ToolCallIdGenerator,
    called: bool,
    reason: Option<String>,
}

/// The kind of part that later chunks can continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OpenTextKind {
    Text,
    Reasoning,
}

impl GeminiStreamReader {
    /// Reads the payload of one event, or one element of the array.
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
        // Servers that also offer OpenAI's API end these streams with `[DONE]` too.
        if data.is_empty() || data == b"[DONE]" {
            return Ok(());
        }
        let payload = tree::parse(data).map_err(|_not_json| StreamReadError::Malformed)?;
        if kind == Some(b"error") || is_error(&payload) {
            return Err(StreamReadError::Error(upstream_error(data).unwrap_or_default()));
        }
        let chunk = chunk::read(payload).map_err(|_other_shape| StreamReadError::Malformed)?;
        // An event before the first candidate may lack the id and the model.
        if !self.started && (!chunk.candidates.is_empty() || !(chunk.id.is_empty() || chunk.model.is_empty()))
        {
            self.started = true;
            self.id.clone_from(&chunk.id);
            events.push(ChatEvent::Start { id: chunk.id, model: chunk.model, created: None });
        }
        for candidate in chunk.candidates {
            let Self { id, choices, .. } = self;
            let state = choices.entry(candidate.index);
            state.or_insert_with_key(|choice| GeminiChoiceState::new(id, *choice)).take(candidate, events);
        }
        self.web_searches = self.web_searches.max(chunk.web_searches);
        let usage = chunk
            .usage
            .or(self.usage)
            .map(|usage| ReportedUsage { web_searches: self.web_searches, ..usage });
        if let Some(usage) = usage.filter(|usage| self.usage != Some(*usage)) {
            self.usage = Some(usage);
            events.push(ChatEvent::Usage(usage));
        }
        Ok(())
    }

    /// Handles the end of the stream's body.
    ///
    /// # Errors
    /// [`StreamReadError::Truncated`] if the response is incomplete.
    pub fn close(&mut self, events: &mut Vec<ChatEvent>) -> Result<(), StreamReadError> {
        if !self.is_complete() {
            return Err(StreamReadError::Truncated);
        }
        for state in self.choices.values_mut() {
            state.close(events);
        }
        for GeminiChoiceState { choice, called, reason, .. } in self.choices.values() {
            let stop = chunk::stop(reason.as_deref(), *called);
            events.extend(stop.map(|stop| ChatEvent::Stop { choice: *choice, stop }));
        }
        events.push(ChatEvent::End);
        Ok(())
    }

    /// Whether every choice so far has a finish reason.
    pub fn is_complete(&self) -> bool {
        !self.choices.is_empty() && self.choices.values().all(|choice| choice.reason.is_some())
    }
}

impl GeminiChoiceState {
    fn new(id: &str, choice: u32) -> Self {
        Self {
            choice,
            parts: 0,
            open: None,
            ids: ToolCallIdGenerator::new(id, choice),
            called: false,
            reason: None,
        }
    }

    fn take(&mut self, candidate: GeminiCandidate, events: &mut Vec<ChatEvent>) {
        let GeminiCandidate { index: choice, steps, reason, logprobs } = candidate;
        for step in steps {
            self.step(step, events);
        }
        events.extend(logprobs.map(|logprobs| ChatEvent::Logprobs { choice, logprobs }));
        self.reason = reason.or_else(|| self.reason.take());
    }

    fn step(&mut self, step: PartUpdate, events: &mut Vec<ChatEvent>) {
        match step {
            PartUpdate::Text(text) => self.append(OpenTextKind::Text, PartDelta::Text(text), events),
            PartUpdate::Reasoning(text) => {
                self.append(OpenTextKind::Reasoning, PartDelta::Text(text), events);
            }
            PartUpdate::ReasoningSignature(signature) => {
                self.append(OpenTextKind::Reasoning, PartDelta::Signature(signature), events);
                self.close(events);
            }
            PartUpdate::StandaloneSignature(signature) => {
                self.close(events);
                self.append(OpenTextKind::Reasoning, PartDelta::Signature(signature), events);
                self.close(events);
            }
            PartUpdate::FunctionCall(call) => self.call(call, events),
            PartUpdate::Media(media) => {
                self.close(events);
                let part = self.begin(PartStart::Media(Box::new(media)), events);
                events.push(ChatEvent::Close { choice: self.choice, part });
            }
        }
    }

    fn append(&mut self, kind: OpenTextKind, delta: PartDelta, events: &mut Vec<ChatEvent>) {
        let choice = self.choice;
        let part = match self.open {
            Some((open, part)) if open == kind => part,
            Some(_) | None => {
                self.close(events);
                let opening = if kind == OpenTextKind::Text { PartStart::Text } else { PartStart::Reasoning };
                let part = self.begin(opening, events);
                self.open = Some((kind, part));
                part
            }
        };
        events.push(ChatEvent::Delta { choice, part, delta });
    }

    fn call(&mut self, call: FunctionCall, events: &mut Vec<ChatEvent>) {
        if self.ids.is_repeated(&call) {
            return;
        }
        self.close(events);
        self.called = true;
        let FunctionCall { id, name, arguments, signature } = call;
        let id = self.ids.next_id(id);
        let part = self.begin(PartStart::ToolCall { id, name, signature }, events);
        let choice = self.choice;
        events.push(ChatEvent::Delta { choice, part, delta: PartDelta::Arguments(arguments) });
        events.push(ChatEvent::Close { choice, part });
    }

    fn begin(&mut self, opening: PartStart, events: &mut Vec<ChatEvent>) -> u32 {
        let part = self.parts;
        self.parts = part.saturating_add(1);
        events.push(ChatEvent::Open { choice: self.choice, part, opening });
        part
    }

    fn close(&mut self, events: &mut Vec<ChatEvent>) {
        if let Some((_kind, part)) = self.open.take() {
            events.push(ChatEvent::Close { choice: self.choice, part });
        }
    }
}
