//! Builds a correctly ordered event sequence for a single-choice response from what a reader encounters.

use std::collections::BTreeMap;

use super::{ChatEvent, PartDelta, PartStart, ReportedUsage, StopReason};
use crate::openai::StreamReadError;

/// Limits on the number of tool calls in one response, and on the length of a call's key.
const MAX_TOOL_CALLS: usize = 1_024;
const MAX_KEY_BYTES: usize = 1_024;

/// Numbers, opens and closes parts, and emits the corresponding events.
#[derive(Debug, Default)]
pub(crate) struct EventBuilder {
    /// Events not yet consumed.
    pub(crate) events: Vec<ChatEvent>,
    parts: u32,
    /// The open text, reasoning or refusal part.
    open_text: Option<(u32, PartStart)>,
    /// Tool calls by their API-specific key.
    calls: BTreeMap<String, ToolCallState>,
    stopped: bool,
    ended: bool,
}

/// The part number of a streamed tool call, and whether the call is open and has arguments yet.
#[derive(Debug)]
struct ToolCallState {
    part: u32,
    has_arguments: bool,
    open: bool,
}

impl EventBuilder {
    /// Appends to a text, reasoning or refusal part, opening it if necessary.
    pub(crate) fn push_text(&mut self, kind: PartStart, text: &str) -> Result<(), StreamReadError> {
        if text.is_empty() { Ok(()) } else { self.add(kind, PartDelta::Text(text.to_owned())) }
    }

    /// Adds the signature of the current reasoning part.
    pub(crate) fn push_signature(&mut self, signature: &str) -> Result<(), StreamReadError> {
        self.add(PartStart::Reasoning, PartDelta::Signature(signature.to_owned()))
    }

    /// Adds reasoning that only the provider can read.
    pub(crate) fn push_encrypted(&mut self, data: &str) -> Result<(), StreamReadError> {
        let part = self.open(PartStart::EncryptedReasoning(data.to_owned()))?;
        self.events.push(ChatEvent::Close { choice: 0, part });
        Ok(())
    }

    /// Starts a tool call, unless it has already started.
    pub(crate) fn start_tool_call(&mut self, key: &str, id: &str, name: &str) -> Result<(), StreamReadError> {
        if self.calls.contains_key(key) {
            return Ok(());
        }
        if id.is_empty() || name.is_empty() || key.len() > MAX_KEY_BYTES || self.calls.len() >= MAX_TOOL_CALLS
        {
            return Err(StreamReadError::Malformed);
        }
        let part =
            self.open(PartStart::ToolCall { id: id.to_owned(), name: name.to_owned(), signature: None })?;
        self.calls.insert(key.to_owned(), ToolCallState { part, has_arguments: false, open: true });
        Ok(())
    }

    /// Appends a fragment of a tool call's arguments.
    pub(crate) fn push_arguments(&mut self, key: &str, text: &str) -> Result<(), StreamReadError> {
        let call = self.calls.get_mut(key).filter(|call| call.open).ok_or(StreamReadError::Malformed)?;
        if !text.is_empty() {
            call.has_arguments = true;
            self.events.push(ChatEvent::Delta {
                choice: 0,
                part: call.part,
                delta: PartDelta::Arguments(text.to_owned()),
            });
        }
        Ok(())
    }

    /// Sets a tool call's complete arguments, unless fragments were already received.
    pub(crate) fn set_arguments(&mut self, key: &str, text: &str) -> Result<(), StreamReadError> {
        if self.calls.get(key).is_some_and(|call| call.has_arguments || !call.open) {
            Ok(())
        } else {
            self.push_arguments(key, text)
        }
    }

    /// Closes the tool call with this key or, if there is none, the open text part.
    pub(crate) fn close(&mut self, key: &str) {
        match self.calls.get_mut(key) {
            Some(call) => self.events.extend(call.close()),
            None => self.close_text(),
        }
    }

    /// Records the stop reason. Only the first one counts.
    pub(crate) fn stop(&mut self, stop: StopReason) {
        if std::mem::replace(&mut self.stopped, true) {
            return;
        }
        self.close_text();
        self.events.extend(self.calls.values_mut().filter_map(ToolCallState::close));
        let stop =
            if stop == StopReason::End && !self.calls.is_empty() { StopReason::ToolCalls } else { stop };
        self.events.push(ChatEvent::Stop { choice: 0, stop });
    }

    /// Records the usage so far, if reported.
    pub(crate) fn push_usage(&mut self, usage: Option<ReportedUsage>) {
        self.events.extend(usage.map(ChatEvent::Usage));
    }

    /// Ends the stream. Without a stop reason no end event is emitted, because the response was truncated.
    pub(crate) fn end(&mut self) {
        if self.stopped && !std::mem::replace(&mut self.ended, true) {
            self.events.push(ChatEvent::End);
        }
    }

    pub(crate) const fn is_stopped(&self) -> bool {
        self.stopped
    }

    pub(crate) const fn is_ended(&self) -> bool {
        self.ended
    }

    /// Whether no part has started.
    pub(crate) const fn is_empty(&self) -> bool {
        self.parts == 0
    }

    fn add(&mut self, kind: PartStart, delta: PartDelta) -> Result<(), StreamReadError> {
        let part = match &self.open_text {
            Some((part, open)) if *open == kind => *part,
            Some(_) | None => self.open(kind.clone())?,
        };
        self.open_text = Some((part, kind));
        self.events.push(ChatEvent::Delta { choice: 0, part, delta });
        Ok(())
    }

    fn open(&mut self, opening: PartStart) -> Result<u32, StreamReadError> {
        let part = self.parts;
        self.parts = part.checked_add(1).filter(|_next| !self.stopped).ok_or(StreamReadError::Malformed)?;
        self.close_text();
        self.events.push(ChatEvent::Open { choice: 0, part, opening });
        Ok(part)
    }

    fn close_text(&mut self) {
        self.events.extend(self.open_text.take().map(|(part, _kind)| ChatEvent::Close { choice: 0, part }));
    }
}

impl ToolCallState {
    fn close(&mut self) -> Option<ChatEvent> {
        std::mem::take(&mut self.open).then_some(ChatEvent::Close { choice: 0, part: self.part })
    }
}
