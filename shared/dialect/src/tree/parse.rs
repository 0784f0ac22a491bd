//! Parses the tree. Strings without escapes are borrowed from the text.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Number;

use super::{Json, Member, Object};

/// Number of members up to which comparing every pair of names is faster than an index.
const MAX_UNINDEXED_MEMBERS: usize = 16;

/// Parses a JSON text.
pub(crate) fn parse(bytes: &[u8]) -> serde_json::Result<Json<'_>> {
    // Validating the whole text at once is faster than validating each string.
    serde_json::from_str(str::from_utf8(bytes).map_err(Error::custom)?)
}

/// The members of an object as written, including repeated names.
pub(crate) struct Members<'a>(pub(crate) Vec<Member<'a>>);

impl<'a> Members<'a> {
    /// Returns the first name that an earlier member has too.
    pub(crate) fn first_repeated(&self) -> Option<&str> {
        let mut names = self.0.iter().map(|(name, _value)| &**name).enumerate();
        let found = if self.0.len() <= MAX_UNINDEXED_MEMBERS {
            names.find(|(at, name)| self.0.iter().take(*at).any(|(earlier, _value)| earlier == name))
        } else {
            let mut seen = BTreeSet::new();
            names.find(|(_at, name)| !seen.insert(*name))
        };
        found.map(|(_at, name)| name)
    }

    /// Returns the object, in which a repeated name has its first position and its last value.
    pub(crate) fn into_object(self) -> Object<'a> {
        if self.first_repeated().is_none() {
            return Object(self.0);
        }
        let (mut unique, mut positions) = (Vec::new(), BTreeMap::new());
        for member in self.0 {
            let at = *positions.entry(member.0.clone()).or_insert(unique.len());
            match unique.get_mut(at) {
                Some(earlier) => *earlier = member,
                None => unique.push(member),
            }
        }
        Object(unique)
    }
}

/// A member's name. A bare `Cow` never borrows.
#[derive(Deserialize)]
#[serde(transparent)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self, A::Error> {
        let mut next = || map.next_entry().map(|entry| entry.map(|(Name(name), value)| (name, value)));
        // Most objects have one or two members, and small blocks are the fastest to allocate.
        let Some(first) = next()? else { return Ok(self) };
        let Some(second) = next()? else { return Ok(Self(vec![first])) };
        let Some(third) = next()? else { return Ok(Self(vec![first, second])) };
        // Most others fit, and growing costs more than the unused room.
        let mut members = Vec::with_capacity(6);
        members.extend([first, second, third]);
        while let Some(member) = next()? {
            members.push(member);
        }
        Ok(Self(members))
    }
}

impl<'de> Deserialize<'de> for Json<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(JsonVisitor)
    }
}

struct JsonVisitor;

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Json<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Self::Value, E> {
        Ok(flag.into())
    }

    fn visit_u64<E>(self, number: u64) -> Result<Self::Value, E> {
        Ok(number.into())
    }

    fn visit_i64<E>(self, number: i64) -> Result<Self::Value, E> {
        Ok(Json::Number(number.into()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Self::Value, E> {
        Ok(Number::from_f64(number).into())
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Self::Value, E> {
        Ok(text.into())
    }

    fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
        Ok(text.to_owned().into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element()? {
            items.push(item);
        }
        Ok(Json::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        Ok(Members(Vec::new()).visit_map(map)?.into_object().into())
    }
}
