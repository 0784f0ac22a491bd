//! Two things that the Messages API has no place for, in places that it has: ids of tool calls with characters that it refuses,
//! and signatures that another provider put on a call of a tool.
//!
//! Both are pure functions of what they stand for, so that every turn of a conversation, in every region, says the same.

use std::borrow::Cow;

/// Begins each id that is spelt otherwise. An id that begins so by itself is spelt otherwise too, so that no two ids meet.
const ESCAPE_PREFIX: &str = "esc-";

/// Begins the signature of a thought that stands for the signature of the call after it.
const TOOL_SIGNATURE_PREFIX: &str = "of-call:";

/// The id as this API takes it, of letters, digits, `_` and `-`.
pub(super) fn id(id: &str) -> Cow<'_, str> {
    let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    if !id.is_empty()
        && !id.starts_with(ESCAPE_PREFIX)
        && id.bytes().all(|byte| is_safe(byte) || byte == b'-')
    {
        return Cow::Borrowed(id);
    }
    let mut escaped = ESCAPE_PREFIX.to_owned();
    for byte in id.bytes() {
        if is_safe(byte) {
            escaped.push(char::from(byte));
        } else {
            escaped.push_str(&format!("-{byte:02x}"));
        }
    }
    Cow::Owned(escaped)
}

/// A call's signature as that of an empty thought before it: callers give thoughts back unchanged.
pub(super) fn wrap_tool_signature(signature: &str) -> String {
    format!("{TOOL_SIGNATURE_PREFIX}{signature}")
}

/// The call's signature that a thought stands for.
pub(super) fn unwrap_tool_signature(signature: &str) -> Option<&str> {
    signature.strip_prefix(TOOL_SIGNATURE_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Case B041.
    #[test]
    fn b041_ids_are_spelt_with_what_the_api_takes_and_stay_different() {
        let ids = ["fs.read:0", "a.b", "a:b", "a-b", "", "esc-", "esc-a-2eb", "toolu_01-x", "é"];
        let escaped: Vec<_> = ids.iter().map(|one| id(one)).collect();
        for one in &escaped {
            assert!(!one.is_empty());
            assert!(one.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte)), "{one}");
        }
        let mut distinct = escaped.clone();
        distinct.sort();
        distinct.dedup();
        assert_eq!(distinct.len(), ids.len());
        assert_eq!((&*escaped[3], &*escaped[7]), ("a-b", "toolu_01-x"), "good ids stay");
    }
}
