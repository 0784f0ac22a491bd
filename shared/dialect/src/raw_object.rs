//! A JSON object that keeps the order of its members and the bytes of their values.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

/// The members of an object. A repeated key has its first position and its last value, so the upstream cannot read
/// another value than the gateway.
#[derive(Debug, Default)]
pub(crate) struct RawObject<'a> {
    /// Each member's position and value, by name.
    members: BTreeMap<String, (usize, Cow<'a, RawValue>)>,
    next_position: usize,
}

impl<'a> RawObject<'a> {
    /// Returns a value of the parsed text.
    pub(crate) fn original(&self, name: &str) -> Option<&'a RawValue> {
        match self.members.get(name)? {
            (_position, Cow::Borrowed(value)) => Some(value),
            (_position, Cow::Owned(_)) => None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Replaces a member in place, or adds it last.
    pub(crate) fn insert(&mut self, name: String, value: Cow<'a, RawValue>) {
        let position = self.members.get(&name).map_or(self.next_position, |(position, _value)| *position);
        self.next_position += 1;
        self.members.insert(name, (position, value));
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.members.remove(name);
    }

    /// Renames members in place, all at once. A renamed member replaces one that already has its new name.
    pub(crate) fn rename<'n>(&mut self, names: impl IntoIterator<Item = (&'n str, &'n str)>) {
        let renamed: Vec<_> = names
            .into_iter()
            .filter_map(|(old, new)| Some((new.to_owned(), self.members.remove(old)?)))
            .collect();
        self.members.extend(renamed);
    }
}

impl Serialize for RawObject<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut members: Vec<_> = self.members.iter().collect();
        members.sort_unstable_by_key(|(_name, (position, _value))| *position);
        serializer.collect_map(members.into_iter().map(|(name, (_position, value))| (name, value)))
    }
}

impl<'de> Deserialize<'de> for RawObject<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for RawObject<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = map.next_entry()? {
            self.insert(name, Cow::Borrowed(value));
        }
        Ok(self)
    }
}
