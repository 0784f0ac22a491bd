//! Corrects the declared type of a passthrough call's inline images to the type that their first bytes show.

use base::base64;
use json::IndexedJson;

use super::editor::{JsonEditor, ObjectView};
use super::string_values;
use crate::ClientApi;
use crate::canon::{ApiFeature, LossReport};

/// Base64 characters that cover the bytes by which a type is recognized.
const HEAD_LENGTH: usize = 24;

pub(super) fn correct_types(body: &IndexedJson, client: ClientApi, losses: &mut LossReport) -> IndexedJson {
    if !may_have_wrong_type(body, client) {
        return body.clone();
    }
    let mut editor = JsonEditor::new(body);
    let (list, fields): (_, &[_]) = match client {
        ClientApi::Openai | ClientApi::Anthropic => ("messages", &["content"]),
        ClientApi::Gemini => ("contents", &["parts"]),
        ClientApi::Responses => ("input", &["content", "output"]),
    };
    let mut is_corrected = false;
    for message in editor.root().items(list).into_iter().map(ObjectView::of) {
        for part in fields.iter().flat_map(|name| message.items(name)).map(ObjectView::of) {
            is_corrected |= correct_part(&mut editor, &part);
            for in_result in part.items("content") {
                is_corrected |= correct_part(&mut editor, &ObjectView::of(in_result));
            }
        }
    }
    if is_corrected {
        losses.drop(
            losses.field_path(ApiFeature::ImageBytes),
            "the media type is corrected to that of the bytes",
        );
    }
    editor.finish()
}

/// Decides by the keys alone, wherever they stand.
fn may_have_wrong_type(body: &IndexedJson, client: ClientApi) -> bool {
    let differs = |key| {
        let declared = string_values(body, key).filter(|declared| declared.starts_with(b"image"));
        let mut declared = declared.peekable();
        declared.peek().is_some()
            && !declared.eq(string_values(body, "data").filter_map(image_type).map(str::as_bytes))
    };
    let has_wrong_url = |key| string_values(body, key).any(|url| wrong_url_type(url).is_some());
    match client {
        ClientApi::Openai => has_wrong_url("url"),
        ClientApi::Responses => has_wrong_url("image_url"),
        ClientApi::Anthropic => differs("media_type"),
        ClientApi::Gemini => differs("mimeType") || differs("mime_type"),
    }
}

/// Returns whether the part was edited.
fn correct_part(editor: &mut JsonEditor<'_>, part: &ObjectView<'_>) -> bool {
    let nested = part.object("image_url");
    for (holder, name) in [(part, "image_url"), (&nested, "url")] {
        if let Some(url) = holder.string(name)
            && let Some(actual) = wrong_url_type(url.as_bytes())
            && let Some((_declared, rest)) = url.split_once(';')
        {
            editor.set(holder, name, format!("data:{actual};{rest}"));
            return true;
        }
    }
    for blob in ["source", "inlineData", "inline_data"].map(|name| part.object(name)) {
        for name in ["media_type", "mimeType", "mime_type"] {
            if let Some(declared) = blob.string(name).filter(|declared| declared.starts_with("image/"))
                && let Some(actual) = blob.string("data").and_then(|data| image_type(data.as_bytes()))
                && actual != declared
            {
                editor.set(&blob, name, actual);
                return true;
            }
        }
    }
    false
}

/// The type of the image in a data URL that declares another one.
fn wrong_url_type(url: &[u8]) -> Option<&'static str> {
    let rest = url.strip_prefix(b"data:").filter(|rest| rest.starts_with(b"image/"))?;
    let (declared, rest) = rest.split_at_checked(memchr::memchr(b';', rest)?)?;
    image_type(rest.strip_prefix(b";base64,")?).filter(|actual| actual.as_bytes() != declared)
}

fn image_type(base64: &[u8]) -> Option<&'static str> {
    let head = base64::decode(base64.get(..HEAD_LENGTH).unwrap_or(base64)).ok()?;
    crate::fit::type_of_bytes(&head).filter(|found| found.starts_with("image/"))
}
