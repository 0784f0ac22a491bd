//! Fits media: the first bytes decide its type, and an image that the model does not accept is rejected by name.

use wire::catalog::traits::{ImageType, Keyword as _, ModelTraits};

use crate::canon::{
    ChatCall, ContentPart, ConversionError, LossReport, Media, MediaKind, MediaSource, media_feature,
};

/// Media types by the bytes at an offset. The first match applies.
const SIGNATURES: [(usize, &[u8], &str); 13] = [
    (0, b"\x89PNG", "image/png"),
    (0, b"\xFF\xD8\xFF", "image/jpeg"),
    (0, b"GIF8", "image/gif"),
    (8, b"WEBPVP8", "image/webp"),
    (4, b"ftypheic", "image/heic"),
    (4, b"ftypheix", "image/heic"),
    (4, b"ftypavif", "image/avif"),
    (4, b"ftypmif1", "image/heif"),
    (0, b"II*\0", "image/tiff"),
    (0, b"MM\0*", "image/tiff"),
    (0, b"%PDF-", "application/pdf"),
    (0, b"<svg", "image/svg+xml"),
    (0, b"BM", "image/bmp"),
];

/// Media types by file name extension.
const EXTENSIONS: [(&str, &str); 15] = [
    ("png", "image/png"),
    ("jpg", "image/jpeg"),
    ("jpeg", "image/jpeg"),
    ("gif", "image/gif"),
    ("webp", "image/webp"),
    ("heic", "image/heic"),
    ("heif", "image/heif"),
    ("pdf", "application/pdf"),
    ("txt", "text/plain"),
    ("mp3", "audio/mp3"),
    ("wav", "audio/wav"),
    ("flac", "audio/flac"),
    ("mp4", "video/mp4"),
    ("mov", "video/quicktime"),
    ("webm", "video/webm"),
];

const IMAGE_OMITTED: &str = "[image omitted: the model cannot read it]";

pub(super) fn fit(
    call: &mut ChatCall,
    traits: &ModelTraits,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    for part in call.system.iter_mut().chain(call.turns.iter_mut().flat_map(|turn| &mut turn.parts)) {
        match part {
            ContentPart::Media(media) => fit_media(media, traits, losses)?,
            ContentPart::ToolResult(result) => {
                result.parts.iter_mut().for_each(|part| fit_result_part(part, traits, losses));
            }
            _other => {}
        }
    }
    Ok(())
}

/// A client cannot take back what a tool returned, so the model is told about an image that it cannot read.
fn fit_result_part(part: &mut ContentPart, traits: &ModelTraits, losses: &mut LossReport) {
    if let ContentPart::Media(media) = part
        && let Err(error) = fit_media(media, traits, losses)
    {
        losses.drop(error.param, "a tool's image that the model does not accept is replaced by a note");
        *part = ContentPart::Text { text: IMAGE_OMITTED.to_owned(), cache: media.cache };
    }
}

fn fit_media(
    media: &mut Media,
    traits: &ModelTraits,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    let path = losses.field_path(media_feature(media));
    if media.kind == MediaKind::Image && !traits.accepts_images() {
        let why =
            "is an image, which this model does not accept; remove it or use a model that accepts images";
        return Err(ConversionError::new(path, why));
    }
    match &media.source {
        MediaSource::Url(url) if media.media_type.is_none() && traits.media_url_needs_type == Some(true) => {
            media.media_type = Some(type_of_url(url, media.kind).to_owned());
        }
        MediaSource::Bytes(bytes) if media.kind == MediaKind::Image => {
            let found = type_of_bytes(bytes);
            let declared = media.media_type.as_deref();
            let Some(actual) = found.or_else(|| declared.map(standard_spelling)) else { return Ok(()) };
            check_image_type(actual, traits).map_err(|why| ConversionError::new(path, why))?;
            if declared != Some(actual) && actual.starts_with("image/") {
                if declared.is_some_and(|declared| standard_spelling(declared) != actual) {
                    losses.drop(path, "the media type is corrected to that of the bytes");
                }
                media.media_type = Some(actual.to_owned());
            }
        }
        MediaSource::Bytes(bytes) if media.kind == MediaKind::File && bytes.starts_with(b"%PDF-") => {
            media.media_type = Some("application/pdf".to_owned());
        }
        _other => {}
    }
    Ok(())
}

fn standard_spelling(declared: &str) -> &str {
    if declared.eq_ignore_ascii_case("image/jpg") {
        return "image/jpeg";
    }
    let mut known = SIGNATURES.iter().map(|(_offset, _bytes, media_type)| *media_type);
    known.find(|known| known.eq_ignore_ascii_case(declared)).unwrap_or(declared)
}

fn check_image_type(media_type: &str, traits: &ModelTraits) -> Result<(), String> {
    let Some(accepted) = traits.image_types else { return Ok(()) };
    let known = media_type.strip_prefix("image/").and_then(ImageType::from_name);
    if known.is_some_and(|known| accepted.contains(known)) {
        return Ok(());
    }
    // The declared type comes from the client and can have any length.
    let shown: String = media_type.chars().take(40).collect();
    let accepted: Vec<_> = accepted.items().map(ImageType::as_str).collect();
    Err(format!("is of type {shown}, which this model does not accept; send one of {}", accepted.join(", ")))
}

/// The media type that the first bytes show.
pub(crate) fn type_of_bytes(bytes: &[u8]) -> Option<&'static str> {
    let is_at =
        |offset: usize, signature: &[u8]| bytes.get(offset..).is_some_and(|rest| rest.starts_with(signature));
    SIGNATURES.iter().find(|(offset, signature, _type)| is_at(*offset, signature)).map(|found| found.2)
}

/// The type that the URL's extension suggests, or else the most common one of its kind.
fn type_of_url(url: &str, kind: MediaKind) -> &'static str {
    let path = url.split(['?', '#']).next().unwrap_or(url);
    let extension = path.rsplit('.').next().unwrap_or_default();
    let known = EXTENSIONS.iter().find(|(known, _type)| known.eq_ignore_ascii_case(extension));
    let common = match kind {
        MediaKind::Image => "image/jpeg",
        MediaKind::Audio => "audio/mp3",
        MediaKind::Video => "video/mp4",
        MediaKind::File => "application/pdf",
    };
    known.map_or(common, |(_extension, media_type)| media_type)
}
