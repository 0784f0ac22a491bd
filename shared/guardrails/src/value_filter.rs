//! Rules out that a text has any of many values, without decoding its JSON escapes or looking at every position.
//!
//! Each value is represented by its longest run of characters that JSON writers do not escape: its needle. If the
//! shortest needle has `stride` groups of four bytes, every occurrence of a needle has one of its first `stride` groups
//! at a multiple of `stride` in the text. Only those positions are looked up.

use std::fmt;

use memchr::memmem::Finder;

const GROUP_BYTES: usize = 4;
const MAX_STRIDE: usize = u16::BITS as usize;
const SLOT_BITS: u32 = 14;
/// The start of the escape of an ASCII character, after any number of backslashes.
const ASCII_ESCAPE: &str = "u00";

/// A filter without false negatives. `Debug` shows no value.
pub struct ValueFilter<'a> {
    /// Sorted, and none is a prefix of another.
    needles: Vec<&'a [u8]>,
    stride: usize,
    /// For each hash of a group, one bit for each offset at which a needle has such a group.
    offsets: Vec<u16>,
    escapes: Finder<'static>,
}

impl<'a> ValueFilter<'a> {
    /// `None` if a value's needle is shorter than a group.
    pub(crate) fn new(values: impl Iterator<Item = &'a str>) -> Option<Self> {
        let needle =
            |value: &'a str| value.as_bytes().split(|byte| !is_plain(*byte)).max_by_key(|run| run.len());
        let mut needles = values.map(needle).collect::<Option<Vec<_>>>()?;
        needles.sort_unstable();
        needles.dedup_by(|later, earlier| later.starts_with(earlier));
        let shortest = needles.iter().map(|needle| needle.len()).min().unwrap_or(usize::MAX);
        let stride = (shortest.checked_sub(GROUP_BYTES)? + 1).min(MAX_STRIDE);
        let mut offsets = vec![0_u16; 1 << SLOT_BITS];
        for (offset, group) in
            needles.iter().flat_map(|needle| needle.windows(GROUP_BYTES).take(stride).enumerate())
        {
            *offsets.get_mut(slot(*group.first_chunk()?))? |= 1 << offset;
        }
        Some(Self { needles, stride, offsets, escapes: Finder::new(ASCII_ESCAPE) })
    }

    /// False only if `written` has none of the values, however often its escapes are decoded.
    pub fn may_match(&self, written: &str) -> bool {
        let bytes = written.as_bytes();
        let mut at = 0;
        while let Some(group) = bytes.get(at..).and_then(<[u8]>::first_chunk) {
            let offsets = self.offsets.get(slot(*group)).copied().unwrap_or_default();
            if offsets != 0 && self.has_needle_before(bytes, at, offsets) {
                return true;
            }
            at += self.stride;
        }
        self.escapes.find_iter(bytes).any(|start| {
            let digits = written.get(start + ASCII_ESCAPE.len()..).and_then(|rest| rest.get(..2));
            digits.is_some_and(|digits| u8::from_str_radix(digits, 16).is_ok_and(is_plain))
        })
    }

    /// Whether a needle starts at one of `offsets` before `at`.
    #[cold]
    fn has_needle_before(&self, bytes: &[u8], at: usize, offsets: u16) -> bool {
        let offsets = (0..self.stride).filter(|offset| (offsets >> offset) & 1 == 1);
        offsets.filter_map(|offset| bytes.get(at.checked_sub(offset)?..)).any(|rest| {
            let nearest = self.needles.partition_point(|needle| *needle <= rest).checked_sub(1);
            nearest.and_then(|index| self.needles.get(index)).is_some_and(|needle| rest.starts_with(needle))
        })
    }
}

impl fmt::Debug for ValueFilter<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ValueFilter").field("stride", &self.stride).finish_non_exhaustive()
    }
}

/// Whether common JSON writers leave this byte as it is. Some escape the special characters of HTML.
fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"@._-:,() ".contains(&byte)
}

const fn slot(group: [u8; GROUP_BYTES]) -> usize {
    (u32::from_le_bytes(group).wrapping_mul(0x9e37_79b1) >> (u32::BITS - SLOT_BITS)) as usize
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn plain_values_match_exactly_if_the_text_has_one(
            values in prop::collection::vec("[ab]{4,9}", 1..6),
            text in "[ab ]{0,200}",
        ) {
            let filter = ValueFilter::new(values.iter().map(String::as_str)).unwrap();
            prop_assert_eq!(filter.may_match(&text), values.iter().any(|value| text.contains(value)));
        }

        #[test]
        fn no_escape_hides_a_value(
            value in "[é/\"]?[a-c@]{4,30}[\n<]?",
            before in "[x-z]{0,40}",
            levels in prop::collection::vec("[a@u0é/<]", 0..3),
        ) {
            let written = levels.iter().fold(before + &value, |text, one| {
                json::quoted(&text).replace(one, &format!("\\u{:04X}", one.encode_utf16().sum::<u16>()))
            });
            prop_assert!(ValueFilter::new([value.as_str()].into_iter()).unwrap().may_match(&written));
        }
    }
}
