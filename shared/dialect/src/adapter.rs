//! APIs that only targets speak. A call is written in them from the canonical call; what they answer is made a chat completion
//! by the node that receives it, so that nothing else in the mesh needs to know them (decision 0017).

mod audio;
mod embeddings;
pub(crate) mod json;
mod transcoder;

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};
use wire::catalog::{Dialect, Mapping, Operation};

use crate::canon::{
    ChatCall, ChatEvent, ChatResponse, ContentPart, ConversionError, EventBuilder, FeatureSupport,
    LossReport, ResponseAssembler, ToolChoice, ToolDefinition,
};
use crate::openai::chat::{OpenaiResponseDefaults, write_response};
use crate::openai::responses::target as responses;
use crate::openai::{BadResponseError, StreamReadError, UpstreamError};
use crate::{UpstreamApi, bedrock, cohere, mapped, ollama, openai};
pub use transcoder::StreamTranscoder;

pub(crate) const UNSUPPORTED: FeatureSupport =
    FeatureSupport::Refused("is not taken by this model's API; leave it out or ask a model that takes it");
pub(crate) const NO_PARAMETER: FeatureSupport = FeatureSupport::Dropped("this API has no such parameter");

/// Such an API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApiAdapter {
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

impl ApiAdapter {
    /// Of a model's dialect and mapping; `None` where the dialect is a [`UpstreamApi`], or has tensors.
    #[must_use]
    pub fn for_dialect(dialect: Dialect, mapping: Option<&Arc<Mapping>>) -> Option<Self> {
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
    /// [`ConversionError`] names what the API cannot express.
    pub fn write_call(&self, call: &ChatCall, losses: &mut LossReport) -> Result<Vec<u8>, ConversionError> {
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
    /// [`BadResponseError`] when it is no answer, or does not say that it is whole.
    pub fn to_chat_completion(
        &self,
        body: &[u8],
        stamp: &OpenaiResponseDefaults<'_>,
    ) -> Result<Bytes, BadResponseError> {
        Ok(write_response(&self.read_response(body, stamp)?, stamp).into())
    }

    /// A whole answer of any operation as OpenAI's API gives it.
    ///
    /// # Errors
    /// [`BadResponseError`] when it is no answer.
    pub fn to_openai_response(
        &self,
        operation: Operation,
        body: &Bytes,
        stamp: &OpenaiResponseDefaults<'_>,
    ) -> Result<Bytes, BadResponseError> {
        match operation {
            Operation::Chat => self.to_chat_completion(body, stamp),
            Operation::Embeddings => self.to_openai_embeddings(body, stamp),
            Operation::Transcriptions => Ok(audio::write_transcript(&self.read_response(body, stamp)?)),
            Operation::Speech => audio::decode_audio(&self.read_response(body, stamp)?),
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
        let mut builder = EventBuilder::default();
        // The readers record usage before they reject a body.
        drop(self.read_into(&json::parse(body).ok()?, "", &mut builder));
        builder.events.iter().rev().find_map(|event| match event {
            ChatEvent::Usage(usage) => Some(usage.to_billable()),
            _other => None,
        })
    }

    fn read_into(&self, body: &Value, id: &str, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
        match self {
            Self::Responses => responses::read_response(body, builder),
            Self::Bedrock => bedrock::read_response(body, builder),
            Self::Cohere => cohere::read_response(body, builder),
            Self::Ollama => ollama::OllamaReader::new(id).read(body, builder),
            Self::Mapped(mapping) => mapped::read_response(mapping, body, builder),
        }
    }

    fn read_response(
        &self,
        body: &[u8],
        stamp: &OpenaiResponseDefaults<'_>,
    ) -> Result<ChatResponse, BadResponseError> {
        let mut builder = EventBuilder::default();
        self.read_into(&json::parse(body)?, stamp.id, &mut builder)?;
        builder.end();
        if !builder.is_ended() {
            return Err(BadResponseError::Malformed);
        }
        let mut gather = ResponseAssembler::default();
        builder
            .events
            .into_iter()
            .try_for_each(|event| gather.add(event))
            .map_err(|_out_of_order| BadResponseError::Malformed)?;
        Ok(gather.response())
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
pub(crate) fn upstream_failure(message: impl Into<String>, status: Option<u16>) -> StreamReadError {
    StreamReadError::Error(UpstreamError { message: message.into(), status, ..UpstreamError::default() })
}

/// The error of a body that says that it is one, as OpenAI's API and its look-alikes do.
pub(crate) fn embedded_error(body: &Value) -> Option<UpstreamError> {
    let labelled = ["/object", "/type"].into_iter().any(|at| json::text(body, at) == "error");
    (labelled || body.get("error").is_some_and(json::is_truthy)).then(|| {
        let error = openai::upstream_error(body.to_string().as_bytes()).unwrap_or_default();
        // Within a success, only the code tells whose fault it is.
        let implied_status = match error.code.as_str() {
            "rate_limit_exceeded" => Some(429),
            code => (code == "invalid_prompt" || code.contains("image")).then_some(400),
        };
        UpstreamError { status: error.status.or(implied_status), ..error }
    })
}

/// A conversation as OpenAI's messages, refusals as text, for APIs whose own are much alike.
pub(crate) fn openai_messages(call: &ChatCall, losses: &LossReport) -> Result<Vec<Value>, ConversionError> {
    let mut builder =
        ChatCall { system: call.system.clone(), turns: call.turns.clone(), ..ChatCall::default() };
    for part in builder.turns.iter_mut().flat_map(|turn| &mut turn.parts) {
        if let ContentPart::Refusal { text } = part {
            *part = ContentPart::text(std::mem::take(text));
        }
    }
    let mut body = json::parse(&UpstreamApi::Openai.write_call(&builder, None, &mut losses.clone())?)
        .unwrap_or_default();
    Ok(body.get_mut("messages").and_then(Value::as_array_mut).map(std::mem::take).unwrap_or_default())
}

/// The tools that may be called, as OpenAI's functions.
pub(crate) fn openai_functions(call: &ChatCall) -> Value {
    let is_allowed = |tool: &&ToolDefinition| !matches!(&call.tool_choice, Some(ToolChoice::Named(names)) if names.len() == 1 && !names.contains(&tool.name));
    let function = |tool: &ToolDefinition| {
        let schema = tool.schema.clone().unwrap_or_else(|| json!({"type": "object", "properties": {}}));
        let function = json::object([
            ("name", json!(tool.name)),
            ("description", json!(tool.description)),
            ("parameters", schema),
        ]);
        json!({"type": "function", "function": function})
    };
    json::list(call.offered_tools().filter(is_allowed).map(function).collect())
}

#[cfg(test)]
mod tests;
