//! Reads the tags in a request's body, as clients of `LiteLLM` send them, and removes what a provider would refuse.

use base::Code;
use bytes::Bytes;
use dialect::ClientApi;
use edge_front::ingress::tags;
use edge_front::rejection::Rejection;
use json::{IndexedJson, RawObject};
use wire::attributes::TextSet;

use super::MultipartForm;

const TAGS: &str = "tags";
/// The members that may have tags.
const HOLDERS: [&str; 2] = ["metadata", "litellm_metadata"];
/// The names that SDKs give to the elements of `metadata.tags` in a form.
const FORM_FIELDS: [&str; 2] = ["metadata[tags][]", "metadata[tags]"];

/// Adds the tags of a JSON `body` to `all`. Returns whether the body needs [`without_tags`].
pub fn read_json(api: ClientApi, body: &IndexedJson, all: &mut TextSet) -> Result<bool, Rejection> {
    let mut must_remove = false;
    for name in HOLDERS {
        let Some(value) = body.get(name).and_then(|holder| holder.get(TAGS)).filter(|value| !value.is_null())
        else {
            continue;
        };
        let more = match value.string() {
            Some(text) => tags::extended(all, [&*text]),
            None => {
                strings(value.bytes()).and_then(|list| tags::extended(all, list.iter().map(String::as_str)))
            }
        };
        // A string is valid metadata at OpenAI, which the client may have meant for it alone.
        let is_native = name == "metadata"
            && value.is_string()
            && matches!(api, ClientApi::Openai | ClientApi::Responses);
        match more {
            Some(more) => *all = more,
            None if is_native => {}
            None => return Err(invalid(name)),
        }
        must_remove |= !is_native;
    }
    Ok(must_remove)
}

/// Moves the tags of a form to `all`.
pub fn take_from_form(form: &mut MultipartForm, all: &mut TextSet) -> Result<(), Rejection> {
    let fields = form.parts.iter().filter(|part| FORM_FIELDS.contains(&part.head.name.as_str()));
    *all = tags::extended(all, fields.filter_map(|part| part.text.as_deref()))
        .ok_or_else(|| invalid("metadata"))?;
    form.parts.retain(|part| !FORM_FIELDS.contains(&part.head.name.as_str()));
    Ok(())
}

/// The body without its tags, and without metadata that is empty then.
pub fn without_tags(body: &[u8]) -> Bytes {
    let Some(mut object) = RawObject::parse(body) else { return Bytes::copy_from_slice(body) };
    for name in HOLDERS {
        let Some(mut holder) = object.get(name).and_then(RawObject::parse) else { continue };
        holder.remove(TAGS);
        if holder.is_empty() {
            object.remove(name);
        } else {
            object.set(name, holder.write());
        }
    }
    object.write()
}

/// Parses an array of strings, unless it is far too long for tags.
fn strings(value: &[u8]) -> Option<Vec<String>> {
    serde_json::from_slice(Some(value).filter(|value| value.len() <= tags::MAX_TAGS * 1_024)?).ok()
}

fn invalid(holder: &str) -> Rejection {
    Rejection::new(
        Code::InvalidRequest,
        format!("`{holder}.tags` must be {}. Correct it or leave it out.", tags::EXPECTED),
    )
}
