//! A target's stream of responses as canonical events.
//!
//! The stream has no end mark: it is whole when every choice said why it ended and the body ended. A reason may come in
//! an event of its own, after the call that it is for, and so it is told only at the end.

use std::collections::BTreeMap;

use serde_json::Value;

use super::chunk::{self, FunctionCall, GeminiCandidate, PartUpdate, ToolCallIdGenerator, is_error};
use super::error::upstream_error;
use crate::canon::{ChatEvent, PartDelta, PartStart, ReportedUsage};
use crate::openai::StreamReadError;

/// Reads one stream.
#[derive(Debug, Default)]
pub struct GeminiStreamReader {
    started: bool,
    id: String,
    usage: Option<ReportedUsage>,
    web_searches: Option<u64>,
    choices: BTreeMap<u32, GeminiChoiceState>,
}

/// A choice so far.
#[derive(Debug)]
struct GeminiChoiceState {
    choice: u32,
    parts: u32,
    open: Option<(OpenTextKind, u32)>,
    ids: ToolCallIdGenerator,
    called: bool,
    reason: Option<String>,
}

/// What may go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OpenTextKind {
    Text,
    Reasoning,
}

impl GeminiStreamReader {
    /// Reads the payload of one event, or one element of the array.
    ///
    /// # Errors
    /// [`StreamReadError`] when it is an error or no response. Nothing more is to be read then.
    pub fn read(
        &mut self,
        kind: Option<&[u8]>,
        data: &[u8],
        events: &mut Vec<ChatEvent>,
    ) -> Result<(), StreamReadError> {
        let data = data.trim_ascii();
        // Servers that speak OpenAI's API, too, end this one's streams as they end those.
        if data.is_empty() || data == b"[DONE]" {
            return Ok(());
        }
        let payload: Value = serde_json::from_slice(data).map_err(|_not_json| StreamReadError::Malformed)?;
        if kind == Some(b"error") || is_error(&payload) {
            return Err(StreamReadError::Error(upstream_error(data).unwrap_or_default()));
        }
        let chunk = chunk::read(payload).map_err(|_other_shape| StreamReadError::Malformed)?;
        if !self.started {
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
        let usage = chunk.usage.map(|usage| ReportedUsage { web_searches: self.web_searches, ..usage });
        if let Some(usage) = usage.filter(|usage| self.usage != Some(*usage)) {
            self.usage = Some(usage);
            events.push(ChatEvent::Usage(usage));
        }
        Ok(())
    }

    /// The stream's body ended.
    ///
    /// # Errors
    /// [`StreamReadError::Truncated`] when the answer is not whole.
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

    /// Whether a choice of this index has begun.
    pub(crate) fn is_open(&self, index: u32) -> bool {
        self.choices.contains_key(&index)
    }

    /// Whether the answer is whole so far: every choice said why it ended.
    #[must_use]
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
                self.append(OpenTextKind::Reasoning, PartDelta::Text(text), events)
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
            // No stream of another API carries media, and none asks for them.
            PartUpdate::Media(_media) => self.close(events),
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
