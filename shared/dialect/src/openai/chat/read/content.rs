//! Reads a message's content: a string or an array of parts.

use base::base64;
use json::tree::Json;

use crate::canon::{
    ArrayItems, ContentPart, ConversionError, LossReport, Media, MediaKind, MediaSource, ObjectReader,
    take_cache_mark,
};
use crate::history::flatten;

/// Reads content that may include media.
pub(super) fn read_parts(
    message: &mut ObjectReader<'_>,
    losses: &mut LossReport,
) -> Result<Vec<ContentPart>, ConversionError> {
    content(message, false, losses, read_part)
}

/// Reads text-only content. Blank text is skipped because other APIs reject it. An earlier answer may also hold parts
/// of other APIs, which some frameworks keep.
pub(super) fn texts(
    message: &mut ObjectReader<'_>,
    is_answer: bool,
    losses: &mut LossReport,
) -> Result<Vec<ContentPart>, ConversionError> {
    let mut parts = content(message, is_answer, losses, |part, kind| match kind {
        "text" | "refusal" => read_part(part, kind),
        other => Err(unknown_type(part, other)),
    })?;
    parts.retain(|part| !matches!(part, ContentPart::Text { text, .. } if text.trim().is_empty()));
    Ok(parts)
}

type PartReader = fn(&mut ObjectReader<'_>, &str) -> Result<ContentPart, ConversionError>;

fn content(
    message: &mut ObjectReader<'_>,
    is_answer: bool,
    losses: &mut LossReport,
    read_part: PartReader,
) -> Result<Vec<ContentPart>, ConversionError> {
    match message.take_json("content") {
        None => Ok(Vec::new()),
        Some(Json::String(text)) if text.is_empty() => Ok(Vec::new()),
        Some(Json::String(text)) => Ok(vec![ContentPart::text(text)]),
        Some(Json::Array(items)) => {
            let items = ArrayItems::new(message.field_path("content"), items);
            let read = |(path, item)| {
                let mut part = ObjectReader::new(path, item)?;
                let kind = part.require_text("type")?;
                if is_answer && !matches!(&*kind, "text" | "refusal") {
                    return Ok(foreign_part(&kind, part, losses));
                }
                let mut read = read_part(&mut part, &kind)?;
                if let Some(mark) = read.cache_mark() {
                    *mark = take_cache_mark(&mut part, losses)?;
                }
                part.finish(losses);
                Ok(Some(read))
            };
            items.map(read).filter_map(Result::transpose).collect()
        }
        Some(_other) => {
            Err(ConversionError::new(message.path("content"), "must be a string or a list of parts"))
        }
    }
}

/// Reads a part of another API in an earlier answer as text. Reasoning is dropped, and so are copies of the tool calls.
fn foreign_part(kind: &str, part: ObjectReader<'_>, losses: &mut LossReport) -> Option<ContentPart> {
    let is_dropped =
        matches!(kind, "thinking" | "redacted_thinking" | "reasoning" | "tool_use" | "function_call");
    let fields = if is_dropped { serde_json::Map::new() } else { part.into_remaining() };
    flatten::to_text(kind, &fields, "messages[].content[].type", losses)
}

fn read_part(part: &mut ObjectReader<'_>, kind: &str) -> Result<ContentPart, ConversionError> {
    match kind {
        "text" => part.require_string("text").map(ContentPart::text),
        "refusal" => part.require_string("refusal").map(|text| ContentPart::Refusal { text }),
        "image_url" => image(part).map(ContentPart::Media),
        "input_audio" => audio(part).map(ContentPart::Media),
        "file" => file(part).map(ContentPart::Media),
        other => Err(unknown_type(part, other)),
    }
}

fn unknown_type(part: &ObjectReader<'_>, kind: &str) -> ConversionError {
    let hint = "send text, image_url, input_audio or file where the role allows it";
    ConversionError::new(part.path("type"), format!("is \"{}\"; {hint}", kind.escape_debug()))
}

fn require_object<'a>(part: &mut ObjectReader<'a>, name: &str) -> Result<ObjectReader<'a>, ConversionError> {
    part.object(name)?.ok_or_else(|| ConversionError::new(part.path(name), "is missing"))
}

fn image(part: &mut ObjectReader<'_>) -> Result<Media, ConversionError> {
    let mut image = require_object(part, "image_url")?;
    let place = image.path("url");
    let url = image.require_string("url")?;
    let detail = image.string("detail")?;
    let (source, media_type) = match data_url(&place, &url)? {
        Some((media_type, bytes)) => (MediaSource::Bytes(bytes.into()), Some(media_type)),
        None => (MediaSource::Url(url), None),
    };
    Ok(Media { kind: MediaKind::Image, source, media_type, name: None, detail, cache: false })
}

fn audio(part: &mut ObjectReader<'_>) -> Result<Media, ConversionError> {
    let mut audio = require_object(part, "input_audio")?;
    let place = audio.path("data");
    let bytes = decode_base64(&place, &audio.require_string("data")?)?;
    let media_type = match audio.require_string("format")?.as_str() {
        "mp3" => "audio/mpeg".to_owned(),
        other => format!("audio/{other}"),
    };
    let source = MediaSource::Bytes(bytes.into());
    Ok(Media {
        kind: MediaKind::Audio,
        source,
        media_type: Some(media_type),
        name: None,
        detail: None,
        cache: false,
    })
}

fn file(part: &mut ObjectReader<'_>) -> Result<Media, ConversionError> {
    let mut file = require_object(part, "file")?;
    let place = file.path("file_data");
    let name = file.string("filename")?;
    let (source, media_type) = match (file.string("file_data")?, file.string("file_id")?) {
        (Some(data), _) => match data_url(&place, &data)? {
            Some((media_type, bytes)) => (MediaSource::Bytes(bytes.into()), Some(media_type)),
            None => (MediaSource::Bytes(decode_base64(&place, &data)?.into()), None),
        },
        (None, Some(id)) => (MediaSource::Stored(id), None),
        (None, None) => return Err(ConversionError::new(place, "is missing")),
    };
    Ok(Media { kind: MediaKind::File, source, media_type, name, detail: None, cache: false })
}

/// Parses a data URL (RFC 2397) into its lowercase media type and bytes; `None` for other URLs.
pub(crate) fn data_url(place: &str, url: &str) -> Result<Option<(String, Vec<u8>)>, ConversionError> {
    let Some((scheme, rest)) = url.split_at_checked(5) else { return Ok(None) };
    if !scheme.eq_ignore_ascii_case("data:") {
        return Ok(None);
    }
    let broken =
        || ConversionError::new(place, "is not a base64 data URL; send data:MEDIA/TYPE;base64,BYTES");
    let (head, data) = rest.split_once(',').ok_or_else(broken)?;
    let mut words = head.split(';');
    let media_type = words.next().filter(|media_type| media_type.contains('/')).ok_or_else(broken)?;
    if !words.next_back().is_some_and(|last| last.eq_ignore_ascii_case("base64")) {
        return Err(broken());
    }
    Ok(Some((media_type.to_ascii_lowercase(), decode_base64(place, data)?)))
}

pub(crate) fn decode_base64(place: &str, data: &str) -> Result<Vec<u8>, ConversionError> {
    base64::decode(data.trim())
        .map_err(|error| ConversionError::new(place, format!("is not base64: {error}")))
}
