//! Removes the optional escape sequences of JSON text, which would hide values from an external guard.

use json::quoted;

use crate::text::common_prefix_len;

const UNICODE_ESCAPE_BYTES: usize = r"\u0000".len();

/// Whether `text` looks like JSON or has its `\u` escapes; source code should keep its other escapes. The text need not be
/// valid, since agents label results and cut them off. Without a backslash, only an object or array reads differently as JSON.
pub(crate) fn looks_like_json(text: &str) -> bool {
    let start = text.trim_start();
    let is_quoted = || start.starts_with('"') || contains(text, r#"{""#) || contains(text, r"\u");
    start.starts_with(['{', '[']) || (memchr::memchr(b'\\', text.as_bytes()).is_some() && is_quoted())
}

/// `text` with only the escape sequences that JSON requires. `None` if it has no others.
pub(crate) fn without_optional_escapes(text: &str) -> Option<String> {
    if !contains(text, r"\u") && !contains(text, r"\/") {
        return None;
    }
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        let (plain, escaped) = rest.split_at(at);
        out.push_str(plain);
        rest = rewrite_escape(escaped, &mut out);
    }
    out.push_str(rest);
    Some(out)
}

/// Takes an edit of [`without_optional_escapes`] of `original`, and restores the spelling before the first and after the
/// last change of each line. If the number of lines differs, the text counts as one line.
pub(crate) fn with_original_escapes(original: &str, changed: &str) -> String {
    let old = original.split_inclusive('\n');
    let new = changed.split_inclusive('\n');
    if old.clone().count() == new.clone().count() {
        old.zip(new).flat_map(|(old, new)| restore_ends(old, new)).collect()
    } else {
        restore_ends(original, changed).concat()
    }
}

fn restore_ends<'a>(original: &'a str, changed: &'a str) -> [&'a str; 3] {
    let Some(listed) = without_optional_escapes(original) else { return ["", changed, ""] };
    let head = common_prefix_len(&listed, changed);
    let ends = listed.bytes().skip(head).rev().zip(changed.bytes().skip(head).rev());
    let tail = ends.take_while(|(old, new)| old == new).count();
    // `start` is the last boundary within the common start, in `original` and in `listed`.
    let mut rest = original;
    let mut written = String::new();
    let mut start = (0, 0);
    while written.len() < listed.len() - tail
        && let Some(next) = rest.chars().next()
    {
        rest = if next == '\\' {
            rewrite_escape(rest, &mut written)
        } else {
            written.push(next);
            rest.get(next.len_utf8()..).unwrap_or_default()
        };
        if written.len() <= head {
            start = (original.len() - rest.len(), written.len());
        }
    }
    let middle = changed.get(start.1..changed.len() + written.len() - listed.len());
    original.get(..start.0).zip(middle).map_or(["", changed, ""], |(head, middle)| [head, middle, rest])
}

/// Appends the escape sequence that `text` starts with to `out`, and returns the rest. Consecutive `\u` sequences are
/// taken together, since two may form one character.
fn rewrite_escape<'a>(text: &'a str, out: &mut String) -> &'a str {
    let is_unicode = |bytes: &&[u8; UNICODE_ESCAPE_BYTES]| {
        bytes.strip_prefix(br"\u").is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    let count = text.as_bytes().as_chunks().0.iter().take_while(is_unicode).count();
    if count > 0 {
        let (sequences, rest) = text.split_at(count * UNICODE_ESCAPE_BYTES);
        let mut decoded = String::new();
        json::escape::unescape_json(sequences, &mut decoded);
        let written = quoted(&decoded);
        out.push_str(written.get(1..written.len() - 1).unwrap_or_default());
        return rest;
    }
    let (written, len) = match text.as_bytes() {
        [_, b'/', ..] => ("/", 2),
        [_, b'\\', ..] => (r"\\", 2),
        _other => (r"\", 1),
    };
    out.push_str(written);
    text.get(len..).unwrap_or_default()
}

fn contains(text: &str, part: &str) -> bool {
    memchr::memmem::find(text.as_bytes(), part.as_bytes()).is_some()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TEXT: &str = r"(a|é|©|/|\n|\\n|\\/|\\\\|\\u0061|\\u00e9|\\ud83d\\ude00){0,6}";

    proptest! {
        #[test]
        fn restored_escapes_never_undo_a_change(head in TEXT, old in TEXT, new in TEXT, tail in TEXT) {
            let listed = |text: String| without_optional_escapes(&text).unwrap_or(text);
            let changed = listed(format!("{head}{new}{tail}"));
            prop_assert_eq!(listed(with_original_escapes(&format!("{head}{old}{tail}"), &changed)), changed);
        }
    }
}
