//! An operator's description of a custom JSON API: request templates, and JSON Pointers (RFC 6901) into responses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Operation;

/// The placeholders that [`Mapping::call`] may use for an operation. Except for chat, the first is required.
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

/// The placeholders that [`Mapping::message`] and [`Mapping::turn`] may use.
pub const TURN_PLACEHOLDERS: [&str; 2] = ["role", "text"];

/// The description of a custom API for one operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mapping {
    /// The request's body: JSON whose strings are templates.
    pub call: String,
    /// One item of `{{messages}}`: JSON whose strings are templates.
    pub message: String,
    /// Template of one turn of `{{prompt}}`.
    pub turn: String,
    /// The API's names for `system`, `user` and `assistant`, where they differ.
    pub roles: BTreeMap<String, String>,
    /// Pointers into a non-streaming response.
    pub answer: ResponsePointers,
    /// `None` if the API does not stream.
    pub stream: Option<StreamMapping>,
    /// The meaning of each of the API's finish reasons.
    pub finish: BTreeMap<String, MappedFinish>,
    /// `None` if errors have OpenAI's format.
    pub error: Option<ErrorMapping>,
    pub encoding: PayloadEncoding,
}

impl Mapping {
    /// Whether the API responds with a stream, given whether one was `requested`.
    pub fn streams(&self, requested: bool) -> bool {
        self.stream.as_ref().is_some_and(|stream| requested || stream.always)
    }
}

/// The serialization format of a mapped API's bodies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PayloadEncoding {
    #[default]
    Json,
    Msgpack,
}

/// JSON Pointers to the values in a response or a stream event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResponsePointers {
    /// The text: a string, or a list of them.
    pub text: String,
    /// Reasoning text, in the same form.
    #[serde(rename = "thought")]
    pub reasoning: Option<String>,
    /// The finish reason.
    pub finish: Option<String>,
    /// Tokens of the whole prompt.
    pub input_tokens: Option<String>,
    /// The input tokens that were read from a cache.
    pub cached_tokens: Option<String>,
    /// Cumulative output tokens.
    pub output_tokens: Option<String>,
}

/// The stream format of a mapped API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamMapping {
    pub framing: MappedFraming,
    /// Pointers into each event.
    pub event: ResponsePointers,
    /// Pointer to a flag. If it is `true`, the event's text is not part of the response.
    pub skip: Option<String>,
    /// Whether each event repeats the text before it.
    pub cumulative: bool,
    /// The payload that marks the stream as complete.
    pub end_mark: Option<String>,
    /// Whether a clean end of the body marks the stream as complete.
    pub ends_with_body: bool,
    /// Whether the API always streams.
    pub always: bool,
}

/// The way a stream's events are delimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MappedFraming {
    /// Server-sent events.
    Sse,
    /// One event per line.
    Ndjson,
    /// The elements of one JSON array.
    JsonArray,
    /// One event per message of a message-based transport.
    Messages,
}

/// The meaning of a mapped API's finish reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MappedFinish {
    /// The model finished.
    Stop,
    /// The output cap was reached.
    Length,
    /// A content filter stopped the output.
    ContentFilter,
    /// The response has not ended yet.
    Unfinished,
}

/// The error format of a mapped API, for any HTTP status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorMapping {
    /// Pointer to the error message.
    pub message: String,
    /// Pointer to the error code. With `None`, any message is an error.
    pub code: Option<String>,
    /// The HTTP status that each code stands for; 200 is no error.
    pub status: BTreeMap<String, u16>,
}
