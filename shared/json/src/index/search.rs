//! Finds members by name. Each key's node has a small hash of its name, so a search seldom reads the text.

use std::borrow::Cow;
use std::iter;

use super::{JsonKind, Node, Value};

/// An object with more members has its keys sorted to find a repeated one.
const MAX_COMPARED_KEYS: usize = 16;

/// A hash of a decoded name, which is never 0.
#[inline(always)]
pub(super) fn key_hash(name: &[u8]) -> u16 {
    let [first, last] = [name.first(), name.last()].map(|byte| byte.copied().unwrap_or_default());
    let [len, ..] = name.len().to_le_bytes();
    let [_, _, high @ ..] = u32::from_le_bytes([first, last, len, 0]).wrapping_mul(0x9e37_79b1).to_le_bytes();
    u16::from_le_bytes(high) | 1
}

/// A Bloom filter of a text's keys. Most names that readers look for are absent.
#[derive(Default)]
pub(crate) struct KeyFilter([u64; 16]);

impl KeyFilter {
    #[inline]
    pub(super) fn add(&mut self, hash: u16) {
        if let Some(word) = self.0.get_mut(usize::from(hash >> 12)) {
            *word |= 1 << (hash >> 6 & 63);
        }
    }

    #[inline]
    pub(crate) fn may_have(&self, name: &str) -> bool {
        let hash = key_hash(name.as_bytes());
        self.0.get(usize::from(hash >> 12)).is_some_and(|word| word & 1 << (hash >> 6 & 63) != 0)
    }
}

impl<'a> Value<'a> {
    /// A member of an object, even if it is null. Of repeated keys the last counts.
    #[inline]
    pub fn get(self, name: &str) -> Option<Self> {
        self.all(name).last()
    }

    /// The members of an object that have this name.
    #[inline]
    pub fn all(self, name: &str) -> impl Iterator<Item = Self> {
        let hash = key_hash(name.as_bytes());
        self.pairs()
            .filter(move |(key, _value)| key.node.key_hash == hash && key.is(name))
            .map(|(_key, value)| value)
    }

    /// The values of all members with this name, at any depth, in the order of the text.
    #[inline]
    pub fn values_of(self, name: &str) -> impl Iterator<Item = Self> {
        self.members_named(name).map(|(_key, value)| value)
    }

    /// As [`Self::values_of`], with the keys.
    #[inline]
    pub(crate) fn members_named(self, name: &str) -> impl Iterator<Item = (Self, Self)> {
        let hash = key_hash(name.as_bytes());
        let mut rest = self.descendants;
        iter::from_fn(move || {
            loop {
                let key;
                (key, rest) = skip_to_key(rest, hash).split_first()?;
                let key = Self { source: self.source, node: key, descendants: &[] };
                if key.is(name) {
                    return Some((key, Self::first_of(self.source, rest)?));
                }
            }
        })
    }

    /// Whether this is an object with an unpaired surrogate in a key, which most parsers refuse.
    #[inline]
    pub fn has_invalid_key(self) -> bool {
        self.pairs().any(|(key, _value)| key.has_escape() && key.string().is_none())
    }

    /// This value and all keys and values inside it, in the order of the text.
    #[inline]
    pub fn flattened(self) -> impl Iterator<Item = Self> {
        let inner = (0..self.descendants.len())
            .map_while(move |at| Self::first_of(self.source, self.descendants.get(at..)?));
        iter::once(self).chain(inner)
    }

    /// Calls `visit` as [`crate::for_each_string`] does for the text of this value.
    pub fn for_each_string(self, mut visit: impl FnMut(&[Cow<'a, [u8]>], &'a [u8])) {
        self.visit_strings(&mut Vec::with_capacity(8), &mut visit);
    }

    fn visit_strings(
        self,
        keys: &mut Vec<Cow<'a, [u8]>>,
        visit: &mut impl FnMut(&[Cow<'a, [u8]>], &'a [u8]),
    ) {
        match self.kind() {
            JsonKind::String => visit(keys, self.bytes()),
            JsonKind::Array => self.children().for_each(|element| element.visit_strings(keys, visit)),
            JsonKind::Object if keys.len() < crate::string_paths::MAX_DEPTH => {
                for (key, value) in self.pairs() {
                    keys.push(key.name());
                    if value.is_string() {
                        visit(keys, value.bytes());
                    } else {
                        value.visit_strings(keys, visit);
                    }
                    keys.pop();
                }
            }
            JsonKind::Object | JsonKind::Null | JsonKind::Bool | JsonKind::Number => {}
        }
    }

    /// False only if the keys of each object at any depth are distinct.
    pub(crate) fn may_repeat_key(self) -> bool {
        self.flattened().any(|value| value.kind() == JsonKind::Object && value.repeats_own_key())
    }

    /// Whether this is an object with two members of one name. All unpaired surrogates count as the same character.
    pub fn repeats_own_key(self) -> bool {
        let mut hashes = [0; MAX_COMPARED_KEYS];
        let keys = || self.pairs().map(|(key, _value)| key);
        let differ_by_hash = keys().enumerate().all(|(nth, key)| {
            let Some([earlier @ .., own]) = hashes.get_mut(..=nth) else { return false };
            *own = key.node.key_hash;
            !earlier.contains(own)
        });
        if differ_by_hash {
            return false;
        }
        let mut names: Vec<_> = keys().map(Self::text).collect();
        names.sort_unstable();
        names.array_windows().any(|[one, next]| one == next)
    }

    #[inline]
    fn name(self) -> Cow<'a, [u8]> {
        match self.bytes() {
            [_, plain @ .., _] if !self.has_escape() => Cow::Borrowed(plain),
            escaped => crate::string::unquoted(escaped),
        }
    }
}

/// The nodes from the first key with `hash` on.
fn skip_to_key(mut nodes: &[Node], hash: u16) -> &[Node] {
    // Groups of a fixed length are unrolled.
    while let Some((group, rest)) = nodes.split_first_chunk::<8>()
        && group.iter().all(|node| node.key_hash != hash)
    {
        nodes = rest;
    }
    nodes.iter().position(|node| node.key_hash == hash).and_then(|at| nodes.get(at..)).unwrap_or_default()
}
