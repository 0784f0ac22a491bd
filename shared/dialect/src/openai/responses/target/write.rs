//! Writes a canonical call as a Responses request.

use base::base64;
use json::tree::{Json, members, object};
use serde_json::{Value, json};

use super::feature_support;
use crate::adapter::values::object;
use crate::canon::{
    ApiFeature, CacheMarkField, ChatCall, ChatRole, ContentPart, ConversionError, LossReport, Media,
    MediaKind, MediaSource, ReasoningConfig, ResponseFormat, ToolChoice, ToolDefinition, ToolResult,
    signature,
};
use crate::openai::chat::nearest_effort;

pub(crate) fn write_call<'a>(
    call: &'a ChatCall,
    losses: &mut LossReport,
) -> Result<Json<'a>, ConversionError> {
    let marks = call.conversation.chat.cache_marks;
    call.check_features(feature_support, losses)?;
    if marks.is_some() {
        losses.retract(losses.field_path(ApiFeature::CacheMark));
    }
    let mut input = Vec::with_capacity(call.turns.len() + 1);
    input.extend(items(ChatRole::System, &call.system, marks));
    for turn in &call.turns {
        let first = input.len();
        input.extend(items(turn.role, &turn.parts, marks));
        if turn.role == ChatRole::Assistant && call.traits.message_phases == Some(true) {
            add_phases(input.get_mut(first..).unwrap_or_default());
        }
    }
    let search = call.search.as_deref();
    let tools: Vec<_> = call
        .offered_tools()
        .map(tool)
        .chain(search.map(|search| Json::from(search.to_responses())))
        .collect();
    let choice = if search.is_some_and(|search| search.is_forced) {
        Some(json!("required"))
    } else {
        call.tool_choice.as_ref().map(tool_choice)
    };
    let body = members! {
        "model": &call.model,
        "input": Json::Array(input),
        "store": false,
        "include": call.traits.may_reason().then(|| vec!["reasoning.encrypted_content"]),
        "prompt_cache_key": call.conversation.cache_key.as_ref(),
        "stream": call.stream,
        "max_output_tokens": call.max_tokens,
        "temperature": call.sampling.temperature.clone(),
        "top_p": call.sampling.top_p.clone(),
        "tools": (!tools.is_empty()).then_some(tools),
        "tool_choice": choice,
        "max_tool_calls": search.map(|search| u64::from(search.max_uses)),
        "parallel_tool_calls": call.parallel_tools,
        "reasoning": reasoning_settings(call),
        "text": object([("format", format(&call.format))]),
        "user": call.user.as_ref(),
        "metadata": (!call.metadata.is_empty()).then(|| call.metadata.clone()),
    };
    Ok(body.without_nulls().into())
}

fn reasoning_settings(call: &ChatCall) -> Value {
    let is_on = call.thinking.is_some_and(|thinking| thinking != ReasoningConfig::Off);
    let summary = (is_on && call.traits.reasoning_summary == Some(true)).then_some("auto");
    object([("effort", json!(call.thinking.and_then(nearest_effort))), ("summary", json!(summary))])
}

/// Restores the `phase` of the messages of one turn, which no other API carries. Only a message that ends the turn is
/// its answer.
fn add_phases(items: &mut [Json<'_>]) {
    for (from_end, item) in items.iter_mut().rev().enumerate() {
        if item.text("type") == "message"
            && let Some(fields) = item.as_object_mut()
        {
            let phase = if from_end == 0 { "final_answer" } else { "commentary" };
            fields.insert("phase", phase.into());
        }
    }
}

/// Tool calls, results and signed reasoning become separate items, and the parts between them become messages.
fn items(
    role: ChatRole,
    parts: &[ContentPart],
    marks: Option<CacheMarkField>,
) -> impl Iterator<Item = Json<'_>> {
    let is_reasoning = |part: &ContentPart| matches!(part, ContentPart::Reasoning { .. });
    let is_item = move |part: &ContentPart| {
        is_reasoning(part) || matches!(part, ContentPart::ToolCall(_) | ContentPart::ToolResult(_))
    };
    // The API rejects reasoning that no output follows.
    let (parts, _unfollowed) =
        parts.split_at(parts.iter().rposition(|part| !is_reasoning(part)).map_or(0, |last| last + 1));
    parts.chunk_by(move |one, next| !is_item(one) && !is_item(next)).filter_map(move |run| match run {
        [ContentPart::ToolCall(call)] => Some(object!{"type": "function_call", "call_id": &call.id, "name": &call.name, "arguments": &call.arguments}),
        [ContentPart::ToolResult(result)] => Some(object!{"type": "function_call_output", "call_id": &result.id, "output": output(result, marks)}),
        [ContentPart::Reasoning { text, signature }] => signature.as_ref().map(|signed| reasoning(text, signed).into()),
        message_parts => message(role, message_parts, marks),
    })
}

fn reasoning(text: &str, signed: &str) -> Value {
    let (id, encrypted) = signature::split_item(signed);
    let summary = (!text.is_empty()).then(|| json!({"type": "summary_text", "text": text}));
    object([
        ("type", json!("reasoning")),
        ("id", json!(Some(id).filter(|id| !id.is_empty()))),
        ("summary", summary.into_iter().collect()),
        ("encrypted_content", json!(encrypted)),
    ])
}

fn message(role: ChatRole, parts: &[ContentPart], marks: Option<CacheMarkField>) -> Option<Json<'_>> {
    // Only input parts take a cache mark.
    let content = if role == ChatRole::Assistant {
        content("output_text", parts, None)
    } else {
        content("input_text", parts, marks)
    };
    (!content.is_empty()).then(|| {
        object! {"type": "message", "role": role.as_str(), "content": content}
    })
}

fn content<'a>(kind: &'a str, parts: &'a [ContentPart], marks: Option<CacheMarkField>) -> Vec<Json<'a>> {
    let one = |part: &'a ContentPart| {
        let mut written = match (part.as_text(), part) {
            (Some(text), _) => object! {"type": kind, "text": text},
            (None, ContentPart::Media(of)) => media(of).into(),
            (None, _thoughts) => return None,
        };
        mark(Some(&mut written), marks.filter(|_field| part.is_cached()));
        Some(written)
    };
    parts.iter().filter_map(one).collect()
}

fn mark(part: Option<&mut Json<'_>>, field: Option<CacheMarkField>) {
    if let Some(Json::Object(fields)) = part {
        fields.extend(field.map(CacheMarkField::member));
    }
}

/// For a model that takes cache marks the output is always a list, so that its form stays the same when a mark moves on.
fn output(result: &ToolResult, marks: Option<CacheMarkField>) -> Json<'_> {
    let failed = (result.failed == Some(true)).then_some("error: ");
    match result.parts.iter().map(ContentPart::as_text).collect::<Option<Vec<_>>>() {
        Some(texts) if marks.is_none() || texts.is_empty() => match (failed, texts.as_slice()) {
            (None, [only]) => (*only).into(),
            _joined => format!("{}{}", failed.unwrap_or_default(), texts.join("\n")).into(),
        },
        Some(_) | None => {
            let mut parts = Vec::from_iter(failed.map(|text| object! {"type": "input_text", "text": text}));
            parts.extend(content("input_text", &result.parts, marks));
            mark(parts.last_mut(), marks.filter(|_field| result.cache));
            parts.into()
        }
    }
}

fn media(media: &Media) -> Value {
    let (url, inline) = match &media.source {
        MediaSource::Bytes(bytes) => {
            let kind = media.media_type.as_deref().unwrap_or("application/octet-stream");
            (format!("data:{kind};base64,{}", base64::encode(bytes)), true)
        }
        MediaSource::Url(url) | MediaSource::Stored(url) | MediaSource::Text(url) => (url.clone(), false),
    };
    match (media.kind == MediaKind::Image, inline) {
        (true, _) => {
            json!({"type": "input_image", "image_url": url, "detail": media.detail.as_deref().unwrap_or("auto")})
        }
        (false, true) => {
            json!({"type": "input_file", "file_data": url, "filename": media.name.as_deref().unwrap_or("document")})
        }
        (false, false) => json!({"type": "input_file", "file_url": url}),
    }
}

/// Functions in this API are strict by default, so `strict` is always written.
fn tool(tool: &ToolDefinition) -> Json<'_> {
    let schema =
        tool.schema.as_ref().map_or_else(|| object! {"type": "object", "properties": object!{}}, Json::from);
    let fields = members! {
        "type": "function",
        "name": &tool.name,
        "description": tool.description.as_ref(),
        "parameters": schema,
        "strict": tool.strict.unwrap_or(false),
    };
    fields.without_nulls().into()
}

fn tool_choice(choice: &ToolChoice) -> Value {
    match choice {
        ToolChoice::Auto => json!("auto"),
        ToolChoice::None => json!("none"),
        ToolChoice::Named(names) if names.len() == 1 => json!({"type": "function", "name": names.first()}),
        ToolChoice::Any | ToolChoice::Named(_) => json!("required"),
    }
}

fn format(format: &ResponseFormat) -> Value {
    match format {
        ResponseFormat::Text => Value::Null,
        ResponseFormat::Json => json!({"type": "json_object"}),
        ResponseFormat::Schema(schema) => object([
            ("type", json!("json_schema")),
            ("name", json!(if schema.name.is_empty() { "answer" } else { &schema.name })),
            ("description", json!(schema.description)),
            ("schema", schema.schema.clone()),
            ("strict", json!(schema.strict.unwrap_or(false))),
        ]),
    }
}
