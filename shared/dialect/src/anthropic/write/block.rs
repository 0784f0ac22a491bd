//! Writes canonical parts as content blocks.

use base::base64;
use json::tree::{Json, object, parse_object};
use serde_json::{Value, json};

use super::content;
use crate::anthropic::escape;
use crate::anthropic::support::feature_support;
use crate::canon::{
    ApiFeature, ContentPart, ConversionError, LossReport, Media, MediaKind, MediaSource, ToolCall, ToolResult,
};

const UNKNOWN_FILE: &str = "is neither PDF nor plain text; send one of these";
const UNKNOWN_IMAGE: &str = "is an image of unknown type; specify its media type";
const TEXT_IMAGE: &str = "is text, but an image is expected";
const CALL_SIGNATURE: &str = "this API has no signatures on tool calls";

fn check_feature(feature: ApiFeature, losses: &mut LossReport) -> Result<bool, ConversionError> {
    losses.check_feature(feature, feature_support(feature))
}

/// Writes the parts in order. Blank text is skipped because the API rejects it.
pub(super) fn blocks<'a>(
    parts: &'a [ContentPart],
    losses: &mut LossReport,
) -> Result<Vec<Json<'a>>, ConversionError> {
    let mut blocks = Vec::with_capacity(parts.len());
    for part in parts {
        blocks.extend(block(part, losses)?);
    }
    Ok(blocks)
}

fn block<'a>(part: &'a ContentPart, losses: &mut LossReport) -> Result<Option<Json<'a>>, ConversionError> {
    match part {
        ContentPart::Text { text, cache: _ } if text.trim().is_empty() => Ok(None),
        ContentPart::Text { text, cache } => {
            Ok(Some(with_cache_control(object! {"type": "text", "text": text}, *cache, losses)?))
        }
        ContentPart::Media(media) => self::media(media, losses).map(Some),
        ContentPart::ToolCall(call) => tool_call(call, losses).map(Some),
        ContentPart::ToolResult(result) => tool_result(result, losses).map(Some),
        ContentPart::Reasoning { text, signature } => reasoning_block(text, signature.as_deref(), losses),
        ContentPart::EncryptedReasoning { data } => {
            let kept = check_feature(ApiFeature::SealedThought, losses)?;
            Ok(kept.then(|| object! {"type": "redacted_thinking", "data": data}))
        }
        ContentPart::Refusal { text } => {
            check_feature(ApiFeature::Refusal, losses)?;
            Ok((!text.trim().is_empty()).then(|| object! {"type": "text", "text": text}))
        }
    }
}

/// Adds a cache breakpoint to the block if `cache` is set.
pub(super) fn with_cache_control<'a>(
    mut block: Json<'a>,
    cache: bool,
    losses: &mut LossReport,
) -> Result<Json<'a>, ConversionError> {
    if cache
        && check_feature(ApiFeature::CacheMark, losses)?
        && let Some(fields) = block.as_object_mut()
    {
        fields.insert("cache_control", object! {"type": "ephemeral"});
    }
    Ok(block)
}

fn reasoning_block<'a>(
    text: &'a str,
    signature: Option<&'a str>,
    losses: &mut LossReport,
) -> Result<Option<Json<'a>>, ConversionError> {
    match signature {
        Some(signature) => {
            let kept = check_feature(ApiFeature::ThoughtSignature, losses)?;
            let block = object! {"type": "thinking", "thinking": text, "signature": signature};
            Ok(kept.then_some(block))
        }
        None => {
            check_feature(ApiFeature::ThoughtText, losses)?;
            Ok(None)
        }
    }
}

fn tool_call<'a>(call: &'a ToolCall, losses: &mut LossReport) -> Result<Json<'a>, ConversionError> {
    let ToolCall { id, name, arguments, signature, cache } = call;
    if signature.is_some() {
        losses.drop(losses.field_path(ApiFeature::ThoughtSignature), CALL_SIGNATURE);
    }
    let block =
        object! {"type": "tool_use", "id": escape::id(id), "name": name, "input": input(name, arguments)?};
    with_cache_control(block, *cache, losses)
}

/// Parses tool arguments. Blank arguments become an empty object.
fn input<'a>(name: &str, arguments: &'a str) -> Result<Json<'a>, ConversionError> {
    if arguments.trim().is_empty() {
        return Ok(object! {});
    }
    parse_object(arguments).ok_or_else(|| {
        ConversionError::new(
            "messages",
            format!("contains a call of `{name}` whose arguments are not a JSON object"),
        )
    })
}

fn tool_result<'a>(result: &'a ToolResult, losses: &mut LossReport) -> Result<Json<'a>, ConversionError> {
    let ToolResult { id, name: _, parts, failed, cache } = result;
    if parts.iter().any(|part| matches!(part, ContentPart::Media(_))) {
        check_feature(ApiFeature::ToolResultMedia, losses)?;
    }
    let given = match parts.as_slice() {
        [ContentPart::Text { text, cache: false }] if !text.trim().is_empty() => text.into(),
        parts => content(blocks(parts, losses)?),
    };
    let mut block = object! {"type": "tool_result", "tool_use_id": escape::id(id), "content": given};
    if let (Some(failed), Some(fields)) = (failed, block.as_object_mut())
        && check_feature(ApiFeature::ToolFailed, losses)?
    {
        fields.insert("is_error", (*failed).into());
    }
    with_cache_control(block, *cache, losses)
}

fn media<'a>(media: &'a Media, losses: &mut LossReport) -> Result<Json<'a>, ConversionError> {
    let Media { kind, source, media_type, name, detail, cache } = media;
    if detail.is_some() {
        check_feature(ApiFeature::ImageDetail, losses)?;
    }
    let feature = facet(*kind, source);
    check_feature(feature, losses)?;
    let (block, source) = match kind {
        MediaKind::Image => ("image", image(source, media_type.as_deref(), losses)?),
        MediaKind::File | MediaKind::Audio | MediaKind::Video => {
            ("document", document(source, media_type.as_deref(), losses)?)
        }
    };
    let mut block = object! {"type": block, "source": source};
    if let (Some(name), MediaKind::File, Some(fields)) = (name, kind, block.as_object_mut()) {
        fields.insert("title", name.as_str().into());
    }
    with_cache_control(block, *cache, losses)
}

const fn facet(kind: MediaKind, source: &MediaSource) -> ApiFeature {
    match (kind, source) {
        (MediaKind::Audio, _) => ApiFeature::Audio,
        (MediaKind::Video, _) => ApiFeature::Video,
        (MediaKind::Image | MediaKind::File, MediaSource::Stored(_)) => ApiFeature::StoredMedia,
        (MediaKind::Image, MediaSource::Url(_)) => ApiFeature::ImageUrl,
        (MediaKind::Image, MediaSource::Bytes(_) | MediaSource::Text(_)) => ApiFeature::ImageBytes,
        (MediaKind::File, MediaSource::Url(_)) => ApiFeature::FileUrl,
        (MediaKind::File, MediaSource::Bytes(_)) => ApiFeature::FileBytes,
        (MediaKind::File, MediaSource::Text(_)) => ApiFeature::FileText,
    }
}

fn image(
    source: &MediaSource,
    media_type: Option<&str>,
    losses: &LossReport,
) -> Result<Value, ConversionError> {
    let invalid = |hint| ConversionError::new(losses.field_path(ApiFeature::ImageBytes), hint);
    match source {
        MediaSource::Bytes(bytes) => {
            let declared = media_type.map(str::to_ascii_lowercase);
            let known = declared.or_else(|| sniff_image_type(bytes).map(str::to_owned));
            let media_type = known.ok_or_else(|| invalid(UNKNOWN_IMAGE))?;
            Ok(json!({"type": "base64", "media_type": media_type, "data": base64::encode(bytes)}))
        }
        MediaSource::Url(url) => Ok(json!({"type": "url", "url": url})),
        MediaSource::Stored(id) => Ok(json!({"type": "file", "file_id": id})),
        MediaSource::Text(_) => Err(invalid(TEXT_IMAGE)),
    }
}

/// Detects an image's media type from its magic bytes.
fn sniff_image_type(bytes: &[u8]) -> Option<&'static str> {
    match bytes {
        [0x89, b'P', b'N', b'G', ..] => Some("image/png"),
        [0xFF, 0xD8, 0xFF, ..] => Some("image/jpeg"),
        [b'G', b'I', b'F', b'8', ..] => Some("image/gif"),
        [b'R', b'I', b'F', b'F', _, _, _, _, b'W', b'E', b'B', b'P', ..] => Some("image/webp"),
        _other => None,
    }
}

fn document(
    source: &MediaSource,
    media_type: Option<&str>,
    losses: &LossReport,
) -> Result<Value, ConversionError> {
    match source {
        MediaSource::Bytes(bytes) => {
            let read = document_bytes(bytes, media_type.map(str::to_ascii_lowercase).as_deref());
            read.ok_or_else(|| ConversionError::new(losses.field_path(ApiFeature::FileBytes), UNKNOWN_FILE))
        }
        MediaSource::Url(url) => Ok(json!({"type": "url", "url": url})),
        MediaSource::Stored(id) => Ok(json!({"type": "file", "file_id": id})),
        MediaSource::Text(text) => Ok(plain_text_source(text)),
    }
}

/// Builds a document source. The API accepts only PDF and plain text.
fn document_bytes(bytes: &[u8], media_type: Option<&str>) -> Option<Value> {
    let (pdf, text) = match media_type {
        Some(media_type) => (media_type == "application/pdf", media_type.starts_with("text/")),
        None => (bytes.starts_with(b"%PDF"), true),
    };
    if pdf {
        let data = base64::encode(bytes);
        return Some(json!({"type": "base64", "media_type": "application/pdf", "data": data}));
    }
    std::str::from_utf8(bytes).ok().filter(|_value| text).map(plain_text_source)
}

fn plain_text_source(text: &str) -> Value {
    json!({"type": "text", "media_type": "text/plain", "data": text})
}
