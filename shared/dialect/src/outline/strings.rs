//! Validates JSON strings 64 bytes at a time, with one bit per byte.
//!
//! It accepts what `serde_json` accepts in a value that it skips: surrogates need not be paired.

use wide::u8x16;

const BLOCK_BYTES: usize = 64;
const LANES: usize = 16;

/// After this many blocks without an escape, a faster search looks for the next one. Searching at once would cost a
/// mispredicted branch on most lines of prose.
const PLAIN_BLOCKS_BEFORE_SEARCH: u32 = 4;

const UNICODE_ESCAPE_BYTES: usize = r"\u0000".len();
const MAX_CONTINUATION_BYTES: usize = 3;

type Block = [u8; BLOCK_BYTES];

/// Bit `i` stands for byte `i` of a block.
#[derive(Default)]
struct Masks {
    backslash: u64,
    /// Quotes and control characters.
    stop: u64,
    /// Bytes that complete one of the most frequent escapes.
    common_escape: u64,
}

impl Masks {
    #[inline]
    fn of(block: &Block) -> Self {
        let mut masks = Self::default();
        for (index, lanes) in block.as_chunks::<LANES>().0.iter().enumerate() {
            let bytes = u8x16::from_array(*lanes);
            let bits = |matches: u8x16| u64::from(matches.to_bitmask()) << (index * LANES);
            let is = |byte: u8| bytes.simd_eq(u8x16::splat(byte));
            masks.backslash |= bits(is(b'\\'));
            masks.stop |= bits(is_stop(bytes));
            masks.common_escape |= bits(is(b'n') | is(b't') | is(b'"') | is(b'\\'));
        }
        masks
    }
}

#[inline]
fn is_stop(bytes: u8x16) -> u8x16 {
    // Flipping one bit swaps the quote and the space, so that quotes and control characters are one range.
    let flipped = bytes ^ u8x16::splat(2);
    flipped.min(u8x16::splat(b' ')).simd_eq(flipped)
}

#[inline]
fn is_plain(block: &Block) -> bool {
    let special = block.as_chunks::<LANES>().0.iter().fold(u8x16::splat(0), |found, lanes| {
        let bytes = u8x16::from_array(*lanes);
        found | is_stop(bytes) | bytes.simd_eq(u8x16::splat(b'\\'))
    });
    special.to_bitmask() == 0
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
pub(super) fn validated_len(text: &[u8]) -> Option<usize> {
    let (mut at, mut first_escaped, mut plain_blocks) = (0, 0, 0);
    loop {
        let rest = text.get(at..)?;
        let masks = match rest.first_chunk() {
            Some(block) => Masks::of(block),
            None => {
                // The padding consists of control characters, so the loop ends here.
                let mut padded = [0; BLOCK_BYTES];
                padded.get_mut(..rest.len())?.copy_from_slice(rest);
                Masks::of(&padded)
            }
        };
        let escaped;
        (escaped, first_escaped) = escaped_bytes(masks.backslash, first_escaped);
        let stops = masks.stop & !escaped;
        let before_stop = stops.wrapping_sub(1) & !stops;
        let mut unchecked = escaped & !masks.common_escape & before_stop;
        while unchecked != 0 {
            is_escape(rest.get(unchecked.trailing_zeros() as usize..)?).then_some(())?;
            unchecked &= unchecked - 1;
        }
        if stops != 0 {
            let end = at + stops.trailing_zeros() as usize;
            return (text.get(end) == Some(&b'"')).then_some(end);
        }
        at += BLOCK_BYTES;
        plain_blocks = (plain_blocks + 1) * u32::from(masks.backslash == 0);
        if plain_blocks == PLAIN_BLOCKS_BEFORE_SEARCH {
            let blocks = text.get(at..)?.as_chunks().0;
            at += BLOCK_BYTES * blocks.iter().take_while(|block| is_plain(block)).count();
            plain_blocks = 0;
        }
    }
}

/// Whether `text`, which follows a backslash, starts with the rest of an escape.
fn is_escape(text: &[u8]) -> bool {
    match text {
        [b'u', digits @ ..] => {
            digits.first_chunk::<4>().is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
        }
        [letter, ..] => matches!(letter, b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't'),
        [] => false,
    }
}

/// The length of a start of about `min` bytes of a valid string's contents. It splits no escape, character or surrogate
/// pair.
pub(super) fn head_len(text: &[u8], min: usize) -> usize {
    let mut at = 0;
    while let Some(plain) = text.get(at..min).and_then(|head| memchr::memchr(b'\\', head)) {
        at += plain;
        at += if text.get(at + 1) == Some(&b'u') { UNICODE_ESCAPE_BYTES } else { 2 };
    }
    let at = at.max(min).min(text.len());
    match text.get(at..).unwrap_or_default() {
        [b'\\', b'u', b'd' | b'D', b'c'..=b'f' | b'C'..=b'F', ..] => at + UNICODE_ESCAPE_BYTES,
        rest => {
            at + rest.iter().take(MAX_CONTINUATION_BYTES).take_while(|byte| **byte & 0xc0 == 0x80).count()
        }
    }
}
