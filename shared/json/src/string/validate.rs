//! Validates JSON strings 64 bytes at a time, with one bit per byte.
//!
//! It accepts what `serde_json` accepts in a value that it skips: surrogates need not be paired.

use fearless_simd::prelude::*;
use fearless_simd::{Level, dispatch, mask8x64, u8x64};

const BLOCK_BYTES: usize = 64;

/// The bytes of a string between its quotes.
#[derive(Clone, Copy)]
pub(crate) struct Contents {
    pub(crate) len: usize,
    pub(crate) has_escape: bool,
}

#[inline(always)]
fn is_stop<S: Simd>(bytes: u8x64<S>) -> mask8x64<S> {
    // Flipping one bit swaps the quote and the space, so that quotes and control characters are one range.
    (bytes ^ 2).simd_le(b' ')
}

/// The length of the blocks at the start of `text` that have no quote, control character or backslash.
#[inline(always)]
fn plain_len<S: Simd>(simd: S, text: &[u8]) -> usize {
    let mut len = 0;
    for block in text.as_chunks::<BLOCK_BYTES>().0 {
        let bytes = u8x64::simd_from(simd, *block);
        if (is_stop(bytes) | bytes.simd_eq(b'\\')).any_true() {
            break;
        }
        len += BLOCK_BYTES;
    }
    len
}

/// Returns the bytes that follow an unescaped backslash, and 1 if the next block starts with such a byte. `first` is that
/// result of the previous block. The subtraction carries through each run of backslashes, as in simdjson.
const fn escaped_bytes(backslash: u64, first: u64) -> (u64, u64) {
    const ODD_BITS: u64 = 0xaaaa_aaaa_aaaa_aaaa;
    let candidates = backslash & !first;
    let codes = ((candidates << 1) | ODD_BITS).wrapping_sub(candidates) ^ ODD_BITS;
    (codes ^ (backslash | first), (codes & backslash) >> 63)
}

/// The number of bytes before the closing quote of the string whose opening quote precedes `text`. `None` if the string
/// has a control character or an invalid escape, or does not end. UTF-8 is not checked.
pub fn validated_len(text: &[u8]) -> Option<usize> {
    measure_long(text).map(|contents| contents.len)
}

/// As [`validated_len`], for a string that is likely to be short.
#[inline(always)]
pub(crate) fn measure(text: &[u8]) -> Option<Contents> {
    match text.first_chunk().and_then(super::find_in_block) {
        Some(len) if text.get(len) == Some(&b'"') => Some(Contents { len, has_escape: false }),
        Some(_) | None => measure_long(text),
    }
}

fn measure_long(text: &[u8]) -> Option<Contents> {
    dispatch!(Level::new(), simd => validate(simd, text))
}

/// Every function that takes a vector must be inlined into this one, or it is compiled without the instructions of `simd`.
#[inline(always)]
fn validate<S: Simd>(simd: S, text: &[u8]) -> Option<Contents> {
    let mut scan = StringScan::default();
    let mut rest = text;
    let stops = loop {
        let Some((block, after)) = rest.split_first_chunk() else {
            // The padding consists of control characters, which end the string.
            let mut padded = [0; BLOCK_BYTES];
            padded.get_mut(..rest.len())?.copy_from_slice(rest);
            break scan.read(u8x64::simd_from(simd, padded))?;
        };
        let stops = scan.read(u8x64::simd_from(simd, *block))?;
        if stops != 0 {
            break stops;
        }
        rest = after;
        if scan.escapes == 0 {
            rest = rest.get(plain_len(simd, rest)..)?;
        }
    };
    let len = text.len() - rest.len() + stops.trailing_zeros() as usize;
    (text.get(len) == Some(&b'"')).then_some(Contents { len, has_escape: scan.escapes != 0 })
}

/// The state between the blocks of a string. Bit `i` of a mask stands for byte `i` of a block.
#[derive(Default)]
struct StringScan {
    /// 1 if the next block starts after an unescaped backslash.
    first_escaped: u64,
    /// The bytes of the next block that must be hexadecimal digits.
    digits: u64,
    /// The backslashes of all blocks so far.
    escapes: u64,
}

impl StringScan {
    /// Returns the unescaped quotes and control characters; `None` if an invalid escape precedes the first.
    #[inline(always)]
    fn read<S: Simd>(&mut self, bytes: u8x64<S>) -> Option<u64> {
        let is_backslash = bytes.simd_eq(b'\\');
        let common = is_backslash
            | bytes.simd_eq(b'n')
            | bytes.simd_eq(b't')
            | bytes.simd_eq(b'r')
            | bytes.simd_eq(b'"');
        let backslash = is_backslash.to_bitmask();
        let escaped;
        (escaped, self.first_escaped) = escaped_bytes(backslash, self.first_escaped);
        let stops = is_stop(bytes).to_bitmask() & !escaped;
        let rare = escaped & !common.to_bitmask();
        if stops | rare | self.digits == 0 {
            self.escapes |= backslash;
            return Some(0);
        }
        let through_stop = stops ^ stops.wrapping_sub(1);
        self.escapes |= backslash & through_stop;
        (rare | self.digits == 0 || self.invalid_bytes(bytes, rare) & through_stop == 0).then_some(stops)
    }

    /// Returns the `rare` bytes that begin no escape, and the bytes of `\u` escapes that are not hexadecimal digits.
    #[inline(always)]
    fn invalid_bytes<S: Simd>(&mut self, bytes: u8x64<S>, rare: u64) -> u64 {
        let short = bytes.simd_eq(b'/') | bytes.simd_eq(b'b') | bytes.simd_eq(b'f');
        let hex = (bytes - b'0').simd_le(9) | ((bytes | 0x20) - b'a').simd_le(5);
        let units = rare & bytes.simd_eq(b'u').to_bitmask();
        let digits = self.digits | units << 1 | units << 2 | units << 3 | units << 4;
        self.digits = units >> 63 | units >> 62 | units >> 61 | units >> 60;
        (rare & !units & !short.to_bitmask()) | (digits & !hex.to_bitmask())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn assert_validated_as_by_serde_json(contents: &[u8]) {
        let text = [b"\"", contents].concat();
        let mut values = serde_json::Deserializer::from_slice(&text).into_iter::<serde::de::IgnoredAny>();
        let expected = values.next().unwrap().ok().map(|_string| values.byte_offset() - 2);
        assert_eq!(validated_len(contents), expected, "{}", contents.escape_ascii());
        let on_oldest_cpus = dispatch!(Level::baseline(), simd => validate(simd, contents));
        let expected = expected.map(|len| (len, contents[..len].contains(&b'\\')));
        assert_eq!(
            on_oldest_cpus.map(|found| (found.len, found.has_escape)),
            expected,
            "{}",
            contents.escape_ascii()
        );
    }

    #[test]
    fn every_byte_is_validated_as_by_serde_json_at_the_ends_of_blocks() {
        for offset in (0..3).chain(58..67).chain(252..258).chain(380..386) {
            for byte in 0..=u8::MAX {
                for before in [&b""[..], b"\\", b"\\\\", b"\\\\\\", b"\\u", b"\\u0", b"\\u0F", b"\\u00a"] {
                    for after in [&b""[..], b"00e9\"\\x"] {
                        assert_validated_as_by_serde_json(
                            &[&vec![b'x'; offset], before, &[byte], after].concat(),
                        );
                    }
                }
            }
        }
    }

    proptest! {
        #[test]
        fn runs_of_escapes_are_validated_as_by_serde_json(
            contents in r#"((\\\\){1,70}|\\["/bfnrt]|\\u[0-9a-fA-F]{4}|[n-u ]{1,70}|x{330}|é){0,20}[\\\x00-\x1f]?[n-z]?"[\\"x]{0,70}"#,
        ) {
            assert_validated_as_by_serde_json(contents.as_bytes());
        }
    }
}
