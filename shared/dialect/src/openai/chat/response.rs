//! Reads non-streaming responses from upstreams and writes them for clients.

use std::time::Duration;

use json::tree::{Json, Object, object};
use serde_json::{Map, Value, json};

use super::{finish, images, reasoning};
use crate::canon::{
    ChatChoice, ChatResponse, ContentPart, ConversionError, ObjectReader, ReportedUsage, StopReason, ToolCall,
};
use crate::openai::{BadResponseError, check_chat};
use crate::priced_fields::{openai_tier_name, parse_served_tier};
use crate::usage::UsageCounts;

/// Values to use in the client's response when the upstream omits them.
#[derive(Clone, Copy, Debug)]
pub struct OpenaiResponseDefaults<'a> {
    /// The response id.
    pub id: &'a str,
    /// Creation time in Unix seconds.
    pub created: u64,
    /// The model name that the client requested.
    pub model: &'a str,
}

/// Parses an upstream response.
///
/// # Errors
/// [`BadResponseError`] if the body is not a valid response.
pub fn read_response(body: &[u8]) -> Result<ChatResponse, BadResponseError> {
    check_chat(body)?;
    let body: Value = serde_json::from_slice(body).map_err(|_not_json| BadResponseError::Malformed)?;
    let mut body = ObjectReader::new("", body).map_err(malformed)?;
    read(&mut body).map_err(malformed)
}

fn malformed(_error: ConversionError) -> BadResponseError {
    BadResponseError::Malformed
}

fn read(body: &mut ObjectReader<'_>) -> Result<ChatResponse, ConversionError> {
    let mut choices = Vec::new();
    for (path, item) in body.items("choices")? {
        let mut item = ObjectReader::new(path, item)?;
        choices.push((item.count("index")?.unwrap_or(0), choice(&mut item)?));
    }
    choices.sort_by_key(|(index, _choice)| *index);
    let service_tier = body.string("service_tier")?;
    Ok(ChatResponse {
        id: body.string("id")?.unwrap_or_default(),
        model: body.string("model")?.unwrap_or_default(),
        created: body.take("created").as_ref().and_then(Value::as_u64),
        choices: choices.into_iter().map(|(_index, choice)| choice).collect(),
        usage: body.take("usage").and_then(|value| usage(&value, service_tier.as_deref())),
        service_tier,
    })
}

fn choice(item: &mut ObjectReader<'_>) -> Result<ChatChoice, ConversionError> {
    let parts = match item.object("message")? {
        Some(mut message) => parts(&mut message)?,
        None => Vec::new(),
    };
    let called = parts.iter().any(|part| matches!(part, ContentPart::ToolCall(_)));
    let reason = item.string("finish_reason")?.filter(|reason| !reason.is_empty());
    let stop = reason.map(|reason| finish::read(&reason, called, item));
    Ok(ChatChoice { parts, stop, logprobs: item.take("logprobs") })
}

fn parts(message: &mut ObjectReader<'_>) -> Result<Vec<ContentPart>, ConversionError> {
    let mut parts = reasoning::read_reasoning(message)?;
    let text = match message.take("content") {
        Some(Value::String(text)) => text,
        Some(Value::Array(items)) => {
            let text = reasoning::text_of_thinking_parts(&items);
            parts.extend((!text.is_empty()).then_some(ContentPart::Reasoning { text, signature: None }));
            items.iter().filter_map(|item| item.get("text")?.as_str()).collect()
        }
        Some(_) | None => String::new(),
    };
    if !text.is_empty() {
        parts.push(ContentPart::text(text));
    }
    parts.extend(images::take(message).into_iter().map(ContentPart::Media));
    let refusal = message.string("refusal")?.filter(|text| !text.is_empty());
    parts.extend(refusal.map(|text| ContentPart::Refusal { text }));
    for (index, (path, item)) in message.items("tool_calls")?.enumerate() {
        parts.push(ContentPart::ToolCall(tool_call(index, &mut ObjectReader::new(path, item)?)?));
    }
    Ok(parts)
}

/// Some servers send arguments as an object, and some omit the id.
fn tool_call(index: usize, item: &mut ObjectReader<'_>) -> Result<ToolCall, ConversionError> {
    let id = item.string("id")?.filter(|id| !id.is_empty()).unwrap_or_else(|| generated_id(index));
    let mut function =
        item.object("function")?.ok_or_else(|| ConversionError::new(item.own_path(), "has no function"))?;
    let arguments = match function.take("arguments") {
        Some(Value::String(text)) if !text.trim().is_empty() => text,
        Some(object @ Value::Object(_)) => object.to_string(),
        Some(_) | None => "{}".to_owned(),
    };
    let signature = reasoning::take_signature(item);
    Ok(ToolCall { id, name: function.require_string("name")?, arguments, signature, cache: false })
}

/// Returns an id for a tool call that has none, from its index in the response.
pub(super) fn generated_id(index: usize) -> String {
    format!("call_{index}")
}

/// Parses a usage object with the same validation as billing.
pub(super) fn usage(value: &Value, service_tier: Option<&str>) -> Option<ReportedUsage> {
    let read = UsageCounts::read(&value.to_string()).usage()?;
    let non_zero = |count: Option<u64>| count.filter(|count| *count > 0);
    Some(ReportedUsage {
        cached: non_zero(read.cached),
        cache_written: non_zero(read.cache_written),
        input_audio: non_zero(read.input_audio),
        thinking: non_zero(read.thinking),
        output_audio: non_zero(read.output_audio),
        output_image: non_zero(read.output_image),
        service_tier: service_tier.and_then(parse_served_tier).or(read.service_tier),
        ..read
    })
}

/// Writes a usage object. The response of an adapted API is billed from it, so units that OpenAI lacks have the names of
/// compatible services.
pub(super) fn usage_object(usage: &ReportedUsage) -> Value {
    let ReportedUsage {
        input,
        cached,
        cache_written,
        input_audio,
        output,
        thinking,
        output_audio,
        output_image,
        ..
    } = usage;
    let mut prompt = Map::new();
    for (name, count) in
        [("cached_tokens", cached), ("cache_write_tokens", cache_written), ("audio_tokens", input_audio)]
    {
        prompt.extend(count.map(|count| (name.to_owned(), count.into())));
    }
    let long_writes = usage.cache_written_1h.map(|count| json!({"ephemeral_1h_input_tokens": count}));
    prompt.extend(long_writes.map(|details| ("cache_creation_token_details".to_owned(), details)));
    let mut tools = Map::new();
    tools.extend(usage.web_searches.map(|count| ("web_search_requests".to_owned(), count.into())));
    tools.extend(usage.tools.used().map(|(tool, uses)| (format!("{}_requests", tool.as_str()), uses.into())));
    let mut completion = Map::new();
    for (name, count) in
        [("reasoning_tokens", thinking), ("audio_tokens", output_audio), ("image_tokens", output_image)]
    {
        completion.extend(count.map(|count| (name.to_owned(), count.into())));
    }
    let mut object =
        json!({"prompt_tokens": input, "completion_tokens": output, "total_tokens": usage.total()});
    if let Some(fields) = object.as_object_mut() {
        if !prompt.is_empty() {
            fields.insert("prompt_tokens_details".to_owned(), prompt.into());
        }
        if !completion.is_empty() {
            fields.insert("completion_tokens_details".to_owned(), completion.into());
        }
        if !tools.is_empty() {
            fields.insert("server_tool_use_details".to_owned(), tools.into());
        }
        fields.extend(
            usage.cost.map(|cost| ("cost".to_owned(), Duration::from_nanos(cost.0).as_secs_f64().into())),
        );
    }
    object
}

/// Writes a non-streaming response for a client.
pub fn write_response(answer: &ChatResponse, stamp: &OpenaiResponseDefaults<'_>) -> Vec<u8> {
    let ChatResponse { id, model, created, choices, usage, service_tier } = answer;
    let id = if id.is_empty() { stamp.id } else { id };
    let model = if model.is_empty() { stamp.model } else { model };
    let choices: Vec<_> =
        choices.iter().enumerate().map(|(index, choice)| choice_object(index, choice)).collect();
    let mut body = json!({
        "id": id,
        "object": "chat.completion",
        "created": created.unwrap_or(stamp.created),
        "model": model,
        "choices": choices,
    });
    if let Some(fields) = body.as_object_mut() {
        fields.extend(usage.as_ref().map(|usage| ("usage".to_owned(), usage_object(usage))));
        let tier = service_tier.as_deref().or_else(|| usage.as_ref()?.service_tier.map(openai_tier_name));
        fields.extend(tier.map(|tier| ("service_tier".to_owned(), tier.into())));
    }
    body.to_string().into_bytes()
}

fn choice_object(index: usize, choice: &ChatChoice) -> Value {
    let ChatChoice { parts, stop, logprobs } = choice;
    let mut object = json!({"index": index, "message": Map::from(message(parts)), "logprobs": logprobs});
    if let Some(fields) = object.as_object_mut() {
        add_finish(fields, stop.as_ref());
    }
    object
}

/// Adds the finish reason, which is null if unknown.
pub(super) fn add_finish(choice: &mut Map<String, Value>, stop: Option<&StopReason>) {
    let (reason, native) = stop.map(finish::write).unzip();
    choice.insert("finish_reason".to_owned(), reason.into());
    if let Some(native) = native.flatten() {
        choice.insert("native_finish_reason".to_owned(), native.into());
    }
    if let Some(StopReason::Sequence(Some(sequence))) = stop {
        choice.insert(finish::MATCHED_SEQUENCE.to_owned(), sequence.as_str().into());
    }
}

fn message(parts: &[ContentPart]) -> Object<'_> {
    let mut message = Object::new();
    message.insert("role", "assistant".into());
    let mut text = String::new();
    let mut refusal = String::new();
    let mut calls = Vec::new();
    let mut reasoning_index = 0_usize;
    for part in parts {
        match part {
            ContentPart::Text { text: content, cache: _ } => text.push_str(content),
            ContentPart::Refusal { text: content } => refusal.push_str(content),
            ContentPart::ToolCall(ToolCall { id, name, arguments, signature, cache: _ }) => {
                let function = object! {"name": name, "arguments": arguments};
                let mut call = object! {"id": id, "type": "function", "function": function};
                reasoning::add_signature(&mut call, signature.as_deref());
                calls.push(call);
            }
            ContentPart::Reasoning { text, signature } => {
                reasoning::add_reasoning(&mut message, reasoning_index, text, signature.as_deref());
                reasoning_index += 1;
            }
            ContentPart::EncryptedReasoning { data } => {
                reasoning::add_encrypted(&mut message, reasoning_index, data);
                reasoning_index += 1;
            }
            ContentPart::Media(media) => images::add(&mut message, media),
            ContentPart::ToolResult(_) => {}
        }
    }
    let content = !text.is_empty() || (calls.is_empty() && refusal.is_empty());
    message.insert("content", if content { text.into() } else { Json::Null });
    message.insert("refusal", if refusal.is_empty() { Json::Null } else { refusal.into() });
    if !calls.is_empty() {
        message.insert("tool_calls", calls.into());
    }
    message
}
