//! OpenAI's vocabularies: stored compressed, and indexed on first use.
//!
//! A text is split into pieces by the vocabulary's pattern, and each piece is encoded alone. Most pieces are one token
//! and cost one look-up; the others go to [`merge`].

mod merge;
#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use foldhash::fast::FixedState;
use regex_automata::meta::Regex;
use regex_automata::{Anchored, Input};

/// The patterns are tiktoken's, without the last two alternatives, which [`Vocabulary::first_piece`] applies.
const CL100K_PATTERN: &str = concat!(
    r"(?i:'s|'t|'re|'ve|'m|'ll|'d)|[^\r\n\p{L}\p{N}]?\p{L}+",
    r"|\p{N}{1,3}| ?[^\s\p{L}\p{N}]+[\r\n]*|\s*[\r\n]+",
);
const O200K_PATTERN: &str = concat!(
    r"[^\r\n\p{L}\p{N}]?[\p{Lu}\p{Lt}\p{Lm}\p{Lo}\p{M}]*[\p{Ll}\p{Lm}\p{Lo}\p{M}]+(?i:'s|'t|'re|'ve|'m|'ll|'d)?",
    r"|[^\r\n\p{L}\p{N}]?[\p{Lu}\p{Lt}\p{Lm}\p{Lo}\p{M}]+[\p{Ll}\p{Lm}\p{Lo}\p{M}]*(?i:'s|'t|'re|'ve|'m|'ll|'d)?",
    r"|\p{N}{1,3}| ?[^\s\p{L}\p{N}]+[\r\n/]*|\s*[\r\n]+",
);

/// `None` only if the embedded file is damaged, which the tests exclude.
pub(crate) static CL100K_BASE: LazyLock<Option<Vocabulary>> =
    LazyLock::new(|| Vocabulary::unpack(include_bytes!("../vocabularies/cl100k_base.zst"), CL100K_PATTERN));
/// See [`CL100K_BASE`].
pub(crate) static O200K_BASE: LazyLock<Option<Vocabulary>> =
    LazyLock::new(|| Vocabulary::unpack(include_bytes!("../vocabularies/o200k_base.zst"), O200K_PATTERN));

/// The rank of bytes that are no token. Above every real rank.
const NO_TOKEN: u32 = (1 << 20) - 1;

/// A vocabulary with its pattern.
pub(crate) struct Vocabulary {
    ranks: Ranks,
    /// Pattern 0 is the vocabulary's; pattern 1 is a run of white space.
    pieces: Regex,
}

#[expect(clippy::disallowed_types, reason = "it is never iterated, and its seed is fixed")]
type RankTable<K> = std::collections::HashMap<K, u32, FixedState>;

/// Each token's rank: of two possible merges, that with the lower rank happens first. Callers' texts are looked up and
/// never inserted, so an unkeyed hash is safe.
struct Ranks {
    /// Tokens of two bytes, indexed by them.
    pairs: Vec<u32>,
    /// Tokens of 3 to 7 bytes, by [`short_key`].
    short: RankTable<u64>,
    long: RankTable<&'static [u8]>,
    /// Bytes in the longest token.
    longest: usize,
}

impl Vocabulary {
    /// Reads the layout that `vocabularies/README.md` describes.
    fn unpack(packed: &[u8], pattern: &str) -> Option<Self> {
        // Kept until the process ends, like the static that refers to it.
        let unpacked: &'static [u8] = zstd::decode_all(packed).ok()?.leak();
        let (lengths, rest) = unpacked.split_at(unpacked.iter().position(|&length| length == 0)?);
        let mut rest = rest.get(1..)?;
        let long = lengths.iter().filter(|&&length| length > 7).count();
        let mut ranks = Ranks {
            pairs: vec![NO_TOKEN; 1 << 16],
            short: RankTable::with_capacity_and_hasher(lengths.len() - long, FixedState::default()),
            long: RankTable::with_capacity_and_hasher(long, FixedState::default()),
            longest: usize::from(*lengths.iter().max()?),
        };
        for (rank, &length) in (0..).zip(lengths) {
            match rest.split_off(..usize::from(length))? {
                // Every byte is a token, and no merge produces it.
                [_] => {}
                &[first, second] => *ranks.pairs.get_mut(pair_index(first, second))? = rank,
                token if token.len() <= 7 => ranks.short.extend([(short_key(token), rank)]),
                token => ranks.long.extend([(token, rank)]),
            }
        }
        Some(Self { ranks, pieces: Regex::new_many(&[pattern, r"\s+"]).ok()? })
    }

    /// Counts the tokens of a text.
    pub(crate) fn count(&self, mut text: &str) -> Option<usize> {
        let mut count = 0;
        while !text.is_empty() {
            let (piece, rest) =
                text.split_at_checked(ascii_piece(text.as_bytes()).or_else(|| self.first_piece(text))?)?;
            let piece = piece.as_bytes();
            let is_token = piece.len() == 1 || self.ranks.of(piece) != NO_TOKEN;
            count += if is_token { 1 } else { merge::count(&self.ranks, piece) };
            text = rest;
        }
        Some(count)
    }

    /// Returns the length in bytes of the first piece. A run of white space leaves its last character to the word that
    /// follows; tiktoken says so with a look-ahead, which would need a backtracking matcher.
    fn first_piece(&self, text: &str) -> Option<usize> {
        let found = self.pieces.search_half(&Input::new(text).anchored(Anchored::Yes))?;
        let end = found.offset();
        if found.pattern().as_usize() == 0 || end == text.len() {
            return Some(end);
        }
        let (last, _character) = text.get(..end)?.char_indices().next_back()?;
        Some(if last == 0 { end } else { last })
    }
}

impl Ranks {
    /// Returns the rank of two or more bytes, or [`NO_TOKEN`].
    #[inline]
    fn of(&self, bytes: &[u8]) -> u32 {
        let found = match *bytes {
            [first, second] => self.pairs.get(pair_index(first, second)),
            _ if bytes.len() <= 7 => self.short.get(&short_key(bytes)),
            _ if bytes.len() <= self.longest => self.long.get(bytes),
            _ => None,
        };
        found.copied().unwrap_or(NO_TOKEN)
    }
}

/// The length of the first piece if it is an ASCII word, number or punctuation on which both patterns agree. Most pieces
/// are, and starting a search costs more than reading them.
#[inline]
fn ascii_piece(text: &[u8]) -> Option<usize> {
    let run = |start: usize, is_member: fn(&u8) -> bool| {
        start + text.iter().skip(start).take_while(|byte| is_member(byte)).count()
    };
    let ending =
        |end: usize, may_follow: fn(&u8) -> bool| text.get(end).is_none_or(may_follow).then_some(end);
    let word = |start: usize| {
        let end = run(run(start, u8::is_ascii_uppercase), u8::is_ascii_lowercase);
        ending(end, |next| next.is_ascii() && !next.is_ascii_uppercase() && *next != b'\'')
    };
    match text {
        [b'\'' | b'\r' | b'\n' | 0x80..=0xff, ..] => None,
        [b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', ..] => Some(3),
        [b'0'..=b'9', ..] => ending(run(0, u8::is_ascii_digit), u8::is_ascii),
        [first, ..] if first.is_ascii_alphabetic() => word(0),
        [_, second, ..] if second.is_ascii_alphabetic() => word(1),
        [b' ', mark, ..] | [mark, ..] if mark.is_ascii_punctuation() => {
            ending(run(1, u8::is_ascii_punctuation), |next| next.is_ascii_alphanumeric() || *next == b' ')
        }
        _other => None,
    }
}

fn pair_index(first: u8, second: u8) -> usize {
    usize::from(u16::from_le_bytes([first, second]))
}

/// Packs 3 to 7 bytes and their number into one word, with two loads that may overlap.
#[inline]
fn short_key(bytes: &[u8]) -> u64 {
    let packed = match (bytes.first_chunk(), bytes.last_chunk(), bytes) {
        (Some(&first), Some(&last), _) => {
            u64::from(u32::from_le_bytes(first))
                | u64::from(u32::from_le_bytes(last)) << (8 * (bytes.len() - 4))
        }
        (_, _, &[first, second, third]) => u64::from(u32::from_le_bytes([first, second, third, 0])),
        _ => 0,
    };
    packed | (bytes.len() as u64) << 56
}
