//! A private JSON API as its operator describes it: templates of what it is sent, and JSON Pointers (RFC 6901) into what it answers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Operation;

/// What [`Mapping::call`] may name for an operation. But for conversations, it must name the first.
#[must_use]
pub const fn placeholders(operation: Operation) -> &'static [&'static str] {
    match operation {
        Operation::Embeddings => &["input", "model", "dimensions"],
        Operation::Transcriptions => &["audio", "model", "language", "prompt", "temperature"],
        Operation::Speech => &["input", "model", "voice", "speed", "response_format", "instructions"],
        _chat => &CALL_PLACEHOLDERS,
    }
}

const CALL_PLACEHOLDERS: [&str; 16] = [
    "model",
    "messages",
    "prompt",
    "system",
    "stream",
    "max_tokens",
    "stop",
    "temperature",
    "top_p",
    "top_k",
    "min_p",
    "seed",
    "frequency_penalty",
    "presence_penalty",
    "repetition_penalty",
    "user",
];

/// What [`Mapping::message`] and [`Mapping::turn`] may name.
pub const TURN_PLACEHOLDERS: [&str; 2] = ["role", "text"];

/// An API of one operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mapping {
    /// The request's body: JSON whose strings are templates.
    pub call: String,
    /// One item of `{{messages}}`: JSON whose strings are templates.
    pub message: String,
    /// Template of one turn of `{{prompt}}`.
    pub turn: String,
    /// What it calls `system`, `user` and `assistant`, where not so.
    pub roles: BTreeMap<String, String>,
    /// Where a whole answer says what.
    pub answer: ResponsePointers,
    /// `None`: it gives whole answers only.
    pub stream: Option<StreamMapping>,
    /// What its finish reasons mean.
    pub finish: BTreeMap<String, MappedFinish>,
    /// `None`: its errors look like OpenAI's.
    pub error: Option<ErrorMapping>,
    /// How its values are written.
    pub encoding: PayloadEncoding,
}

impl Mapping {
    /// Whether it answers a call with a stream, which was or was not `wanted`.
    #[must_use]
    pub fn streams(&self, requested: bool) -> bool {
        self.stream.as_ref().is_some_and(|stream| requested || stream.always)
    }
}

/// How values are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PayloadEncoding {
    /// As JSON.
    #[default]
    Json,
    /// As MessagePack.
    Msgpack,
}

/// Where an answer, or an event of a stream, says what.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResponsePointers {
    /// The text: a string, or a list of them.
    pub text: String,
    /// Thoughts, in the same form.
    #[serde(rename = "thought")]
    pub reasoning: Option<String>,
    /// Why it ended.
    pub finish: Option<String>,
    /// Tokens of the whole prompt.
    pub input_tokens: Option<String>,
    /// Of these, those read from a cache.
    pub cached_tokens: Option<String>,
    /// Tokens of the whole answer so far.
    pub output_tokens: Option<String>,
}

/// An API's streams.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamMapping {
    /// How events are strung together.
    pub framing: MappedFraming,
    /// Where an event says what.
    pub event: ResponsePointers,
    /// Where `true` says that an event's text is no part of the answer.
    pub skip: Option<String>,
    /// Whether each event repeats the text before it.
    pub cumulative: bool,
    /// The payload that says that the answer is whole.
    pub end_mark: Option<String>,
    /// Whether a body that ends in good order says so.
    pub ends_with_body: bool,
    /// Whether the API gives no whole answers.
    pub always: bool,
}

/// How events are strung together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MappedFraming {
    /// Server-sent events.
    Sse,
    /// One a line.
    Ndjson,
    /// Objects of one array.
    JsonArray,
    /// One in each message of a transport that has messages.
    Messages,
}

/// Why an answer ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MappedFinish {
    /// The model was done.
    Stop,
    /// It came to its cap.
    Length,
    /// It was held back.
    ContentFilter,
    /// It has not ended.
    Unfinished,
}

/// An API's errors, whichever HTTP status they come with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorMapping {
    /// Where their words are.
    pub message: String,
    /// Where their code is; `None`: words alone make an error.
    pub code: Option<String>,
    /// The HTTP status that each code stands for; 200 is no error.
    pub status: BTreeMap<String, u16>,
}
