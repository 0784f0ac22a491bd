//! The tags that a client puts on a request, and their bounds.

use http::HeaderMap;
use wire::attributes::TextSet;

/// The headers that list tags, separated by commas. Clients of `LiteLLM` send the second.
pub const HEADERS: [&str; 2] = ["x-portolan-tags", "x-litellm-tags"];

/// The bounds below, for error messages.
pub const EXPECTED: &str = "a list of at most 16 tags in all, each one line of at most 128 bytes of UTF-8";
pub const MAX_TAGS: usize = 16;
pub const MAX_TAG_BYTES: usize = 128;

/// Reads the tags of all headers.
///
/// # Errors
/// The name of the header that exceeds a bound.
pub fn from_headers(headers: &HeaderMap) -> Result<TextSet, &'static str> {
    let mut tags = TextSet::default();
    for name in HEADERS {
        for value in headers.get_all(name) {
            let text = str::from_utf8(value.as_bytes()).ok();
            tags = text.and_then(|text| extended(&tags, [text])).ok_or(name)?;
        }
    }
    Ok(tags)
}

/// The name and value of a header with `tags`, if there are any.
pub fn as_header(tags: &TextSet) -> Option<(String, Vec<u8>)> {
    let [name, _alias] = HEADERS;
    (!tags.is_empty()).then(|| (name.to_owned(), tags.to_vec().join(",").into_bytes()))
}

/// Adds the tags of comma-separated lists, trimmed. Returns `None` if the result exceeds a bound.
pub fn extended<'a>(tags: &'a TextSet, more: impl IntoIterator<Item = &'a str>) -> Option<TextSet> {
    let mut all: Vec<&str> = tags.iter().collect();
    for tag in more.into_iter().flat_map(|list| list.split(',')).map(str::trim).filter(|tag| !tag.is_empty())
    {
        if !all.contains(&tag) {
            all.push(tag);
        }
        if all.len() > MAX_TAGS || tag.len() > MAX_TAG_BYTES || tag.contains(char::is_control) {
            return None;
        }
    }
    Some(TextSet::new(all))
}
