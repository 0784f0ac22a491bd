//! Reads the fields of a form that an edge has written, to validate them. Files are not kept in memory.

use dialect::framing::multipart::{MultipartItem, MultipartParser};
use futures_util::TryStreamExt as _;

use crate::Payload;

/// The name and text of each part, in order. A file's text is its name. `None` if the form cannot be read.
pub(super) async fn read_fields(
    mut parser: MultipartParser,
    body: &Payload,
) -> Option<Vec<(String, String)>> {
    let mut chunks = body.chunks();
    let mut parts = Vec::new();
    while !parser.is_complete() {
        parser.push(&chunks.try_next().await.ok()??);
        while let Some(item) = parser.pop().ok()? {
            match item {
                MultipartItem::PartHeader(header) => parts.push((header, Vec::new())),
                MultipartItem::Data(data) => {
                    if let Some((_header, text)) = parts.last_mut().filter(|part| part.0.filename.is_none()) {
                        text.extend_from_slice(&data);
                    }
                }
            }
        }
    }
    let fields = parts.into_iter().map(|(header, text)| {
        (header.name, header.filename.unwrap_or_else(|| String::from_utf8_lossy(&text).into_owned()))
    });
    Some(fields.collect())
}
