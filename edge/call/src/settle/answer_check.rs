//! Finds empty answers, truncated answers and malformed tool calls in the responses of a rollout. Only tool arguments
//! are retained, and only until their call is complete.

use std::collections::BTreeMap;

use bytes::Bytes;
use canary::Answer;
use dialect::canon::{ChatEvent, ContentPart, PartDelta, PartStart, StopReason};
use dialect::{ClientApi, UpstreamApi, UpstreamStreamReader};
use json::framing::MAX_EVENT;
use json::framing::sse::{EventAction, SseSplitter, read_event};
use serde::de::IgnoredAny;

/// Maximum bytes of arguments retained per response; further tool calls are not checked.
const MAX_ARGUMENT_BYTES: usize = 256 * 1024;
/// Maximum parts that are followed at once.
const MAX_OPEN_PARTS: usize = 128;

/// Reads one chat response.
#[derive(Debug, Default)]
pub(super) struct AnswerCheck {
    reader: Option<UpstreamStreamReader>,
    /// Set if the response could not be read, so that nothing is known about it.
    is_unreadable: bool,
    has_stopped: bool,
    has_output: bool,
    is_truncated: bool,
    has_malformed_tool_call: Option<bool>,
    /// By choice and part: the arguments of a tool call, or `None` for text.
    open: BTreeMap<(u32, u32), Option<String>>,
    argument_bytes: usize,
}

impl AnswerCheck {
    /// Reads whole `events` of a stream.
    pub(super) fn add_events(&mut self, api: UpstreamApi, events: &Bytes) {
        if self.is_unreadable {
            return;
        }
        let reader = self.reader.get_or_insert_with(|| UpstreamStreamReader::new(api));
        let mut read = Vec::new();
        let mut is_broken = false;
        let inspect = |event: &[u8]| {
            let event = read_event(event);
            let lines = event.data.lines();
            is_broken = is_broken
                || (!lines.is_empty() && reader.read(event.kind, &lines.join(&b'\n'), &mut read).is_err());
            EventAction::Drop
        };
        let split = SseSplitter::new(MAX_EVENT).push(events, inspect, drop);
        self.is_unreadable = is_broken || split.is_err();
        read.into_iter().for_each(|event| self.add(event));
    }

    /// Reads a response that arrived whole, as JSON or as events.
    pub(super) fn add_body(&mut self, api: ClientApi, body: &[u8]) {
        let api = match api {
            ClientApi::Openai => UpstreamApi::Openai,
            ClientApi::Anthropic => UpstreamApi::Anthropic,
            ClientApi::Gemini => UpstreamApi::Gemini,
            ClientApi::Responses => UpstreamApi::Responses,
        };
        let Ok(response) = api.read_response(body) else {
            return self.add_events(api, &Bytes::copy_from_slice(body));
        };
        for choice in response.choices {
            for part in &choice.parts {
                match part {
                    ContentPart::Text { text, .. } => self.add_text(text),
                    ContentPart::ToolCall(call) => self.add_tool_call(&call.arguments),
                    ContentPart::Reasoning { .. } | ContentPart::EncryptedReasoning { .. } => {}
                    _other => self.has_output = true,
                }
            }
            choice.stop.iter().for_each(|stop| self.stop(stop));
        }
    }

    /// The findings about a complete response.
    pub(super) fn result(&self) -> Answer {
        let known = |finding: Option<bool>| finding.filter(|_| self.has_stopped && !self.is_unreadable);
        Answer {
            is_empty: known(Some(!self.has_output)),
            is_truncated: known(Some(self.is_truncated)),
            has_malformed_tool_call: known(self.has_malformed_tool_call),
            ..Answer::default()
        }
    }

    fn add(&mut self, event: ChatEvent) {
        match event {
            ChatEvent::Open { opening: PartStart::Reasoning | PartStart::EncryptedReasoning(_), .. } => {}
            ChatEvent::Open { choice, part, opening } => {
                let is_tool_call = matches!(opening, PartStart::ToolCall { .. });
                self.has_output |= opening != PartStart::Text;
                if self.open.len() < MAX_OPEN_PARTS {
                    self.open.insert((choice, part), is_tool_call.then(String::new));
                }
            }
            ChatEvent::Delta { choice, part, delta } => match (self.open.get_mut(&(choice, part)), delta) {
                (Some(None), PartDelta::Text(text)) => self.add_text(&text),
                (Some(Some(arguments)), PartDelta::Arguments(more)) => {
                    self.argument_bytes = self.argument_bytes.saturating_add(more.len());
                    if self.argument_bytes <= MAX_ARGUMENT_BYTES {
                        arguments.push_str(&more);
                    } else {
                        self.open.remove(&(choice, part));
                    }
                }
                (_other_part, _delta) => {}
            },
            ChatEvent::Close { choice, part } => {
                if let Some(Some(arguments)) = self.open.remove(&(choice, part)) {
                    self.add_tool_call(&arguments);
                }
            }
            ChatEvent::Stop { stop, .. } => self.stop(&stop),
            _other => {}
        }
    }

    fn add_text(&mut self, text: &str) {
        self.has_output = self.has_output || !text.trim().is_empty();
    }

    /// Arguments must be a JSON object, or absent.
    fn add_tool_call(&mut self, arguments: &str) {
        let arguments = arguments.trim();
        let is_object = arguments.starts_with('{') && serde_json::from_str::<IgnoredAny>(arguments).is_ok();
        self.has_output = true;
        *self.has_malformed_tool_call.get_or_insert(false) |= !is_object && !arguments.is_empty();
    }

    const fn stop(&mut self, stop: &StopReason) {
        self.has_stopped = true;
        self.is_truncated |= matches!(stop, StopReason::Length | StopReason::ContextWindow);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The findings (empty, truncated, malformed) about a message, which are the same whole and as a stream.
    fn findings(message: &Value, finish: &str) -> [Option<bool>; 3] {
        let mut whole = AnswerCheck::default();
        let mut streamed = AnswerCheck::default();
        let body = json!({"choices": [{"index": 0, "message": message, "finish_reason": finish}]});
        whole.add_body(ClientApi::Openai, body.to_string().as_bytes());
        for choice in
            [json!({"index": 0, "delta": message}), json!({"index": 0, "delta": {}, "finish_reason": finish})]
        {
            let event = format!(": ping\n\ndata: {}\n\n", json!({"choices": [choice]}));
            streamed.add_events(UpstreamApi::Openai, &event.into());
        }
        streamed.add_events(UpstreamApi::Openai, &Bytes::from_static(b"data: [DONE]\n\n"));
        let answer = whole.result();
        assert_eq!(answer, streamed.result(), "{message}");
        [answer.is_empty, answer.is_truncated, answer.has_malformed_tool_call]
    }

    #[test]
    fn empty_truncated_and_malformed_answers_are_told_apart() {
        let call = |arguments: &str| json!({"tool_calls": [{"index": 0, "id": "c", "type": "function", "function": {"name": "f", "arguments": arguments}}]});
        let yes = Some(true);
        let no = Some(false);
        assert_eq!(findings(&json!({"content": "Hello"}), "stop"), [no, no, None]);
        assert_eq!(findings(&json!({"content": " \n"}), "stop"), [yes, no, None]);
        assert_eq!(findings(&json!({"reasoning_content": "Hm"}), "length"), [yes, yes, None]);
        assert_eq!(findings(&call(r#"{"q": 1}"#), "tool_calls"), [no, no, no]);
        assert_eq!(findings(&call(r#"{"q": 1"#), "tool_calls"), [no, no, yes]);
        assert_eq!(findings(&call("[1]"), "tool_calls"), [no, no, yes]);
    }

    #[test]
    fn nothing_is_known_about_an_unreadable_response() {
        let mut check = AnswerCheck::default();
        check.add_body(ClientApi::Openai, b"data: nonsense\n\n");
        assert_eq!(check.result(), Answer::default());
    }
}
