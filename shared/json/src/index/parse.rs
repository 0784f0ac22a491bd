//! Builds the index of a JSON text.

use std::mem;
use std::ops::Range;

use super::search::{KeyFilter, key_hash};
use super::{IndexError, JsonKind, MAX_VALUES, Node, Result, Value, unescaped};
use crate::cursor::{Cursor, after_scalar};
use crate::shape::MAX_DEPTH;
use crate::string::{Contents, measure};

/// The nodes that an index of a body starts with: enough for a short request, and for a long one in proportion.
const MIN_NODES: usize = 48;
const BYTES_PER_NODE: usize = 512;

/// The storage of an index.
#[derive(Default)]
pub struct JsonIndex(Vec<Node>);

/// The index of the value that a body starts with. It accepts what a [`Cursor`] accepts.
pub(crate) struct BodyIndex<'a> {
    pub(crate) text: &'a str,
    nodes: Vec<Node>,
    pub(crate) keys: KeyFilter,
    /// False if text follows the value, or if containers beyond [`MAX_DEPTH`] are listed without their contents.
    pub(crate) is_complete: bool,
}

/// A valid string that was copied from another indexed text. Offsets are those of its opening quote.
pub(crate) struct KnownString {
    pub(crate) start: usize,
    pub(crate) contents: Contents,
    /// The offset before a series of edits. `None` if one of them changed the string.
    pub(crate) original_start: Option<usize>,
}

/// A method that reads a value takes its offset, and returns the offset after it.
struct Parser<'a> {
    bytes: &'a [u8],
    nodes: Vec<Node>,
    max_values: usize,
    /// The strings ahead that need no validation, in order.
    known: &'a [KnownString],
    /// Set for a [`BodyIndex`].
    keys: Option<&'a mut KeyFilter>,
    /// The limit that the text exceeds.
    excess: Option<&'static str>,
}

impl JsonIndex {
    /// Indexes `bytes`, and returns the root value. It checks everything but the order of a number's characters.
    pub fn parse<'a>(&'a mut self, bytes: &'a [u8]) -> Result<Value<'a>> {
        let source = crate::utf8(bytes).ok_or(IndexError("it is not UTF-8"))?;
        self.0.clear();
        let mut parser = Parser {
            bytes,
            nodes: mem::take(&mut self.0),
            max_values: MAX_VALUES,
            known: &[],
            keys: None,
            excess: None,
        };
        let is_valid = parser.first_value() == Some(true);
        self.0 = parser.nodes;
        let error = IndexError(parser.excess.unwrap_or("it is not valid JSON"));
        Value::first_of(source, &self.0).filter(|_root| is_valid).ok_or(error)
    }
}

impl<'a> BodyIndex<'a> {
    pub(crate) fn of(text: &'a str, known: &[KnownString], max_values: usize) -> Option<Self> {
        let bytes = text.as_bytes();
        let mut keys = KeyFilter::default();
        let nodes = Vec::with_capacity(MIN_NODES + bytes.len() / BYTES_PER_NODE);
        let mut parser = Parser { bytes, nodes, max_values, known, keys: Some(&mut keys), excess: None };
        let is_complete = parser.first_value()? && parser.excess.is_none();
        Some(Self { text, nodes: parser.nodes, keys, is_complete })
    }

    #[inline]
    pub(crate) fn value(&self) -> Option<Value<'_>> {
        Value::first_of(self.text, &self.nodes)
    }

    pub(crate) const fn memory_bytes(&self) -> usize {
        self.nodes.len() * size_of::<Node>()
    }
}

impl Parser<'_> {
    /// Reads the first value, and returns whether only whitespace follows it.
    fn first_value(&mut self) -> Option<bool> {
        u32::try_from(self.bytes.len()).ok()?;
        let end = self.value(0, 0)?;
        Some(self.token(end).is_none())
    }

    #[inline(always)]
    fn value(&mut self, at: usize, depth: usize) -> Option<usize> {
        let (at, first) = self.token(at)?;
        match first {
            b'"' => self.string(at),
            b'{' => self.container::<b'}'>(at, depth),
            b'[' => self.container::<b']'>(at, depth),
            b'n' => self.literal(at, JsonKind::Null, b"null"),
            b't' => self.literal(at, JsonKind::Bool, b"true"),
            b'f' => self.literal(at, JsonKind::Bool, b"false"),
            b'-' | b'0'..=b'9' if self.keys.is_some() => {
                let end = self.bytes.len() - after_scalar(self.bytes.get(at..)?)?.len();
                self.add(JsonKind::Number, at..end, false)
            }
            b'-' | b'0'..=b'9' => {
                let is_part = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
                let len = self.bytes.get(at..)?.iter().take_while(is_part).count();
                self.add(JsonKind::Number, at..at + len, false)
            }
            _other => None,
        }
    }

    fn container<const CLOSING: u8>(&mut self, start: usize, depth: usize) -> Option<usize> {
        let index = self.nodes.len();
        let kind = if CLOSING == b'}' { JsonKind::Object } else { JsonKind::Array };
        if depth >= MAX_DEPTH {
            return self.too_deep(start, kind);
        }
        self.add(kind, start..start, false)?;
        let (mut at, mut next) = self.token(start + 1)?;
        let mut has_more = next != CLOSING;
        while has_more {
            if kind == JsonKind::Object {
                let key_end = self.key(self.find(at, b'"')?)?;
                at = self.find(key_end, b':')? + 1;
            }
            let value_end = self.value(at, depth + 1)?;
            (at, next) = self.token(value_end)?;
            has_more = next == b',';
            at += usize::from(has_more);
        }
        let (node, descendants) = self.nodes.get_mut(index..)?.split_first_mut()?;
        (node.end, node.descendants) = (narrow(at + 1), narrow(descendants.len()));
        (next == CLOSING).then_some(at + 1)
    }

    #[cold]
    fn too_deep(&mut self, start: usize, kind: JsonKind) -> Option<usize> {
        self.excess = Some("its JSON is nested more than 128 levels deep");
        self.keys.as_ref()?;
        let len = Cursor::new(self.bytes.get(start..)?).skip_value()?.end;
        self.add(kind, start..start + len, false)
    }

    #[inline(always)]
    fn string(&mut self, start: usize) -> Option<usize> {
        let contents = match self.known.split_first() {
            Some((next, later)) if next.start == start => {
                self.known = later;
                next.contents
            }
            Some(_) | None => measure(self.bytes.get(start + 1..)?)?,
        };
        self.add(JsonKind::String, start..start + contents.len + 2, contents.has_escape)
    }

    #[inline(always)]
    fn key(&mut self, start: usize) -> Option<usize> {
        let end = self.string(start)?;
        let node = self.nodes.last_mut()?;
        let written = self.bytes.get(start + 1..end - 1)?;
        node.key_hash = if node.has_escape { escaped_key_hash(written) } else { key_hash(written) };
        self.keys.iter_mut().for_each(|keys| keys.add(node.key_hash));
        Some(end)
    }

    #[inline(always)]
    fn literal(&mut self, start: usize, kind: JsonKind, word: &[u8]) -> Option<usize> {
        self.bytes.get(start..)?.strip_prefix(word)?;
        self.add(kind, start..start + word.len(), false)
    }

    #[inline(always)]
    fn add(&mut self, kind: JsonKind, span: Range<usize>, has_escape: bool) -> Option<usize> {
        if self.nodes.len() >= self.max_values {
            self.excess = Some("its JSON has more than 4,194,304 keys and values");
            return None;
        }
        self.nodes.push(Node {
            start: narrow(span.start),
            end: narrow(span.end),
            descendants: 0,
            kind,
            has_escape,
            key_hash: 0,
        });
        Some(span.end)
    }

    /// The offset of `byte`, if only whitespace precedes it.
    #[inline(always)]
    fn find(&self, at: usize, byte: u8) -> Option<usize> {
        if self.bytes.get(at) == Some(&byte) {
            return Some(at);
        }
        self.token(at).and_then(|(at, found)| (found == byte).then_some(at))
    }

    /// Skips whitespace, and returns the next byte with its offset.
    #[inline(always)]
    fn token(&self, mut at: usize) -> Option<(usize, u8)> {
        loop {
            let byte = *self.bytes.get(at)?;
            if byte > b' ' || !is_whitespace(byte) {
                return Some((at, byte));
            }
            at += 1;
        }
    }
}

#[cold]
fn escaped_key_hash(written: &[u8]) -> u16 {
    key_hash(unescaped(crate::utf8(written).unwrap_or_default()).as_bytes())
}

const fn is_whitespace(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}

#[expect(clippy::cast_possible_truncation, reason = "a longer text is refused")]
const fn narrow(offset: usize) -> u32 {
    offset as u32
}
