//! Estimates 64 bytes of ASCII at a time, with one bit per byte for each class. The result is that of adding the same
//! characters one by one.

use wide::u8x16;

use super::CharClass;

const BLOCK_BYTES: usize = 64;
const LANES: usize = 16;

/// The runs at the start of a text that certainly end within one block.
#[derive(Clone, Copy, Debug)]
pub(super) struct WholeRuns {
    pub(super) bytes: usize,
    pub(super) milli_tokens: u64,
}

/// Bit `i` stands for byte `i` of the block. Control characters are in no mask.
#[derive(Default)]
struct ClassMasks {
    lower: u64,
    upper: u64,
    digit: u64,
    blank: u64,
    newline: u64,
    punctuation: u64,
    non_ascii: u64,
}

impl ClassMasks {
    fn of(block: &[u8; BLOCK_BYTES]) -> Self {
        let mut masks = Self::default();
        for (index, lanes) in block.as_chunks::<LANES>().0.iter().enumerate() {
            let bytes = u8x16::from_array(*lanes);
            let bits = |matches: u8x16| u64::from(matches.to_bitmask()) << (index * LANES);
            let is = |byte: u8| bytes.simd_eq(u8x16::splat(byte));
            let within = |first: u8, last: u8| {
                let offset = bytes - u8x16::splat(first);
                offset.min(u8x16::splat(last - first)).simd_eq(offset)
            };
            masks.lower |= bits(within(b'a', b'z') | is(b'\''));
            masks.upper |= bits(within(b'A', b'Z'));
            masks.digit |= bits(within(b'0', b'9'));
            masks.blank |= bits(is(b' ') | is(b'\t'));
            masks.newline |= bits(is(b'\n') | is(b'\r'));
            masks.punctuation |= bits(within(b'!', b'~'));
            masks.non_ascii |= bits(within(0x80, 0xff));
        }
        masks.punctuation &= !(masks.lower | masks.upper | masks.digit);
        masks
    }

    /// The bytes that continue a run, as [`CharClass::continues_run`] defines it.
    const fn continuing(&self) -> u64 {
        (self.lower & ((self.lower | self.upper) << 1))
            | (self.upper & (self.upper << 1))
            | (self.digit & (self.digit << 1))
            | (self.blank & ((self.blank | self.newline) << 1))
            | (self.newline & (self.newline << 1))
            | (self.punctuation & (self.punctuation << 1))
    }
}

/// `text` must begin with a new run, which follows whitespace if `after_space`. `None` if the text is shorter than a
/// block, has little ASCII at its start, or begins with a run that may go on.
pub(super) fn whole_runs(text: &[u8], after_space: bool) -> Option<WholeRuns> {
    let block = text.first_chunk::<BLOCK_BYTES>().filter(|block| block.split_at(LANES).0.is_ascii())?;
    let masks = ClassMasks::of(block);
    let from_second = masks.continuing();
    let ascii = masks.non_ascii.wrapping_sub(1) & !masks.non_ascii;
    let last_start = (!from_second & ascii).checked_ilog2().filter(|at| *at > 0)?;
    let (first, counted) = (!from_second, (1_u64 << last_start) - 1);

    // The bytes from a position in their run on.
    let from_fourth = from_second & (from_second << 1) & (from_second << 2);
    let from_sixth = from_fourth & (from_fourth << 2);
    let from_twelfth = from_sixth & (from_sixth << 5) & (from_second << 10);
    let (mut digit_groups, mut group) = (0, masks.digit & first);
    while group != 0 {
        digit_groups |= group;
        group = (group << 3) & from_fourth;
    }
    let (letter, space) = (masks.lower | masks.upper, masks.blank | masks.newline);
    let spaced_number = masks.digit & ((space << 1) | u64::from(after_space));
    let cost = |bytes: u64, class: CharClass, position: u32, after_space: bool| {
        u64::from((bytes & counted).count_ones()) * class.milli_token_cost(position, after_space)
    };
    let milli_tokens = cost(letter & first, CharClass::Lowercase, 1, false)
        + cost(letter & from_sixth & !from_twelfth, CharClass::Lowercase, 6, false)
        + cost(letter & from_twelfth, CharClass::Lowercase, 12, false)
        + cost(digit_groups & !spaced_number, CharClass::Digit, 1, false)
        + cost(spaced_number, CharClass::Digit, 1, true)
        + cost(masks.blank & from_second & (first << 1), CharClass::Blank, 2, false)
        + cost(masks.newline & first, CharClass::Newline, 1, false)
        + cost(masks.punctuation & first, CharClass::Punctuation, 1, false)
        + cost(masks.punctuation & from_second, CharClass::Punctuation, 2, false)
        + cost(!(letter | space | masks.digit | masks.punctuation), CharClass::Symbol, 1, false);
    Some(WholeRuns { bytes: last_start as usize, milli_tokens })
}
