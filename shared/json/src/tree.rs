//! A JSON tree for the conversion of requests and stream events.
//!
//! Unlike [`Value`], it borrows its strings and keeps an object's members in a list, so an object costs one allocation
//! and no hashing. It parses and prints exactly as [`Value`] does.

mod compact;
mod convert;
mod parse;

use std::borrow::Cow;
use std::str::FromStr;

use serde_json::{Number, Value};

use crate::string::write_string;

pub use crate::{members, object};
pub use parse::{Members, NotJsonError, parse, parse_members, parse_object, parse_written};

/// A JSON value that may borrow its strings.
#[derive(Clone, Debug, Default)]
// With a smaller tag the contents are unaligned, and each move of a value takes several times as long.
#[repr(u64)]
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
    /// A value as the compact text that the tree writes for it. Only the parsing of request bodies and of tool
    /// arguments yields one, and only for an object.
    Written(&'a str),
}

/// An object's members in order, with unique names. Each lookup is linear, so do not make one per member.
#[derive(Clone, Debug, Default)]
pub struct Object<'a>(pub Vec<Member<'a>>);

/// The name and value of an object's member.
pub type Member<'a> = (Cow<'a, str>, Json<'a>);

/// Builds an [`Object`] from distinct names, and values that convert into [`Json`].
#[macro_export]
macro_rules! members {
    ($($name:tt: $value:expr),* $(,)?) => {
        $crate::tree::Object(vec![$((::std::borrow::Cow::Borrowed($name), $crate::tree::Json::from($value))),*])
    };
}

/// Like [`members`], but builds a [`Json`].
#[macro_export]
macro_rules! object {
    ($($members:tt)*) => { $crate::tree::Json::Object($crate::tree::members!($($members)*)) };
}

impl<'a> Json<'a> {
    #[inline]
    pub const fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Whether a parsed value is an object, as a tree or as text.
    #[inline]
    pub const fn is_object(&self) -> bool {
        matches!(self, Self::Object(_) | Self::Written(_))
    }

    #[inline]
    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    #[inline]
    pub fn as_u64(&self) -> Option<u64> {
        if let Self::Number(number) = self { number.as_u64() } else { None }
    }

    #[inline]
    pub const fn as_object_mut(&mut self) -> Option<&mut Object<'a>> {
        if let Self::Object(members) = self { Some(members) } else { None }
    }

    /// Returns a member, if this is an object.
    #[inline]
    pub fn get(&self, name: &str) -> Option<&Self> {
        if let Self::Object(members) = self { members.get(name) } else { None }
    }

    pub fn get_mut(&mut self, name: &str) -> Option<&mut Self> {
        self.as_object_mut()?.get_mut(name)
    }

    /// Returns the value at a path of member names, such as `/item/type`.
    pub fn pointer(&self, path: &str) -> Option<&Self> {
        path.split('/').skip(1).try_fold(self, Self::get)
    }

    /// Returns an object's members; empty for another value.
    #[inline]
    pub fn members(&self) -> &[Member<'a>] {
        if let Self::Object(members) = self { &members.0 } else { &[] }
    }

    /// Returns an array's elements; empty for another value.
    #[inline]
    pub fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { &[] }
    }

    /// Returns a member's string, or an empty one.
    #[inline]
    pub fn text(&self, name: &str) -> &str {
        self.get(name).and_then(Self::as_str).unwrap_or_default()
    }

    /// Whether a member is present and not null.
    #[inline]
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| !value.is_null())
    }

    pub fn to_value(&self) -> Value {
        self.clone().into()
    }

    /// Returns the compact text.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.estimated_len());
        self.write(&mut out);
        out
    }

    /// Like [`Self::to_bytes`], as a string.
    pub fn to_text(&self) -> String {
        match self {
            Self::Written(text) => (*text).to_owned(),
            // Only strings and ASCII are written.
            tree => String::from_utf8(tree.to_bytes()).unwrap_or_default(),
        }
    }

    /// Appends the compact text.
    pub fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Null => out.extend_from_slice(b"null"),
            Self::Bool(flag) => out.extend_from_slice(if *flag { b"true" } else { b"false" }),
            // Writing to a vector does not fail.
            Self::Number(number) => drop(serde_json::to_writer(out, number)),
            Self::String(text) => write_string(text, out),
            Self::Array(items) => write_list(*b"[]", items, out, Self::write),
            Self::Object(members) => write_list(*b"{}", &members.0, out, |(name, value), out| {
                write_string(name, out);
                out.push(b':');
                match value {
                    Self::String(text) => write_string(text, out),
                    other => other.write(out),
                }
            }),
            Self::Written(text) => out.extend_from_slice(text.as_bytes()),
        }
    }

    /// The length of the text in bytes, with room for a few escapes.
    fn estimated_len(&self) -> usize {
        let of_string = |text: &str| text.len() + text.len() / 16 + 3;
        let of_member = |(name, value): &Member<'a>| match value {
            Self::String(text) => name.len() + 3 + of_string(text),
            other => name.len() + 3 + other.estimated_len(),
        };
        match self {
            Self::Null | Self::Bool(_) | Self::Number(_) => 8,
            Self::String(text) => of_string(text),
            Self::Array(items) => items.iter().map(Self::estimated_len).sum::<usize>() + 3,
            Self::Object(members) => members.0.iter().map(of_member).sum::<usize>() + 3,
            Self::Written(text) => text.len() + 1,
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
    #[inline]
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    #[inline]
    pub fn with_capacity(members: usize) -> Self {
        Self(Vec::with_capacity(members))
    }

    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub fn get(&self, name: &str) -> Option<&Json<'a>> {
        self.0.iter().find(|(key, _value)| key == name).map(|(_key, value)| value)
    }

    #[inline]
    pub fn get_mut(&mut self, name: &str) -> Option<&mut Json<'a>> {
        self.0.iter_mut().find(|(key, _value)| key == name).map(|(_key, value)| value)
    }

    /// Replaces a member in place, or adds it last.
    pub fn insert(&mut self, name: impl Into<Cow<'a, str>>, value: Json<'a>) {
        let name = name.into();
        match self.get_mut(&name) {
            Some(known) => *known = value,
            None => self.0.push((name, value)),
        }
    }

    /// Appends to the array `name`, which is added if it is missing.
    pub fn push_to(&mut self, name: &'a str, item: Json<'a>) {
        match self.get_mut(name) {
            Some(Json::Array(items)) => items.push(item),
            Some(_other) => {}
            None => self.0.push((name.into(), Json::Array(vec![item]))),
        }
    }

    /// Removes a member and keeps the order of the others.
    #[inline]
    pub fn remove(&mut self, name: &str) -> Option<Json<'a>> {
        let at = self.0.iter().position(|(key, _value)| key == name)?;
        Some(self.0.remove(at).1)
    }

    /// Returns the members that are not null.
    pub fn without_nulls(mut self) -> Self {
        self.0.retain(|(_name, value)| !value.is_null());
        self
    }
}

impl<'a, N: Into<Cow<'a, str>>, V: Into<Json<'a>>> Extend<(N, V)> for Object<'a> {
    fn extend<I: IntoIterator<Item = (N, V)>>(&mut self, members: I) {
        members.into_iter().for_each(|(name, value)| self.insert(name, value.into()));
    }
}

/// A JSON value as compact text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonText(String);

impl JsonText {
    /// Returns the text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the value that was written.
    pub fn to_value(&self) -> Value {
        parse_written(&self.0).into()
    }
}

impl From<Json<'_>> for JsonText {
    fn from(value: Json<'_>) -> Self {
        Self(value.to_text())
    }
}

impl From<Value> for JsonText {
    fn from(value: Value) -> Self {
        Json::from(&value).into()
    }
}

impl FromStr for JsonText {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse::<Value>().map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use fuzzing::json::texts;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_text_is_parsed_and_printed_as_value_does(text in texts()) {
            let compact = text.replace([' ', '\t', '\r', '\n'], "");
            for text in [format!(r#"{{"a":{compact}}}"#), compact, text] {
                assert_same_as_value(&text);
            }
        }
    }

    #[test]
    fn only_text_that_would_be_written_alike_is_copied() {
        let is_copied = |value: &str| {
            let text = format!(r#"{{"a":{value}}}"#);
            assert_same_as_value(&text);
            matches!(parse_object(&text), Some(Json::Written(_)))
        };
        assert!(is_copied(r#"[0,-1,999999999999999999,true,false,null,{},[],{"a":"é\n\"","b":""}]"#));
        for value in
            ["-0", "01", "1.0", "1e2", "-9999999999999999999", " 1", r#""\/""#, r#""\u0061""#, r#"1,"a":2"#]
        {
            assert!(!is_copied(value), "{value}");
        }
    }

    #[test]
    fn nesting_has_the_same_limit_as_in_value() {
        for depth in 126..=129 {
            assert_same_as_value(&format!("{}{}", "[".repeat(depth), "]".repeat(depth)));
            let objects = format!("{}0{}", r#"{"a":"#.repeat(depth), "}".repeat(depth));
            assert_same_as_value(&objects);
            assert_eq!(parse_members(&objects, &["a"]).is_some(), depth < 128);
        }
    }

    fn assert_same_as_value(text: &str) {
        let tree = parse(text.as_bytes()).ok();
        let value = serde_json::from_str::<Value>(text).ok();
        let expected = value.as_ref().map(Value::to_string);
        assert_eq!(tree.as_ref().map(Json::to_text), expected);
        let object = value.as_ref().filter(|value| value.is_object());
        assert_eq!(parse_object(text).map(|copied| copied.to_text()), object.map(Value::to_string));
        assert_eq!(parse_object(text).map(Value::from).as_ref(), object);
        assert_eq!(tree.clone().map(|tree| JsonText::from(tree).to_value()), value);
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
