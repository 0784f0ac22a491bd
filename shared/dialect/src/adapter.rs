//! APIs that only targets speak. A call is written in them from the canonical call; what they answer is made a chat completion
//! by the node that receives it, so that nothing else in the mesh needs to know them (decision 0017).

mod embeddings;
pub(crate) mod json;
mod sound;
mod transcoder;

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};
use wire::catalog::{Dialect, Mapping, Operation};

use crate::canon::{Answer, Call, Event, Fidelity, Gather, Losses, Part, Sequence, Tool, ToolChoice, Unfit};
use crate::openai::chat::{Stamp, write_answer};
use crate::openai::responses::target as responses;
use crate::openai::{BadReply, StreamFault, UpstreamError};
use crate::{Target, bedrock, cohere, mapped, ollama, openai};
pub use transcoder::Transcoder;

pub(crate) const NOT_TAKEN: Fidelity =
    Fidelity::Refused("is not taken by this model's API; leave it out or ask a model that takes it");
pub(crate) const NO_PARAMETER: Fidelity = Fidelity::Dropped("this API has no such parameter");

/// Such an API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Adapter {
    /// OpenAI's Responses API, without stored state.
    Responses,
    /// Amazon Bedrock's Converse API.
    Bedrock,
    /// Cohere's.
    Cohere,
    /// Ollama's own.
    Ollama,
    /// One that an operator described.
    Mapped(Arc<Mapping>),
}

impl Adapter {
    /// Of a model's dialect and mapping; `None` where the dialect is a [`Target`], or has tensors.
    #[must_use]
    pub fn of(dialect: Dialect, mapping: Option<&Arc<Mapping>>) -> Option<Self> {
        match dialect {
            Dialect::Openai
            | Dialect::Anthropic
            | Dialect::Gemini
            | Dialect::Kserve
            | Dialect::KserveGrpc
            | Dialect::Triton
            | Dialect::TritonGrpc => None,
            Dialect::Cohere => Some(Self::Cohere),
            Dialect::Ollama => Some(Self::Ollama),
            Dialect::Responses => Some(Self::Responses),
            Dialect::Bedrock => Some(Self::Bedrock),
            Dialect::Mapped => mapping.cloned().map(Self::Mapped),
        }
    }

    /// Writes a conversation as a request's body.
    ///
    /// # Errors
    /// [`Unfit`] names what the API cannot express.
    pub fn write_call(&self, call: &Call, losses: &mut Losses) -> Result<Vec<u8>, Unfit> {
        let body = match self {
            Self::Responses => responses::write_call(call, losses)?,
            Self::Bedrock => bedrock::write_call(call, losses)?,
            Self::Cohere => cohere::write_call(call, losses)?,
            Self::Ollama => ollama::write_call(call, losses)?,
            Self::Mapped(mapping) => mapped::write_call(mapping, call, losses)?,
        };
        Ok(body.to_string().into_bytes())
    }

    /// A whole answer as a chat completion.
    ///
    /// # Errors
    /// [`BadReply`] when it is no answer, or does not say that it is whole.
    pub fn completion(&self, body: &[u8], stamp: &Stamp<'_>) -> Result<Bytes, BadReply> {
        Ok(write_answer(&self.read_answer(body, stamp)?, stamp).into())
    }

    /// A whole answer of any operation as OpenAI's API gives it.
    ///
    /// # Errors
    /// [`BadReply`] when it is no answer.
    pub fn answer(&self, operation: Operation, body: &Bytes, stamp: &Stamp<'_>) -> Result<Bytes, BadReply> {
        match operation {
            Operation::Chat => self.completion(body, stamp),
            Operation::Embeddings => self.vectors(body, stamp),
            Operation::Transcriptions => Ok(sound::transcript(&self.read_answer(body, stamp)?)),
            Operation::Speech => sound::recording(&self.read_answer(body, stamp)?),
            _alike => Ok(body.clone()),
        }
    }

    /// What its operator described, if it is such an API.
    #[must_use]
    pub fn mapping(&self) -> Option<&Mapping> {
        if let Self::Mapped(mapping) = self { Some(mapping) } else { None }
    }

    /// The usage in a body that is no answer, such as a response whose status is `failed`.
    #[must_use]
    pub fn usage_of_failure(&self, body: &[u8]) -> Option<base::Usage> {
        let mut said = Sequence::default();
        // The readers record usage before they reject a body.
        drop(self.read_into(&json::parse(body).ok()?, "", &mut said));
        said.events.iter().rev().find_map(|event| match event {
            Event::Usage(usage) => Some(usage.as_billed()),
            _other => None,
        })
    }

    fn read_into(&self, body: &Value, id: &str, said: &mut Sequence) -> Result<(), StreamFault> {
        match self {
            Self::Responses => responses::read_answer(body, said),
            Self::Bedrock => bedrock::read_answer(body, said),
            Self::Cohere => cohere::read_answer(body, said),
            Self::Ollama => ollama::Reader::new(id).read(body, said),
            Self::Mapped(mapping) => mapped::read_answer(mapping, body, said),
        }
    }

    fn read_answer(&self, body: &[u8], stamp: &Stamp<'_>) -> Result<Answer, BadReply> {
        let mut said = Sequence::default();
        self.read_into(&json::parse(body)?, stamp.id, &mut said)?;
        said.end();
        if !said.is_ended() {
            return Err(BadReply::Malformed);
        }
        let mut gather = Gather::default();
        said.events
            .into_iter()
            .try_for_each(|event| gather.add(event))
            .map_err(|_out_of_order| BadReply::Malformed)?;
        Ok(gather.answer())
    }

    /// Reads the body of a failure; `None` when it tells of none. Its `status`, if it has one, counts before HTTP's.
    #[must_use]
    pub fn upstream_error(&self, body: &[u8]) -> Option<UpstreamError> {
        let described = match self {
            Self::Responses | Self::Bedrock | Self::Cohere | Self::Ollama => None,
            Self::Mapped(mapping) => json::parse(body).ok().and_then(|body| mapped::error(mapping, &body)),
        };
        described.or_else(|| Some(UpstreamError { status: None, ..openai::upstream_error(body)? }))
    }
}

/// A failure that an API tells in place of an answer.
pub(crate) fn failure(message: impl Into<String>, status: Option<u16>) -> StreamFault {
    StreamFault::Error(UpstreamError { message: message.into(), status, ..UpstreamError::default() })
}

/// The error of a body that says that it is one, as OpenAI's API and its look-alikes do.
pub(crate) fn error_member(body: &Value) -> Option<UpstreamError> {
    let labelled = ["/object", "/type"].into_iter().any(|at| json::text(body, at) == "error");
    (labelled || body.get("error").is_some_and(json::says_something)).then(|| {
        let error = openai::upstream_error(body.to_string().as_bytes()).unwrap_or_default();
        // Within a success, only the code tells whose fault it is.
        let meant = match error.code.as_str() {
            "rate_limit_exceeded" => Some(429),
            code => (code == "invalid_prompt" || code.contains("image")).then_some(400),
        };
        UpstreamError { status: error.status.or(meant), ..error }
    })
}

/// A conversation as OpenAI's messages, refusals as text, for APIs whose own are much alike.
pub(crate) fn openai_messages(call: &Call, losses: &Losses) -> Result<Vec<Value>, Unfit> {
    let mut said = Call { system: call.system.clone(), turns: call.turns.clone(), ..Call::default() };
    for part in said.turns.iter_mut().flat_map(|turn| &mut turn.parts) {
        if let Part::Refusal { text } = part {
            *part = Part::text(std::mem::take(text));
        }
    }
    let mut body =
        json::parse(&Target::Openai.write_call(&said, None, &mut losses.clone())?).unwrap_or_default();
    Ok(body.get_mut("messages").and_then(Value::as_array_mut).map(std::mem::take).unwrap_or_default())
}

/// The tools that may be called, as OpenAI's functions.
pub(crate) fn functions(call: &Call) -> Value {
    let may = |tool: &&Tool| !matches!(&call.tool_choice, Some(ToolChoice::Named(names)) if names.len() == 1 && !names.contains(&tool.name));
    let function = |tool: &Tool| {
        let schema = tool.schema.clone().unwrap_or_else(|| json!({"type": "object", "properties": {}}));
        let function = json::object([
            ("name", json!(tool.name)),
            ("description", json!(tool.description)),
            ("parameters", schema),
        ]);
        json!({"type": "function", "function": function})
    };
    json::list(call.offered().filter(may).map(function).collect())
}

#[cfg(test)]
mod tests;
