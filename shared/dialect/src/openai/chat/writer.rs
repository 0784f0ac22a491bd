//! Writes canonical events as a client's stream of chunks.

use std::collections::BTreeMap;

use json::tree::{Json, Object, object};
use serde_json::{Map, Value, json};

use super::response::{OpenaiResponseDefaults, add_finish, usage_object};
use super::{images, reasoning};
use crate::canon::{ChatEvent, PartDelta, PartStart, ReportedUsage, StopReason};
use crate::openai::error_event;

/// Writes canonical events to one client stream.
#[derive(Debug)]
pub struct OpenaiStreamWriter {
    id: String,
    created: u64,
    model: String,
    /// Whether the client asked for usage.
    include_usage: bool,
    usage: Option<ReportedUsage>,
    choices: BTreeMap<u32, OpenaiChoiceOutput>,
}

/// The output state of one choice.
#[derive(Debug, Default)]
struct OpenaiChoiceOutput {
    started: bool,
    reasoning_parts: usize,
    calls: u32,
    open: BTreeMap<u32, OpenaiOpenPart>,
}

/// The state of an open part.
#[derive(Clone, Copy, Debug)]
enum OpenaiOpenPart {
    Text,
    Refusal,
    Reasoning { index: usize },
    Call { index: u32, empty: bool },
}

impl OpenaiStreamWriter {
    /// Creates a writer for one stream.
    pub fn new(stamp: &OpenaiResponseDefaults<'_>, include_usage: bool) -> Self {
        Self {
            id: stamp.id.to_owned(),
            created: stamp.created,
            model: stamp.model.to_owned(),
            include_usage,
            usage: None,
            choices: BTreeMap::new(),
        }
    }

    /// Writes a canonical event as complete SSE events.
    pub fn write(&mut self, event: &ChatEvent, out: &mut Vec<u8>) {
        match event {
            ChatEvent::Start { id, model, created } => self.start(id, model, *created),
            ChatEvent::Open { choice, part, opening } => self.open(*choice, *part, opening, out),
            ChatEvent::Delta { choice, part, delta } => self.write_part_delta(*choice, *part, delta, out),
            ChatEvent::Close { choice, part } => self.close(*choice, *part, out),
            ChatEvent::Logprobs { choice, logprobs } => self.logprobs(*choice, logprobs, out),
            ChatEvent::Stop { choice, stop } => self.stop(*choice, stop, out),
            ChatEvent::Usage(usage) => self.usage = Some(*usage),
            ChatEvent::Ping => out.extend_from_slice(b": ping\n\n"),
            ChatEvent::End => self.end(out),
        }
    }

    /// Ends the stream with an error. No end marker follows, because that would mark the response as complete.
    pub fn fail(&mut self, code: base::Code, message: &str, out: &mut Vec<u8>) {
        out.extend_from_slice(&error_event(code, message));
    }

    fn start(&mut self, id: &str, model: &str, created: Option<u64>) {
        if !id.is_empty() {
            id.clone_into(&mut self.id);
        }
        if !model.is_empty() {
            model.clone_into(&mut self.model);
        }
        self.created = created.unwrap_or(self.created);
    }

    fn open(&mut self, choice: u32, part: u32, opening: &PartStart, out: &mut Vec<u8>) {
        let state = self.choices.entry(choice).or_default();
        let mut delta = Object::new();
        let open = match opening {
            PartStart::Text => OpenaiOpenPart::Text,
            PartStart::Refusal => OpenaiOpenPart::Refusal,
            PartStart::Media(media) => {
                images::add(&mut delta, media);
                OpenaiOpenPart::Text
            }
            PartStart::Reasoning => OpenaiOpenPart::Reasoning { index: state.next_reasoning_index() },
            PartStart::EncryptedReasoning(data) => {
                let index = state.next_reasoning_index();
                reasoning::add_encrypted(&mut delta, index, data);
                OpenaiOpenPart::Reasoning { index }
            }
            PartStart::ToolCall { id, name, signature } => {
                let index = state.calls;
                state.calls = state.calls.saturating_add(1);
                let function = object! {"name": name, "arguments": ""};
                let mut call = object! {"index": index, "id": id, "type": "function", "function": function};
                reasoning::add_signature(&mut call, signature.as_deref());
                delta.insert("tool_calls", Json::Array(vec![call]));
                OpenaiOpenPart::Call { index, empty: true }
            }
        };
        state.open.insert(part, open);
        if !delta.is_empty() {
            self.delta(choice, delta, out);
        }
    }

    fn write_part_delta(&mut self, choice: u32, part: u32, piece: &PartDelta, out: &mut Vec<u8>) {
        let Some(open) = self.choices.entry(choice).or_default().open.get_mut(&part) else { return };
        let mut delta = Object::new();
        match (open, piece) {
            (OpenaiOpenPart::Text, PartDelta::Text(text)) => {
                delta.insert("content", text.as_str().into());
            }
            (OpenaiOpenPart::Refusal, PartDelta::Text(text)) => {
                delta.insert("refusal", text.as_str().into());
            }
            (OpenaiOpenPart::Reasoning { index }, PartDelta::Text(text)) => {
                reasoning::add_reasoning(&mut delta, *index, text, None);
            }
            (OpenaiOpenPart::Reasoning { index }, PartDelta::Signature(signature)) => {
                reasoning::add_reasoning(&mut delta, *index, "", Some(signature));
            }
            (OpenaiOpenPart::Call { index, empty }, PartDelta::Arguments(text)) => {
                *empty &= text.is_empty();
                delta.insert("tool_calls", arguments_delta(*index, text));
            }
            (
                OpenaiOpenPart::Text
                | OpenaiOpenPart::Refusal
                | OpenaiOpenPart::Reasoning { .. }
                | OpenaiOpenPart::Call { .. },
                _other_kind,
            ) => return,
        }
        self.delta(choice, delta, out);
    }

    fn close(&mut self, choice: u32, part: u32, out: &mut Vec<u8>) {
        let open = self.choices.entry(choice).or_default().open.remove(&part);
        if let Some(OpenaiOpenPart::Call { index, empty: true }) = open {
            let mut delta = Object::new();
            delta.insert("tool_calls", arguments_delta(index, "{}"));
            self.delta(choice, delta, out);
        }
    }

    fn logprobs(&mut self, choice: u32, logprobs: &Value, out: &mut Vec<u8>) {
        self.begin(choice, out);
        self.chunk(
            Json::Array(vec![object!{"index": choice, "delta": object!{}, "logprobs": logprobs, "finish_reason": Json::Null}]),
            out,
        );
    }

    fn stop(&mut self, choice: u32, stop: &StopReason, out: &mut Vec<u8>) {
        self.begin(choice, out);
        let mut object = Map::new();
        object.insert("index".to_owned(), choice.into());
        object.insert("delta".to_owned(), json!({}));
        add_finish(&mut object, Some(stop));
        self.chunk(vec![object].into(), out);
    }

    fn end(&mut self, out: &mut Vec<u8>) {
        if self.include_usage
            && let Some(usage) = &self.usage
        {
            let mut chunk = self.envelope();
            let tier = usage.service_tier.map(crate::priced_fields::openai_tier_name);
            chunk.extend(tier.map(|tier| ("service_tier", tier)));
            chunk.insert("choices", Json::Array(vec![]));
            chunk.insert("usage", usage_object(usage).into());
            event(chunk, out);
        }
        out.extend_from_slice(b"data: [DONE]\n\n");
    }

    /// Writes the role chunk once per choice.
    fn begin(&mut self, choice: u32, out: &mut Vec<u8>) {
        let state = self.choices.entry(choice).or_default();
        if !std::mem::replace(&mut state.started, true) {
            let delta = object! {"role": "assistant", "content": ""};
            self.chunk(
                Json::Array(vec![object! {"index": choice, "delta": delta, "finish_reason": Json::Null}]),
                out,
            );
        }
    }

    fn delta(&mut self, choice: u32, delta: Object<'_>, out: &mut Vec<u8>) {
        self.begin(choice, out);
        self.chunk(
            Json::Array(vec![object! {"index": choice, "delta": delta, "finish_reason": Json::Null}]),
            out,
        );
    }

    fn chunk(&self, choices: Json<'_>, out: &mut Vec<u8>) {
        let mut chunk = self.envelope();
        chunk.insert("choices", choices);
        if self.include_usage {
            chunk.insert("usage", Json::Null);
        }
        event(chunk, out);
    }

    fn envelope(&self) -> Object<'_> {
        // Room for the members that follow.
        let mut chunk = Object(Vec::with_capacity(7));
        chunk.extend([
            ("id", Json::from(&self.id)),
            ("object", "chat.completion.chunk".into()),
            ("created", self.created.into()),
            ("model", (&self.model).into()),
        ]);
        chunk
    }
}

impl OpenaiChoiceOutput {
    const fn next_reasoning_index(&mut self) -> usize {
        let index = self.reasoning_parts;
        self.reasoning_parts = self.reasoning_parts.saturating_add(1);
        index
    }
}

fn arguments_delta(index: u32, text: &str) -> Json<'_> {
    Json::Array(vec![object! {"index": index, "function": object!{"arguments": text}}])
}

fn event(chunk: Object<'_>, out: &mut Vec<u8>) {
    out.extend_from_slice(b"data: ");
    Json::from(chunk).write(out);
    out.extend_from_slice(b"\n\n");
}
