//! Removes the optional escape sequences of JSON text, which would hide values from a scan of plain text.

use super::quoted;

const UNICODE_ESCAPE_BYTES: usize = r"\u0000".len();

/// Whether `text` has a backslash and looks like JSON; source code should keep its escapes. The text need not be valid,
/// since agents label results and cut them off.
pub(crate) fn has_json_escapes(text: &str) -> bool {
    memchr::memchr(b'\\', text.as_bytes()).is_some()
        && (text.trim_start().starts_with(['{', '[', '"']) || contains(text, r#"{""#))
}

/// `text` with only the escape sequences that JSON requires. `None` if it has no others.
pub(crate) fn without_optional_escapes(text: &str) -> Option<String> {
    if !contains(text, r"\u") && !contains(text, r"\/") {
        return None;
    }
    let (mut out, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(at) = rest.find('\\') {
        let (plain, escaped) = rest.split_at(at);
        out.push_str(plain);
        rest = rewrite_escape(escaped, &mut out);
    }
    out.push_str(rest);
    Some(out)
}

/// Appends the escape sequence that `text` starts with to `out`, and returns the rest. Consecutive `\u` sequences are
/// taken together, since two may form one character.
fn rewrite_escape<'a>(text: &'a str, out: &mut String) -> &'a str {
    let is_unicode = |bytes: &&[u8]| {
        bytes.strip_prefix(br"\u").is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    let count = text.as_bytes().chunks_exact(UNICODE_ESCAPE_BYTES).take_while(is_unicode).count();
    if count > 0 {
        let ((sequences, rest), mut decoded) = (text.split_at(count * UNICODE_ESCAPE_BYTES), String::new());
        guardrails::unescape_json(sequences, &mut decoded);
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
