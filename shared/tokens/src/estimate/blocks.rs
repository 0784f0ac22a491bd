//! Estimates 64 characters at a time, with one bit per character for each class. The result is that of adding the same
//! characters one by one.
//!
//! The text is first narrowed to one byte per character: ASCII stays as it is, and any other character or JSON escape
//! becomes a byte of its class.

use fearless_simd::prelude::*;
use fearless_simd::{Level, dispatch, u8x64};

use super::CharClass;

const BLOCK_BYTES: usize = 64;

/// Characters that are narrowed before they are counted.
const BATCH_BYTES: usize = 16 * BLOCK_BYTES;

/// The bytes of the classes that have no ASCII character.
const HAN: u8 = 0x80;
const SYLLABLE: u8 = 0x81;
const WIDE_PUNCTUATION: u8 = 0x82;
const CYRILLIC: u8 = 0x83;
const LETTER: u8 = 0x84;
/// Like every control character.
const SYMBOL: u8 = 0;

const UNICODE_ESCAPE_BYTES: usize = r"\u0000".len();

/// The character for each letter after a backslash. An invalid escape counts as a symbol.
#[expect(clippy::indexing_slicing, reason = "evaluated at compile time")]
const UNESCAPED: [u8; 256] = {
    let mut table = [SYMBOL; 256];
    (table[b'n' as usize], table[b'r' as usize], table[b't' as usize]) = (b'\n', b'\r', b'\t');
    (table[b'"' as usize], table[b'\\' as usize], table[b'/' as usize]) = (b'"', b'\\', b'/');
    table
};

type Block = [u8; BLOCK_BYTES];

/// The cost of UTF-8 `text` in thousandths of a token. If it `has_escapes`, it is the contents of a JSON string. Parts of
/// a character at its ends are ignored or count as symbols.
pub(super) fn milli_tokens(text: &[u8], has_escapes: bool) -> u64 {
    dispatch!(Level::new(), simd => count(simd, text, has_escapes))
}

/// Every function that takes a vector must be inlined into this one, or it is compiled without the instructions of `simd`.
#[inline(always)]
pub(super) fn count<S: Simd>(simd: S, text: &[u8], has_escapes: bool) -> u64 {
    // No byte of UTF-8 has the second value.
    let escape = if has_escapes { b'\\' } else { u8::MAX };
    let mut counter = BlockCounter::default();
    let mut batch = [0; BATCH_BYTES + 3 * BLOCK_BYTES];
    let mut read = 0;
    let mut len = 0;
    for start in (0..text.len()).step_by(BLOCK_BYTES) {
        let rest = text.get(start..).unwrap_or_default();
        let bytes = load(simd, rest);
        let mut special = bytes.simd_gt(0x7f).to_bitmask() | equal(bytes, escape);
        special &= u64::MAX << (read - start);
        while special != 0 {
            let offset = special.trailing_zeros() as usize;
            len += copy_ascii(text, read..start + offset, batch.get_mut(len..).unwrap_or_default());
            let (byte, width) = narrow(rest.get(offset..).unwrap_or_default());
            if let Some(slot) = batch.get_mut(len) {
                *slot = byte;
            }
            (read, len) = (start + offset + width, len + 1);
            special &= (u64::MAX << offset) << width;
        }
        let end = text.len().min(start + BLOCK_BYTES).max(read);
        len += copy_ascii(text, read..end, batch.get_mut(len..).unwrap_or_default());
        read = end;
        if len >= BATCH_BYTES {
            counter.add(simd, batch.get(..BATCH_BYTES).unwrap_or_default());
            batch.copy_within(BATCH_BYTES..BATCH_BYTES + BLOCK_BYTES, 0);
            len -= BATCH_BYTES;
        }
    }
    counter.add(simd, batch.get(..len).unwrap_or_default());
    counter.milli_tokens
}

/// Copies a `span` of at most one block and returns its length. A whole block is faster to copy than a part of it.
#[inline(always)]
fn copy_ascii(text: &[u8], span: std::ops::Range<usize>, to: &mut [u8]) -> usize {
    let from = text.get(span.start..).unwrap_or_default();
    if let Some(to) = to.first_chunk_mut() {
        match from.first_chunk() {
            Some(block) => *to = *block,
            None => *to = padded(from),
        }
    }
    span.end - span.start
}

#[cold]
fn padded(bytes: &[u8]) -> Block {
    let mut block = [0; BLOCK_BYTES];
    if let Some(start) = block.get_mut(..bytes.len()) {
        start.copy_from_slice(bytes);
    }
    block
}

/// The byte for the escape or the non-ASCII character at the start of `text`, and its width in `text`.
#[inline(always)]
fn narrow(text: &[u8]) -> (u8, usize) {
    let join = |lead: u8, rest: &[u8]| {
        rest.iter().fold(u32::from(lead), |code, byte| code << 6 | u32::from(byte & 0x3f))
    };
    let (code, width) = match *text {
        [b'\\', b'u', ..] => unicode_escape(text),
        [b'\\', letter, ..] => return (UNESCAPED.get(usize::from(letter)).copied().unwrap_or(SYMBOL), 2),
        [lead @ 0xc0..=0xdf, second, ..] => (join(lead & 0x1f, &[second]), 2),
        [lead @ 0xe0..=0xef, second, third, ..] => (join(lead & 0xf, &[second, third]), 3),
        [lead @ 0xf0..=0xf7, second, third, fourth, ..] => (join(lead & 7, &[second, third, fourth]), 4),
        _ => return (SYMBOL, 1),
    };
    (char::from_u32(code).map_or(SYMBOL, |character| class_byte(CharClass::classify(character))), width)
}

/// The code point of the escape or the surrogate pair at the start of `text`, and its width.
fn unicode_escape(text: &[u8]) -> (u32, usize) {
    let unit = |at: usize| {
        let digits = text.get(at..at + UNICODE_ESCAPE_BYTES)?.strip_prefix(br"\u")?;
        digits.iter().try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)?))
    };
    match unit(0) {
        Some(high @ 0xd800..=0xdbff) => match unit(UNICODE_ESCAPE_BYTES) {
            Some(low @ 0xdc00..=0xdfff) => {
                (0x1_0000 + ((high - 0xd800) << 10) + (low - 0xdc00), 2 * UNICODE_ESCAPE_BYTES)
            }
            _unpaired => (high, UNICODE_ESCAPE_BYTES),
        },
        Some(code) => (code, UNICODE_ESCAPE_BYTES),
        None => (SYMBOL.into(), 2),
    }
}

const fn class_byte(class: CharClass) -> u8 {
    match class {
        CharClass::Lowercase => b'a',
        CharClass::Uppercase => b'A',
        CharClass::Digit => b'0',
        CharClass::Blank => b' ',
        CharClass::Newline => b'\n',
        CharClass::Punctuation => b'.',
        CharClass::Han => HAN,
        CharClass::Syllable => SYLLABLE,
        CharClass::WidePunctuation => WIDE_PUNCTUATION,
        CharClass::Cyrillic => CYRILLIC,
        CharClass::Letter => LETTER,
        CharClass::Symbol => SYMBOL,
    }
}

/// The first block of `bytes`, filled up with zeros.
#[inline(always)]
fn load<S: Simd>(simd: S, bytes: &[u8]) -> u8x64<S> {
    // The branches yield a reference: if each made its own vector, LLVM could handle the bytes one by one.
    let filled;
    let block = match bytes.first_chunk() {
        Some(block) => block,
        None => {
            filled = padded(bytes);
            &filled
        }
    };
    u8x64::simd_from(simd, *block)
}

/// Bit `i` is set if byte `i` is `byte`.
#[inline(always)]
fn equal<S: Simd>(bytes: u8x64<S>, byte: u8) -> u64 {
    bytes.simd_eq(byte).to_bitmask()
}

#[inline(always)]
fn either<S: Simd>(bytes: u8x64<S>, one: u8, other: u8) -> u64 {
    (bytes.simd_eq(one) | bytes.simd_eq(other)).to_bitmask()
}

#[inline(always)]
fn within<S: Simd>(bytes: u8x64<S>, first: u8, last: u8) -> u64 {
    (bytes - first).simd_le(last - first).to_bitmask()
}

/// Moves each bit of a block's mask to the character that comes `by` places later.
const fn shifted(mask: u64, previous: u64, by: u32) -> u64 {
    mask << by | previous >> (u64::BITS - by)
}

/// One bit per character of a block.
#[derive(Clone, Copy, Default)]
struct Masks {
    letter: u64,
    upper: u64,
    digit: u64,
    space: u64,
    newline: u64,
    punctuation: u64,
    cyrillic: u64,
    other_letter: u64,
    /// The characters from a position in their run on.
    from_second: u64,
    from_fourth: u64,
    from_sixth: u64,
    /// The first of every three digits.
    digit_groups: u64,
}

/// Sums the costs of narrowed characters.
#[derive(Default)]
struct BlockCounter {
    milli_tokens: u64,
    previous: Masks,
}

impl BlockCounter {
    /// Only the last call may have a part of a block.
    #[inline(always)]
    fn add<S: Simd>(&mut self, simd: S, characters: &[u8]) {
        for chunk in characters.chunks(BLOCK_BYTES) {
            self.add_block(load(simd, chunk), u64::MAX >> (BLOCK_BYTES - chunk.len()));
        }
    }

    /// The bytes that are not `present` are zero.
    #[inline(always)]
    fn add_block<S: Simd>(&mut self, block: u8x64<S>, present: u64) {
        let before = self.previous;
        let lower = within(block, b'a', b'z') | equal(block, b'\'');
        let upper = within(block, b'A', b'Z');
        let digit = within(block, b'0', b'9');
        let blank = either(block, b' ', b'\t');
        let newline = either(block, b'\n', b'\r');
        let visible = within(block, b'!', b'~');
        let letter = lower | upper;
        let space = blank | newline;
        let punctuation = visible & !(letter | digit);
        let (cyrillic, other_letter) = match present & !(visible | space) {
            0 => (0, 0),
            others => self.add_other_classes(block, others),
        };

        // As `CharClass::continues_run` defines it.
        let after_space = shifted(space, before.space, 1);
        let from_second = (lower & shifted(letter, before.letter, 1))
            | (upper & shifted(upper, before.upper, 1))
            | (digit & shifted(digit, before.digit, 1))
            | (blank & after_space)
            | (newline & shifted(newline, before.newline, 1))
            | (punctuation & shifted(punctuation, before.punctuation, 1));
        let earlier = |by| shifted(from_second, before.from_second, by);
        let first = !from_second;
        let from_fourth = from_second & earlier(1) & earlier(2);
        let from_sixth = from_fourth & shifted(from_fourth, before.from_fourth, 2);
        let from_twelfth = from_sixth & shifted(from_sixth, before.from_sixth, 5) & earlier(10);
        let mut digit_groups = digit & first;
        digit_groups |= shifted(digit_groups, before.digit_groups, 3) & from_fourth;
        let mut group = (digit_groups << 3) & from_fourth & !digit_groups;
        while group != 0 {
            digit_groups |= group;
            group = (group << 3) & from_fourth;
        }

        // Characters of the same cost are counted together.
        let whole_tokens = (letter & first) | digit_groups | (blank & from_second & !earlier(1));
        self.milli_tokens += cost(whole_tokens, CharClass::Lowercase, 1)
            + cost(letter & from_sixth & !from_twelfth, CharClass::Lowercase, 6)
            + cost(letter & from_twelfth, CharClass::Lowercase, 12)
            + cost((punctuation & first) | (digit & after_space), CharClass::Punctuation, 1)
            + cost(punctuation & from_second, CharClass::Punctuation, 2)
            + cost(newline & first, CharClass::Newline, 1);
        self.previous = Masks {
            letter,
            upper,
            digit,
            space,
            newline,
            punctuation,
            cyrillic,
            other_letter,
            from_second,
            from_fourth,
            from_sixth,
            digit_groups,
        };
    }

    /// Adds the `others` that are not visible ASCII or whitespace. Returns the Cyrillic and the other letters.
    #[inline(always)]
    fn add_other_classes<S: Simd>(&mut self, block: u8x64<S>, others: u64) -> (u64, u64) {
        let wide = equal(block, WIDE_PUNCTUATION);
        self.milli_tokens += cost(wide, CharClass::WidePunctuation, 1);
        if others == wide {
            return (0, 0);
        }
        let han = equal(block, HAN);
        let syllable = equal(block, SYLLABLE);
        let cyrillic = equal(block, CYRILLIC);
        let letter = equal(block, LETTER);
        let words = |letters: u64, previous: u64, class| {
            let continuing = letters & shifted(letters, previous, 1);
            cost(letters & !continuing, class, 1) + cost(continuing, class, 2)
        };
        self.milli_tokens += cost(han, CharClass::Han, 1)
            + cost(syllable, CharClass::Syllable, 1)
            + words(cyrillic, self.previous.cyrillic, CharClass::Cyrillic)
            + words(letter, self.previous.other_letter, CharClass::Letter)
            + cost(others & !(wide | han | syllable | cyrillic | letter), CharClass::Symbol, 1);
        (cyrillic, letter)
    }
}

#[inline(always)]
fn cost(characters: u64, class: CharClass, position: u32) -> u64 {
    u64::from(characters.count_ones()) * class.milli_token_cost(position, false)
}
