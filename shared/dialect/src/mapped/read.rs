//! Answers, events and errors by a mapping's pointers. A finish reason that the mapping does not list fails the answer: it may
//! mean that the answer broke off.

use std::sync::Arc;

use serde_json::Value;
use wire::catalog::mapping::{Finish, Mapping, Pointers};

use super::write::as_text;
use crate::adapter::{error_member, failure, json};
use crate::canon::{Opening, Sequence, Stop, Usage};
use crate::framing::eventstream::Message;
use crate::openai::{StreamFault, UpstreamError};

/// Reads one stream.
#[derive(Debug)]
pub(crate) struct Reader {
    mapping: Arc<Mapping>,
    /// Thoughts and text of the last event, where events repeat them; no longer than an event.
    before: [String; 2],
    counts: Counts,
    /// Whether any event had a text, be it empty.
    has_text: bool,
}

/// The latest of each; one event may tell the input, and another the output.
#[derive(Debug, Default)]
struct Counts {
    input: Option<u64>,
    cached: Option<u64>,
    output: Option<u64>,
}

impl Reader {
    pub(crate) fn new(mapping: &Arc<Mapping>) -> Self {
        Self {
            mapping: Arc::clone(mapping),
            before: Default::default(),
            counts: Counts::default(),
            has_text: false,
        }
    }

    pub(crate) fn read(&mut self, message: &Message<'_>, said: &mut Sequence) -> Result<(), StreamFault> {
        let stream = self.mapping.stream.as_ref().ok_or(StreamFault::Malformed)?;
        if !message.failed && stream.end_mark.as_ref().is_some_and(|mark| mark.as_bytes() == message.payload)
        {
            end(self.has_text, said);
            return if said.is_ended() { Ok(()) } else { Err(StreamFault::Malformed) };
        }
        let event = json::parse(message.payload)?;
        if let Some(error) =
            error(&self.mapping, &event).or_else(|| message.failed.then(UpstreamError::default))
        {
            return Err(StreamFault::Error(error));
        }
        if word(&event, stream.skip.as_ref()).is_none_or(|skip| skip != "true") {
            for ((kind, text), before) in texts(&stream.event, &event)?.into_iter().zip(&mut self.before) {
                if stream.cumulative && !text.is_empty() {
                    // What was handed on cannot be taken back.
                    said.say(kind, text.strip_prefix(before.as_str()).ok_or(StreamFault::Malformed)?)?;
                    *before = text;
                } else {
                    said.say(kind, &text)?;
                }
            }
        }
        said.used(self.counts.read(&stream.event, &event));
        self.has_text |= has_text(&stream.event, &event);
        finish(&self.mapping, word(&event, stream.event.finish.as_ref()), self.has_text, said)
    }

    /// The stream's body ended in good order.
    pub(crate) fn body_ended(&self, said: &mut Sequence) {
        if self.mapping.stream.as_ref().is_some_and(|stream| stream.ends_with_body) {
            end(self.has_text, said);
        }
    }
}

impl Counts {
    fn read(&mut self, at: &Pointers, body: &Value) -> Option<Usage> {
        let count = |pointer: &Option<String>| json::count(body, pointer.as_ref()?);
        self.input = count(&at.input_tokens).or(self.input);
        self.cached = count(&at.cached_tokens).or(self.cached);
        self.output = count(&at.output_tokens).or(self.output);
        // Without a pointer the input is 0, for which the edge charges its estimate.
        let input = if at.input_tokens.is_some() { self.input? } else { 0 };
        Some(Usage { input, cached: self.cached, output: self.output?, ..Usage::default() })
    }
}

pub(crate) fn read_answer(mapping: &Mapping, body: &Value, said: &mut Sequence) -> Result<(), StreamFault> {
    if let Some(error) = error(mapping, body) {
        return Err(StreamFault::Error(error));
    }
    let at = &mapping.answer;
    texts(at, body)?.into_iter().try_for_each(|(kind, text)| said.say(kind, &text))?;
    said.used(Counts::default().read(at, body));
    let has_text = has_text(at, body);
    if at.finish.is_none() {
        end(has_text, said);
    }
    finish(mapping, word(body, at.finish.as_ref()), has_text, said)
}

/// The error that a body or an event tells of.
pub(crate) fn error(mapping: &Mapping, body: &Value) -> Option<UpstreamError> {
    let Some(at) = &mapping.error else { return error_member(body) };
    let message = word(body, Some(&at.message))
        .filter(|_word| body.pointer(&at.message).is_some_and(json::says_something));
    let code = word(body, at.code.as_ref());
    let status = code.as_ref().and_then(|code| at.status.get(code)).copied();
    let failed = status != Some(200) && (code.is_some() || message.is_some());
    failed.then(|| UpstreamError {
        message: message.unwrap_or_default(),
        kind: String::new(),
        code: code.unwrap_or_default(),
        status,
    })
}

/// The answer is whole, though it may not have said why; one without any text is none.
fn end(has_text: bool, said: &mut Sequence) {
    if has_text {
        said.stop(Stop::Other("unreported".to_owned()));
    }
    said.end();
}

fn has_text(at: &Pointers, body: &Value) -> bool {
    body.pointer(&at.text).is_some_and(|text| !text.is_null())
}

fn finish(
    mapping: &Mapping,
    reason: Option<String>,
    has_text: bool,
    said: &mut Sequence,
) -> Result<(), StreamFault> {
    let Some(reason) = reason else { return Ok(()) };
    match mapping.finish.get(&reason) {
        Some(Finish::Stop) if !has_text => return Err(StreamFault::Malformed),
        Some(Finish::Stop) => said.stop(Stop::End),
        Some(Finish::Length) => said.stop(Stop::Length),
        Some(Finish::ContentFilter) => said.stop(Stop::Filter),
        Some(Finish::Unfinished) => {}
        None => {
            return Err(failure(
                format!("the finish reason {reason:?} is not in the mapping's `finish`"),
                None,
            ));
        }
    }
    Ok(())
}

fn texts(at: &Pointers, body: &Value) -> Result<[(Opening, String); 2], StreamFault> {
    let text = |pointer: Option<&String>| match pointer.and_then(|pointer| body.pointer(pointer)) {
        None | Some(Value::Null) => Ok(String::new()),
        Some(Value::String(text)) => Ok(text.clone()),
        Some(Value::Array(pieces)) => {
            pieces.iter().map(|piece| piece.as_str().ok_or(StreamFault::Malformed)).collect()
        }
        Some(Value::Bool(_) | Value::Number(_) | Value::Object(_)) => Err(StreamFault::Malformed),
    };
    Ok([(Opening::Thought, text(at.thought.as_ref())?), (Opening::Text, text(Some(&at.text))?)])
}

/// What stands there, as text; `None` for nothing, null and the empty string.
fn word(body: &Value, pointer: Option<&String>) -> Option<String> {
    Some(as_text(body.pointer(pointer?)?.clone())).filter(|word| !word.is_empty())
}
