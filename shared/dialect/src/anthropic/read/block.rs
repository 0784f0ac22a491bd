//! Reads content blocks as canonical parts.

use base::base64;
use json::tree::{Json, object};
use serde_json::Value;

use crate::canon::{
    ArrayItems, ContentPart, ConversionError, JsonPath, LossReport, Media, MediaKind, MediaSource,
    ObjectReader, ToolCall, ToolResult, take_cache_mark,
};
use crate::history::flatten;

const PROVIDER_ONLY_BLOCK: &str = "is a provider-specific block; remove it or use that provider's model";

/// Returns the parts of a content value that need no reading, and the blocks that do. A bare string is one text part.
pub(super) fn items<'a>(
    path: JsonPath,
    content: Json<'a>,
) -> Result<(Vec<ContentPart>, ArrayItems<'a>), ConversionError> {
    match content {
        Json::String(text) if text.is_empty() => Ok(Default::default()),
        Json::String(text) => Ok((vec![ContentPart::text(text)], ArrayItems::default())),
        Json::Array(items) => Ok((Vec::with_capacity(items.len()), ArrayItems::new(path, items))),
        _other => Err(ConversionError::new(path, "must be a string or an array of blocks")),
    }
}

/// Reads text-only content, such as a system prompt.
pub(super) fn texts(
    path: JsonPath,
    content: Json<'_>,
    losses: &mut LossReport,
) -> Result<Vec<ContentPart>, ConversionError> {
    let (mut parts, blocks) = items(path, content)?;
    for (path, item) in blocks {
        let mut item = ObjectReader::new(path, item)?;
        if item.require_text("type")? != "text" {
            return Err(ConversionError::new(item.path("type"), "must be \"text\""));
        }
        parts.extend(text(&mut item, losses)?);
        item.finish(losses);
    }
    Ok(parts)
}

/// Reads a system block in the middle of a message.
pub(super) fn instructions(
    mut item: ObjectReader<'_>,
    losses: &mut LossReport,
) -> Result<Vec<ContentPart>, ConversionError> {
    let content = item.require_json("content")?;
    let mut parts = texts(item.field_path("content"), content, losses)?;
    let marked = take_cache_mark(&mut item, losses)?;
    if let Some(ContentPart::Text { cache, .. }) = parts.last_mut() {
        *cache |= marked;
    }
    item.finish(losses);
    Ok(parts)
}

/// Reads one block whose `type` was already taken; `None` if it is empty. A provider-specific block becomes text. One
/// without text is dropped, unless it `is_question`: part of the message that the model is to answer.
pub(super) fn part(
    kind: &str,
    is_question: bool,
    mut item: ObjectReader<'_>,
    losses: &mut LossReport,
) -> Result<Option<ContentPart>, ConversionError> {
    let part = match kind {
        "text" => text(&mut item, losses)?,
        "image" => Some(ContentPart::Media(image(&mut item, losses)?)),
        "document" => Some(ContentPart::Media(document(&mut item, losses)?)),
        "tool_use" => Some(ContentPart::ToolCall(tool_call(&mut item, losses)?)),
        "tool_result" => Some(ContentPart::ToolResult(tool_result(&mut item, losses)?)),
        "thinking" => Some(read_reasoning(&mut item)?),
        "redacted_thinking" => Some(ContentPart::EncryptedReasoning { data: item.require_string("data")? }),
        _other => {
            let place = item.path("type");
            let text = flatten::to_text(kind, &item.into_remaining(), "messages[].content[].type", losses);
            return match text {
                None if is_question => Err(ConversionError::new(place, PROVIDER_ONLY_BLOCK)),
                text => Ok(text),
            };
        }
    };
    item.finish(losses);
    Ok(part)
}

fn text(
    item: &mut ObjectReader<'_>,
    losses: &mut LossReport,
) -> Result<Option<ContentPart>, ConversionError> {
    let text = item.require_string("text")?;
    let cache = take_cache_mark(item, losses)?;
    Ok((!text.is_empty()).then_some(ContentPart::Text { text, cache }))
}

fn read_reasoning(item: &mut ObjectReader<'_>) -> Result<ContentPart, ConversionError> {
    let text = item.string("thinking")?.unwrap_or_default();
    let signature = item.string("signature")?.filter(|signature| !signature.is_empty());
    Ok(ContentPart::Reasoning { text, signature })
}

fn tool_call(item: &mut ObjectReader<'_>, losses: &mut LossReport) -> Result<ToolCall, ConversionError> {
    let input = item.take_json("input").unwrap_or_else(|| object! {});
    let id = item.require_string("id")?;
    if id.is_empty() {
        return Err(ConversionError::new(
            item.path("id"),
            "is empty; the tool result needs an id to refer to",
        ));
    }
    if item.take("caller").is_some_and(|caller| caller.get("type").and_then(Value::as_str) != Some("direct"))
    {
        losses.drop("messages[].content[].caller", "the call is sent as the model's own");
    }
    Ok(ToolCall {
        id,
        name: item.require_string("name")?,
        arguments: input.to_text(),
        signature: None,
        cache: take_cache_mark(item, losses)?,
    })
}

fn tool_result(item: &mut ObjectReader<'_>, losses: &mut LossReport) -> Result<ToolResult, ConversionError> {
    let (mut parts, blocks) = match item.take_json("content") {
        Some(content) => items(item.field_path("content"), content)?,
        None => Default::default(),
    };
    for (path, inner) in blocks {
        let mut inner = ObjectReader::new(path, inner)?;
        let kind = inner.require_text("type")?;
        if matches!(&*kind, "tool_use" | "tool_result" | "thinking" | "redacted_thinking") {
            return Err(ConversionError::new(inner.path("type"), "is not allowed in a tool result"));
        }
        parts.extend(part(&kind, false, inner, losses)?);
    }
    Ok(ToolResult {
        id: item.require_string("tool_use_id")?,
        name: String::new(),
        parts,
        failed: item.flag("is_error")?,
        cache: take_cache_mark(item, losses)?,
    })
}

fn image(item: &mut ObjectReader<'_>, losses: &mut LossReport) -> Result<Media, ConversionError> {
    let (source, media_type) = source(item, losses)?;
    if matches!(source, MediaSource::Text(_)) {
        return Err(ConversionError::new(item.path("source"), "must hold an image"));
    }
    let cache = take_cache_mark(item, losses)?;
    Ok(Media { kind: MediaKind::Image, source, media_type, name: None, detail: None, cache })
}

fn document(item: &mut ObjectReader<'_>, losses: &mut LossReport) -> Result<Media, ConversionError> {
    let (source, media_type) = source(item, losses)?;
    if let Some(mut citations) = item.object("citations")? {
        // Models of other APIs do not cite, so only enabled citations are a loss.
        if citations.flag("enabled")? == Some(true) {
            losses.drop(citations.path("enabled"), "only its own provider cites");
        }
        citations.finish(losses);
    }
    let name = item.string("title")?;
    Ok(Media {
        kind: MediaKind::File,
        source,
        media_type,
        name,
        detail: None,
        cache: take_cache_mark(item, losses)?,
    })
}

fn source(
    item: &mut ObjectReader<'_>,
    losses: &mut LossReport,
) -> Result<(MediaSource, Option<String>), ConversionError> {
    let mut source =
        item.object("source")?.ok_or_else(|| ConversionError::new(item.path("source"), "is missing"))?;
    let media_type = source.string("media_type")?;
    let found = match source.require_text("type")?.as_ref() {
        "base64" => MediaSource::Bytes(bytes(&mut source)?.into()),
        "url" => MediaSource::Url(source.require_string("url")?),
        "file" => MediaSource::Stored(source.require_string("file_id")?),
        "text" => MediaSource::Text(source.require_string("data")?),
        "content" => MediaSource::Text(read_plain_text(&mut source, losses)?),
        _other => return Err(ConversionError::new(source.path("type"), PROVIDER_ONLY_BLOCK)),
    };
    source.finish(losses);
    Ok((found, media_type))
}

fn bytes(source: &mut ObjectReader<'_>) -> Result<Vec<u8>, ConversionError> {
    let data = source.require_string("data")?;
    base64::decode(&data)
        .map_err(|error| ConversionError::new(source.path("data"), format!("is not base64: {error}")))
}

/// Reads a document given as blocks. Only text blocks can be converted to plain text.
fn read_plain_text(
    source: &mut ObjectReader<'_>,
    losses: &mut LossReport,
) -> Result<String, ConversionError> {
    let content = source.require_json("content")?;
    let parts = texts(source.field_path("content"), content, losses)?;
    let strings = parts.iter().filter_map(|part| match part {
        ContentPart::Text { text, .. } => Some(text.as_str()),
        ContentPart::Media(_)
        | ContentPart::ToolCall(_)
        | ContentPart::ToolResult(_)
        | ContentPart::Reasoning { .. }
        | ContentPart::EncryptedReasoning { .. }
        | ContentPart::Refusal { .. } => None,
    });
    Ok(strings.collect::<Vec<_>>().join("\n"))
}
