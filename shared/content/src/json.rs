//! A flat index of the values of a JSON text. Unlike a tree, it keeps positions and duplicate keys, copies no string,
//! and reuses one allocation for all events of a stream.

mod edits;
mod escapes;
mod parse;

use std::borrow::Cow;
use std::iter;
use std::ops::Range;

use crate::error::{ContentError, Result};
pub(crate) use edits::{Edits, quoted};
pub(crate) use escapes::without_optional_escapes;
pub(crate) use parse::JsonIndex;

/// A key or value. The nodes of a container's contents follow its own.
#[derive(Clone, Copy)]
struct Node {
    start: u32,
    end: u32,
    descendants: u32,
    kind: JsonKind,
    has_escape: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum JsonKind {
    Null,
    Bool,
    Number,
    String,
    Array,
    Object,
}

/// A key or value in an indexed text.
#[derive(Clone, Copy)]
pub(crate) struct Value<'a> {
    source: &'a str,
    node: &'a Node,
    descendants: &'a [Node],
}

impl<'a> Value<'a> {
    pub(crate) const fn kind(self) -> JsonKind {
        self.node.kind
    }

    pub(crate) const fn span(self) -> Range<usize> {
        self.node.start as usize..self.node.end as usize
    }

    /// The value as it is written.
    pub(crate) fn raw(self) -> &'a str {
        self.source.get(self.span()).unwrap_or_default()
    }

    /// The decoded string. It is empty for any other value.
    #[inline]
    pub(crate) fn text(self) -> Cow<'a, str> {
        if !self.node.has_escape {
            return Cow::Borrowed(self.between_quotes());
        }
        let mut decoded = String::new();
        self.decode(&mut decoded);
        Cow::Owned(decoded)
    }

    /// As [`Self::text`], with a buffer to reuse.
    pub(crate) fn decode<'b>(self, buffer: &'b mut String) -> &'b str
    where
        'a: 'b,
    {
        let written = self.between_quotes();
        if !self.node.has_escape {
            return written;
        }
        buffer.clear();
        buffer.reserve(written.len());
        guardrails::unescape_json(written, buffer);
        buffer
    }

    /// Whether this is a string other than the empty one.
    pub(crate) fn has_text(self) -> bool {
        !self.between_quotes().is_empty()
    }

    pub(crate) fn is_true(self) -> bool {
        self.raw() == "true"
    }

    /// The elements of an array, or the keys and values of an object.
    pub(crate) fn children(self) -> impl Iterator<Item = Self> {
        let mut rest = self.descendants;
        iter::from_fn(move || {
            let (node, after) = rest.split_first()?;
            let descendants;
            (descendants, rest) = after.split_at_checked(node.descendants as usize)?;
            Some(Self { source: self.source, node, descendants })
        })
    }

    /// The members of an object, with decoded keys. Any other value has none.
    pub(crate) fn members(self) -> impl Iterator<Item = (Cow<'a, str>, Self)> {
        let descendants = if self.kind() == JsonKind::Object { self.descendants } else { &[] };
        let mut children = Self { descendants, ..self }.children();
        iter::from_fn(move || Some((children.next()?.text(), children.next()?)))
    }

    /// The members with these names, unless they are null. A repeated one is refused, since parsers differ on which counts.
    #[inline]
    pub(crate) fn fields<const N: usize>(self, names: [&str; N]) -> Result<[Option<Self>; N]> {
        let mut found = [None; N];
        for (key, value) in self.members() {
            if let Some((slot, _name)) = found.iter_mut().zip(&names).find(|(_slot, name)| **name == key)
                && value.kind() != JsonKind::Null
                && slot.replace(value).is_some()
            {
                return Err(ContentError::Uninspectable("an object repeats a key; send each key once"));
            }
        }
        Ok(found)
    }

    pub(crate) fn field(self, name: &str) -> Result<Option<Self>> {
        self.fields([name]).map(|[found]| found)
    }

    #[inline]
    fn between_quotes(self) -> &'a str {
        let Range { start, end } = self.span();
        if self.kind() == JsonKind::String {
            self.source.get(start + 1..end - 1).unwrap_or_default()
        } else {
            ""
        }
    }
}

/// The string of an optional member, or else the empty string.
pub(crate) fn text_of(value: Option<Value<'_>>) -> Cow<'_, str> {
    value.map(Value::text).unwrap_or_default()
}

/// The integer of an optional member, or else 0.
pub(crate) fn number_of(value: Option<Value<'_>>) -> u64 {
    value.and_then(|value| value.raw().parse().ok()).unwrap_or_default()
}

/// The elements of an optional array.
pub(crate) fn items_of(value: Option<Value<'_>>) -> impl Iterator<Item = Value<'_>> {
    value.filter(|value| value.kind() == JsonKind::Array).into_iter().flat_map(Value::children)
}

/// A member of an optional object.
pub(crate) fn field_of<'a>(object: Option<Value<'a>>, name: &str) -> Result<Option<Value<'a>>> {
    object.map_or(Ok(None), |object| object.field(name))
}
