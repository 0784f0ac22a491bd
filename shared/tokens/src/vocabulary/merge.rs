//! Byte-pair encoding of one piece. It starts from single bytes, and joins the two neighbours that form the token of the
//! lowest rank, the leftmost of equals, until no neighbours form a token.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::{NO_TOKEN, Ranks};

/// Bytes that [`scan`] takes: its boundaries, with the one at the end, are the bits of a word.
const WINDOW: usize = 63;
/// Bytes at a window's end whose tokens are dropped, because the text beyond it may change them.
const MARGIN: usize = 12;

/// Counts the tokens of a piece.
pub(super) fn count(ranks: &Ranks, piece: &[u8]) -> usize {
    windows(ranks, piece).unwrap_or_else(|| queue(ranks, piece))
}

/// Counts a piece in overlapping windows, in linear time. A sequence of tokens is the encoding of its bytes exactly if
/// each two neighbours are the encoding of theirs. That holds inside a window, and across windows if each one starts
/// with the last token kept from the one before. Returns `None` if one does not.
fn windows(ranks: &Ranks, mut rest: &[u8]) -> Option<usize> {
    let mut count = 0;
    let mut shared = None;
    loop {
        let bounds = scan(ranks, rest.get(..WINDOW).unwrap_or(rest));
        if shared.is_some_and(|length| length != (bounds ^ 1).trailing_zeros()) {
            return None;
        }
        if rest.len() <= WINDOW {
            return Some(count + bounds.count_ones() as usize - 1);
        }
        let kept = bounds & u64::MAX >> MARGIN;
        let end = kept.checked_ilog2()?;
        let start = (kept ^ 1 << end).checked_ilog2().filter(|&start| start > 0)?;
        count += kept.count_ones() as usize - 2;
        shared = Some(end - start);
        rest = rest.get(start as usize..)?;
    }
}

/// Encodes up to [`WINDOW`] bytes without allocating. Bit `n` of the result is set if a token starts or ends at `n`.
#[expect(
    clippy::indexing_slicing,
    reason = "positions are bits of `bounds`, none of which is beyond the piece's end"
)]
fn scan(ranks: &Ranks, piece: &[u8]) -> u64 {
    let mut bounds = u64::MAX >> (WINDOW - piece.len());
    let after = |bounds: u64, at: usize| at + 1 + (bounds >> at >> 1).trailing_zeros() as usize;
    // For each token: the rank of its merge with the next one, then its position, so that the least is the next merge.
    let key = |rank: u32, at: usize| (rank << 6 | u32::try_from(at).unwrap_or(0)).cast_signed();
    let none = key(NO_TOKEN, 0);
    let mut merges = [none; WINDOW + 1];
    for (at, pair) in piece.windows(2).enumerate() {
        merges[at] = key(ranks.of(pair), at);
    }
    let used = piece.len().next_multiple_of(8);
    let least = |merges: &[i32]| merges.iter().fold(none, |least, &merge| least.min(merge));
    let mut next = least(&merges[..used]);
    while next < none {
        let start = (next.cast_unsigned() & 63) as usize;
        let middle = after(bounds, start);
        bounds ^= 1 << middle;
        let end = after(bounds, start);
        let before = (bounds & ((1 << start) - 1)).checked_ilog2().map_or(start, |at| at as usize);
        (merges[before], merges[start], merges[middle]) = (none, none, none);
        // The search leaves out the two new merges, so the processor runs it while it waits for their look-ups.
        let left = if before < start { key(ranks.of(&piece[before..end]), before) } else { none };
        let right = piece.get(start..after(bounds, end)).map_or(none, |both| key(ranks.of(both), start));
        next = least(&merges[..used]).min(left).min(right);
        merges[before] = left;
        merges[start] = right;
    }
    bounds
}

/// The token that starts at a byte.
#[derive(Clone, Copy)]
struct Part {
    /// Of the merge with the next token.
    rank: u32,
    length: u8,
    length_before: u8,
}

/// Counts the tokens of a piece of any length, in time n log n.
#[expect(clippy::indexing_slicing, reason = "the parts cover the piece, and one with a rank has a successor")]
fn queue(ranks: &Ranks, piece: &[u8]) -> usize {
    let rank = |start: usize, end: usize| piece.get(start..end).map_or(NO_TOKEN, |both| ranks.of(both));
    let part = |at: usize| Part { rank: rank(at, at + 2), length: 1, length_before: 1 };
    // One more than there are bytes, so that the last token has a successor, which merges with nothing.
    let mut parts: Vec<Part> = (0..=piece.len()).map(part).collect();
    let entry = |rank: u32, at: usize| (rank != NO_TOKEN).then(|| Reverse(u64::from(rank) << 40 | at as u64));
    let mut merges: BinaryHeap<_> =
        parts.iter().enumerate().filter_map(|(at, part)| entry(part.rank, at)).collect();
    let mut count = piece.len();
    while let Some(Reverse(merge)) = merges.pop() {
        let start = (merge & ((1 << 40) - 1)) as usize;
        if u64::from(parts[start].rank) != merge >> 40 {
            continue;
        }
        count -= 1;
        let middle = start + usize::from(parts[start].length);
        let length = parts[start].length + parts[middle].length;
        let end = start + usize::from(length);
        parts[middle].rank = NO_TOKEN;
        parts[end].length_before = length;
        parts[start].length = length;
        parts[start].rank = rank(start, end + usize::from(parts[end].length));
        merges.extend(entry(parts[start].rank, start));
        if let Some(before) = start.checked_sub(usize::from(parts[start].length_before)) {
            parts[before].rank = rank(before, end);
            merges.extend(entry(parts[before].rank, before));
        }
    }
    count
}
