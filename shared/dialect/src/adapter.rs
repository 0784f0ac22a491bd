//! Adapters for APIs that only upstreams use. The request is written from the canonical call. The node that receives
//! the response converts it to a chat completion, so the rest of the mesh need not know these APIs.

mod transcoder;
pub(crate) mod values;

use std::sync::Arc;

use base::base64;
use bytes::Bytes;
use json::tree::JsonText;
use serde::Deserialize as _;
use serde_json::{Value, json};
use wire::catalog::{Dialect, Mapping, Operation};

use crate::canon::{
    ChatCall, ChatEvent, ChatResponse, ContentPart, ConversionError, EmbedInput, EmbeddingsCall,
    EmbeddingsResponse, EventBuilder, FeatureSupport, LossReport, ResponseAssembler, ToolChoice,
    ToolDefinition,
};
use crate::openai::chat::{OpenaiResponseDefaults, write_response};
use crate::openai::{
    self, BadResponseError, StreamReadError, UpstreamError, VectorEncoding, write_embeddings,
};
use crate::{UpstreamApi, bedrock, cohere, mapped, ollama};
use values::{count, object, parse};

pub use transcoder::StreamTranscoder;

pub(crate) const UNSUPPORTED: FeatureSupport = FeatureSupport::Refused(
    "is not supported by this model's API; remove it or use a model that supports it",
);
pub(crate) const NO_PARAMETER: FeatureSupport = FeatureSupport::Dropped("this API has no such parameter");

/// An upstream-only API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApiAdapter {
    /// Amazon Bedrock's Converse API.
    Bedrock,
    /// Cohere's API.
    Cohere,
    /// Ollama's native API.
    Ollama,
    /// A private API described by an operator's mapping.
    Mapped(Arc<Mapping>),
}

impl ApiAdapter {
    /// Returns the adapter for a model's dialect and mapping; `None` if the dialect is an [`UpstreamApi`] or a tensor
    /// protocol.
    pub fn for_dialect(dialect: Dialect, mapping: Option<&Arc<Mapping>>) -> Option<Self> {
        match dialect {
            Dialect::Openai
            | Dialect::Responses
            | Dialect::Anthropic
            | Dialect::Gemini
            | Dialect::Kserve
            | Dialect::KserveGrpc
            | Dialect::Triton
            | Dialect::TritonGrpc
            | Dialect::Mcp => None,
            Dialect::Cohere => Some(Self::Cohere),
            Dialect::Ollama => Some(Self::Ollama),
            Dialect::Bedrock => Some(Self::Bedrock),
            Dialect::Mapped => mapping.cloned().map(Self::Mapped),
        }
    }

    /// Writes a chat call as a request body.
    ///
    /// # Errors
    /// [`ConversionError`] names the field that the API cannot express.
    pub fn write_call(&self, call: &ChatCall, losses: &mut LossReport) -> Result<Vec<u8>, ConversionError> {
        let mut body: json::tree::Json<'_> = match self {
            Self::Bedrock => bedrock::write_call(call, losses)?,
            Self::Cohere => cohere::write_call(call, losses)?,
            Self::Ollama => ollama::write_call(call, losses)?,
            Self::Mapped(mapping) => mapped::write_call(mapping, call, losses)?,
        }
        .into();
        if let (Some(fields), None) = (body.as_object_mut(), self.mapping()) {
            crate::canon::put_conversation_last(fields);
        }
        Ok(body.to_bytes())
    }

    /// Converts a non-streaming response to a chat completion.
    ///
    /// # Errors
    /// [`BadResponseError`] if the body is not a valid response or is not marked complete.
    pub fn to_chat_completion(
        &self,
        body: &[u8],
        stamp: &OpenaiResponseDefaults<'_>,
    ) -> Result<Bytes, BadResponseError> {
        Ok(write_response(&self.read_response(body, stamp)?, stamp).into())
    }

    /// Converts a non-streaming response of any operation to OpenAI's format.
    ///
    /// # Errors
    /// [`BadResponseError`] if the body is not a valid response.
    pub fn to_openai_response(
        &self,
        operation: Operation,
        body: &Bytes,
        stamp: &OpenaiResponseDefaults<'_>,
    ) -> Result<Bytes, BadResponseError> {
        match operation {
            Operation::Chat => self.to_chat_completion(body, stamp),
            Operation::Embeddings => self.to_openai_embeddings(body, stamp),
            Operation::Transcriptions => Ok(write_transcript(&self.read_response(body, stamp)?)),
            Operation::Speech => decode_audio(&self.read_response(body, stamp)?),
            _alike => Ok(body.clone()),
        }
    }

    /// Returns the operator's mapping, if this is a mapped API.
    pub fn mapping(&self) -> Option<&Mapping> {
        if let Self::Mapped(mapping) = self { Some(mapping) } else { None }
    }

    /// Returns the usage in a failed response, such as one whose status is `failed`.
    pub fn usage_of_failure(&self, body: &[u8]) -> Option<base::Usage> {
        let mut builder = EventBuilder::default();
        // The readers record usage before they reject a body.
        drop(self.read_into(&parse(body).ok()?, "", &mut builder));
        builder.events.iter().rev().find_map(|event| match event {
            ChatEvent::Usage(usage) => Some(usage.to_billable()),
            _other => None,
        })
    }

    fn read_into(&self, body: &Value, id: &str, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
        match self {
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
        self.read_into(&parse(body)?, stamp.id, &mut builder)?;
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

    /// Parses an error body; `None` if it holds no error. The error's `status`, if set, takes precedence over the HTTP
    /// status.
    pub fn upstream_error(&self, body: &[u8]) -> Option<UpstreamError> {
        let described = match self {
            Self::Bedrock | Self::Cohere | Self::Ollama => None,
            Self::Mapped(mapping) => parse(body).ok().and_then(|body| mapped::error(mapping, &body)),
        };
        described.or_else(|| Some(UpstreamError { status: None, ..openai::upstream_error(body)? }))
    }

    /// Writes an embeddings request that asks the upstream to reject overlong input instead of truncating it.
    ///
    /// # Errors
    /// [`ConversionError`] names the field that the API cannot express.
    pub fn write_embeddings_call(
        &self,
        embed: &EmbeddingsCall,
        losses: &mut LossReport,
    ) -> Result<Vec<u8>, ConversionError> {
        let texts =
            embed.inputs.iter().map(|input| embedding_text(input, losses)).collect::<Result<Value, _>>()?;
        for (name, lost) in
            [("user", embed.user.is_some()), ("taskType", embed.task.is_some() && *self != Self::Cohere)]
        {
            if lost {
                losses.drop(name, "");
            }
        }
        let model = ("model", json!(embed.model));
        let dimensions = ("dimensions", json!(embed.dimensions));
        let body = match self {
            Self::Cohere => cohere::write_embed(embed, texts),
            Self::Ollama => object([model, ("input", texts), dimensions, ("truncate", json!(false))]),
            Self::Mapped(mapping) => {
                mapped::write_fields(mapping, &object([model, ("input", texts), dimensions]), losses)?
            }
            Self::Bedrock => bedrock::embed::write_embed(embed, texts.as_array().map_or(&[], Vec::as_slice))?,
        };
        Ok(body.to_string().into_bytes())
    }

    fn to_openai_embeddings(
        &self,
        body: &[u8],
        stamp: &OpenaiResponseDefaults<'_>,
    ) -> Result<Bytes, BadResponseError> {
        let body = parse(body)?;
        if let Some(error) =
            self.mapping().map_or_else(|| embedded_error(&body), |mapping| mapped::error(mapping, &body))
        {
            return Err(BadResponseError::Error(error));
        }
        let (vectors, tokens) = match self {
            Self::Cohere => ("/embeddings/float", Some("/meta/billed_units/input_tokens")),
            Self::Ollama => ("/embeddings", Some("/prompt_eval_count")),
            Self::Mapped(mapping) => (mapping.answer.text.as_str(), mapping.answer.input_tokens.as_deref()),
            Self::Bedrock if body.get("embedding").is_some() => ("/embedding", Some("/inputTextTokenCount")),
            Self::Bedrock => ("/embeddings/float", None),
        };
        let found = body.pointer(vectors).ok_or(BadResponseError::Empty)?;
        let is_single = *self == Self::Bedrock && tokens.is_some();
        let vectors =
            if is_single { Vec::deserialize(found).map(|only| vec![only]) } else { Vec::deserialize(found) };
        let vectors = vectors.map_err(|_other_shape| BadResponseError::Malformed)?;
        let embeddings = EmbeddingsResponse {
            model: String::new(),
            vectors,
            input_tokens: tokens.and_then(|at| count(&body, at)),
        };
        Ok(write_embeddings(&embeddings, VectorEncoding::Float, stamp.model).into())
    }
}

/// Builds the error for a failure that an API reports in place of a response.
pub(crate) fn upstream_failure(message: impl Into<String>, status: Option<u16>) -> StreamReadError {
    StreamReadError::Error(UpstreamError { message: message.into(), status, ..UpstreamError::default() })
}

/// Returns the error in a body that is marked as one in the style of OpenAI and compatible APIs.
pub(crate) fn embedded_error(body: &Value) -> Option<UpstreamError> {
    let labelled = ["/object", "/type"].into_iter().any(|at| values::text(body, at) == "error");
    (labelled || body.get("error").is_some_and(values::is_truthy)).then(|| {
        let mut error = openai::upstream_error(body.to_string().as_bytes()).unwrap_or_default();
        let is_policy = error.code.ends_with("_policy") || error.code.ends_with("policy_violation");
        if is_policy {
            "content_policy_violation".clone_into(&mut error.kind);
        }
        // In a 2xx response, only the error code shows which side is at fault.
        let implied_status = match error.code.as_str() {
            "rate_limit_exceeded" => Some(429),
            code => (is_policy || code == "invalid_prompt" || code.contains("image")).then_some(400),
        };
        UpstreamError { status: error.status.or(implied_status), ..error }
    })
}

/// Writes the conversation as OpenAI messages, with refusals as text, for APIs with a similar message format.
pub(crate) fn openai_messages(call: &ChatCall, losses: &LossReport) -> Result<Vec<Value>, ConversionError> {
    let mut builder =
        ChatCall { system: call.system.clone(), turns: call.turns.clone(), ..ChatCall::default() };
    for part in builder.turns.iter_mut().flat_map(|turn| &mut turn.parts) {
        if let ContentPart::Refusal { text } = part {
            *part = ContentPart::text(std::mem::take(text));
        }
    }
    let mut body =
        parse(&UpstreamApi::Openai.write_call(&builder, None, &mut losses.clone())?).unwrap_or_default();
    Ok(body.get_mut("messages").and_then(Value::as_array_mut).map(std::mem::take).unwrap_or_default())
}

/// Writes the callable tools as OpenAI function definitions.
pub(crate) fn openai_functions(call: &ChatCall) -> Value {
    let is_allowed = |tool: &&ToolDefinition| !matches!(&call.tool_choice, Some(ToolChoice::Named(names)) if names.len() == 1 && !names.contains(&tool.name));
    let function = |tool: &ToolDefinition| {
        let schema = tool
            .schema
            .as_ref()
            .map_or_else(|| json!({"type": "object", "properties": {}}), JsonText::to_value);
        let function = object([
            ("name", json!(tool.name)),
            ("description", json!(tool.description)),
            ("parameters", schema),
        ]);
        json!({"type": "function", "function": function})
    };
    values::list(call.offered_tools().filter(is_allowed).map(function).collect())
}

/// Incremental base64 decoder. Chunks may be padded individually or split at any point.
#[derive(Debug, Default)]
struct Base64Decoder {
    /// Undecoded remainder of fewer than four characters.
    carry: Vec<u8>,
}

impl Base64Decoder {
    fn push(&mut self, text: &str, out: &mut Vec<u8>) -> Result<(), StreamReadError> {
        for run in text.split_inclusive('=') {
            self.carry.extend(run.bytes().filter(|byte| !byte.is_ascii_whitespace()));
            let rest = self.carry.split_off(self.carry.len() / 4 * 4);
            out.extend(
                base64::decode(std::mem::replace(&mut self.carry, rest))
                    .map_err(|_no_base64| StreamReadError::Malformed)?,
            );
        }
        Ok(())
    }

    /// Decodes the remainder, whose padding may be missing.
    fn finish(&mut self, out: &mut Vec<u8>) -> Result<(), StreamReadError> {
        self.push(&"=".repeat((4 - self.carry.len()) % 4), out)
    }
}

fn decode_audio(answer: &ChatResponse) -> Result<Bytes, BadResponseError> {
    let mut decoder = Base64Decoder::default();
    let mut out = Vec::new();
    texts(answer).try_for_each(|text| decoder.push(text, &mut out))?;
    decoder.finish(&mut out)?;
    Ok(out.into())
}

fn write_transcript(answer: &ChatResponse) -> Bytes {
    let usage = answer.usage.map(|of| json!({"type": "tokens", "input_tokens": of.input, "output_tokens": of.output, "total_tokens": of.input.saturating_add(of.output)}));
    object([("text", texts(answer).collect::<String>().into()), ("usage", json!(usage))]).to_string().into()
}

fn texts(answer: &ChatResponse) -> impl Iterator<Item = &str> {
    answer
        .choices
        .iter()
        .flat_map(|choice| &choice.parts)
        .filter(|part| matches!(part, ContentPart::Text { .. }))
        .filter_map(ContentPart::as_text)
}

fn embedding_text(input: &EmbedInput, losses: &mut LossReport) -> Result<Value, ConversionError> {
    let EmbedInput::Text { text, title } = input else {
        return Err(ConversionError::new(
            "input",
            "contains token ids, which this model's API does not accept; send strings",
        ));
    };
    if title.is_some() {
        losses.drop("title", "");
    }
    Ok(json!(text))
}

#[cfg(test)]
mod tests;
