//! A JSON tree for the conversion of requests and stream events.
//!
//! Unlike [`Value`], it borrows its strings and keeps an object's members in a list, so an object costs one allocation
//! and no hashing. It parses and prints exactly as [`Value`] does.

mod convert;
mod parse;
mod string;

use std::borrow::Cow;

use serde::{Serialize, Serializer};
use serde_json::{Number, Value};

pub(crate) use parse::{Members, parse};
pub(crate) use string::plain_len;
use string::write_string;

/// A JSON value that may borrow its strings.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(untagged)]
pub enum Json<'a> {
    /// `null`.
    #[default]
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number.
    Number(Number),
    /// A string.
    String(Cow<'a, str>),
    /// An array.
    Array(Vec<Self>),
    /// An object.
    Object(Object<'a>),
}

/// An object's members in order, with unique names. Each lookup is linear, so do not make one per member.
#[derive(Clone, Debug, Default)]
pub struct Object<'a>(pub(crate) Vec<Member<'a>>);

/// The name and value of an object's member.
pub(crate) type Member<'a> = (Cow<'a, str>, Json<'a>);

/// Builds an [`Object`] from distinct names, and values that convert into [`Json`].
macro_rules! members {
    ($($name:tt: $value:expr),* $(,)?) => {
        $crate::tree::Object(vec![$((::std::borrow::Cow::Borrowed($name), $crate::tree::Json::from($value))),*])
    };
}

/// Like [`members`], but builds a [`Json`].
macro_rules! object {
    ($($members:tt)*) => { $crate::tree::Json::Object($crate::tree::members!($($members)*)) };
}

pub(crate) use {members, object};

impl<'a> Json<'a> {
    pub(crate) const fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub(crate) fn as_u64(&self) -> Option<u64> {
        if let Self::Number(number) = self { number.as_u64() } else { None }
    }

    pub(crate) const fn as_object_mut(&mut self) -> Option<&mut Object<'a>> {
        if let Self::Object(members) = self { Some(members) } else { None }
    }

    /// Returns a member, if this is an object.
    pub(crate) fn get(&self, name: &str) -> Option<&Self> {
        if let Self::Object(members) = self { members.get(name) } else { None }
    }

    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut Self> {
        self.as_object_mut()?.get_mut(name)
    }

    /// Returns the value at a path of member names, such as `/item/type`.
    pub(crate) fn pointer(&self, path: &str) -> Option<&Self> {
        path.split('/').skip(1).try_fold(self, Self::get)
    }

    /// Returns an object's members; empty for another value.
    pub(crate) fn members(&self) -> &[Member<'a>] {
        if let Self::Object(members) = self { &members.0 } else { &[] }
    }

    /// Returns an array's elements; empty for another value.
    pub(crate) fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { &[] }
    }

    /// Returns a member's string, or an empty one.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.get(name).and_then(Self::as_str).unwrap_or_default()
    }

    /// Whether a member is present and not null.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| !value.is_null())
    }

    pub(crate) fn to_value(&self) -> Value {
        self.clone().into()
    }

    /// Returns the compact text.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.estimated_len());
        self.write(&mut out);
        out
    }

    /// Like [`Self::to_bytes`], as a string.
    pub(crate) fn to_text(&self) -> String {
        // Only strings and ASCII are written.
        String::from_utf8(self.to_bytes()).unwrap_or_default()
    }

    /// Appends the compact text.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        match self {
            // Writing to a vector does not fail.
            Self::Null | Self::Bool(_) | Self::Number(_) => drop(serde_json::to_writer(out, self)),
            Self::String(text) => write_string(text, out),
            Self::Array(items) => write_list(*b"[]", items, out, Self::write),
            Self::Object(members) => write_list(*b"{}", &members.0, out, |(name, value), out| {
                write_string(name, out);
                out.push(b':');
                value.write(out);
            }),
        }
    }

    /// The length of the text in bytes, with room for a few escapes.
    fn estimated_len(&self) -> usize {
        match self {
            Self::Null | Self::Bool(_) | Self::Number(_) => 8,
            Self::String(text) => text.len() + text.len() / 16 + 3,
            Self::Array(items) => items.iter().map(Self::estimated_len).sum::<usize>() + 3,
            Self::Object(members) => {
                members.0.iter().map(|(name, value)| name.len() + 3 + value.estimated_len()).sum::<usize>()
                    + 3
            }
        }
    }
}

fn write_list<T>([open, close]: [u8; 2], items: &[T], out: &mut Vec<u8>, write: impl Fn(&T, &mut Vec<u8>)) {
    out.push(open);
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write(item, out);
    }
    out.push(close);
}

impl<'a> Object<'a> {
    pub(crate) const fn new() -> Self {
        Self(Vec::new())
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Json<'a>> {
        self.0.iter().find(|(key, _value)| key == name).map(|(_key, value)| value)
    }

    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut Json<'a>> {
        self.0.iter_mut().find(|(key, _value)| key == name).map(|(_key, value)| value)
    }

    /// Replaces a member in place, or adds it last.
    pub(crate) fn insert(&mut self, name: impl Into<Cow<'a, str>>, value: Json<'a>) {
        let name = name.into();
        match self.get_mut(&name) {
            Some(known) => *known = value,
            None => self.0.push((name, value)),
        }
    }

    /// Appends to the array `name`, which is added if it is missing.
    pub(crate) fn push_to(&mut self, name: &'a str, item: Json<'a>) {
        match self.get_mut(name) {
            Some(Json::Array(items)) => items.push(item),
            Some(_other) => {}
            None => self.0.push((name.into(), Json::Array(vec![item]))),
        }
    }

    /// Removes a member and keeps the order of the others.
    pub(crate) fn remove(&mut self, name: &str) -> Option<Json<'a>> {
        let at = self.0.iter().position(|(key, _value)| key == name)?;
        Some(self.0.remove(at).1)
    }

    /// Returns the members that are not null.
    pub(crate) fn without_nulls(mut self) -> Self {
        self.0.retain(|(_name, value)| !value.is_null());
        self
    }
}

impl<'a, N: Into<Cow<'a, str>>, V: Into<Json<'a>>> Extend<(N, V)> for Object<'a> {
    fn extend<I: IntoIterator<Item = (N, V)>>(&mut self, members: I) {
        members.into_iter().for_each(|(name, value)| self.insert(name, value.into()));
    }
}

impl Serialize for Object<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_same_as_value(text: &str) {
        let (tree, value) = (parse(text.as_bytes()).ok(), serde_json::from_str::<Value>(text).ok());
        let expected = value.as_ref().map(Value::to_string);
        assert_eq!(tree.as_ref().map(Json::to_text), expected);
        assert_eq!(tree.map(|tree| Value::from(tree).to_string()), expected);
        assert_eq!(value.as_ref().map(|value| Json::from(value).to_text()), expected);
        assert_eq!(value.map(|value| Json::from(value).to_text()), expected);
    }

    #[test]
    fn parses_and_prints_as_value_does() {
        for text in [
            r#" {"b": [1, -2, 1.50, 1e3, -0, 18446744073709551616], "a": {}, "c": [null, true, []]} "#,
            r#"{"a":1,"b":2,"\u0061":3,"b":{"c":1,"c":2}}"#,
            r#"{"q\"":["\\","\n","\u001f","\u007f","\/","é\ud83d\ude00"]}"#,
            r#""\ud83d""#,
            "1e999",
            "{} x",
            &"[".repeat(1_000),
        ] {
            assert_same_as_value(text);
        }
    }

    #[test]
    fn a_repeated_key_of_a_large_object_keeps_its_first_position_and_last_value() {
        let members: Vec<_> = (0..80_000).map(|nth| format!("\"{}\":{nth}", nth % 70_000)).collect();
        assert_same_as_value(&format!("{{{}}}", members.join(",")));
    }
}
