//! Corrects what a client of another API would misread in a response: a failed generation that looks finished, `null`
//! as a tool's arguments, and a code fence around JSON that only an instruction asked for.

use std::collections::BTreeMap;

use crate::ClientApi;
use crate::canon::{ChatEvent, ChatResponse, ContentPart, PartDelta, PartStart, StopReason};
use crate::openai::BadResponseError;

/// The finish reasons of any API that mean a failure, which another attempt may not have.
pub(crate) const FAILURE_REASONS: [&str; 12] = [
    "MALFORMED_FUNCTION_CALL",
    "MALFORMED_RESPONSE",
    "MISSING_THOUGHT_SIGNATURE",
    "TOO_MANY_TOOL_CALLS",
    "UNEXPECTED_TOOL_CALL",
    "malformed_model_output",
    "malformed_tool_use",
    "schema_enforcement_failed",
    "abort",
    "error",
    "insufficient_system_resource",
    "network_error",
];
/// The failures after which the tool calls that Gemini did return are complete, so that an agent can go on with them.
const REJECTED_CALL_REASONS: [&str; 3] =
    ["MALFORMED_FUNCTION_CALL", "TOO_MANY_TOOL_CALLS", "UNEXPECTED_TOOL_CALL"];
/// Gemini's reasons for withholding an answer, besides those of its safety filters.
const WITHHELD_REASONS: [&str; 5] =
    ["ESCALATION", "PUP_LIMITED_DISABLED", "RECITATION", "IMAGE_RECITATION", "LANGUAGE"];
const NULL: &str = "null";

/// Repairs one response, whole or event by event.
#[derive(Clone, Debug)]
pub struct ResponseRepair {
    client: ClientApi,
    removes_fences: bool,
    /// The open parts that may need a change, by choice and part.
    open: BTreeMap<(u32, u32), OpenPart>,
    has_tool_call: bool,
    has_failed: bool,
}

/// A part of a stream that may need a change.
#[derive(Clone, Debug)]
enum OpenPart {
    /// The withheld start of a tool's arguments, which may become `null`.
    Arguments(String),
    Text(FenceState),
}

/// The position in a text that may be JSON in a code fence.
#[derive(Clone, Copy, Debug)]
enum FenceState {
    Start,
    Unfenced,
    Opening,
    Json,
    InString,
    Escaped,
    Closed,
}

impl ResponseRepair {
    /// A repair for a response to `client`.
    pub const fn new(client: ClientApi, removes_fences: bool) -> Self {
        Self { client, removes_fences, open: BTreeMap::new(), has_tool_call: false, has_failed: false }
    }

    /// Repairs a whole response.
    ///
    /// # Errors
    /// [`BadResponseError`] if the generation failed, and the client's API has no finish reason for that.
    pub fn apply(&self, response: &mut ChatResponse) -> Result<(), BadResponseError> {
        for choice in &mut response.choices {
            let has_tool_call = choice.parts.iter().any(|part| matches!(part, ContentPart::ToolCall(_)));
            if choice.stop.as_mut().is_some_and(|stop| !self.fit_stop(stop, has_tool_call)) {
                return Err(BadResponseError::Malformed);
            }
            for part in &mut choice.parts {
                match part {
                    ContentPart::ToolCall(call) if call.arguments.trim() == NULL => {
                        call.arguments = "{}".to_owned();
                    }
                    ContentPart::Text { text, .. } if self.removes_fences => FenceState::Start.strip(text),
                    _other => {}
                }
            }
        }
        Ok(())
    }

    /// Repairs an event, and returns whether to send it. After a failure none is sent, but the stream should be read to
    /// its end, which has the usage.
    pub(crate) fn keeps(&mut self, event: &mut ChatEvent) -> bool {
        match event {
            _any if self.has_failed => {}
            ChatEvent::Open { choice, part, opening: PartStart::ToolCall { .. } } => {
                self.has_tool_call = true;
                self.open.insert((*choice, *part), OpenPart::Arguments(String::new()));
            }
            ChatEvent::Open { choice, part, opening: PartStart::Text } if self.removes_fences => {
                self.open.insert((*choice, *part), OpenPart::Text(FenceState::Start));
            }
            ChatEvent::Delta { choice, part, delta: PartDelta::Text(text) | PartDelta::Arguments(text) } => {
                return self.keeps_delta((*choice, *part), text);
            }
            ChatEvent::Close { choice, part } => {
                self.open.remove(&(*choice, *part));
            }
            ChatEvent::Stop { stop, .. } => self.has_failed = !self.fit_stop(stop, self.has_tool_call),
            _other => {}
        }
        !self.has_failed
    }

    /// Whether the stream's generation has failed.
    pub(crate) const fn has_failed(&self) -> bool {
        self.has_failed
    }

    fn keeps_delta(&mut self, key: (u32, u32), text: &mut String) -> bool {
        match self.open.get_mut(&key) {
            None => return true,
            Some(OpenPart::Text(state)) => state.strip(text),
            Some(OpenPart::Arguments(start)) => {
                start.push_str(text);
                if start.len() < NULL.len() && NULL.starts_with(start.as_str()) {
                    return false;
                }
                *text = if start.trim() == NULL { "{}".to_owned() } else { std::mem::take(start) };
                self.open.remove(&key);
            }
        }
        !text.is_empty()
    }

    /// Returns whether the client's API can express the reason. Gemini's can express any.
    fn fit_stop(&self, stop: &mut StopReason, has_tool_call: bool) -> bool {
        let StopReason::Other(native) = &*stop else { return true };
        if self.client == ClientApi::Gemini {
            return true;
        }
        if has_tool_call && REJECTED_CALL_REASONS.contains(&native.as_str()) {
            *stop = StopReason::ToolCalls;
            return true;
        }
        let is_failure = FAILURE_REASONS.contains(&native.as_str());
        if WITHHELD_REASONS.contains(&native.as_str()) {
            *stop = StopReason::ContentFilter;
        } else if native == "CONTINUATION" {
            *stop = StopReason::Length;
        }
        !is_failure
    }
}

impl FenceState {
    /// Removes a leading fence, and everything from the closing one on, from the next piece of a text.
    fn strip(&mut self, text: &mut String) {
        text.retain(|character| {
            let (next, is_kept) = match (*self, character) {
                (Self::Start, blank) if blank.is_whitespace() => (Self::Start, false),
                (Self::Opening, '\n') => (Self::Json, false),
                (Self::Opening, '{' | '[') | (Self::InString, '"') => (Self::Json, true),
                (Self::Start, '`') | (Self::Opening, _) => (Self::Opening, false),
                (Self::Start | Self::Unfenced, _) => (Self::Unfenced, true),
                (Self::Json, '`') | (Self::Closed, _) => (Self::Closed, false),
                (Self::InString, '\\') => (Self::Escaped, true),
                (Self::Json, '"') | (Self::InString | Self::Escaped, _) => (Self::InString, true),
                (Self::Json, _) => (Self::Json, true),
            };
            *self = next;
            is_kept
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text that remains of a part that arrives in two pieces.
    fn streamed(opening: &PartStart, (first, second): (&str, &str)) -> String {
        let mut repair = ResponseRepair::new(ClientApi::Anthropic, true);
        let mut kept = String::new();
        assert!(repair.keeps(&mut ChatEvent::Open { choice: 0, part: 0, opening: opening.clone() }));
        for mut piece in [first, second].map(str::to_owned) {
            if repair.keeps_delta((0, 0), &mut piece) {
                kept.push_str(&piece);
            }
        }
        kept
    }

    #[test]
    fn a_rejected_call_is_no_failure_after_a_complete_one() {
        let mut repair = ResponseRepair::new(ClientApi::Openai, false);
        let mut end = ChatEvent::Stop { choice: 0, stop: StopReason::Other("UNEXPECTED_TOOL_CALL".into()) };
        assert!(!repair.clone().keeps(&mut end));
        let opening = PartStart::ToolCall { id: "c".into(), name: "f".into(), signature: None };
        assert!(repair.keeps(&mut ChatEvent::Open { choice: 0, part: 0, opening }) && repair.keeps(&mut end));
        assert_eq!(end, ChatEvent::Stop { choice: 0, stop: StopReason::ToolCalls });
    }

    #[test]
    fn fences_and_null_arguments_are_repaired_wherever_a_stream_is_split() {
        let call = PartStart::ToolCall { id: "c".into(), name: "f".into(), signature: None };
        for (opening, given, expected) in [
            (&call, "null", "{}"),
            (&call, r#"{"a":null}"#, r#"{"a":null}"#),
            (&call, "nul!", "nul!"),
            (&PartStart::Text, "\n```json\n{\"a\":\"\\\"```\"}\n```\nDone.", "{\"a\":\"\\\"```\"}\n"),
            (&PartStart::Text, "```[1]```", "[1]"),
            (&PartStart::Text, "No `JSON` here", "No `JSON` here"),
        ] {
            for at in 0..=given.len() {
                assert_eq!(streamed(opening, given.split_at(at)), expected, "split at {at}");
            }
        }
    }
}
