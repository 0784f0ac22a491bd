//! Mends the JSON that an external guard has edited as prose, as in `{"card": [CARD]}`.

use json::escape::unescape_json;
use json::index::JsonIndex;

use crate::text::starts_as_json;
use crate::unique_keys::with_unique_keys_after_change;

/// `changed`, with quotes around what replaces the numbers of `original` and with distinct keys, if `original` is JSON.
pub(super) fn keep_json_valid(original: &str, changed: &str) -> String {
    let is_json = |text: &str| {
        starts_as_json(text) == Some(true) && JsonIndex::default().parse(text.as_bytes()).is_ok()
    };
    let valid = match is_json(original) {
        true if is_json(changed) => Some(changed.to_owned()),
        true => quote_changed_scalars(original, changed).filter(|quoted| is_json(quoted)),
        false => None,
    };
    valid.map_or_else(|| changed.to_owned(), |valid| with_unique_keys_after_change(original, &valid))
}

/// Reads both texts token by token. `None` if their structures differ.
fn quote_changed_scalars(mut original: &str, mut changed: &str) -> Option<String> {
    let mut out = String::with_capacity(changed.len());
    while let Some(first) = original.chars().next() {
        let is_scalar = first.is_ascii_alphanumeric() || first == '-';
        let token_len = |text: &str| match first {
            '"' => Some(text.len() - unescape_json(text.strip_prefix('"')?, &mut String::new()).len()),
            _any if is_scalar => scalar_len(text),
            _punctuation => text.starts_with(first).then_some(1),
        };
        let (old, new);
        (old, original) = original.split_at_checked(token_len(original)?)?;
        (new, changed) = changed.split_at_checked(token_len(changed)?)?;
        if is_scalar && old != new {
            out.push_str(&json::quoted(new));
        } else {
            out.push_str(new);
        }
    }
    Some(out + changed)
}

/// The bytes before the punctuation that ends a value. Brackets that open within it belong to it.
fn scalar_len(text: &str) -> Option<usize> {
    let mut depth = 0_isize;
    let end = text.find(|c| {
        depth += isize::from(matches!(c, '[' | '{')) - isize::from(matches!(c, ']' | '}'));
        depth < 0 || (depth == 0 && c == ',')
    })?;
    Some(text.get(..end)?.trim_end().len())
}
