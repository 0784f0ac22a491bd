//! Writes the system prompt and the turns as messages.

use base::base64;
use json::tree::{Json, Object, object};
use serde_json::{Value, json};

use crate::canon::{
    ApiFeature, CacheMarkField, ChatExtensions, ChatRole, ChatTurn, ContentPart, ConversionError, LossReport,
    Media, MediaKind, MediaSource, ToolCall, ToolResult,
};
use crate::openai::chat::reasoning;
use crate::openai::chat::support::feature_support;

/// All messages, in order.
pub(super) fn messages<'a>(
    system: &'a [ContentPart],
    turns: &'a [ChatTurn],
    extensions: ChatExtensions,
    losses: &mut LossReport,
) -> Result<Vec<Json<'a>>, ConversionError> {
    let mut messages = Vec::with_capacity(turns.len() + 1);
    let marks = extensions.cache_marks;
    if !system.is_empty() {
        messages.push(object! {"role": "system", "content": content(system, marks, losses)?});
    }
    let last = turns.len().saturating_sub(1);
    for (index, turn) in turns.iter().enumerate() {
        match turn.role {
            ChatRole::System => {
                check_feature(ApiFeature::SystemMidway, losses)?;
                messages.push(with_name(
                    turn,
                    object! {"role": "system", "content": content(&turn.parts, marks, losses)?},
                    losses,
                )?);
            }
            ChatRole::User => user(turn, marks, &mut messages, losses)?,
            ChatRole::Assistant => {
                if index == last {
                    check_feature(ApiFeature::Prefill, losses)?;
                }
                let message = assistant(turn, extensions, losses)?;
                messages.push(with_name(turn, message, losses)?);
            }
        }
    }
    Ok(messages)
}

fn check_feature(feature: ApiFeature, losses: &mut LossReport) -> Result<bool, ConversionError> {
    losses.check_feature(feature, feature_support(feature))
}

fn with_name<'a>(
    turn: &'a ChatTurn,
    mut message: Json<'a>,
    losses: &mut LossReport,
) -> Result<Json<'a>, ConversionError> {
    if let (Some(name), Some(fields)) = (&turn.name, message.as_object_mut())
        && check_feature(ApiFeature::SpeakerName, losses)?
    {
        fields.insert("name", name.as_str().into());
    }
    Ok(message)
}

/// Writes each tool result as its own message, then a user message with the results' media and the user's content.
fn user<'a>(
    turn: &'a ChatTurn,
    marks: Option<CacheMarkField>,
    messages: &mut Vec<Json<'a>>,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    let mut rest = Vec::new();
    for part in &turn.parts {
        match part {
            ContentPart::ToolResult(result) => messages.push(tool(result, marks, &mut rest, losses)?),
            ContentPart::Text { .. }
            | ContentPart::Media(_)
            | ContentPart::ToolCall(_)
            | ContentPart::Reasoning { .. }
            | ContentPart::EncryptedReasoning { .. }
            | ContentPart::Refusal { .. } => rest.push(part),
        }
    }
    if !rest.is_empty() {
        messages.push(with_name(
            turn,
            object! {"role": "user", "content": content(rest.iter().copied(), marks, losses)?},
            losses,
        )?);
    }
    Ok(())
}

fn tool<'a>(
    result: &'a ToolResult,
    marks: Option<CacheMarkField>,
    rest: &mut Vec<&'a ContentPart>,
    losses: &mut LossReport,
) -> Result<Json<'a>, ConversionError> {
    let ToolResult { id, name: _, parts, failed, cache } = result;
    if let ([ContentPart::Text { text, .. }], None | Some(false), false, None) =
        (&parts[..], failed, cache, marks)
    {
        return Ok(object! {"role": "tool", "tool_call_id": id, "content": text});
    }
    let mut text = String::new();
    if *failed == Some(true) && check_feature(ApiFeature::ToolFailed, losses)? {
        text.push_str("error: ");
    }
    let mut texts = 0_usize;
    for part in parts {
        if let ContentPart::Text { text: part_text, cache: _ } = part {
            if texts > 0 {
                text.push('\n');
            }
            text.push_str(part_text);
            texts += 1;
        } else if check_feature(ApiFeature::ToolResultMedia, losses)? {
            rest.push(part);
        }
    }
    if texts == 0 && texts < parts.len() {
        text.push_str("(in the next message)");
    }
    let content: Json<'a> = if marks.is_some() || *cache {
        content(&[ContentPart::Text { text, cache: *cache }], marks, losses)?.to_value().into()
    } else {
        text.into()
    };
    Ok(object! {"role": "tool", "tool_call_id": id, "content": content})
}

fn assistant<'a>(
    turn: &'a ChatTurn,
    extensions: ChatExtensions,
    losses: &mut LossReport,
) -> Result<Json<'a>, ConversionError> {
    let mut content_parts = Vec::new();
    let mut calls = Vec::new();
    let mut refusals = String::new();
    let mut message = Object::new();
    message.insert("role", "assistant".into());
    for (index, part) in turn.parts.iter().enumerate() {
        match part {
            ContentPart::Text { .. } | ContentPart::Media(_) => content_parts.push(part),
            ContentPart::ToolCall(call) => calls.push(tool_call(call, extensions, losses)?),
            ContentPart::Refusal { text } => {
                check_feature(ApiFeature::Refusal, losses)?;
                refusals.push_str(text);
            }
            ContentPart::Reasoning { text, signature: None } if extensions.reasoning => {
                reasoning::add_plain(&mut message, text);
            }
            ContentPart::Reasoning { text, signature } if extensions.reasoning => {
                reasoning::add_reasoning(&mut message, index, text, signature.as_deref());
            }
            ContentPart::EncryptedReasoning { data } if extensions.reasoning => {
                reasoning::add_encrypted(&mut message, index, data);
            }
            ContentPart::Reasoning { signature: Some(_), .. } => {
                check_feature(ApiFeature::ThoughtSignature, losses)?;
            }
            ContentPart::Reasoning { signature: None, .. } => {
                check_feature(ApiFeature::ThoughtText, losses)?;
            }
            ContentPart::EncryptedReasoning { .. } => {
                check_feature(ApiFeature::SealedThought, losses)?;
            }
            ContentPart::ToolResult(_) => {
                return Err(ConversionError::new(
                    "messages",
                    "contains a tool result in an assistant message",
                ));
            }
        }
    }
    let content = match content_parts.is_empty() {
        // Servers reject a message that has neither content nor calls.
        true if calls.is_empty() && refusals.is_empty() => "".into(),
        true => Json::Null,
        false => content(content_parts.iter().copied(), extensions.cache_marks, losses)?,
    };
    message.insert("content", content);
    if !calls.is_empty() {
        message.insert("tool_calls", calls.into());
    }
    if !refusals.is_empty() {
        message.insert("refusal", refusals.into());
    }
    Ok(Json::Object(message))
}

fn tool_call<'a>(
    call: &'a ToolCall,
    extensions: ChatExtensions,
    losses: &mut LossReport,
) -> Result<Json<'a>, ConversionError> {
    let ToolCall { id, name, arguments, signature, cache } = call;
    let mut call =
        object! {"id": id, "type": "function", "function": object!{"name": name, "arguments": arguments}};
    if extensions.reasoning {
        reasoning::add_signature(&mut call, signature.as_deref());
    } else if signature.is_some() {
        check_feature(ApiFeature::ThoughtSignature, losses)?;
    }
    if *cache {
        check_feature(ApiFeature::CacheMark, losses)?;
    }
    Ok(call)
}

/// Writes a single text part as a string, which every server accepts, and anything else as an array. A request with cache
/// marks has only arrays, so that a message keeps its form when the mark moves on.
fn content<'a>(
    parts: impl IntoIterator<Item = &'a ContentPart> + Clone,
    marks: Option<CacheMarkField>,
    losses: &mut LossReport,
) -> Result<Json<'a>, ConversionError> {
    if marks.is_none() && parts.clone().into_iter().any(ContentPart::is_cached) {
        check_feature(ApiFeature::CacheMark, losses)?;
    }
    let mut first_two = parts.clone().into_iter();
    if let (Some(ContentPart::Text { text, .. }), None, None) = (first_two.next(), first_two.next(), marks) {
        return Ok(text.as_str().into());
    }
    let write = |part: &'a ContentPart| {
        let mut written = write_part(part, losses)?;
        if let (Some(fields), Some(field), true) = (written.as_object_mut(), marks, part.is_cached()) {
            fields.extend([field.member()]);
        }
        Ok(written)
    };
    parts.into_iter().map(write).collect()
}

fn write_part<'a>(part: &'a ContentPart, losses: &mut LossReport) -> Result<Json<'a>, ConversionError> {
    match part {
        ContentPart::Media(media) => self::media(media, losses).map(Json::from),
        ContentPart::Text { text, .. } | ContentPart::Refusal { text } => {
            Ok(object! {"type": "text", "text": text})
        }
        ContentPart::ToolCall(_)
        | ContentPart::ToolResult(_)
        | ContentPart::Reasoning { .. }
        | ContentPart::EncryptedReasoning { .. } => {
            Err(ConversionError::new("messages", "contains a part that is not allowed for its role"))
        }
    }
}

fn media(media: &Media, losses: &mut LossReport) -> Result<Value, ConversionError> {
    let feature = required_feature(media);
    if !check_feature(feature, losses)? {
        return Err(ConversionError::new("messages", "contains media that this API does not accept"));
    }
    match media.kind {
        MediaKind::Image => image(media, losses),
        MediaKind::Audio => audio(media),
        MediaKind::File | MediaKind::Video => Ok(file(media)),
    }
}

const fn required_feature(media: &Media) -> ApiFeature {
    match (media.kind, &media.source) {
        (_, MediaSource::Stored(_)) => ApiFeature::StoredMedia,
        (MediaKind::Image, MediaSource::Url(_)) => ApiFeature::ImageUrl,
        (MediaKind::Image, MediaSource::Bytes(_) | MediaSource::Text(_)) => ApiFeature::ImageBytes,
        (MediaKind::Audio, MediaSource::Bytes(_) | MediaSource::Text(_) | MediaSource::Url(_)) => {
            ApiFeature::Audio
        }
        (MediaKind::Video, MediaSource::Bytes(_) | MediaSource::Text(_) | MediaSource::Url(_)) => {
            ApiFeature::Video
        }
        (MediaKind::File, MediaSource::Bytes(_)) => ApiFeature::FileBytes,
        (MediaKind::File, MediaSource::Text(_)) => ApiFeature::FileText,
        (MediaKind::File, MediaSource::Url(_)) => ApiFeature::FileUrl,
    }
}

fn image(media: &Media, losses: &mut LossReport) -> Result<Value, ConversionError> {
    let mut url = json!({"url": media.to_url("image/png")});
    if let (Some(detail), Some(fields)) = (&media.detail, url.as_object_mut())
        && check_feature(ApiFeature::ImageDetail, losses)?
    {
        fields.insert("detail".to_owned(), detail.as_str().into());
    }
    Ok(json!({"type": "image_url", "image_url": url}))
}

fn audio(media: &Media) -> Result<Value, ConversionError> {
    let format = match media.media_type.as_deref() {
        Some("audio/wav" | "audio/x-wav" | "audio/wave") => "wav",
        Some("audio/mpeg" | "audio/mp3") => "mp3",
        Some(_) | None => {
            return Err(ConversionError::new(
                "messages",
                "contains audio that is neither WAV nor MP3; send one of these",
            ));
        }
    };
    match &media.source {
        MediaSource::Bytes(bytes) => Ok(
            json!({"type": "input_audio", "input_audio": {"data": base64::encode(bytes), "format": format}}),
        ),
        MediaSource::Url(_) | MediaSource::Stored(_) | MediaSource::Text(_) => {
            Err(ConversionError::new("messages", "contains an audio URL; send the bytes inline"))
        }
    }
}

fn file(media: &Media) -> Value {
    if let MediaSource::Text(text) = &media.source {
        let title = media.name.as_deref().map(|name| format!("{name}:\n")).unwrap_or_default();
        return json!({"type": "text", "text": format!("{title}{text}")});
    }
    let name = media.name.as_deref().unwrap_or("document");
    json!({"type": "file", "file": {"filename": name, "file_data": media.to_url("application/pdf")}})
}
