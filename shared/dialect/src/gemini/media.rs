//! Converts media parts: inline bytes, or a URI that the provider fetches or stores.

use base::base64;
use serde_json::{Map, Value, json};

use super::support::feature_support;
use crate::canon::{ApiFeature, ConversionError, LossReport, Media, MediaKind, MediaSource, ObjectReader};

/// URI prefixes of Google's own file stores.
const STORE_PREFIXES: [&str; 3] = ["gs://", "https://generativelanguage.googleapis.com/", "files/"];

/// Reads an `inlineData`.
pub(super) fn inline(data: &mut ObjectReader<'_>) -> Result<Media, ConversionError> {
    let media_type = data.string("mimeType")?.filter(|kind| !kind.is_empty());
    let place = data.path("data");
    let bytes =
        base64::decode_any(&data.require_string("data")?).map(bytes::Bytes::from).map_err(|_error| {
            ConversionError::new(place, "is not base64; send only the encoded bytes, without `data:`")
        })?;
    let text = media_type.as_deref().is_some_and(|kind| kind.starts_with("text/"));
    let source = match std::str::from_utf8(&bytes) {
        Ok(decoded) if text => MediaSource::Text(decoded.to_owned()),
        Ok(_) | Err(_) => MediaSource::Bytes(bytes),
    };
    build_media(data, source, media_type)
}

/// Reads a `fileData`.
pub(super) fn file(data: &mut ObjectReader<'_>) -> Result<Media, ConversionError> {
    let media_type = data.string("mimeType")?.filter(|kind| !kind.is_empty());
    let uri = data.require_string("fileUri")?;
    let stored = STORE_PREFIXES.iter().any(|store| uri.starts_with(store));
    build_media(data, if stored { MediaSource::Stored(uri) } else { MediaSource::Url(uri) }, media_type)
}

fn build_media(
    data: &mut ObjectReader<'_>,
    source: MediaSource,
    media_type: Option<String>,
) -> Result<Media, ConversionError> {
    let kind = kind(media_type.as_deref());
    Ok(Media { kind, source, media_type, name: data.string("displayName")?, detail: None, cache: false })
}

fn kind(media_type: Option<&str>) -> MediaKind {
    match media_type.and_then(|kind| kind.split('/').next()) {
        Some("image") => MediaKind::Image,
        Some("audio") => MediaKind::Audio,
        Some("video") => MediaKind::Video,
        Some(_) | None => MediaKind::File,
    }
}

/// Writes media as a part.
pub(super) fn write(media: &Media, losses: &mut LossReport) -> Result<Value, ConversionError> {
    let Media { kind: _, source, media_type, name, detail, cache } = media;
    let feature = facet(media);
    losses.check_feature(feature, feature_support(feature))?;
    if *cache {
        losses.check_feature(ApiFeature::CacheMark, feature_support(ApiFeature::CacheMark))?;
    }
    if detail.as_deref().is_some_and(|detail| detail != "auto") {
        losses.check_feature(ApiFeature::ImageDetail, feature_support(ApiFeature::ImageDetail))?;
    }
    if name.is_some() {
        losses.drop(losses.field_path(feature), "without its name");
    }
    let known = media_type.as_deref();
    let data = match source {
        MediaSource::Bytes(bytes) => (known.or_else(|| sniff_media_type(bytes)), base64::encode(bytes)),
        MediaSource::Text(text) => (known.or(Some("text/plain")), base64::encode(text.as_bytes())),
        MediaSource::Url(uri) | MediaSource::Stored(uri) => return Ok(file_part(uri, known)),
    };
    match data {
        (Some(kind), data) => Ok(json!({"inlineData": {"mimeType": kind, "data": data}})),
        (None, _data) => Err(ConversionError::new(
            losses.field_path(feature),
            "has no media type; specify one, such as `image/png`",
        )),
    }
}

fn file_part(uri: &str, media_type: Option<&str>) -> Value {
    let mut data = Map::new();
    data.insert("fileUri".to_owned(), uri.into());
    data.extend(media_type.map(|kind| ("mimeType".to_owned(), kind.into())));
    json!({"fileData": data})
}

/// Writes media as a response part; `None` unless it has inline bytes of a known type.
pub(super) fn write_output(media: &Media) -> Option<Value> {
    let MediaSource::Bytes(bytes) = &media.source else { return None };
    let kind = media.media_type.as_deref().or_else(|| sniff_media_type(bytes))?;
    Some(json!({"inlineData": {"mimeType": kind, "data": base64::encode(bytes)}}))
}

pub(super) const fn facet(media: &Media) -> ApiFeature {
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

/// Detects the media type from magic bytes.
fn sniff_media_type(bytes: &[u8]) -> Option<&'static str> {
    let riff = bytes.starts_with(b"RIFF").then(|| bytes.get(8..12)).flatten();
    match riff {
        Some(b"WEBP") => return Some("image/webp"),
        Some(b"WAVE") => return Some("audio/wav"),
        Some(_) | None => {}
    }
    let known: [(&[u8], &str); 7] = [
        (b"\x89PNG", "image/png"),
        (b"\xFF\xD8\xFF", "image/jpeg"),
        (b"GIF8", "image/gif"),
        (b"%PDF", "application/pdf"),
        (b"ID3", "audio/mp3"),
        (b"OggS", "audio/ogg"),
        (b"fLaC", "audio/flac"),
    ];
    known.into_iter().find(|(first, _kind)| bytes.starts_with(first)).map(|(_first, kind)| kind)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gemini::names::open;

    fn media(kind: MediaKind, source: MediaSource, media_type: Option<&str>) -> Media {
        let media_type = media_type.map(str::to_owned);
        Media { kind, source, media_type, name: None, detail: None, cache: false }
    }

    fn written(media: &Media) -> Result<Value, ConversionError> {
        write(media, &mut LossReport::new(|_facet| "messages[].content[]"))
    }

    /// Case B058: the declared type is preserved, and the data has no `data:` prefix.
    #[test]
    fn media_keep_their_type() {
        let bytes = MediaSource::Bytes(b"RIFF"[..].into());
        let part = written(&media(MediaKind::Image, bytes, Some("image/webp"))).unwrap();
        assert_eq!(part, json!({"inlineData": {"mimeType": "image/webp", "data": "UklGRg=="}}));
        let mut data = open("d", part["inlineData"].clone()).unwrap();
        assert_eq!(inline(&mut data).unwrap().media_type.as_deref(), Some("image/webp"));
        let mut bad =
            open("d", json!({"mimeType": "image/png", "data": "data:image/png;base64,AA=="})).unwrap();
        assert_eq!(inline(&mut bad).unwrap_err().param, "d.data");
    }

    #[test]
    fn a_type_that_was_not_said_is_found_or_asked_for() {
        let png = MediaSource::Bytes(b"\x89PNG\r\n"[..].into());
        assert_eq!(
            written(&media(MediaKind::Image, png, None)).unwrap()["inlineData"]["mimeType"],
            "image/png"
        );
        let other = MediaSource::Bytes(b"??"[..].into());
        let error = written(&media(MediaKind::File, other, None)).unwrap_err();
        assert_eq!(error.param, "messages[].content[]");
    }

    #[test]
    fn what_google_keeps_is_told_from_addresses() {
        for (uri, stored) in [
            ("gs://b/o.pdf", true),
            ("https://generativelanguage.googleapis.com/v1beta/files/a", true),
            ("https://example.com/a.png", false),
        ] {
            let mut data = open("d", json!({"file_uri": uri, "mime_type": "image/png"})).unwrap();
            let read = file(&mut data).unwrap();
            assert_eq!(matches!(read.source, MediaSource::Stored(_)), stored, "{uri}");
        }
    }
}
