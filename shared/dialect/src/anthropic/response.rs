//! Reads non-streaming responses from upstreams and writes them for clients.

use serde_json::{Map, Value, json};

use super::{error, escape, stop, usage};
use crate::canon::{
    ChatChoice, ChatResponse, ContentPart, ConversionError, ObjectReader, StopReason, ToolCall,
};
use crate::openai::BadResponseError;

/// Values to use in the client's response when the upstream omits them.
#[derive(Clone, Copy, Debug)]
pub struct AnthropicResponseDefaults<'a> {
    /// The response id.
    pub id: &'a str,
    /// The model name that the client requested.
    pub model: &'a str,
}

/// Parses an upstream response. Blocks of the provider's server tools are skipped.
///
/// # Errors
/// [`BadResponseError`] if the body is not a valid response. An empty response with a stop reason is valid.
pub fn read_response(body: &[u8]) -> Result<ChatResponse, BadResponseError> {
    let root: Value = serde_json::from_slice(body).map_err(|_not_json| BadResponseError::Malformed)?;
    let is_error = root.get("type").and_then(Value::as_str) == Some("error");
    if is_error || root.get("error").is_some_and(|error| !error.is_null()) {
        return Err(BadResponseError::Error(error::upstream_error(body).unwrap_or_default()));
    }
    let mut root = ObjectReader::new("", root).map_err(malformed)?;
    let answer = read(&mut root).map_err(malformed)?;
    match answer.choices.as_slice() {
        [ChatChoice { parts, stop: None, .. }] if parts.is_empty() => Err(BadResponseError::Empty),
        _value => Ok(answer),
    }
}

fn malformed(_error: ConversionError) -> BadResponseError {
    BadResponseError::Malformed
}

fn read(root: &mut ObjectReader<'_>) -> Result<ChatResponse, ConversionError> {
    let usage = root.take("usage");
    let tier = usage.as_ref().and_then(|usage| usage.get("service_tier")?.as_str().map(str::to_owned));
    let mut parts = Vec::new();
    for (path, block) in root.items("content")? {
        parts.extend(part(&mut ObjectReader::new(path, block)?)?);
    }
    let sequence = root.string("stop_sequence")?;
    let stop = root.string("stop_reason")?.map(|reason| stop::read(&reason, sequence));
    Ok(ChatResponse {
        id: root.string("id")?.unwrap_or_default(),
        model: root.string("model")?.unwrap_or_default(),
        created: None,
        choices: vec![ChatChoice { parts, stop, logprobs: None }],
        usage: usage.as_ref().and_then(usage::read),
        service_tier: tier,
    })
}

fn part(block: &mut ObjectReader<'_>) -> Result<Option<ContentPart>, ConversionError> {
    Ok(Some(match block.require_string("type")?.as_str() {
        "text" => ContentPart::text(block.require_string("text")?),
        "thinking" => ContentPart::Reasoning {
            text: block.string("thinking")?.unwrap_or_default(),
            signature: block.string("signature")?.filter(|signature| !signature.is_empty()),
        },
        "redacted_thinking" => ContentPart::EncryptedReasoning { data: block.require_string("data")? },
        "tool_use" => ContentPart::ToolCall(tool_call(block)?),
        _server_tool => return Ok(None),
    }))
}

fn tool_call(block: &mut ObjectReader<'_>) -> Result<ToolCall, ConversionError> {
    let id = block.require_string("id")?;
    if id.is_empty() {
        return Err(ConversionError::new(block.path("id"), "is empty"));
    }
    let input = block.take("input").unwrap_or_else(|| json!({}));
    if !input.is_object() {
        return Err(ConversionError::new(block.path("input"), "is not an object"));
    }
    Ok(ToolCall {
        id,
        name: block.require_string("name")?,
        arguments: input.to_string(),
        signature: None,
        cache: false,
    })
}

/// Writes a response for a client. Only the first choice is written, since this API cannot request more.
pub fn write_response(answer: &ChatResponse, stamp: &AnthropicResponseDefaults<'_>) -> Vec<u8> {
    let ChatResponse { id, model, created: _, choices, usage, service_tier } = answer;
    let mut body = envelope(
        if id.is_empty() { stamp.id } else { id },
        if model.is_empty() { stamp.model } else { model },
    );
    if let Some(ChatChoice { parts, stop, logprobs: _ }) = choices.first() {
        body.insert("content".to_owned(), parts.iter().flat_map(blocks).collect::<Vec<_>>().into());
        body.extend(stop_fields(stop.as_ref()));
    }
    let mut usage = usage::write(usage.as_ref());
    usage.extend(service_tier.as_deref().and_then(tier).map(|tier| ("service_tier".to_owned(), tier.into())));
    body.insert("usage".to_owned(), usage.into());
    Value::Object(body).to_string().into_bytes()
}

/// Builds a message object with no content.
pub(super) fn envelope(id: &str, model: &str) -> Map<String, Value> {
    let mut message = Map::new();
    for (name, value) in [("id", id), ("type", "message"), ("role", "assistant"), ("model", model)] {
        message.insert(name.to_owned(), value.into());
    }
    message.insert("content".to_owned(), json!([]));
    message.extend(stop_fields(None));
    message
}

/// Builds the stop reason fields, which are null if the reason is unknown.
pub(super) fn stop_fields(stop: Option<&StopReason>) -> Map<String, Value> {
    let (reason, native) = stop.map(stop::write).unzip();
    let mut fields = Map::new();
    fields.insert("stop_reason".to_owned(), reason.into());
    fields.insert("stop_sequence".to_owned(), stop.and_then(stop::sequence).into());
    if let Some(native) = native.flatten() {
        fields.insert("native_stop_reason".to_owned(), native.into());
    }
    fields
}

/// Maps a service tier to this API's name for it, if there is one.
fn tier(tier: &str) -> Option<&str> {
    match tier {
        "standard" | "priority" | "batch" => Some(tier),
        "default" => Some("standard"),
        _other => None,
    }
}

fn blocks(part: &ContentPart) -> Vec<Value> {
    match part {
        ContentPart::Text { text, cache: _ } | ContentPart::Refusal { text } if text.is_empty() => Vec::new(),
        ContentPart::Text { text, cache: _ } | ContentPart::Refusal { text } => {
            vec![json!({"type": "text", "text": text})]
        }
        ContentPart::Reasoning { text, signature } => {
            vec![thinking(text, signature.as_deref().unwrap_or_default())]
        }
        ContentPart::EncryptedReasoning { data } => vec![json!({"type": "redacted_thinking", "data": data})],
        ContentPart::ToolCall(ToolCall { id, name, arguments, signature, cache: _ }) => {
            let call = json!({"type": "tool_use", "id": id, "name": name, "input": input(arguments)});
            let signed =
                signature.as_ref().map(|signature| thinking("", &escape::wrap_tool_signature(signature)));
            signed.into_iter().chain([call]).collect()
        }
        // These never occur in a model's response.
        ContentPart::Media(_) | ContentPart::ToolResult(_) => Vec::new(),
    }
}

fn thinking(text: &str, signature: &str) -> Value {
    json!({"type": "thinking", "thinking": text, "signature": signature})
}

/// Parses tool arguments as an object. Anything else is preserved as a string under `malformed_arguments`.
fn input(arguments: &str) -> Value {
    if arguments.trim().is_empty() {
        return json!({});
    }
    match serde_json::from_str::<Map<String, Value>>(arguments) {
        Ok(object) => Value::Object(object),
        Err(_no_object) => json!({"malformed_arguments": arguments}),
    }
}
