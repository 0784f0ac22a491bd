//! Recognizes JSON that is already in the form that the tree writes, so that it can be copied instead of parsed.
//!
//! Each function returns the bytes after what it recognized. `None` does not mean that the text is invalid: whitespace,
//! fractions, `\u` escapes, large objects and repeated names are left to the parser.

use crate::string::plain_len;

/// Most members of one object. Their names are compared pairwise.
const MAX_MEMBERS: usize = 24;

/// Most digits of an integer that always fits an `i64`.
const MAX_DIGITS: usize = 18;

/// Recognizes an object, after its opening brace. Arrays and objects may nest `levels` deep, including this one.
pub(super) fn after_object(text: &[u8], levels: u8) -> Option<&[u8]> {
    let mut rest = text;
    let levels = levels.checked_sub(1)?;
    if let [b'}', after @ ..] = rest {
        return Some(after);
    }
    let mut names = [None; MAX_MEMBERS];
    for count in 0..MAX_MEMBERS {
        let value = after_string(rest.strip_prefix(b"\"")?)?.strip_prefix(b":")?;
        let name = rest.get(..rest.len() - value.len());
        if names.get(..count)?.contains(&name) {
            return None;
        }
        *names.get_mut(count)? = name;
        match after_value(value, levels)? {
            [b',', after @ ..] => rest = after,
            after => return after.strip_prefix(b"}"),
        }
    }
    None
}

fn after_array(text: &[u8], levels: u8) -> Option<&[u8]> {
    let mut rest = text;
    let levels = levels.checked_sub(1)?;
    if let [b']', after @ ..] = rest {
        return Some(after);
    }
    loop {
        match after_value(rest, levels)? {
            [b',', after @ ..] => rest = after,
            after => return after.strip_prefix(b"]"),
        }
    }
}

fn after_value(text: &[u8], levels: u8) -> Option<&[u8]> {
    match text {
        [b'"', rest @ ..] => after_string(rest),
        [b'{', rest @ ..] => after_object(rest, levels),
        [b'[', rest @ ..] => after_array(rest, levels),
        [b'0', rest @ ..] => Some(rest),
        [b'1'..=b'9', rest @ ..] | [b'-', b'1'..=b'9', rest @ ..] => {
            rest.get(rest.iter().take(MAX_DIGITS - 1).take_while(|byte| byte.is_ascii_digit()).count()..)
        }
        _keyword => ["true", "false", "null"].into_iter().find_map(|word| text.strip_prefix(word.as_bytes())),
    }
}

#[inline]
fn after_string(text: &[u8]) -> Option<&[u8]> {
    let mut rest = text;
    loop {
        match rest.get(plain_len(rest)..)? {
            [b'"', after @ ..] => return Some(after),
            [b'\\', b'"' | b'\\' | b'n' | b'r' | b't' | b'b' | b'f', after @ ..] => rest = after,
            _other => return None,
        }
    }
}
