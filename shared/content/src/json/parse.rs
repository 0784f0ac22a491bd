//! Builds the index of a JSON text. It checks everything but the order of a number's characters.

use dialect::json_string::{plain_len, validated_len};

use super::{JsonKind, Node, Value};
use crate::error::{ContentError, Result};
use crate::limits::{MAX_DEPTH, MAX_VALUES};

/// The storage of an index.
#[derive(Default)]
pub(crate) struct JsonIndex(Vec<Node>);

struct Parser<'a> {
    bytes: &'a [u8],
    at: usize,
    nodes: &'a mut Vec<Node>,
    /// The reason to report if parsing fails.
    failure: &'static str,
}

impl JsonIndex {
    /// Indexes `bytes`, and returns the root value.
    pub(crate) fn parse<'a>(&'a mut self, bytes: &'a [u8]) -> Result<Value<'a>> {
        let source = str::from_utf8(bytes).or(Err(ContentError::Uninspectable("it is not UTF-8")))?;
        self.0.clear();
        let mut parser = Parser { bytes, at: 0, nodes: &mut self.0, failure: "it is not valid JSON" };
        let is_valid = parser.value(0).is_some() && parser.peek().is_none();
        let error = ContentError::Uninspectable(parser.failure);
        let (node, descendants) = self.0.split_first().filter(|_root| is_valid).ok_or(error)?;
        Ok(Value { source, node, descendants })
    }
}

impl Parser<'_> {
    #[inline]
    fn value(&mut self, depth: usize) -> Option<()> {
        match self.peek()? {
            b'"' => self.string(),
            b'{' => self.container(JsonKind::Object, b'}', depth),
            b'[' => self.container(JsonKind::Array, b']', depth),
            b'n' => self.literal(JsonKind::Null, b"null"),
            b't' => self.literal(JsonKind::Bool, b"true"),
            b'f' => self.literal(JsonKind::Bool, b"false"),
            b'-' | b'0'..=b'9' => {
                let is_part = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
                let len = self.bytes.get(self.at..)?.iter().take_while(is_part).count();
                self.add(JsonKind::Number, len, false)
            }
            _other => None,
        }
    }

    fn container(&mut self, kind: JsonKind, closing: u8, depth: usize) -> Option<()> {
        if depth >= MAX_DEPTH {
            self.failure = "its JSON is nested more than 128 levels deep";
            return None;
        }
        let index = self.nodes.len();
        self.add(kind, 1, false)?;
        while self.consume(closing).is_none() {
            if self.nodes.len() > index + 1 {
                self.consume(b',')?;
            }
            if kind == JsonKind::Object {
                self.peek().filter(|byte| *byte == b'"')?;
                self.string()?;
                self.consume(b':')?;
            }
            self.value(depth + 1)?;
        }
        let (node, descendants) = self.nodes.get_mut(index..)?.split_first_mut()?;
        node.end = self.at.try_into().ok()?;
        node.descendants = descendants.len().try_into().ok()?;
        Some(())
    }

    #[inline]
    fn string(&mut self) -> Option<()> {
        let contents = self.bytes.get(self.at + 1..)?;
        let plain = plain_len(contents);
        let rest = contents.get(plain..)?;
        let escaped = if rest.first() == Some(&b'"') { 0 } else { validated_len(rest)? };
        self.add(JsonKind::String, plain + escaped + 2, escaped > 0)
    }

    fn literal(&mut self, kind: JsonKind, word: &[u8]) -> Option<()> {
        self.bytes.get(self.at..)?.strip_prefix(word)?;
        self.add(kind, word.len(), false)
    }

    /// Adds the node of the next `len` bytes.
    #[inline]
    fn add(&mut self, kind: JsonKind, len: usize, has_escape: bool) -> Option<()> {
        if self.nodes.len() >= MAX_VALUES {
            self.failure = "its JSON has more than 4,194,304 keys and values";
            return None;
        }
        let start = self.at.try_into().ok()?;
        self.at += len;
        self.nodes.push(Node { start, end: self.at.try_into().ok()?, descendants: 0, kind, has_escape });
        Some(())
    }

    #[inline]
    fn consume(&mut self, byte: u8) -> Option<()> {
        (self.peek()? == byte).then(|| self.at += 1)
    }

    /// Skips whitespace, and returns the next byte.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.bytes.get(self.at)? {
                b' ' | b'\t' | b'\n' | b'\r' => self.at += 1,
                byte => return Some(byte),
            }
        }
    }
}
