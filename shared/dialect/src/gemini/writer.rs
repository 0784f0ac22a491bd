//! Writes canonical events as a client's stream of responses.
//!
//! A tool call is written once its arguments are complete, because this API has no argument deltas. Finish reasons are
//! deferred to the end, because they are this API's only signal of completion.

use std::collections::BTreeMap;

use json::tree::{Json, Object};
use serde_json::Value;

use super::response::{GeminiResponseDefaults, add_finish, content, response_object};
use super::{error_body, logprobs, media, parts};
use crate::canon::{ChatEvent, PartDelta, PartStart, ReportedUsage, StopReason};

/// The framing of a streaming response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ResponseFraming {
    /// Server-sent events, for `alt=sse`.
    #[default]
    Sse,
    /// A single JSON array, otherwise.
    Array,
}

/// Writes canonical events to one client stream.
#[derive(Debug)]
pub struct GeminiStreamWriter {
    framing: ResponseFraming,
    id: String,
    model: String,
    /// Whether the array was opened.
    started: bool,
    usage: Option<ReportedUsage>,
    choices: BTreeMap<u32, GeminiChoiceOutput>,
}

/// The output state of one choice.
#[derive(Debug, Default)]
struct GeminiChoiceOutput {
    open: BTreeMap<u32, GeminiOpenPart>,
    stop: Option<StopReason>,
    /// Tool call arguments that are not a JSON object.
    malformed: Option<String>,
}

/// The state of an open part.
#[derive(Debug)]
enum GeminiOpenPart {
    Text,
    Reasoning { said: bool, proof: String },
    PendingToolCall(PendingToolCall),
}

/// A tool call whose arguments are still incomplete.
#[derive(Debug)]
struct PendingToolCall {
    id: String,
    name: String,
    signature: Option<String>,
    arguments: String,
}

impl GeminiStreamWriter {
    /// Creates a writer for one stream.
    pub fn new(stamp: &GeminiResponseDefaults<'_>, framing: ResponseFraming) -> Self {
        Self {
            framing,
            id: stamp.id.to_owned(),
            model: stamp.model.to_owned(),
            started: false,
            usage: None,
            choices: BTreeMap::new(),
        }
    }

    /// Writes a canonical event as complete SSE events or array elements.
    pub fn write(&mut self, event: &ChatEvent, out: &mut Vec<u8>) {
        match event {
            ChatEvent::Start { id, model, created: _ } => self.start(id, model),
            ChatEvent::Open { choice, part, opening } => self.open(*choice, *part, opening, out),
            ChatEvent::Delta { choice, part, delta } => self.write_delta(*choice, *part, delta, out),
            ChatEvent::Close { choice, part } => self.close(*choice, *part, out),
            ChatEvent::Logprobs { choice, logprobs } => self.logprobs(*choice, logprobs, out),
            ChatEvent::Stop { choice, stop } => self.choice(*choice).stop = Some(stop.clone()),
            ChatEvent::Usage(usage) => self.usage = Some(*usage),
            ChatEvent::Ping => self.ping(out),
            ChatEvent::End => self.end(out),
        }
    }

    /// Ends the stream with an error.
    pub fn fail(&mut self, code: base::Code, message: &str, out: &mut Vec<u8>) {
        self.frame(&error_body(code, message, None, None), out);
        self.finish(out);
    }

    fn start(&mut self, id: &str, model: &str) {
        if !id.is_empty() {
            id.clone_into(&mut self.id);
        }
        if !model.is_empty() {
            model.clone_into(&mut self.model);
        }
    }

    fn choice(&mut self, choice: u32) -> &mut GeminiChoiceOutput {
        self.choices.entry(choice).or_default()
    }

    fn open(&mut self, choice: u32, part: u32, opening: &PartStart, out: &mut Vec<u8>) {
        let state = self.choice(choice);
        let open = match opening {
            PartStart::Text | PartStart::Refusal => GeminiOpenPart::Text,
            PartStart::Reasoning => GeminiOpenPart::Reasoning { said: false, proof: String::new() },
            PartStart::ToolCall { id, name, signature } => {
                let id = id.clone();
                let name = name.clone();
                let signature = signature.clone();
                GeminiOpenPart::PendingToolCall(PendingToolCall {
                    id,
                    name,
                    signature,
                    arguments: String::new(),
                })
            }
            PartStart::Media(media) => {
                return self.candidate(
                    content(choice, media::write_output(media).into_iter().map(Json::from).collect()),
                    out,
                );
            }
            // Only another provider could read encrypted reasoning.
            PartStart::EncryptedReasoning(_data) => return,
        };
        state.open.insert(part, open);
    }

    fn write_delta(&mut self, choice: u32, part: u32, delta: &PartDelta, out: &mut Vec<u8>) {
        let Some(open) = self.choice(choice).open.get_mut(&part) else { return };
        let part = match (open, delta) {
            (_any, PartDelta::Text(text)) if text.is_empty() => return,
            (GeminiOpenPart::Text, PartDelta::Text(text)) => parts::text(text),
            (GeminiOpenPart::Reasoning { said, .. }, PartDelta::Text(text)) => {
                *said = true;
                parts::reasoning(text)
            }
            (GeminiOpenPart::Reasoning { proof: thought_signature, .. }, PartDelta::Signature(more)) => {
                thought_signature.push_str(more);
                return;
            }
            (GeminiOpenPart::PendingToolCall(call), PartDelta::Arguments(more)) => {
                call.arguments.push_str(more);
                return;
            }
            (
                GeminiOpenPart::Text | GeminiOpenPart::Reasoning { .. } | GeminiOpenPart::PendingToolCall(_),
                _other_kind,
            ) => return,
        };
        self.candidate(content(choice, vec![part]), out);
    }

    fn close(&mut self, choice: u32, part: u32, out: &mut Vec<u8>) {
        let said = self.choice(choice);
        let open = said.open.remove(&part);
        let part = match &open {
            None | Some(GeminiOpenPart::Text) => return,
            Some(GeminiOpenPart::Reasoning { proof: thought_signature, .. })
                if thought_signature.is_empty() =>
            {
                return;
            }
            Some(GeminiOpenPart::Reasoning { said, proof: thought_signature }) => {
                let part = if *said { parts::reasoning("") } else { parts::text("") };
                parts::with_signature(part, Some(thought_signature))
            }
            Some(GeminiOpenPart::PendingToolCall(PendingToolCall { id, name, signature, arguments })) => {
                let Some(part) = parts::call(Some(id), name, arguments) else {
                    said.malformed = Some(arguments.clone());
                    return;
                };
                parts::with_signature(part, signature.as_deref())
            }
        };
        self.candidate(content(choice, vec![part]), out);
    }

    fn logprobs(&mut self, choice: u32, logprobs: &Value, out: &mut Vec<u8>) {
        if let Some(result) = logprobs::write(logprobs) {
            let mut fields = content(choice, Vec::new());
            fields.insert("logprobsResult", result.into());
            self.candidate(fields, out);
        }
    }

    fn ping(&mut self, out: &mut Vec<u8>) {
        match self.framing {
            // Not a comment: Gemini CLI reads nothing after a line that is neither blank nor `data:`.
            ResponseFraming::Sse => out.extend_from_slice(b"\n\n"),
            // Whitespace between elements is not part of any value.
            ResponseFraming::Array => out.push(b'\n'),
        }
    }

    /// Writes the last response, with every choice's finish reason and the usage.
    fn end(&mut self, out: &mut Vec<u8>) {
        let mut candidates = Vec::new();
        for (choice, state) in &self.choices {
            let mut fields = content(*choice, Vec::new());
            add_finish(&mut fields, state.stop.as_ref(), state.malformed.as_deref());
            candidates.push(Json::Object(fields));
        }
        let last = response_object(candidates, self.usage.as_ref(), &self.id, &self.model);
        self.frame(&last.to_bytes(), out);
        self.finish(out);
    }

    fn candidate(&mut self, fields: Object<'_>, out: &mut Vec<u8>) {
        let chunk = response_object(vec![Json::Object(fields)], None, &self.id, &self.model);
        self.frame(&chunk.to_bytes(), out);
    }

    pub(crate) fn frame(&mut self, payload: &[u8], out: &mut Vec<u8>) {
        let (before, after): (&[u8], &[u8]) = match (self.framing, self.started) {
            (ResponseFraming::Sse, _) => (b"data: ", b"\n\n"),
            (ResponseFraming::Array, false) => (b"[", b""),
            (ResponseFraming::Array, true) => (b",\r\n", b""),
        };
        self.started = true;
        out.extend_from_slice(before);
        out.extend_from_slice(payload);
        out.extend_from_slice(after);
    }

    pub(crate) fn finish(&self, out: &mut Vec<u8>) {
        match self.framing {
            ResponseFraming::Sse => {}
            ResponseFraming::Array => out.extend_from_slice(b"]"),
        }
    }
}
