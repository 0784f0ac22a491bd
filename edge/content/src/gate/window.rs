//! Decides how much of a checked window of an unfinished text is released.

use crate::text::common_prefix_len;

/// The overlap grows by at most this many characters to begin at a word.
const MAX_WORD_CHARS: usize = 64;

/// Returns the start of `checked` that can be sent, and the bytes of `original` that it stands for.
///
/// A change within the overlap may be of an incomplete value. Since a guard does not say where its changes are, all of
/// them then wait for the next window, with an overlap before the first as context.
pub(super) fn releasable<'a>(original: &str, checked: &'a str, overlap_chars: usize) -> (&'a str, usize) {
    let (consumed, overlap) = split_overlap(original, overlap_chars);
    if let Some(released) = checked.strip_suffix(overlap) {
        return (released, consumed.len());
    }
    let unchanged = checked.get(..common_prefix_len(original, checked)).unwrap_or_default();
    let (released, _context) = split_overlap(unchanged, overlap_chars);
    (released, released.len())
}

fn split_overlap(text: &str, overlap_chars: usize) -> (&str, &str) {
    let Some(skipped) = overlap_chars.checked_sub(1) else { return (text, "") };
    let mut earlier = text.char_indices().rev().skip(skipped);
    let exact = earlier.next().map_or(0, |(offset, _char)| offset);
    let word = earlier.take(MAX_WORD_CHARS).find_map(|(offset, c)| {
        if c.is_whitespace() { Some(offset + c.len_utf8()) } else { (offset == 0).then_some(0) }
    });
    text.split_at_checked(word.unwrap_or(exact)).unwrap_or(("", text))
}
