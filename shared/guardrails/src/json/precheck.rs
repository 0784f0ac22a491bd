//! Tests a whole JSON text for matches without writing any output.

use super::escape::unescape_json;
use super::scalar::{LITERALS, is_number_char};
use crate::limits::MAX_JSON_NUMBER_BYTES;
use crate::set::RuleSet;

/// Whether no rule matches a string or number of `json`. It is also `false` if the text has a token that JSON lacks.
pub(super) fn has_no_match(set: &RuleSet, mut json: &str) -> bool {
    let is_clean = |text: &str| set.scan(text).findings.is_empty();
    let is_clean_scalar = |token: &str| {
        let token = token.trim_matches([' ', '\t', '\n', '\r']);
        token.is_empty() || LITERALS.contains(&token) || (is_number(token) && is_clean(token))
    };
    let mut decoded = String::new();
    while !json.is_empty() {
        let (structure, rest) = json.split_once('"').unwrap_or((json, ""));
        if !structure.split(['{', '}', '[', ']', ',', ':']).all(is_clean_scalar) {
            return false;
        }
        let text;
        (text, json) = read_string(rest, &mut decoded);
        if !is_clean(text) {
            return false;
        }
    }
    true
}

fn is_number(token: &str) -> bool {
    token.len() <= MAX_JSON_NUMBER_BYTES
        && token.starts_with(|c: char| c == '-' || c.is_ascii_digit())
        && token.chars().all(is_number_char)
}

/// Returns the string whose opening quote precedes `raw`, and the text after it.
fn read_string<'a: 'b, 'b>(raw: &'a str, decoded: &'b mut String) -> (&'b str, &'a str) {
    let special = memchr::memchr2(b'\\', b'"', raw.as_bytes());
    if let Some((plain, rest)) = special.and_then(|at| raw.split_at_checked(at))
        && let Some(rest) = rest.strip_prefix('"')
    {
        return (plain, rest);
    }
    decoded.clear();
    let rest = unescape_json(raw, decoded);
    (decoded, rest)
}
