//! Decodes escape sequences (RFC 8259, section 7) in text that may be invalid or incomplete.

use std::ops::RangeInclusive;

use fearless_simd::prelude::*;
use fearless_simd::{Level, dispatch, u8x64};

/// The bytes that are searched for escape sequences at a time.
const BLOCK_BYTES: usize = 64;

/// The bytes of `\uXXXX`.
pub const UNIT_BYTES: usize = 6;
const HIGH_SURROGATES: RangeInclusive<u16> = 0xD800..=0xDBFF;

/// The result of parsing one `\uXXXX` escape.
enum CodeUnit {
    Value(u16),
    Incomplete,
    Invalid,
}

/// Decodes the JSON string whose opening quote precedes `raw`, and appends it to `out`. Returns the text after the
/// closing quote, which is empty if there is none. An unpaired surrogate becomes U+FFFD.
pub fn unescape_json<'a>(raw: &'a str, out: &mut String) -> &'a str {
    dispatch!(Level::new(), simd => unescape(simd, raw, b'"', out))
}

/// Decodes the escape sequences of `raw`, in which a quote ends nothing.
pub fn unescape_all(raw: &str) -> String {
    let mut out = String::with_capacity(raw.len());
    dispatch!(Level::new(), simd => unescape(simd, raw, b'\\', &mut out));
    out
}

/// `closing` is a quote, or a backslash if nothing ends the text.
///
/// Every function that takes a vector must be inlined into this one, or it is compiled without the instructions of `simd`.
#[inline(always)]
fn unescape<'a, S: Simd>(simd: S, raw: &'a str, closing: u8, out: &mut String) -> &'a str {
    let (blocks, tail) = raw.as_bytes().as_chunks::<BLOCK_BYTES>();
    let mut last = [0; BLOCK_BYTES];
    last.get_mut(..tail.len()).unwrap_or_default().copy_from_slice(tail);
    let mut copied = 0;
    for (index, block) in blocks.iter().chain([&last]).enumerate() {
        let bytes = u8x64::simd_from(simd, *block);
        let mut special = (bytes.simd_eq(b'\\') | bytes.simd_eq(closing)).to_bitmask();
        while special != 0 {
            let at = index * BLOCK_BYTES + special.trailing_zeros() as usize;
            special &= special - 1;
            // The second byte of an escape sequence lies before `copied`.
            let (Some(plain), Some(rest)) = (raw.get(copied..at), raw.get(at..)) else { continue };
            out.push_str(plain);
            if let Some(rest) = rest.strip_prefix('"') {
                return rest;
            }
            let Some((decoded, sequence, _rest)) = decode(rest, true) else { return "" };
            out.push(decoded);
            copied = at + sequence.len();
        }
    }
    out.push_str(raw.get(copied..).unwrap_or_default());
    ""
}

/// The bytes at the start of `raw` that decode to `decoded_len` bytes, which must end at a character.
pub fn encoded_len(raw: &str, decoded_len: usize) -> usize {
    // The length is final once no escape sequence starts before it.
    let mut len = decoded_len;
    let mut read = 0;
    while let Some(plain) = raw.as_bytes().get(read..len).and_then(|head| memchr::memchr(b'\\', head))
        && let Some((decoded, sequence, _rest)) = raw.get(read + plain..).and_then(|rest| decode(rest, true))
    {
        len += sequence.len() - decoded.len_utf8();
        read += plain + sequence.len();
    }
    len
}

/// Decodes the escape sequence that `raw` begins with, and returns the character, the sequence and the rest. Returns
/// `None` if `raw` is empty, or if more text follows and could change the result.
///
/// The backslash of an invalid sequence stands for itself, and an unpaired surrogate for U+FFFD.
#[inline(always)]
pub fn decode(raw: &str, is_last: bool) -> Option<(char, &str, &str)> {
    let (decoded, len) = match raw.as_bytes() {
        [] => return None,
        [_, byte @ (b'"' | b'\\' | b'/'), ..] => (char::from(*byte), 2),
        [_, b'b', ..] => ('\u{8}', 2),
        [_, b'f', ..] => ('\u{C}', 2),
        [_, b'n', ..] => ('\n', 2),
        [_, b'r', ..] => ('\r', 2),
        [_, b't', ..] => ('\t', 2),
        bytes => decode_unicode(bytes, is_last)?,
    };
    let (sequence, rest) = raw.split_at_checked(len)?;
    Some((decoded, sequence, rest))
}

fn decode_unicode(raw: &[u8], is_last: bool) -> Option<(char, usize)> {
    let first = match code_unit(raw) {
        CodeUnit::Value(unit) => unit,
        CodeUnit::Incomplete if !is_last => return None,
        CodeUnit::Incomplete | CodeUnit::Invalid => return Some(('\\', 1)),
    };
    let second = match code_unit(raw.get(UNIT_BYTES..)?) {
        CodeUnit::Value(unit) => Some(unit),
        CodeUnit::Incomplete if !is_last && HIGH_SURROGATES.contains(&first) => return None,
        CodeUnit::Incomplete | CodeUnit::Invalid => None,
    };
    let decoded = char::decode_utf16([first].into_iter().chain(second)).next()?;
    let decoded = decoded.unwrap_or(char::REPLACEMENT_CHARACTER);
    Some((decoded, decoded.len_utf16() * UNIT_BYTES))
}

fn code_unit(raw: &[u8]) -> CodeUnit {
    if !raw.iter().zip(b"\\u").all(|(byte, expected)| byte == expected) {
        return CodeUnit::Invalid;
    }
    let mut digits = raw.iter().take(UNIT_BYTES).skip(2).map(|digit| char::from(*digit).to_digit(16));
    let value = digits.try_fold(0, |value, digit| Some(value << 4 | u16::try_from(digit?).ok()?));
    match value {
        None => CodeUnit::Invalid,
        Some(_) if raw.len() < UNIT_BYTES => CodeUnit::Incomplete,
        Some(value) => CodeUnit::Value(value),
    }
}
