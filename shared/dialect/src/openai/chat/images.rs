//! Generated pictures in `images` of a message or delta, where compatible servers put them.

use serde_json::{Map, Value, json};

use super::read::content::data_url;
use crate::canon::{Media, MediaKind, MediaSource, ObjectReader};

/// Takes a message's pictures. Entries without a valid URL are skipped.
pub(super) fn take(message: &mut ObjectReader) -> Vec<Media> {
    let Some(Value::Array(images)) = message.take("images") else { return Vec::new() };
    let read = |image: &Value| {
        let url = image.pointer("/image_url/url")?.as_str()?;
        let (source, media_type) = match data_url("", url).ok()? {
            Some((media_type, bytes)) => (MediaSource::Bytes(bytes.into()), Some(media_type)),
            None => (MediaSource::Url(url.to_owned()), None),
        };
        Some(Media { kind: MediaKind::Image, source, media_type, name: None, detail: None, cache: false })
    };
    images.iter().filter_map(read).collect()
}

/// Adds a picture to a message or delta.
pub(super) fn add(into: &mut Map<String, Value>, media: &Media) {
    if let Value::Array(images) = into.entry("images").or_insert_with(|| json!([])) {
        images.push(json!({"type": "image_url", "image_url": {"url": media.to_url("image/png")}}));
    }
}
