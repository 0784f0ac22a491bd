//! Describes a masked text by its differences from the original, so that it can be rebuilt without being kept.

use std::iter;
use std::ops::Range;

use json::Edits;
use json::escape::encoded_len;

/// A difference ends where this many bytes are equal again.
const ANCHOR_BYTES: usize = 12;
/// The length of the original in which the first anchor is searched. It grows with the length of the difference.
const MIN_SEARCHED_BYTES: usize = 256;
const BLOCK_BYTES: usize = 64;

/// Ranges of a text, in order, with their replacements.
pub(super) struct Splices(Vec<(Range<usize>, Box<str>)>);

impl Splices {
    /// The splices that turn `old` into `new`. They are found in linear time, and need not be the shortest.
    pub(super) fn between(mut old: &str, mut new: &str) -> Self {
        let mut splices = Vec::new();
        let len = old.len();
        loop {
            let same = common_start(old, new);
            (old, new) = (old.split_at(same).1, new.split_at(same).1);
            if old.is_empty() && new.is_empty() {
                return Self(splices);
            }
            let (removed, added) = first_difference(old, new);
            let start = len - old.len();
            splices.push((start..start + removed.len(), added.into()));
            (old, new) = (old.split_at(removed.len()).1, new.split_at(added.len()).1);
        }
    }

    /// Converts the splices of a text to those of the JSON string in which it is `written`, without the quotes.
    pub(super) fn in_string(mut self, written: &str) -> Self {
        let mut decoded = 0;
        let mut encoded = 0;
        let mut convert = |offset: usize| {
            encoded += encoded_len(written.get(encoded..).unwrap_or_default(), offset - decoded);
            decoded = offset;
            encoded
        };
        for (range, added) in &mut self.0 {
            *range = convert(range.start)..convert(range.end);
            *added = escaped(added).into();
        }
        self
    }

    /// Adds the splices of a text that begins at `start`.
    pub(super) fn add_to(&self, edits: &mut Edits, start: usize) {
        for (range, added) in &self.0 {
            edits.replace(start + range.start..start + range.end, added);
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.0.iter().map(|splice| 2 * size_of_val(splice) + splice.1.len()).sum()
    }
}

/// A text as it is written between the quotes of a JSON string.
pub(super) fn escaped(text: &str) -> String {
    let quoted = json::quoted(text);
    quoted.get(1..quoted.len() - 1).unwrap_or_default().to_owned()
}

/// The bytes of the characters with which both texts begin.
fn common_start(old: &str, new: &str) -> usize {
    let [old_blocks, new_blocks] = [old, new].map(|text| text.as_bytes().as_chunks::<BLOCK_BYTES>().0);
    let blocks = iter::zip(old_blocks, new_blocks).take_while(|(old, new)| old == new).count();
    let start = old.floor_char_boundary(blocks * BLOCK_BYTES);
    start + crate::text::common_prefix_len(old.split_at(start).1, new.split_at(start).1)
}

/// The starts of two texts that differ in their first character, up to where they agree again.
fn first_difference<'a>(old: &'a str, new: &'a str) -> (&'a str, &'a str) {
    let offsets = iter::successors(Some(0_usize), |offset| Some(offset + (offset / 2).max(ANCHOR_BYTES / 2)));
    let starts = offsets.take_while(|offset| *offset < new.len()).find_map(|offset| {
        let start = (offset..new.len()).find(|at| new.is_char_boundary(*at))?;
        let searched = old.as_bytes().get(..old.len().min(MIN_SEARCHED_BYTES + 8 * start))?;
        let found = memchr::memmem::find(searched, new.as_bytes().get(start..start + ANCHOR_BYTES)?)?;
        old.get(..found).zip(new.get(..start))
    });
    let (old, new) = starts.unwrap_or((old, new));
    let ends = iter::zip(old.chars().rev(), new.chars().rev()).take_while(|(old, new)| old == new);
    let same: usize = ends.map(|(old, _new)| old.len_utf8()).sum();
    (old.split_at(old.len() - same).0, new.split_at(new.len() - same).0)
}

#[cfg(test)]
mod tests {
    use json::escape::unescape_all;
    use proptest::prelude::*;

    use super::*;

    const WRITTEN: &str = r"(a{1,70}|[a-z]{1,9}|é|è|©|界|\\n|\\/|\\\\|\\u00e9|\\ud83d\\ude00){0,8}";

    proptest! {
        #[test]
        fn splices_rebuild_any_edit(parts in prop::collection::vec((WRITTEN, WRITTEN, WRITTEN), 0..5)) {
            let written: String = parts.iter().flat_map(|(kept, old, _new)| [kept.as_str(), old]).collect();
            let new: String = parts.iter().flat_map(|(kept, _old, new)| [kept.as_str(), new]).collect();
            let new = unescape_all(&new);
            let mut edits = Edits::default();
            Splices::between(&unescape_all(&written), &new).in_string(&written).add_to(&mut edits, 0);
            prop_assert_eq!(unescape_all(&edits.apply_to_text(&written).unwrap_or(written)), new);
        }
    }

    #[test]
    fn splices_hold_the_masks_and_not_the_text_around_them() {
        let prose = (0..500).map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
        let text = |first: &str, second: &str| format!("{prose}{first}{prose}{second}{prose}");
        let splices = Splices::between(&text("ann@example.com", &"k".repeat(3_000)), &text("[A]", "[B]"));
        assert_eq!(splices.0.iter().map(|(_range, added)| &**added).collect::<Vec<_>>(), ["[A]", "[B]"]);
    }
}
