//! Reads the system instruction and the contents as canonical turns.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};

use json::tree::{Json, Object};
use serde_json::Value;

use crate::canon::{
    ChatCall, ChatRole, ChatTurn, ContentPart, ConversionError, LossReport, ObjectReader, ToolCall,
    ToolResult,
};
use crate::gemini::{chunk, media, names};
use crate::history::flatten;

/// Part types of Google's server tools.
const SERVER_TOOL_PARTS: [&str; 4] = ["executableCode", "codeExecutionResult", "toolCall", "toolResponse"];

/// The tool calls of a conversation so far. Calls without an id get a generated one. Results are matched by id, or else
/// by name in call order.
#[derive(Debug, Default)]
struct ToolCallIndex<'a> {
    entries: Vec<KnownCall<'a>>,
    /// Index of the latest call with each id.
    by_id: BTreeMap<Cow<'a, str>, usize>,
    /// Indices of the calls with each name, oldest first. It is filled only when a result has no known id.
    by_name: BTreeMap<Cow<'a, str>, VecDeque<usize>>,
    /// Number of entries that are in `by_name` or can no longer be matched by name.
    named_count: usize,
}

/// An earlier tool call.
#[derive(Debug)]
struct KnownCall<'a> {
    id: Cow<'a, str>,
    name: Cow<'a, str>,
    has_result: bool,
}

/// The texts of a system instruction.
pub(super) fn instructions(
    mut content: ObjectReader<'_>,
    losses: &mut LossReport,
) -> Result<Vec<ContentPart>, ConversionError> {
    drop(content.take("role"));
    let mut texts = Vec::new();
    for mut part in names::objects(&mut content, "parts")? {
        let text = part.require_string("text")?;
        part.finish(losses);
        texts.push(ContentPart::text(text));
    }
    content.finish(losses);
    Ok(texts)
}

/// Reads all contents, in order.
pub(super) fn turns<'a>(
    contents: impl ExactSizeIterator<Item = ObjectReader<'a>>,
    call: &mut ChatCall,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    if contents.len() == 0 {
        return Err(ConversionError::new("contents", "is empty; send at least one content"));
    }
    let mut calls = ToolCallIndex::default();
    call.turns.reserve(contents.len());
    for (number, content) in contents.enumerate() {
        let continues = call.turns.last().is_some_and(|turn| turn.role == ChatRole::Assistant);
        let turn = turn(number, continues, content, &mut calls, losses)?;
        match call.turns.last_mut() {
            _any if turn.parts.is_empty() => {}
            // Some clients keep each chunk of a streamed turn as a content of its own.
            Some(last) if continues && turn.role == ChatRole::Assistant => last.parts.extend(turn.parts),
            Some(_) | None => call.turns.push(turn),
        }
    }
    if call.turns.is_empty() {
        return Err(ConversionError::new("contents", "is empty; send at least one part with text or data"));
    }
    Ok(())
}

/// Reads one content. `follows_model` is whether the model wrote the one before it.
fn turn<'a>(
    number: usize,
    follows_model: bool,
    mut content: ObjectReader<'a>,
    calls: &mut ToolCallIndex<'a>,
    losses: &mut LossReport,
) -> Result<ChatTurn, ConversionError> {
    let role = match content.text("role")?.as_deref() {
        None | Some("" | "user" | "function" | "tool") => ChatRole::User,
        Some("model") => ChatRole::Assistant,
        Some(_other) => return Err(ConversionError::new(content.path("role"), "must be user or model")),
    };
    if role == ChatRole::Assistant && !follows_model {
        // A later result does not answer a call that was left without one.
        calls.by_name.clear();
        calls.named_count = calls.entries.len();
    }
    let given = names::objects(&mut content, "parts")?;
    let mut parts = Vec::with_capacity(given.len());
    for (index, mut part) in given.enumerate() {
        if let Some(name) = SERVER_TOOL_PARTS.into_iter().find(|name| part.has(name)) {
            if let Some(Value::Object(block)) = part.take(name) {
                parts.extend(flatten::to_text(name, &block, &format!("contents[].parts[].{name}"), losses));
            }
            continue;
        }
        match role {
            ChatRole::Assistant => {
                model((number, index), &mut part, calls, &mut parts, losses)?;
            }
            ChatRole::User | ChatRole::System => user(&mut part, calls, &mut parts, losses)?,
        }
        part.finish(losses);
    }
    content.finish(losses);
    Ok(ChatTurn { role, name: None, parts })
}

fn model<'a>(
    (number, index): (usize, usize),
    part: &mut ObjectReader<'a>,
    calls: &mut ToolCallIndex<'a>,
    parts: &mut Vec<ContentPart>,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    let thought = part.flag("thought")?.unwrap_or(false);
    let signature = part.string("thoughtSignature")?.filter(|signature| !signature.is_empty());
    if let Some(call) = names::object(part, "functionCall")? {
        parts.push(ContentPart::ToolCall(calls.call((number, index), call, signature, losses)?));
        return Ok(());
    }
    let text = part.string("text")?.filter(|text| !text.is_empty());
    match (text, thought) {
        (Some(text), true) => {
            parts.push(ContentPart::Reasoning { text, signature });
            return Ok(());
        }
        (Some(text), false) => parts.push(ContentPart::text(text)),
        (None, _) => data(part, parts, losses)?,
    }
    let signature_part = |thought_signature| ContentPart::Reasoning {
        text: String::new(),
        signature: Some(thought_signature),
    };
    parts.extend(signature.map(signature_part));
    Ok(())
}

fn user<'a>(
    part: &mut ObjectReader<'a>,
    calls: &mut ToolCallIndex<'a>,
    parts: &mut Vec<ContentPart>,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    if let Some(response) = names::object(part, "functionResponse")? {
        parts.push(ContentPart::ToolResult(calls.result(response, losses)?));
    } else if let Some(text) = part.string("text")? {
        parts.extend((!text.is_empty()).then(|| ContentPart::text(text)));
    } else {
        data(part, parts, losses)?;
    }
    Ok(())
}

fn data(
    part: &mut ObjectReader<'_>,
    parts: &mut Vec<ContentPart>,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    if let Some(mut data) = names::object(part, "inlineData")? {
        parts.push(ContentPart::Media(media::inline(&mut data)?));
        data.finish(losses);
    } else if let Some(mut data) = names::object(part, "fileData")? {
        parts.push(ContentPart::Media(media::file(&mut data)?));
        data.finish(losses);
    }
    Ok(())
}

impl<'a> ToolCallIndex<'a> {
    fn call(
        &mut self,
        (number, index): (usize, usize),
        mut call: ObjectReader<'a>,
        signature: Option<String>,
        losses: &mut LossReport,
    ) -> Result<ToolCall, ConversionError> {
        let given = call.text("id")?.filter(|id| !id.is_empty());
        let id = given.unwrap_or_else(|| format!("call_{number}_{index}").into());
        let name = call.require_text("name")?;
        let arguments = chunk::arguments(&mut call)?;
        call.finish(losses);
        self.by_id.insert(id.clone(), self.entries.len());
        self.entries.push(KnownCall { id: id.clone(), name: name.clone(), has_result: false });
        Ok(ToolCall { id: id.into_owned(), name: name.into_owned(), arguments, signature, cache: false })
    }

    fn result(
        &mut self,
        mut response: ObjectReader<'_>,
        losses: &mut LossReport,
    ) -> Result<ToolResult, ConversionError> {
        let id = response.text("id")?;
        let name = response.require_string("name")?;
        let id = self.match_result(id.as_deref(), &name).unwrap_or_else(|| "unmatched".to_owned());
        let (text, failed) = match response.object("response")? {
            Some(object) => read_tool_output(object.into_object()),
            None => (String::new(), None),
        };
        let given = names::objects(&mut response, "parts")?;
        let mut parts = Vec::with_capacity(given.len() + 1);
        for mut part in given {
            data(&mut part, &mut parts, losses)?;
            part.finish(losses);
        }
        if parts.is_empty() || !text.is_empty() {
            parts.insert(0, ContentPart::text(text));
        }
        response.finish(losses);
        Ok(ToolResult { id, name, parts, failed, cache: false })
    }

    /// Returns the id of the call that a result belongs to: the latest with that id, or else the first unmatched call
    /// with that name.
    fn match_result(&mut self, id: Option<&str>, name: &str) -> Option<String> {
        let place = match id.and_then(|id| self.by_id.get(id)) {
            Some(place) => *place,
            None => self.first_unmatched(name)?,
        };
        let call = self.entries.get_mut(place)?;
        call.has_result = true;
        Some(call.id.as_ref().to_owned())
    }

    fn first_unmatched(&mut self, name: &str) -> Option<usize> {
        for (place, call) in self.entries.iter().enumerate().skip(self.named_count) {
            self.by_name.entry(call.name.clone()).or_default().push_back(place);
        }
        self.named_count = self.entries.len();
        let places = self.by_name.get_mut(name)?;
        let done = |place: usize| self.entries.get(place).is_none_or(|call| call.has_result);
        while let Some(place) = places.pop_front() {
            if !done(place) {
                return Some(place);
            }
        }
        None
    }
}

/// Returns a tool's output and whether it failed. Google documents two special keys, `output` and `error`; any other
/// object is the output as a whole.
fn read_tool_output(mut fields: Object<'_>) -> (String, Option<bool>) {
    match fields.0.as_mut_slice() {
        [(key, value)] if key == "error" => (value_to_text(std::mem::take(value)), Some(true)),
        [(key, value)] if key == "output" => (value_to_text(std::mem::take(value)), None),
        _whole => (Json::from(fields).to_text(), None),
    }
}

fn value_to_text(value: Json<'_>) -> String {
    match value {
        Json::String(text) => text.into_owned(),
        other => other.to_text(),
    }
}
