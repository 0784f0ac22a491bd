//! Scans a whole JSON text, and copies only what surrounds its masked values.

use std::borrow::Cow;

use json::escape::{encoded_len, unescape_json};

use super::{LITERALS, is_number_char};
use crate::limits::MAX_JSON_NUMBER_BYTES;
use crate::matcher::Input;
use crate::scanner::{Output, Scanner};
use crate::set::{RuleSet, ScannedText};

/// Writes the masked form of a JSON text. It allocates nothing until a value is masked.
#[derive(Default)]
struct MaskWriter<'a> {
    json: &'a str,
    out: Option<String>,
    /// The bytes of `json` that are in `out` or were replaced.
    copied: usize,
    /// One position in the current string, as an offset in `json` and in the decoded string.
    position: (usize, usize),
    /// The end of the last part of the decoded string that was kept. `None` inside a masked value.
    kept: Option<usize>,
}

/// `None` if the text needs a [`JsonStream`](super::JsonStream): it is blocked, a number matches, or it has a token that
/// JSON lacks.
pub(super) fn scan<'a>(set: &RuleSet, json: &'a str) -> Option<ScannedText<'a>> {
    let is_clean_scalar = |token: &str| {
        let token = token.trim_matches([' ', '\t', '\n', '\r']);
        token.is_empty()
            || LITERALS.contains(&token)
            || (is_number(token) && set.scan(token).findings.is_empty())
    };
    let mut scanner = Scanner::default();
    let mut writer = MaskWriter { json, ..MaskWriter::default() };
    let mut rest = json;
    let mut decoded = String::new();
    while !rest.is_empty() {
        let (structure, raw) = rest.split_once('"').unwrap_or((rest, ""));
        if !structure.split(['{', '}', '[', ']', ',', ':']).all(is_clean_scalar) {
            return None;
        }
        let text;
        (text, rest) = read_string(raw, &mut decoded);
        writer.begin_string(json.len() - raw.len());
        scanner.reset();
        scanner.scan(set, Input { text, is_complete: true }, |output| writer.write(output));
        if scanner.is_blocked() {
            return None;
        }
        writer.write(Output::Keep(text.len()..text.len()));
    }
    Some(ScannedText { text: writer.finish(), findings: scanner.findings })
}

impl<'a> MaskWriter<'a> {
    /// `start` is the offset after the opening quote.
    const fn begin_string(&mut self, start: usize) {
        (self.position, self.kept) = ((start, 0), Some(0));
    }

    fn write(&mut self, output: Output<'_>) {
        match output {
            Output::Keep(range) => {
                if self.kept.replace(range.end).is_none() {
                    self.copied = self.seek(range.start);
                }
            }
            Output::Replace(replacement) => {
                let end = self.kept.take().map_or(self.copied, |kept| self.seek(kept));
                let out = self.out.get_or_insert_with(|| String::with_capacity(self.json.len()));
                out.extend([self.json.get(self.copied..end).unwrap_or_default(), replacement]);
                self.copied = end;
            }
        }
    }

    /// The offset in `json` of an offset in the decoded string. Offsets must not decrease.
    fn seek(&mut self, to: usize) -> usize {
        let (raw, decoded) = self.position;
        self.position = (raw + encoded_len(self.json.get(raw..).unwrap_or_default(), to - decoded), to);
        self.position.0
    }

    fn finish(self) -> Cow<'a, str> {
        let rest = self.json.get(self.copied..).unwrap_or_default();
        self.out.map_or(Cow::Borrowed(self.json), |out| Cow::Owned(out + rest))
    }
}

fn is_number(token: &str) -> bool {
    token.len() <= MAX_JSON_NUMBER_BYTES
        && token.starts_with(|c: char| c == '-' || c.is_ascii_digit())
        && token.chars().all(is_number_char)
}

/// Returns the string whose opening quote precedes `raw`, and the text after it.
fn read_string<'a: 'b, 'b>(raw: &'a str, decoded: &'b mut String) -> (&'b str, &'a str) {
    let special = memchr::memchr2(b'\\', b'"', raw.as_bytes());
    if let Some((plain, rest)) = special.and_then(|at| raw.split_at_checked(at))
        && let Some(rest) = rest.strip_prefix('"')
    {
        return (plain, rest);
    }
    decoded.clear();
    let rest = unescape_json(raw, decoded);
    (decoded, rest)
}
