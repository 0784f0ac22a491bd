//! Writes a text with its masks. In valid JSON a masked number becomes a string, so that the text still parses.

use std::borrow::Cow;
use std::ops::Range;

use json::escape::unescape_all;
use serde::de::IgnoredAny;

use crate::placeholders::{NUMBER_LABEL, PlaceholderSource};

/// A text whose masks are added in the order of their starts. It allocates nothing until the first.
pub(crate) struct MaskedText<'a> {
    text: &'a str,
    placeholders: Option<PlaceholderSource>,
    /// Whether the text is valid JSON or JSON Lines, once a mask has depended on it.
    is_json: Option<bool>,
    out: Option<String>,
    /// The text before this offset has been copied or replaced.
    settled: usize,
    /// The end of the number whose opening quote is in `out`.
    number_end: Option<usize>,
    /// The offset up to which quotes have been counted, and whether it is inside a string.
    cursor: (usize, bool),
}

impl<'a> MaskedText<'a> {
    pub(crate) const fn new(text: &'a str, placeholders: Option<PlaceholderSource>) -> Self {
        Self {
            text,
            placeholders,
            is_json: None,
            out: None,
            settled: 0,
            number_end: None,
            cursor: (0, false),
        }
    }

    /// Replaces `value`. If it overlaps the last mask, that mask covers both, or its rest gets another placeholder.
    pub(crate) fn mask(&mut self, value: Range<usize>, replacement: &str) {
        if let Some(source) = self.placeholders.clone() {
            return self.mask_reversibly(value.start.max(self.settled)..value.end, replacement, &source);
        }
        if value.start >= self.settled {
            self.close_number(value.start);
            if self.number_end.is_none()
                && let Some(number) = self.number_around(&value)
            {
                self.write(number.start, "\"");
                self.number_end = Some(number.end);
            }
            self.write(value.start, replacement);
        }
        self.settled = self.settled.max(value.end);
    }

    /// The masked text up to the offset `end`.
    pub(crate) fn finish(mut self, end: usize) -> Cow<'a, str> {
        self.close_number(end.max(self.settled));
        let rest = self.text.get(self.settled..end).unwrap_or_default();
        self.out.map_or(Cow::Borrowed(rest), |out| Cow::Owned(out + rest))
    }

    /// Masks the text as prose, even if it is valid JSON.
    pub(crate) const fn treat_as_prose(&mut self) {
        self.is_json = Some(false);
    }

    /// Whether the text is valid JSON or JSON Lines.
    pub(crate) fn is_json(&mut self) -> bool {
        *self.is_json.get_or_insert_with(|| is_json_sequence(self.text))
    }

    /// A value keeps the escape sequences that JSON requires, so that a model can write the text back as it was.
    fn mask_reversibly(&mut self, value: Range<usize>, label: &str, source: &PlaceholderSource) {
        if value.is_empty() {
            return;
        }
        let (value, label) =
            self.number_around(&value).map_or((value, label), |number| (number, NUMBER_LABEL));
        let written = self.text.get(value.clone()).unwrap_or_default();
        let decoded = unescape_all(written);
        let needs_escapes = decoded.contains(|c: char| c.is_control() || matches!(c, '"' | '\\'));
        self.write(value.start, &source(label, if needs_escapes { written } else { &decoded }));
        self.settled = value.end;
    }

    /// Writes the closing quote of a number that ends at or before `offset`.
    fn close_number(&mut self, offset: usize) {
        if let Some(end) = self.number_end.take_if(|end| *end <= offset) {
            self.write(end, "\"");
        }
    }

    /// Copies the text up to `offset`, and appends `added`.
    fn write(&mut self, offset: usize, added: &str) {
        let kept = self.text.get(self.settled..offset).unwrap_or_default();
        self.out.get_or_insert_default().extend([kept, added]);
        self.settled = self.settled.max(offset);
    }

    /// The number, `true`, `false` or `null` that contains `value`, if the text is JSON.
    fn number_around(&mut self, value: &Range<usize>) -> Option<Range<usize>> {
        let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '+' | '.');
        if !self.text.get(value.clone())?.chars().all(is_part)
            || self.is_in_string(value.start)
            || !self.is_json()
        {
            return None;
        }
        let before = self.text.get(..value.start)?.trim_end_matches(is_part);
        let after = self.text.get(value.end..)?.trim_start_matches(is_part);
        Some(before.len()..self.text.len() - after.len())
    }

    /// Offsets must not decrease.
    fn is_in_string(&mut self, offset: usize) -> bool {
        let bytes = self.text.as_bytes();
        let (mut at, mut is_inside) = self.cursor;
        while let Some(found) = bytes.get(at..offset).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
            let is_quote = bytes.get(at + found) == Some(&b'"');
            is_inside ^= is_quote;
            at += found + if is_quote { 1 } else { 2 };
        }
        self.cursor = (at.max(offset), is_inside);
        is_inside
    }
}

fn is_json_sequence(text: &str) -> bool {
    serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>().all(|value| value.is_ok())
}
