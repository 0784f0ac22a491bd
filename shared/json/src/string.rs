//! Scans, decodes and writes JSON strings, several bytes at a time.

mod validate;

use std::borrow::Cow;

use fearless_simd::prelude::*;
use fearless_simd::{Level, dispatch, u8x64};
use memchr::memchr;

pub use validate::validated_len;
pub(crate) use validate::{Contents, measure};

/// In a shorter text, such as a stream event, the end of a string is found by searching for quotes.
const MIN_VALIDATED_BYTES: usize = 4_096;

/// A word with the lowest bit of each byte set.
const ONES: u64 = u64::from_le_bytes([1; 8]);

/// The size of the vector registers that every supported processor has.
const BLOCK_BYTES: usize = 16;

/// The bytes of a long string that are searched at a time, with one bit for each.
const WIDE_BLOCK_BYTES: usize = 64;

/// Whether a byte cannot stand for itself in a string. Without branches, a loop over it compiles to vector instructions.
const fn is_special(byte: u8) -> bool {
    // Flipping one bit swaps the quote and the space, so that quotes and control characters are one range.
    (byte ^ 2 <= b' ') | (byte == b'\\')
}

/// Returns the position of the first special byte of a word.
#[inline]
fn find_special(bytes: [u8; 8]) -> Option<usize> {
    let word = u64::from_le_bytes(bytes);
    // A subtraction sets the high bit of the first byte that is too small. Later bits are not meaningful.
    let quote_or_control = (word ^ (ONES * 2)).wrapping_sub(ONES * 0x21);
    let backslash = (word ^ (ONES * 0x5c)).wrapping_sub(ONES);
    let found = (quote_or_control | backslash) & !word & (ONES << 7);
    (found != 0).then(|| found.trailing_zeros() as usize / 8)
}

/// Returns the position of the first special byte of a block.
#[inline(always)]
fn find_in_block(block: &[u8; BLOCK_BYTES]) -> Option<usize> {
    find_special(*block.first_chunk()?).or_else(|| Some(8 + find_special(*block.last_chunk()?)?))
}

/// Returns the number of bytes before the first quote, backslash or control character.
#[inline(always)]
pub fn plain_len(bytes: &[u8]) -> usize {
    // Most strings are short.
    if let Some(block) = bytes.first_chunk()
        && let Some(len) = find_in_block(block)
    {
        return len;
    }
    long_plain_len(bytes)
}

/// Like [`plain_len`], for text that is likely to be long.
#[inline(never)]
pub(crate) fn long_plain_len(bytes: &[u8]) -> usize {
    let (blocks, tail) = bytes.as_chunks::<BLOCK_BYTES>();
    for (index, block) in blocks.iter().enumerate() {
        if block.iter().fold(false, |found, byte| found | is_special(*byte)) {
            return index * BLOCK_BYTES + find_in_block(block).unwrap_or_default();
        }
    }
    // The last block overlaps bytes that are known to be plain.
    if let Some(last) = bytes.last_chunk() {
        return bytes.len() - BLOCK_BYTES + find_in_block(last).unwrap_or(BLOCK_BYTES);
    }
    tail.iter().take_while(|byte| !is_special(**byte)).count()
}

/// Returns the bytes after the string whose opening quote precedes `text`; empty if it does not end.
pub fn after_string(text: &[u8]) -> &[u8] {
    // The search below starts again at each escaped quote, of which a prompt with code has many.
    if text.len() >= MIN_VALIDATED_BYTES
        && let Some(len) = validated_len(text)
    {
        return text.get(len + 1..).unwrap_or_default();
    }
    skip_string(text).unwrap_or_default()
}

/// As [`after_string`] by a search for quotes; `None` if the string does not end.
#[inline]
pub(crate) fn skip_string(text: &[u8]) -> Option<&[u8]> {
    let mut rest = text;
    while let Some((before, [_quote, after @ ..])) = memchr(b'"', rest).map(|at| rest.split_at(at)) {
        if before.iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 0 {
            return Some(after);
        }
        rest = after;
    }
    None
}

/// Whether a string fits a block and needs no escape. Its start and its end are tested, and may overlap.
#[inline]
fn is_short_and_plain(bytes: &[u8]) -> bool {
    if let (Some(start), Some(end)) = (bytes.first_chunk(), bytes.last_chunk()) {
        bytes.len() <= BLOCK_BYTES && find_special(*start).is_none() && find_special(*end).is_none()
    } else if let (Some(start), Some(end)) = (bytes.first_chunk(), bytes.last_chunk()) {
        let word = u64::from(u32::from_le_bytes(*start)) << 32 | u64::from(u32::from_le_bytes(*end));
        find_special(word.to_le_bytes()).is_none()
    } else {
        !bytes.iter().copied().any(is_special)
    }
}

/// Appends a string in quotes, with the same escapes as `serde_json`.
#[inline(always)]
pub fn write_string(text: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    if is_short_and_plain(text.as_bytes()) {
        out.extend_from_slice(text.as_bytes());
    } else {
        write_escaped(text.as_bytes(), out);
    }
    out.push(b'"');
}

#[inline(never)]
fn write_escaped(text: &[u8], out: &mut Vec<u8>) {
    let mut rest = if text.len() < WIDE_BLOCK_BYTES {
        text
    } else {
        dispatch!(Level::new(), simd => write_blocks(simd, text, out))
    };
    loop {
        let (plain, tail) = rest.split_at(long_plain_len(rest));
        out.extend_from_slice(plain);
        let Some((byte, tail)) = tail.split_first() else { break };
        write_escape(*byte, out);
        rest = tail;
    }
}

/// Writes the whole blocks of `text`, and returns the rest. Every function that takes a vector must be inlined into this
/// one, or it is compiled without the instructions of `simd`.
#[inline(always)]
fn write_blocks<'a, S: Simd>(simd: S, text: &'a [u8], out: &mut Vec<u8>) -> &'a [u8] {
    let (blocks, tail) = text.as_chunks::<WIDE_BLOCK_BYTES>();
    let mut copied = 0;
    for (index, block) in blocks.iter().enumerate() {
        let bytes = u8x64::simd_from(simd, *block);
        let mut special = ((bytes ^ 2).simd_le(b' ') | bytes.simd_eq(b'\\')).to_bitmask();
        while special != 0 {
            let at = index * WIDE_BLOCK_BYTES + special.trailing_zeros() as usize;
            if let Some([plain @ .., byte]) = text.get(copied..=at) {
                out.extend_from_slice(plain);
                write_escape(*byte, out);
            }
            (copied, special) = (at + 1, special & (special - 1));
        }
    }
    out.extend_from_slice(text.get(copied..text.len() - tail.len()).unwrap_or_default());
    tail
}

#[inline(always)]
fn write_escape(byte: u8, out: &mut Vec<u8>) {
    let letter = match byte {
        b'"' | b'\\' => byte,
        b'\n' => b'n',
        b'\r' => b'r',
        b'\t' => b't',
        0x08 => b'b',
        0x0c => b'f',
        _control => {
            let hex = |digit: u8| if digit < 10 { b'0' + digit } else { b'a' + digit - 10 };
            return out.extend_from_slice(&[b'\\', b'u', b'0', b'0', hex(byte >> 4), hex(byte & 0xf)]);
        }
    };
    out.extend_from_slice(&[b'\\', letter]);
}

/// Validates UTF-8 with vector instructions, which the standard library does only for ASCII.
pub fn utf8(bytes: &[u8]) -> Option<&str> {
    simdutf8::basic::from_utf8(bytes).ok()
}

/// `text` as a JSON string.
pub fn quoted(text: &str) -> String {
    let mut out = Vec::with_capacity(text.len() + 2);
    write_string(text, &mut out);
    String::from_utf8(out).unwrap_or_default()
}

/// The text of a valid JSON value; `None` unless it is a string without unpaired surrogates.
#[inline]
pub fn decode(value: &str) -> Option<Cow<'_, str>> {
    let inner = value.strip_circumfix('"', '"')?;
    if inner.contains('\\') { serde_json::from_str(value).ok().map(Cow::Owned) } else { Some(inner.into()) }
}

/// The text of a quoted string. An invalid one is returned as it stands, without its quotes.
pub fn unquoted(string: &[u8]) -> Cow<'_, [u8]> {
    let inner = string.get(1..string.len().saturating_sub(1)).unwrap_or_default();
    let decoded = inner.contains(&b'\\').then(|| serde_json::from_slice::<String>(string).ok()).flatten();
    decoded.map_or(Cow::Borrowed(inner), |text| Cow::Owned(text.into_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_character_is_written_as_serde_json_does_at_every_offset() {
        for letter in ('\0'..='\u{ff}').chain(['\u{2028}', '😀']) {
            for (offset, filler) in (0..18).flat_map(|offset| [" ", "#", "]", "¢"].map(|one| (offset, one)))
            {
                let text = format!("{}{letter}{}{letter}", filler.repeat(offset), filler.repeat(9));
                assert_written_as_by_serde_json(&text);
            }
        }
    }

    #[test]
    fn escapes_are_found_at_every_offset_of_a_long_string() {
        for (offset, letters) in
            (0..=3 * WIDE_BLOCK_BYTES).flat_map(|at| ["\"\\", "\n\0", "é"].map(|one| (at, one)))
        {
            let before = "#".repeat(offset);
            let after = " ".repeat(3 * WIDE_BLOCK_BYTES - offset);
            assert_written_as_by_serde_json(&format!("{before}{letters}{after}"));
            assert_written_as_by_serde_json(&letters.repeat(offset));
        }
    }

    #[test]
    fn an_escape_is_found_at_every_offset_of_a_short_string() {
        for (before, after) in (0..18).flat_map(|before| (0..18).map(move |after| (before, after))) {
            for letter in ['"', '\\', '\0', '\u{1f}', 'é'] {
                assert_written_as_by_serde_json(&format!(
                    "{}{letter}{}",
                    " ".repeat(before),
                    "!".repeat(after)
                ));
            }
        }
    }

    #[test]
    fn the_end_of_a_long_string_is_found_whether_or_not_it_is_valid() {
        for piece in [r#"a\"b\\"#, r#"\x\""#, "\n"] {
            let text = piece.repeat(MIN_VALIDATED_BYTES);
            assert_eq!(after_string(format!(r#"{text}",1"#).as_bytes()), b",1");
            assert_eq!(after_string(text.as_bytes()), b"");
        }
    }

    fn assert_written_as_by_serde_json(text: &str) {
        let mut written = Vec::new();
        write_string(text, &mut written);
        assert_eq!(written, serde_json::to_vec(text).unwrap(), "{text:?}");
        assert_eq!(after_string(&[&written[1..], b",\"\""].concat()), b",\"\"");
    }
}
