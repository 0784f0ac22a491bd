//! An object whose members can be set, removed and renamed. The others keep their order and the bytes of their values.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;

use crate::Cursor;
use crate::string::{decode, write_string};

/// The members of an object, each with the JSON text of its value.
#[derive(Clone, Default)]
pub struct RawObject<'a> {
    /// Each member's position and value, by its decoded name. A client chooses the number of members and can cause an
    /// edit for each, so a list would take quadratic time.
    members: BTreeMap<Cow<'a, str>, (usize, Cow<'a, [u8]>)>,
    next_position: usize,
}

impl<'a> RawObject<'a> {
    /// `None` unless `json` is an object. A repeated key has its first position and its last value, so an upstream
    /// cannot read another value than the gateway.
    pub fn parse(json: &'a [u8]) -> Option<Self> {
        let mut cursor = Cursor::new(json);
        Self::read(crate::utf8(json)?, &mut cursor).filter(|_object| cursor.peek().is_none())
    }

    /// `None` unless `json` is an object with distinct keys.
    pub fn parse_unique(json: &'a [u8]) -> Option<Self> {
        Self::parse(json).filter(|object| object.members.len() == object.next_position)
    }

    /// Parses an array of objects in one pass, each as [`Self::parse`] does.
    pub fn parse_array(json: &'a str) -> Option<Vec<Self>> {
        let mut cursor = Cursor::new(json.as_bytes());
        let mut objects = Vec::new();
        cursor.elements(|cursor| Self::read(json, cursor).map(|object| objects.push(object)))?;
        cursor.peek().is_none().then_some(objects)
    }

    fn read(json: &'a str, cursor: &mut Cursor<'_>) -> Option<Self> {
        let mut object = Self::default();
        cursor.members(|cursor, key| {
            object.insert(decode(json.get(key)?)?, json.as_bytes().get(cursor.skip_value()?)?.into());
            Some(())
        })?;
        Some(object)
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The names, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.members.keys().map(|name| &**name)
    }

    /// The name and the text of each member, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.members.iter().map(|(name, (_position, value))| (&**name, &**value))
    }

    /// The text of a member, unless [`Self::set`] has replaced it.
    pub fn original(&self, name: &str) -> Option<&'a [u8]> {
        match self.members.get(name)? {
            (_position, Cow::Borrowed(value)) => Some(value),
            (_position, Cow::Owned(_)) => None,
        }
    }

    /// As [`Self::original`], unless the value is null.
    pub fn get(&self, name: &str) -> Option<&'a [u8]> {
        self.original(name).filter(|value| *value != b"null")
    }

    pub fn string(&self, name: &str) -> Option<String> {
        serde_json::from_slice(self.get(name)?).ok()
    }

    /// The text of each element, if the member is an array.
    pub fn elements(&self, name: &str) -> Option<Vec<&'a [u8]>> {
        let array = self.get(name)?;
        let mut elements = Vec::new();
        Cursor::new(array)
            .elements(|cursor| array.get(cursor.skip_value()?).map(|one| elements.push(one)))?;
        Some(elements)
    }

    /// Replaces a member's value with JSON text in place, or adds the member last.
    pub fn set(&mut self, name: &str, json: impl Into<Vec<u8>>) {
        let json = Cow::Owned(json.into());
        match self.members.get_mut(name) {
            Some((_position, value)) => *value = json,
            None => self.insert(name.to_owned().into(), json),
        }
    }

    /// As [`Self::set`], but the value can be read like one of the parsed text.
    pub fn set_borrowed(&mut self, name: &'a str, json: &'a str) {
        self.insert(name.into(), json.as_bytes().into());
    }

    fn insert(&mut self, name: Cow<'a, str>, json: Cow<'a, [u8]>) {
        self.members.entry(name).or_insert((self.next_position, Cow::Borrowed(&[]))).1 = json;
        self.next_position += 1;
    }

    pub fn remove(&mut self, name: &str) {
        self.members.remove(name);
    }

    /// Renames members in place, all at once. A renamed member replaces one that already has its new name.
    pub fn rename(&mut self, names: impl IntoIterator<Item = (&'a str, &'a str)>) {
        let renamed: Vec<_> = names
            .into_iter()
            .filter_map(|(old, new)| Some((new.into(), self.members.remove(old)?)))
            .collect();
        self.members.extend(renamed);
    }

    /// The object without whitespace between its members.
    pub fn write(&self) -> Bytes {
        let len = self.iter().map(|(name, value)| name.len() + value.len() + r#""":,"#.len()).sum::<usize>();
        let mut out = Vec::with_capacity(len.max(1) + 1);
        self.write_to(&mut out);
        out.into()
    }

    /// Appends what [`Self::write`] returns.
    pub fn write_to(&self, out: &mut Vec<u8>) {
        let mut members: Vec<_> = self.members.iter().collect();
        members.sort_unstable_by_key(|(_name, (position, _value))| *position);
        out.push(b'{');
        for (nth, (name, (_position, value))) in members.into_iter().enumerate() {
            out.extend((nth > 0).then_some(b','));
            write_string(name, out);
            out.push(b':');
            out.extend_from_slice(value);
        }
        out.push(b'}');
    }
}

/// Shows no members, which may be a user's content.
impl fmt::Debug for RawObject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RawObject({} members)", self.members.len())
    }
}

/// An array of JSON texts.
pub fn array(elements: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<u8> {
    let mut out = vec![b'['];
    for element in elements {
        out.extend((out.len() > 1).then_some(b','));
        out.extend_from_slice(element.as_ref());
    }
    out.push(b']');
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde::de::IgnoredAny;

    use super::*;

    #[test]
    fn a_repeated_key_has_its_first_position_and_its_last_value() {
        assert_eq!(RawObject::parse(br#"{"b":1, "a":2, "\u0062":3}"#).unwrap().write(), r#"{"b":3,"a":2}"#);
    }

    proptest! {
        #[test]
        fn any_text_has_the_members_that_serde_json_finds(value in fuzzing::json::texts()) {
            for text in [format!(r#"{{"a":{value}}}"#), value] {
                let expected = serde_json::from_str::<BTreeMap<String, IgnoredAny>>(&text).ok();
                let object = RawObject::parse(text.as_bytes());
                prop_assert_eq!(object.is_some(), expected.is_some());
                prop_assert!(object.iter().flat_map(RawObject::names).eq(expected.iter().flat_map(BTreeMap::keys)));
                let values = serde_json::from_str::<serde_json::Value>(&text).ok();
                for (name, value) in object.iter().flat_map(RawObject::iter) {
                    prop_assert_eq!(fuzzing::json::valid_text(value).map(str::as_bytes), Some(value));
                    prop_assert_eq!(crate::member(text.as_bytes(), name).unwrap_or("null").as_bytes(), value);
                    prop_assert!(values.as_ref().is_none_or(|all| serde_json::from_slice(value).ok().as_ref() == all.get(name)));
                }
            }
        }
    }

    #[test]
    fn editing_keeps_the_order_and_bytes_of_other_members() {
        let mut members =
            RawObject::parse_unique(br#"{"z": 1.50, "a": [ 1 ], "m": null, "k": "v"}"#).unwrap();
        assert_eq!((members.get("m"), members.string("k").as_deref()), (None, Some("v")));
        members.remove("k");
        members.set("m", "true");
        members.set("n", "2");
        assert_eq!(members.write(), r#"{"z":1.50,"a":[ 1 ],"m":true,"n":2}"#);
        assert!(RawObject::parse_unique(br#"{"a":1,"b":2,"\u0061":3}"#).is_none());
    }
}
