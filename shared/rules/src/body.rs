//! Reads members and elements of JSON text without building a tree, so that memory does not grow with the body.

use std::borrow::Cow;
use std::cell::RefCell;
use std::ops::Range;

use bytes::Bytes;
use json::Cursor;

use crate::value::{EvalError, Value};

/// The value of valid JSON text. As in CEL, every number is a double.
pub(crate) fn value(text: &str) -> Result<Value<'_>, EvalError> {
    Ok(match text.as_bytes().first() {
        Some(b'{') => Value::JsonObject(text),
        Some(b'[') => Value::JsonArray(text),
        Some(b'"') => Value::Text(string(text)),
        Some(b'n') => Value::Null,
        Some(b't') => Value::Bool(true),
        Some(b'f') => Value::Bool(false),
        _number => Value::Double(text.parse().or(Err(EvalError::Type))?),
    })
}

fn string(quoted: &str) -> Cow<'_, str> {
    if let Some(plain) = quoted.get(1..quoted.len() - 1).filter(|content| !content.contains('\\')) {
        return plain.into();
    }
    String::from_utf8_lossy(&string_bytes(quoted.as_bytes())).into_owned().into()
}

/// Passes the name and the text of each member of an object to `visit`.
pub(crate) fn for_each_member<'a>(
    object: &'a str,
    mut visit: impl FnMut(&[u8], &'a str),
) -> Result<(), EvalError> {
    json::for_each_member(object, |key, text| visit(&string_bytes(key.as_bytes()), text))
        .ok_or(EvalError::Type)
}

/// Like [`for_each_member`], for bytes that are not known to be UTF-8.
pub(crate) fn for_each_body_member<'a>(
    body: &'a [u8],
    mut visit: impl FnMut(&[u8], &'a str),
) -> Result<(), EvalError> {
    let read = Cursor::new(body).members(|cursor, key| {
        visit(&string_bytes(body.get(key)?), str::from_utf8(body.get(cursor.skip_value()?)?).ok()?);
        Some(())
    });
    read.ok_or(EvalError::Type)
}

/// Passes the text of each element of an array to `visit`.
pub(crate) fn for_each_element<'a>(array: &'a str, visit: impl FnMut(&'a str)) -> Result<(), EvalError> {
    json::for_each_element(array, visit).ok_or(EvalError::Type)
}

/// The text of a member. Of repeated members the last counts, as in the parsers of model servers.
pub(crate) fn member<'a>(object: &'a str, name: &str) -> Result<Option<&'a str>, EvalError> {
    let mut found = None;
    for_each_member(object, |key, text| {
        if key == name.as_bytes() {
            found = Some(text);
        }
    })?;
    Ok(found)
}

/// The most lookups that a [`MemberCache`] keeps, and the longest name among them, in bytes.
const MAX_CACHED: usize = 16;
const MAX_CACHED_NAME: usize = 64;

/// The first lookups in the objects of one body. Many rules test the same member, and its object is then parsed once.
pub(crate) struct MemberCache(RefCell<Vec<MemberLookup>>);

struct MemberLookup {
    /// The object's address, which identifies it within the body.
    object: usize,
    name: String,
    /// The member's place in the object.
    found: Option<Range<usize>>,
}

impl MemberCache {
    pub(crate) const fn new() -> Self {
        Self(RefCell::new(Vec::new()))
    }

    /// Like [`member`]. Every `object` must be a part of the same body.
    pub(crate) fn get<'a>(&self, object: &'a str, name: &str) -> Result<Option<&'a str>, EvalError> {
        let mut lookups = self.0.borrow_mut();
        let address = object.as_ptr().addr();
        if let Some(known) = lookups.iter().find(|known| known.object == address && known.name == name) {
            return Ok(known.found.clone().and_then(|place| object.get(place)));
        }
        let text = member(object, name)?;
        if lookups.len() < MAX_CACHED && name.len() <= MAX_CACHED_NAME {
            let found = text.map(|text| json::span(object.as_bytes(), text));
            lookups.push(MemberLookup { object: address, name: name.to_owned(), found });
        }
        Ok(text)
    }
}

/// The bytes of a valid string. An unpaired surrogate is encoded like a character, so that it does not hide the text
/// around it.
fn string_bytes(quoted: &[u8]) -> Cow<'_, [u8]> {
    match quoted {
        [_open, plain @ .., _close] if !plain.contains(&b'\\') => plain.into(),
        _escaped => Vec::from(serde_json::from_slice::<Bytes>(quoted).unwrap_or_default()).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cached_member_is_that_of_its_own_object_and_name() {
        let body = r#"{"a": {"x": 1, "y": "é"}, "b": {"x": 2}}"#;
        let cache = MemberCache::new();
        for _pass in 0..2 {
            let [first, second] = ["a", "b"].map(|name| cache.get(body, name).unwrap().unwrap());
            let found = [(first, "x"), (first, "y"), (second, "x"), (second, "y")]
                .map(|(object, name)| cache.get(object, name).unwrap());
            assert_eq!(found, [Some("1"), Some("\"é\""), Some("2"), None]);
        }
    }
}
