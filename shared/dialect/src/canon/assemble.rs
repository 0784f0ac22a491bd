//! Assembles stream events into a complete response.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{ChatChoice, ChatEvent, ChatResponse, ContentPart, PartDelta, PartStart, ToolCall};

/// Events arrived in an invalid order, which is a bug in the reader that produced them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EventOrderError {
    /// A delta or close event for a part that is not open.
    #[error("a delta for a part that is not open")]
    NotOpen,
    /// A part opened twice.
    #[error("a part that was opened before")]
    Reopened,
    /// A delta whose kind does not match its part.
    #[error("a delta that does not match its part's kind")]
    WrongKind,
    /// An event after the end.
    #[error("an event after the end")]
    Ended,
}

/// Assembles stream events into a [`ChatResponse`].
#[derive(Debug, Default)]
pub struct ResponseAssembler {
    response: ChatResponse,
    choices: BTreeMap<u32, PartialChoice>,
    ended: bool,
}

/// A choice under assembly: its parts by number, each with whether it is still open.
#[derive(Debug, Default)]
struct PartialChoice {
    parts: BTreeMap<u32, (ContentPart, bool)>,
    choice: ChatChoice,
}

impl ResponseAssembler {
    /// Adds the next event.
    ///
    /// # Errors
    /// [`EventOrderError`] if the event is inconsistent with earlier ones.
    pub fn add(&mut self, event: ChatEvent) -> Result<(), EventOrderError> {
        if self.ended {
            return Err(EventOrderError::Ended);
        }
        match event {
            ChatEvent::Start { id, model, created } => {
                self.response.id = id;
                self.response.model = model;
                self.response.created = created;
            }
            ChatEvent::Open { choice, part, opening } => self.choice(choice).open(part, opening)?,
            ChatEvent::Delta { choice, part, delta } => self.choice(choice).append(part, &delta)?,
            ChatEvent::Close { choice, part } => self.choice(choice).close(part)?,
            ChatEvent::Logprobs { choice, logprobs } => {
                merge_logprobs(&mut self.choice(choice).choice.logprobs, logprobs);
            }
            ChatEvent::Stop { choice, stop } => self.choice(choice).choice.stop = Some(stop),
            ChatEvent::Usage(usage) => self.response.usage = Some(usage),
            ChatEvent::Ping => {}
            ChatEvent::End => self.ended = true,
        }
        Ok(())
    }

    /// Whether the end event was received.
    pub const fn is_complete(&self) -> bool {
        self.ended
    }

    /// Returns the response so far. Choices that never started are omitted.
    pub fn response(self) -> ChatResponse {
        let finish_choice = |partial: PartialChoice| {
            let parts = partial.parts.into_values().map(|(part, _open)| part).collect();
            ChatChoice { parts, ..partial.choice }
        };
        ChatResponse { choices: self.choices.into_values().map(finish_choice).collect(), ..self.response }
    }

    fn choice(&mut self, choice: u32) -> &mut PartialChoice {
        self.choices.entry(choice).or_default()
    }
}

impl PartialChoice {
    fn open(&mut self, number: u32, opening: PartStart) -> Result<(), EventOrderError> {
        if self.parts.contains_key(&number) {
            return Err(EventOrderError::Reopened);
        }
        self.parts.insert(number, (empty_part(opening), true));
        Ok(())
    }

    fn append(&mut self, number: u32, delta: &PartDelta) -> Result<(), EventOrderError> {
        let Some((part, true)) = self.parts.get_mut(&number) else { return Err(EventOrderError::NotOpen) };
        match (part, delta) {
            (
                ContentPart::Text { text, .. }
                | ContentPart::Reasoning { text, .. }
                | ContentPart::Refusal { text },
                PartDelta::Text(more),
            ) => {
                text.push_str(more);
            }
            (ContentPart::Reasoning { signature, .. }, PartDelta::Signature(more)) => {
                signature.get_or_insert_default().push_str(more);
            }
            (ContentPart::ToolCall(call), PartDelta::Arguments(more)) => call.arguments.push_str(more),
            (
                ContentPart::Text { .. }
                | ContentPart::Reasoning { .. }
                | ContentPart::Refusal { .. }
                | ContentPart::ToolCall(_)
                | ContentPart::Media(_)
                | ContentPart::ToolResult(_)
                | ContentPart::EncryptedReasoning { .. },
                PartDelta::Text(_) | PartDelta::Signature(_) | PartDelta::Arguments(_),
            ) => return Err(EventOrderError::WrongKind),
        }
        Ok(())
    }

    fn close(&mut self, number: u32) -> Result<(), EventOrderError> {
        let Some((part, open @ true)) = self.parts.get_mut(&number) else {
            return Err(EventOrderError::NotOpen);
        };
        *open = false;
        if let ContentPart::ToolCall(call) = part
            && call.arguments.trim().is_empty()
        {
            "{}".clone_into(&mut call.arguments);
        }
        Ok(())
    }
}

fn empty_part(opening: PartStart) -> ContentPart {
    match opening {
        PartStart::Text => ContentPart::text(""),
        PartStart::Reasoning => ContentPart::Reasoning { text: String::new(), signature: None },
        PartStart::EncryptedReasoning(data) => ContentPart::EncryptedReasoning { data },
        PartStart::Media(media) => ContentPart::Media(*media),
        PartStart::Refusal => ContentPart::Refusal { text: String::new() },
        PartStart::ToolCall { id, name, signature } => {
            ContentPart::ToolCall(ToolCall { id, name, arguments: String::new(), signature, cache: false })
        }
    }
}

/// Merges later log probabilities into earlier ones by extending the `content` and `refusal` arrays.
fn merge_logprobs(into: &mut Option<Value>, more: Value) {
    let Some(Value::Object(known)) = into else {
        *into = Some(more);
        return;
    };
    let Value::Object(more) = more else { return };
    for (name, value) in more {
        match (known.get_mut(&name), value) {
            (Some(Value::Array(list)), Value::Array(items)) => list.extend(items),
            (_absent, Value::Null) => {}
            (_other, value) => {
                known.insert(name, value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::canon::{ReportedUsage, StopReason, response_to_events};

    fn answer() -> ChatResponse {
        let call = ToolCall {
            id: "c1".to_owned(),
            name: "get".to_owned(),
            arguments: "{\"q\":1}".to_owned(),
            signature: Some("s2".to_owned()),
            cache: false,
        };
        let parts = vec![
            ContentPart::Reasoning { text: "hm".to_owned(), signature: Some("s1".to_owned()) },
            ContentPart::EncryptedReasoning { data: "enc".to_owned() },
            ContentPart::text("four"),
            ContentPart::ToolCall(call),
        ];
        let logprobs = Some(json!({"content": [{"token": "four"}]}));
        let choice = ChatChoice { parts, stop: Some(StopReason::ToolCalls), logprobs };
        let other = ChatChoice {
            parts: vec![ContentPart::text("5")],
            stop: Some(StopReason::Length),
            logprobs: None,
        };
        ChatResponse {
            id: "a".to_owned(),
            model: "m".to_owned(),
            created: Some(7),
            choices: vec![choice, other],
            usage: Some(ReportedUsage { input: 3, output: 4, ..ReportedUsage::default() }),
            service_tier: None,
        }
    }

    #[test]
    fn an_answer_spread_and_gathered_is_the_same() {
        let mut gather = ResponseAssembler::default();
        for event in response_to_events(&answer()) {
            gather.add(event).unwrap();
        }
        assert!(gather.is_complete());
        assert_eq!(gather.response(), answer());
    }

    #[test]
    fn parts_may_interleave_and_arguments_that_never_came_are_an_empty_object() {
        let call =
            |id: &str| PartStart::ToolCall { id: id.to_owned(), name: "f".to_owned(), signature: None };
        let piece = |part, text: &str| ChatEvent::Delta {
            choice: 0,
            part,
            delta: PartDelta::Arguments(text.to_owned()),
        };
        let mut gather = ResponseAssembler::default();
        for event in [
            ChatEvent::Open { choice: 0, part: 0, opening: call("a") },
            ChatEvent::Open { choice: 0, part: 1, opening: call("b") },
            piece(0, "{\"x\""),
            piece(0, ":1}"),
            ChatEvent::Close { choice: 0, part: 1 },
            ChatEvent::Close { choice: 0, part: 0 },
        ] {
            gather.add(event).unwrap();
        }
        let arguments = |part: &ContentPart| match part {
            ContentPart::ToolCall(call) => call.arguments.clone(),
            other => panic!("{other:?}"),
        };
        let gathered = gather.response();
        let all: Vec<_> = gathered.choices[0].parts.iter().map(arguments).collect();
        assert_eq!(all, ["{\"x\":1}", "{}"]);
    }

    #[test]
    fn pieces_that_fit_nothing_are_told() {
        let open = || ChatEvent::Open { choice: 0, part: 0, opening: PartStart::Text };
        let piece = |delta| ChatEvent::Delta { choice: 0, part: 0, delta };
        let mut gather = ResponseAssembler::default();
        assert_eq!(gather.add(piece(PartDelta::Text("x".to_owned()))), Err(EventOrderError::NotOpen));
        gather.add(open()).unwrap();
        assert_eq!(gather.add(open()), Err(EventOrderError::Reopened));
        assert_eq!(gather.add(piece(PartDelta::Arguments("{".to_owned()))), Err(EventOrderError::WrongKind));
        gather.add(ChatEvent::End).unwrap();
        assert_eq!(gather.add(ChatEvent::Ping), Err(EventOrderError::Ended));
    }
}
