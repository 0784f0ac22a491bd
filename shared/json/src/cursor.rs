//! Reads JSON one level at a time, and validates the values that it skips.
//!
//! It accepts what `serde_json` accepts in a value that it skips: any depth, any size of number, and unpaired surrogates.
//! UTF-8 is not checked. It does not recurse, and allocates only beyond 128 levels, one bit for each.

use std::ops::Range;

use crate::string::{decode, measure};

/// A position in a JSON text. A method returns `None` if the text is invalid or has another kind of value there, and the
/// cursor is then of no further use.
pub struct Cursor<'a> {
    json: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    #[inline]
    pub const fn new(json: &'a [u8]) -> Self {
        Self { json, at: 0 }
    }

    /// The offset of the next byte.
    #[inline]
    pub const fn offset(&self) -> usize {
        self.at
    }

    /// Skips whitespace, and returns the next byte; `None` at the end.
    #[inline]
    pub fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.json.get(self.at)? {
                b' ' | b'\t' | b'\n' | b'\r' => self.at += 1,
                byte => return Some(byte),
            }
        }
    }

    /// Reads an object. `read` gets the span of each key with its quotes, and must read or skip the value.
    pub fn members(&mut self, mut read: impl FnMut(&mut Self, Range<usize>) -> Option<()>) -> Option<()> {
        self.list(*b"{}", |cursor| {
            let key = cursor.key()?;
            read(cursor, key)
        })
    }

    /// Reads an array. `read` must read or skip each element.
    pub fn elements(&mut self, read: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.list(*b"[]", read)
    }

    /// Skips one value, and returns its span.
    pub fn skip_value(&mut self) -> Option<Range<usize>> {
        self.peek()?;
        let start = self.at;
        let mut open = OpenContainers::default();
        loop {
            if !self.begin_value(&mut open)? {
                // The value is complete, and may be the last one of its containers.
                while open.depth > 0 && !self.take(b',') {
                    self.take(if open.is_object() { b'}' } else { b']' }).then(|| open.pop())?;
                }
                if open.depth == 0 {
                    return Some(start..self.at);
                }
            }
            if open.is_object() {
                self.key()?;
            }
        }
    }

    /// Reads a scalar, an empty container or an opening bracket. Returns whether a container was left open.
    #[inline(always)]
    fn begin_value(&mut self, open: &mut OpenContainers) -> Option<bool> {
        match self.peek()? {
            b'"' => self.string()?,
            bracket @ (b'{' | b'[') => {
                self.at += 1;
                if !self.take(if bracket == b'{' { b'}' } else { b']' }) {
                    open.push(bracket == b'{');
                    return Some(true);
                }
            }
            _scalar => self.at = self.json.len() - after_scalar(self.json.get(self.at..)?)?.len(),
        }
        Some(false)
    }

    fn list(&mut self, [open, close]: [u8; 2], mut read: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.take(open).then_some(())?;
        let mut has_more = self.peek()? != close;
        while has_more {
            read(self)?;
            has_more = self.take(b',');
        }
        self.take(close).then_some(())
    }

    /// Reads a key and its colon.
    #[inline]
    fn key(&mut self) -> Option<Range<usize>> {
        let start = (self.peek()? == b'"').then_some(self.at)?;
        self.string()?;
        let key = start..self.at;
        self.take(b':').then_some(key)
    }

    /// Reads a string, from its opening quote.
    #[inline(always)]
    fn string(&mut self) -> Option<()> {
        self.at += 2 + measure(self.json.get(self.at + 1..)?)?.len;
        Some(())
    }

    /// Takes `byte` if it comes next.
    #[inline]
    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }
}

/// Passes the quoted key and the text of each member to `visit`. `None` unless `text` starts with a valid object.
pub fn for_each_member<'a>(text: &'a str, mut visit: impl FnMut(&'a str, &'a str)) -> Option<()> {
    Cursor::new(text.as_bytes()).members(|cursor, key| {
        visit(text.get(key)?, text.get(cursor.skip_value()?)?);
        Some(())
    })
}

/// Passes the text of each element to `visit`. `None` unless `text` starts with a valid array.
pub fn for_each_element<'a>(text: &'a str, mut visit: impl FnMut(&'a str)) -> Option<()> {
    Cursor::new(text.as_bytes()).elements(|cursor| text.get(cursor.skip_value()?).map(&mut visit))
}

/// The text of a member, unless it is null; the last one if its key is repeated. `None` unless `json` starts with a valid
/// object. Only that member must be UTF-8.
pub fn member<'a>(json: &'a [u8], name: &str) -> Option<&'a str> {
    crate::utf8(member_bytes(json, name)?)
}

/// As [`member`], for one that need not be UTF-8.
pub fn member_bytes<'a>(json: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let mut found = None;
    Cursor::new(json).members(|cursor, key| {
        let value = json.get(cursor.skip_value()?)?;
        if crate::utf8(json.get(key)?).and_then(decode).is_some_and(|key| key == name) {
            found = Some(value);
        }
        Some(())
    })?;
    found.filter(|value| *value != b"null")
}

/// The text of each element. `None` unless `json` is one array.
pub fn elements(json: &[u8]) -> Option<Vec<&str>> {
    let text = crate::utf8(json)?;
    let mut cursor = Cursor::new(json);
    let mut elements = Vec::new();
    cursor.elements(|cursor| text.get(cursor.skip_value()?).map(|element| elements.push(element)))?;
    cursor.peek().is_none().then_some(elements)
}

/// The text without the whitespace around it. `None` unless `json` is one value.
pub fn whole_value(json: &[u8]) -> Option<&str> {
    let mut cursor = Cursor::new(json);
    let span = cursor.skip_value().filter(|_span| cursor.peek().is_none())?;
    crate::utf8(json.get(span)?)
}

/// A stack with one bit per container, which is set for an object.
#[derive(Default)]
struct OpenContainers {
    depth: usize,
    /// The lowest bit is that of the innermost container.
    inner: u128,
    outer: Vec<u128>,
}

impl OpenContainers {
    #[inline]
    const fn is_object(&self) -> bool {
        self.inner & 1 == 1
    }

    #[inline]
    const fn is_word_full(&self) -> bool {
        self.depth > 0 && self.depth.is_multiple_of(u128::BITS as usize)
    }

    #[inline]
    fn push(&mut self, is_object: bool) {
        if self.is_word_full() {
            self.outer.push(self.inner);
        }
        (self.inner, self.depth) = (self.inner << 1 | u128::from(is_object), self.depth + 1);
    }

    #[inline]
    fn pop(&mut self) {
        self.depth -= 1;
        self.inner = if self.is_word_full() { self.outer.pop().unwrap_or_default() } else { self.inner >> 1 };
    }
}

/// The bytes after the keyword or number that `text` starts with.
#[inline]
pub(crate) fn after_scalar(text: &[u8]) -> Option<&[u8]> {
    let mut rest = match text {
        [b'n', rest @ ..] => return rest.strip_prefix(b"ull"),
        [b't', rest @ ..] => return rest.strip_prefix(b"rue"),
        [b'f', rest @ ..] => return rest.strip_prefix(b"alse"),
        [b'0', rest @ ..] | [b'-', b'0', rest @ ..] => rest,
        [b'-', digits @ ..] | digits => after_digits(digits)?,
    };
    if let [b'.', digits @ ..] = rest {
        rest = after_digits(digits)?;
    }
    match rest {
        [b'e' | b'E', b'+' | b'-', digits @ ..] | [b'e' | b'E', digits @ ..] => after_digits(digits),
        _no_exponent => Some(rest),
    }
}

/// The bytes after one or more digits.
#[inline]
fn after_digits(text: &[u8]) -> Option<&[u8]> {
    let count = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    text.get(count..).filter(|_rest| count > 0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SAMPLE: &str =
        r#" [{"a" : [0, -1.50e+2, 1E9, true, false, null], "\u0062":{}}, "é\"\ud83d", [ ]] "#;

    #[test]
    fn mutated_json_is_read_as_by_serde_json() {
        fuzzing::check_text(&[SAMPLE], assert_read_as_by_serde_json);
    }

    #[test]
    fn every_change_of_one_character_is_read_as_by_serde_json() {
        for (at, old) in SAMPLE.char_indices() {
            let before = &SAMPLE[..at];
            let after = &SAMPLE[at + old.len_utf8()..];
            assert_read_as_by_serde_json(before);
            for new in "{}[],:\"\\ \n\u{c}01-+.en".chars() {
                assert_read_as_by_serde_json(&format!("{before}{new}{after}"));
                assert_read_as_by_serde_json(&format!("{before}{new}{old}{after}"));
            }
        }
    }

    #[test]
    fn skipping_allocates_nothing_up_to_128_levels() {
        let text = format!("{}0{}", r#"{"\n":["#.repeat(64), "]}".repeat(64));
        let skip = || assert_eq!(Cursor::new(text.as_bytes()).skip_value(), Some(0..text.len()));
        assert_eq!(allocation_counter::measure(skip).count_total, 0);
    }

    proptest! {
        #[test]
        fn any_text_is_read_as_by_serde_json(text in fuzzing::json::texts()) {
            assert_read_as_by_serde_json(&text);
        }

        #[test]
        fn brackets_must_match_at_any_depth(kinds in prop::collection::vec(any::<bool>(), 0..400), wrong in 0..400_usize) {
            let opening = kinds.iter().map(|is_object| if *is_object { r#"{"a":"# } else { "[" });
            let closing = kinds.iter().enumerate().rev().map(|(at, is_object)| {
                if *is_object == (at == wrong) { ",[0]]" } else { r#","b":[0]}"# }
            });
            assert_read_as_by_serde_json(&opening.chain(["0"]).chain(closing).collect::<String>());
        }
    }

    fn assert_read_as_by_serde_json(text: &str) {
        let expected = fuzzing::json::valid_text(text.as_bytes());
        assert_eq!(whole_value(text.as_bytes()), expected, "{text}");
        let is_array = expected.is_some_and(|value| value.starts_with('['));
        assert_eq!(elements(text.as_bytes()).is_some(), is_array, "{text}");
        let mut cursor = Cursor::new(text.as_bytes());
        assert_eq!(enter(&mut cursor).is_some() && cursor.peek().is_none(), expected.is_some(), "{text}");
    }

    fn enter(cursor: &mut Cursor<'_>) -> Option<()> {
        match cursor.peek()? {
            b'{' => cursor.members(|cursor, _key| enter(cursor)),
            b'[' => cursor.elements(enter),
            _scalar => cursor.skip_value().map(drop),
        }
    }
}
