//! A flat index of the values of a JSON text. Unlike a tree, it keeps positions and duplicate keys, copies no string,
//! and reuses one allocation for all events of a stream.

mod parse;
mod search;

use std::borrow::Cow;
use std::iter;
use std::ops::Range;

use crate::escape::{UNIT_BYTES, unescape_json};
use crate::string::decode;
pub use parse::JsonIndex;
pub(crate) use parse::{BodyIndex, KnownString};

/// The keys and values of one body or event. Each takes 16 bytes while the body is inspected. A response of 16,000
/// tokens with 20 alternatives for each has about 3.7 million.
pub const MAX_VALUES: usize = 4 << 20;

/// The reason why a text cannot be indexed, or a member cannot be read. It holds nothing of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct IndexError(pub &'static str);

type Result<T> = std::result::Result<T, IndexError>;

/// A key or value. The nodes of a container's contents follow its own.
#[derive(Clone, Copy)]
struct Node {
    start: u32,
    end: u32,
    descendants: u32,
    kind: JsonKind,
    has_escape: bool,
    /// 0 unless the node is a key.
    key_hash: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonKind {
    Null,
    Bool,
    Number,
    String,
    Array,
    Object,
}

/// A key or value in an indexed text.
#[derive(Clone, Copy)]
pub struct Value<'a> {
    source: &'a str,
    node: &'a Node,
    descendants: &'a [Node],
}

/// The remaining members of an object.
pub struct Members<'a> {
    source: &'a str,
    rest: &'a [Node],
}

impl<'a> Value<'a> {
    /// A null that is part of no text, to stand for an absent value. Its [`Self::raw`] is empty.
    pub const ABSENT: Self = Self {
        source: "",
        node: &Node {
            start: 0,
            end: 0,
            descendants: 0,
            kind: JsonKind::Null,
            has_escape: false,
            key_hash: 0,
        },
        descendants: &[],
    };

    /// The value that `nodes` start with.
    #[inline]
    fn first_of(source: &'a str, nodes: &'a [Node]) -> Option<Self> {
        let (node, after) = nodes.split_first()?;
        Some(Self { source, node, descendants: after.get(..node.descendants as usize)? })
    }

    /// The number of keys and values, with this one.
    pub(crate) const fn count(self) -> usize {
        self.descendants.len() + 1
    }

    #[inline]
    pub const fn kind(self) -> JsonKind {
        self.node.kind
    }

    #[inline]
    pub const fn span(self) -> Range<usize> {
        self.node.start as usize..self.node.end as usize
    }

    /// The value as it is written.
    #[inline]
    pub fn raw(self) -> &'a str {
        self.source.get(self.span()).unwrap_or_default()
    }

    /// As [`Self::raw`].
    #[inline]
    pub fn bytes(self) -> &'a [u8] {
        self.source.as_bytes().get(self.span()).unwrap_or_default()
    }

    #[inline]
    pub fn is_null(self) -> bool {
        self.kind() == JsonKind::Null
    }

    #[inline]
    pub fn is_string(self) -> bool {
        self.kind() == JsonKind::String
    }

    #[inline]
    pub fn is_array(self) -> bool {
        self.kind() == JsonKind::Array
    }

    #[inline]
    pub fn is_object(self) -> bool {
        self.kind() == JsonKind::Object
    }

    /// Whether this is [`Self::ABSENT`].
    #[inline]
    pub const fn is_absent(self) -> bool {
        self.node.end == 0
    }

    /// Whether this is a string with an escape sequence.
    #[inline]
    pub const fn has_escape(self) -> bool {
        self.node.has_escape
    }

    /// Whether this is the string `word`, however it is escaped.
    #[inline]
    pub fn is(self, word: &str) -> bool {
        self.is_string()
            && self.span().len() <= word.len() * UNIT_BYTES + 2
            && self.position_in([word]).is_some()
    }

    /// The decoded string; `None` for any other value, and if it has an unpaired surrogate.
    #[inline(always)]
    pub fn string(self) -> Option<Cow<'a, str>> {
        if self.has_escape() {
            self.escaped_string()
        } else {
            self.is_string().then(|| self.between_quotes().into())
        }
    }

    /// Whether this is a string with more than whitespace. Only its start is decoded.
    pub fn has_words(self) -> bool {
        let mut rest = self.between_quotes().trim_start();
        while rest.starts_with('\\')
            && let Some((decoded, _sequence, after)) = crate::escape::decode(rest, true)
            && decoded.is_whitespace()
        {
            rest = after.trim_start();
        }
        !rest.is_empty()
    }

    /// The elements of an array. Any other value has none.
    #[inline]
    pub fn elements(self) -> impl Iterator<Item = Self> {
        if self.is_array() { self } else { Self::ABSENT }.children()
    }

    /// The keys and values of an object. Any other value has none.
    #[inline]
    pub fn pairs(self) -> impl Iterator<Item = (Self, Self)> {
        let mut members = self.members();
        iter::from_fn(move || members.next_pair())
    }

    /// The decoded string. It is empty for any other value.
    #[inline(always)]
    pub fn text(self) -> Cow<'a, str> {
        let written = self.between_quotes();
        if self.node.has_escape { Cow::Owned(unescaped(written)) } else { Cow::Borrowed(written) }
    }

    /// As [`Self::text`], with a buffer to reuse.
    #[inline]
    pub fn decode<'b>(self, buffer: &'b mut String) -> &'b str
    where
        'a: 'b,
    {
        let written = self.between_quotes();
        if !self.node.has_escape {
            return written;
        }
        buffer.clear();
        buffer.reserve(written.len());
        unescape_json(written, buffer);
        buffer
    }

    /// Whether this is a string other than the empty one.
    #[inline]
    pub fn has_text(self) -> bool {
        self.kind() == JsonKind::String && self.node.end - self.node.start > 2
    }

    #[inline]
    pub fn is_true(self) -> bool {
        self.raw() == "true"
    }

    /// The elements of an array, or the keys and values of an object.
    #[inline]
    pub fn children(self) -> impl Iterator<Item = Self> {
        let mut rest = self.descendants;
        iter::from_fn(move || {
            let (node, after) = rest.split_first()?;
            let descendants;
            (descendants, rest) = after.split_at_checked(node.descendants as usize)?;
            Some(Self { source: self.source, node, descendants })
        })
    }

    /// The members of an object, with decoded keys. Any other value has none.
    #[inline(always)]
    pub fn members(self) -> Members<'a> {
        Members {
            source: self.source,
            rest: if self.kind() == JsonKind::Object { self.descendants } else { &[] },
        }
    }

    /// The members with these names, unless they are null. A repeated one is refused, since parsers differ on which counts.
    /// It is inlined so that the names are compared as constants.
    #[inline(always)]
    pub fn fields<const N: usize>(self, names: [&str; N]) -> Result<[Option<Self>; N]> {
        let mut found = [None; N];
        let mut members = self.members();
        while let Some((key, value)) = members.next_pair() {
            if let Some(slot) = key.position_in(names).and_then(|position| found.get_mut(position))
                && value.kind() != JsonKind::Null
                && slot.replace(value).is_some()
            {
                return Err(IndexError("an object repeats a key; send each key once"));
            }
        }
        Ok(found)
    }

    #[inline(always)]
    pub fn field(self, name: &str) -> Result<Option<Self>> {
        self.fields([name]).map(|[found]| found)
    }

    #[inline(never)]
    fn escaped_string(self) -> Option<Cow<'a, str>> {
        let text = unescaped(self.between_quotes());
        // That character may stand for an unpaired surrogate.
        if text.contains(char::REPLACEMENT_CHARACTER) { decode(self.raw()) } else { Some(text.into()) }
    }

    /// The index of this key among `names`.
    #[inline(always)]
    fn position_in<const N: usize>(self, names: [&str; N]) -> Option<usize> {
        if self.node.has_escape {
            return escaped_position(self.between_quotes(), &names);
        }
        let written = self.source.as_bytes().get(self.span().start + 1..self.span().end - 1)?;
        names.iter().position(|name| name.as_bytes() == written)
    }

    /// A string as it is written, without its quotes. It is empty for any other value.
    #[inline(always)]
    pub fn between_quotes(self) -> &'a str {
        let Range { start, end } = self.span();
        if self.kind() == JsonKind::String {
            self.source.get(start + 1..end - 1).unwrap_or_default()
        } else {
            ""
        }
    }
}

impl<'a> Members<'a> {
    #[inline(always)]
    fn next_pair(&mut self) -> Option<(Value<'a>, Value<'a>)> {
        let ([key, node], after) = self.rest.split_first_chunk()?;
        let source = self.source;
        let (descendants, rest) = after.split_at_checked(node.descendants as usize)?;
        self.rest = rest;
        Some((Value { source, node: key, descendants: &[] }, Value { source, node, descendants }))
    }
}

impl<'a> Iterator for Members<'a> {
    type Item = (Cow<'a, str>, Value<'a>);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        self.next_pair().map(|(key, value)| (key.text(), value))
    }
}

#[inline(never)]
fn unescaped(written: &str) -> String {
    let mut decoded = String::with_capacity(written.len());
    unescape_json(written, &mut decoded);
    decoded
}

#[cold]
fn escaped_position(written: &str, names: &[&str]) -> Option<usize> {
    let key = unescaped(written);
    names.iter().position(|name| *name == key)
}

/// The string of an optional member, or else the empty string.
#[inline]
pub fn text_of(value: Option<Value<'_>>) -> Cow<'_, str> {
    value.map(Value::text).unwrap_or_default()
}

/// The integer of an optional member, or else 0.
#[inline]
pub fn number_of(value: Option<Value<'_>>) -> u64 {
    value.and_then(|value| value.raw().parse().ok()).unwrap_or_default()
}

/// The elements of an optional array.
#[inline]
pub fn items_of(value: Option<Value<'_>>) -> impl Iterator<Item = Value<'_>> {
    value.filter(|value| value.kind() == JsonKind::Array).into_iter().flat_map(Value::children)
}

/// A member of an optional object.
#[inline(always)]
pub fn field_of<'a>(object: Option<Value<'a>>, name: &str) -> Result<Option<Value<'a>>> {
    object.map_or(Ok(None), |object| object.field(name))
}
