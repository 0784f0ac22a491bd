//! Scans JSON text that arrives in pieces, such as the arguments of a tool call.
//!
//! Each string, whether a key or a value, is decoded and scanned as a text of its own, and so is each number. A masked
//! number becomes a string. Everything that is not masked keeps its bytes, so valid JSON stays valid.
//!
//! The nesting is not checked. From the first character outside a string that JSON does not allow there, the rest is
//! scanned as one text, in which escape sequences are still decoded.

mod escaped;
mod whole;

use std::borrow::Cow;
use std::collections::VecDeque;
use std::{fmt, mem};

use json::escape::UNIT_BYTES;

use crate::buffer::{Released, ScanBuffer, batches};
use crate::findings::Findings;
use crate::limits::MAX_JSON_NUMBER_BYTES;
use crate::set::{RuleSet, ScannedText};
use crate::stream::StreamStatus;

pub(crate) use escaped::masked::MaskedText;

const LITERALS: [&str; 3] = ["true", "false", "null"];

/// Scans one JSON text piece by piece, with the result of [`RuleSet::scan_json`].
///
/// It holds back what a [`TextStream`](crate::TextStream) would of the current string, an incomplete escape sequence,
/// and a number or literal until it ends.
pub struct JsonStream {
    buffer: ScanBuffer,
    mode: Mode,
    escapes: EscapeLog,
    /// The start of an escape sequence that the last piece ended in.
    partial_escape: String,
    /// The current number or literal, and the whitespace after it.
    scalar: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Outside strings.
    Structure,
    String,
    LongNumber(LongNumber),
    /// The text is not JSON.
    Invalid,
}

impl RuleSet {
    /// Scans a whole JSON text, as a [`JsonStream`] does. The text need not be valid. Valid JSON is read in
    /// place unless it is blocked or a number matches, and only strings with escape sequences are decoded into a buffer.
    pub fn scan_json<'a>(&self, json: &'a str) -> ScannedText<'a> {
        if let Some(scanned) = whole::scan(self, json) {
            return scanned;
        }
        let mut stream = JsonStream::new(self);
        let mut out = String::with_capacity(json.len());
        let _status = stream.push(json, &mut out);
        let findings = stream.finish(&mut out);
        let unchanged = json.get(..out.len()).filter(|_| !findings.has_masked());
        ScannedText { text: unchanged.map_or(Cow::Owned(out), Cow::Borrowed), findings }
    }
}

impl JsonStream {
    /// Begins a text.
    pub fn new(set: &RuleSet) -> Self {
        Self {
            buffer: ScanBuffer::new(set),
            mode: Mode::Structure,
            escapes: EscapeLog::default(),
            partial_escape: String::new(),
            scalar: String::new(),
        }
    }

    /// Takes the next piece, and appends to `out` what can be released.
    pub fn push(&mut self, piece: &str, out: &mut String) -> StreamStatus {
        for batch in batches(piece) {
            let mut chars = batch.chars();
            while !self.partial_escape.is_empty()
                && let Some(next) = chars.next()
            {
                let mut escape = mem::take(&mut self.partial_escape);
                escape.push(next);
                self.read(&escape, false, out);
            }
            self.read(chars.as_str(), false, out);
            self.release(false, out);
        }
        StreamStatus::of(&self.buffer)
    }

    /// Ends the text, and appends the rest to `out`. The tail that was held back may still block the text.
    pub fn finish(mut self, out: &mut String) -> Findings {
        let escape = mem::take(&mut self.partial_escape);
        self.read(&escape, true, out);
        self.end_scalar(out);
        self.release(true, out);
        self.buffer.into_findings()
    }

    /// Removes and returns the findings so far. A blocked stream stays blocked.
    pub fn take_findings(&mut self) -> Findings {
        self.buffer.take_findings()
    }

    /// The findings so far.
    pub const fn findings(&self) -> &Findings {
        self.buffer.findings()
    }

    fn read(&mut self, mut raw: &str, is_last: bool, out: &mut String) {
        while !raw.is_empty() && !self.buffer.is_blocked() {
            raw = match self.mode {
                Mode::Structure => self.read_structure(raw, out),
                Mode::String | Mode::Invalid => self.read_text(raw, is_last, out),
                Mode::LongNumber(_) => self.read_long_number(raw, out),
            };
        }
    }

    /// Reads one character outside strings, and returns the rest.
    fn read_structure<'a>(&mut self, raw: &'a str, out: &mut String) -> &'a str {
        let mut chars = raw.chars();
        let Some(next) = chars.next() else { return raw };
        match next {
            '{' | '}' | '[' | ']' | ',' | ':' => {
                self.end_scalar(out);
                self.copy(next, out);
            }
            '"' => {
                self.end_scalar(out);
                self.copy(next, out);
                self.mode = Mode::String;
            }
            ' ' | '\t' | '\n' | '\r' if self.scalar.is_empty() => self.copy(next, out),
            // Another number after the whitespace would show that the text is not JSON, as in a card number.
            ' ' | '\t' | '\n' | '\r' => {
                self.scalar.push(next);
                if self.scalar.len() > MAX_JSON_NUMBER_BYTES {
                    self.end_scalar(out);
                }
            }
            _ if !continues_scalar(&self.scalar, next) => {
                self.stream_scalar(Mode::Invalid);
                return raw;
            }
            _ => {
                self.scalar.push(next);
                if self.scalar.len() > MAX_JSON_NUMBER_BYTES {
                    self.stream_scalar(Mode::LongNumber(LongNumber::NeedsDigit));
                }
            }
        }
        chars.as_str()
    }

    /// Reads up to and including the next escape sequence or closing quote, and returns the rest.
    fn read_text<'a>(&mut self, raw: &'a str, is_last: bool, out: &mut String) -> &'a str {
        let closing = if self.mode == Mode::String { b'"' } else { b'\\' };
        let special = memchr::memchr2(b'\\', closing, raw.as_bytes());
        let (plain, rest) = special.and_then(|at| raw.split_at_checked(at)).unwrap_or((raw, ""));
        self.buffer.append(plain);
        if let Some(rest) = rest.strip_prefix('"') {
            self.release(true, out);
            self.copy('"', out);
            self.mode = Mode::Structure;
            return rest;
        }
        let Some((decoded, source, rest)) = json::escape::decode(rest, is_last) else {
            self.partial_escape.push_str(rest);
            return "";
        };
        self.escapes.record(self.buffer.appended(), decoded, source);
        self.buffer.append(decoded.encode_utf8(&mut [0; 4]));
        rest
    }

    fn read_long_number<'a>(&mut self, raw: &'a str, out: &mut String) -> &'a str {
        let rest = raw.trim_start_matches(is_number_char);
        self.buffer.append(raw.strip_suffix(rest).unwrap_or_default());
        if !rest.is_empty() {
            self.release(true, out);
            self.mode = Mode::Structure;
        }
        rest
    }

    /// Stops holding the current scalar, which begins a text in `mode`.
    fn stream_scalar(&mut self, mode: Mode) {
        self.buffer.append(&self.scalar);
        self.scalar.clear();
        self.mode = mode;
    }

    fn end_scalar(&mut self, out: &mut String) {
        if !self.scalar.is_empty() {
            scan_scalar(&self.scalar, &mut self.buffer, out);
            self.scalar.clear();
        }
    }

    fn copy(&self, structural: char, out: &mut String) {
        if !self.buffer.is_blocked() {
            out.push(structural);
        }
    }

    /// Scans the current text, and writes what it releases in its original form.
    fn release(&mut self, is_complete: bool, out: &mut String) {
        let write = |released: Released<'_>| match (&mut self.mode, released) {
            (Mode::LongNumber(number), released) => number.write(&released, out),
            (_, Released::Text(offset, text)) => self.escapes.restore(offset, text, out),
            (_, Released::Replacement(replacement)) => out.push_str(replacement),
        };
        if is_complete {
            self.buffer.end_text(write);
            self.escapes.forget_before(usize::MAX);
        } else {
            self.buffer.release(write);
            self.escapes.forget_before(self.buffer.settled());
        }
    }
}

impl fmt::Debug for JsonStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JsonStream").field("findings", self.findings()).finish_non_exhaustive()
    }
}

/// The escape sequences in the text that has not been released, in order.
#[derive(Default)]
struct EscapeLog(VecDeque<Escape>);

struct Escape {
    /// The offset of the character in the decoded text.
    offset: usize,
    decoded: char,
    /// The sequence, padded with zeros.
    source: [u8; 2 * UNIT_BYTES],
}

impl EscapeLog {
    fn record(&mut self, offset: usize, decoded: char, sequence: &str) {
        let mut source = [0; 2 * UNIT_BYTES];
        source.iter_mut().zip(sequence.bytes()).for_each(|(slot, byte)| *slot = byte);
        self.0.push_back(Escape { offset, decoded, source });
    }

    /// Appends `text`, which is at `offset` in the decoded text, to `out` as it was written.
    fn restore(&mut self, offset: usize, text: &str, out: &mut String) {
        self.forget_before(offset);
        let mut copied = 0;
        for escape in self.0.iter().take_while(|escape| escape.offset < offset + text.len()) {
            let start = escape.offset - offset;
            out.push_str(text.get(copied..start).unwrap_or_default());
            out.extend(escape.source.into_iter().take_while(|byte| *byte != 0).map(char::from));
            copied = start + escape.decoded.len_utf8();
        }
        out.push_str(text.get(copied..).unwrap_or_default());
    }

    fn forget_before(&mut self, offset: usize) {
        while self.0.front().is_some_and(|escape| escape.offset < offset) {
            self.0.pop_front();
        }
    }
}

/// The output so far of a number that is too long to hold back. Its start may have been released, so it cannot become a
/// string, and is cut off at its first masked value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LongNumber {
    NeedsDigit,
    EndsWithDigit,
    CutOff,
}

impl LongNumber {
    fn write(&mut self, released: &Released<'_>, out: &mut String) {
        *self = match (*self, released) {
            (Self::CutOff, _) | (Self::EndsWithDigit, Released::Replacement(_)) => Self::CutOff,
            (Self::NeedsDigit, Released::Replacement(_)) => {
                out.push('0');
                Self::CutOff
            }
            (Self::NeedsDigit | Self::EndsWithDigit, Released::Text(_, text)) => {
                out.push_str(text);
                if text.ends_with(|c: char| c.is_ascii_digit()) {
                    Self::EndsWithDigit
                } else {
                    Self::NeedsDigit
                }
            }
        };
    }
}

const fn is_number_char(c: char) -> bool {
    matches!(c, '0'..='9' | '-' | '+' | '.' | 'e' | 'E')
}

/// Whether `scalar` and `next` together can begin a number or a literal.
fn continues_scalar(scalar: &str, next: char) -> bool {
    if matches!(scalar.chars().next().unwrap_or(next), '0'..='9' | '-') {
        return is_number_char(next) && !scalar.ends_with(char::is_whitespace);
    }
    LITERALS.iter().any(|literal| literal.strip_prefix(scalar).is_some_and(|rest| rest.starts_with(next)))
}

/// Scans a complete scalar with the whitespace after it, and appends the result to `out`.
fn scan_scalar(scalar: &str, buffer: &mut ScanBuffer, out: &mut String) {
    let token = scalar.trim_end();
    if LITERALS.contains(&token) {
        return out.push_str(scalar);
    }
    let start = out.len();
    let mut is_masked = false;
    buffer.append(token);
    buffer.end_text(|released| {
        is_masked |= matches!(released, Released::Replacement(_));
        out.push_str(released.as_str());
    });
    if is_masked && let Some(number) = buffer.set().number_placeholder(token) {
        out.replace_range(start.., &number);
    } else if is_masked {
        out.insert(start, '"');
        out.push('"');
    }
    if !buffer.is_blocked() {
        out.push_str(scalar.strip_prefix(token).unwrap_or_default());
    }
}
