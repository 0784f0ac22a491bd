//! Reads members and elements of JSON text without building a tree, so that memory does not grow with the body.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::value::{EvalError, Value};

/// The value of valid JSON text. As in CEL, every number is a double.
pub(crate) fn value(text: &str) -> Result<Value<'_>, EvalError> {
    Ok(match text.as_bytes().first() {
        Some(b'{') => Value::JsonObject(text),
        Some(b'[') => Value::JsonArray(text),
        Some(b'"') => Value::Text(string(text)?),
        Some(b'n') => Value::Null,
        Some(b't') => Value::Bool(true),
        Some(b'f') => Value::Bool(false),
        _number => Value::Double(text.parse().or(Err(EvalError::Type))?),
    })
}

fn string(quoted: &str) -> Result<Cow<'_, str>, EvalError> {
    if let Some(plain) = quoted.get(1..quoted.len() - 1).filter(|content| !content.contains('\\')) {
        return Ok(plain.into());
    }
    let bytes = serde_json::from_str::<JsonString<'_>>(quoted).or(Err(EvalError::Type))?.0;
    Ok(String::from_utf8_lossy(&bytes).into_owned().into())
}

/// Passes the name and the text of each member of an object to `visit`.
pub(crate) fn for_each_member<'a>(
    object: &'a str,
    visit: impl FnMut(&[u8], &'a str),
) -> Result<(), EvalError> {
    serde_json::Deserializer::from_str(object).deserialize_map(Members(visit)).or(Err(EvalError::Type))
}

/// Like [`for_each_member`], for bytes that are not known to be UTF-8.
pub(crate) fn for_each_body_member<'a>(
    body: &'a [u8],
    visit: impl FnMut(&[u8], &'a str),
) -> Result<(), EvalError> {
    serde_json::Deserializer::from_slice(body).deserialize_map(Members(visit)).or(Err(EvalError::Type))
}

/// Passes the text of each element of an array to `visit`.
pub(crate) fn for_each_element<'a>(array: &'a str, visit: impl FnMut(&'a str)) -> Result<(), EvalError> {
    serde_json::Deserializer::from_str(array).deserialize_seq(Elements(visit)).or(Err(EvalError::Type))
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

/// A string, read as bytes so that an unpaired surrogate does not hide the text around it.
struct JsonString<'a>(Cow<'a, [u8]>);

impl<'de> Deserialize<'de> for JsonString<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(Self(Cow::Borrowed(&[])))
    }
}

impl<'de> Visitor<'de> for JsonString<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_borrowed_bytes<E>(self, bytes: &'de [u8]) -> Result<Self, E> {
        Ok(Self(bytes.into()))
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Self, E> {
        Ok(Self(bytes.to_vec().into()))
    }
}

struct Members<F>(F);

impl<'de, F: FnMut(&[u8], &'de str)> Visitor<'de> for Members<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some((name, value)) = map.next_entry::<JsonString<'de>, &'de RawValue>()? {
            self.0(&name.0, value.get());
        }
        Ok(())
    }
}

struct Elements<F>(F);

impl<'de, F: FnMut(&'de str)> Visitor<'de> for Elements<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<(), A::Error> {
        while let Some(element) = elements.next_element::<&'de RawValue>()? {
            self.0(element.get());
        }
        Ok(())
    }
}
