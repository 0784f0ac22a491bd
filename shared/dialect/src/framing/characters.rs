//! Joins characters that an upstream splits across the JSON strings of two events, as UTF-8 bytes or as the two escapes
//! of a surrogate pair. The first half is removed from its event and put before the next string of the same field.
//!
//! An event with whole characters costs one UTF-8 validation and one search for backslashes.

use std::ops::Range;

use memchr::{memchr, memchr2, memmem};

/// Maximum number of fields that wait for a second half: two for each of 128 choices.
const MAX_HALVES: usize = 256;

/// Maximum length in bytes of a field name or of an event's indexes, as remembered with a half.
const MAX_LABEL: usize = 64;

/// Length of `\uXXXX`.
const ESCAPE_LEN: usize = 6;

/// A stream holds bytes that are not part of any character.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stream holds an incomplete character")]
pub struct BrokenCharacterError;

/// Joins the split characters of one stream.
#[derive(Debug, Default)]
pub struct CharacterJoiner {
    halves: Vec<FirstHalf>,
}

/// The start of a character, and the place where it continues.
#[derive(Debug)]
struct FirstHalf {
    field: Vec<u8>,
    /// The choice, block and item indexes of its event.
    indexes: Vec<u8>,
    bytes: Vec<u8>,
}

impl CharacterJoiner {
    /// Returns `event` with whole characters only, or `None` if it needs no change.
    ///
    /// # Errors
    /// [`BrokenCharacterError`] if a half has no counterpart.
    pub fn join(&mut self, event: &[u8]) -> Result<Option<Vec<u8>>, BrokenCharacterError> {
        if self.halves.is_empty() && is_whole(event) {
            return Ok(None);
        }
        let indexes = indexes(event);
        let has_logprobs = memmem::find(event, b"\"logprobs").is_some();
        let mut out = Vec::with_capacity(event.len() + ESCAPE_LEN);
        let mut copied = 0;
        let mut field = &b""[..];
        for range in strings(event) {
            let text = event.get(range.clone()).unwrap_or_default();
            out.extend_from_slice(event.get(copied..range.start).unwrap_or_default());
            copied = range.end;
            let is_name = value_after(event, range.end).is_some();
            if is_name {
                field = text.get(..MAX_LABEL).unwrap_or(text);
            }
            if is_name || (has_logprobs && field.starts_with(b"token")) {
                // A token of log probabilities is not continued anywhere.
                out.extend_from_slice(if is_whole(text) { text } else { br"\ufffd" });
            } else {
                self.join_text(field, &indexes, text, &mut out)?;
            }
        }
        out.extend_from_slice(event.get(copied..).unwrap_or_default());
        if is_whole(&out) { Ok(Some(out)) } else { Err(BrokenCharacterError) }
    }

    /// Whether a half is left in what `event` ends: the choice with its index, or else the whole response.
    pub fn is_incomplete_at(&self, event: &[u8]) -> bool {
        if self.halves.is_empty() {
            return false;
        }
        let ended = indexes(event);
        self.halves.iter().any(|half| half.indexes.starts_with(&ended))
    }

    fn join_text(
        &mut self,
        field: &[u8],
        indexes: &[u8],
        text: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), BrokenCharacterError> {
        let continues = matches!(text, [0x80..=0xBF, ..]) || matches!(escaped(text), Some(0xDC00..=0xDFFF));
        let same_place = self.halves.iter().position(|half| half.field == field && half.indexes == indexes);
        let found =
            same_place.or_else(|| self.halves.iter().position(|half| continues && half.field == field));
        let mut joined = found.map(|at| self.halves.remove(at).bytes).unwrap_or_default();
        joined.extend_from_slice(text);
        let bytes = joined.split_off(whole_len(&joined));
        if !is_whole(&joined) || self.halves.len() >= MAX_HALVES {
            return Err(BrokenCharacterError);
        }
        out.extend_from_slice(&joined);
        if !bytes.is_empty() {
            self.halves.push(FirstHalf { field: field.to_vec(), indexes: indexes.to_vec(), bytes });
        }
        Ok(())
    }
}

/// Whether `text` is UTF-8 and all its surrogate escapes come in pairs.
fn is_whole(text: &[u8]) -> bool {
    str::from_utf8(text).is_ok() && lone_surrogate(text).is_none()
}

/// The length of `text` without the first half of a character at its end.
fn whole_len(text: &[u8]) -> usize {
    if let Err(error) = str::from_utf8(text) {
        return if error.error_len().is_none() { error.valid_up_to() } else { text.len() };
    }
    let is_first_half = |at: &usize| {
        text.get(*at..).is_some_and(|end| end.len() == ESCAPE_LEN && matches!(escaped(end), Some(..0xDC00)))
    };
    lone_surrogate(text).filter(is_first_half).unwrap_or(text.len())
}

/// The offset of the first surrogate escape that is not part of a pair.
fn lone_surrogate(text: &[u8]) -> Option<usize> {
    let mut at = 0;
    loop {
        at += memchr(b'\\', text.get(at..)?)?;
        let unit = |offset: usize| escaped(text.get(at + offset..)?);
        at += match unit(0) {
            Some(0xD800..=0xDBFF) if matches!(unit(ESCAPE_LEN), Some(0xDC00..=0xDFFF)) => 2 * ESCAPE_LEN,
            Some(0xD800..=0xDFFF) => return Some(at),
            Some(_) | None => 2,
        };
    }
}

/// The code unit of the `\uXXXX` that `text` starts with.
fn escaped(text: &[u8]) -> Option<u16> {
    u16::from_str_radix(str::from_utf8(text.strip_prefix(br"\u")?.get(..4)?).ok()?, 16).ok()
}

/// The contents of each string in `event`, without the quotes.
fn strings(event: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let start = at + memchr(b'"', event.get(at..)?)? + 1;
        at = start;
        loop {
            at += memchr2(b'"', b'\\', event.get(at..)?)? + 1;
            if event.get(at - 1) == Some(&b'"') {
                return Some(start..at - 1);
            }
            at += 1;
        }
    })
}

/// The bytes after the colon, if the string that ends at `end` is a member's name.
fn value_after(event: &[u8], end: usize) -> Option<&[u8]> {
    Some(event.get(end + 1..)?.trim_ascii_start().strip_prefix(b":")?.trim_ascii_start())
}

/// The values of the members whose names end in `index`, each followed by a comma.
fn indexes(event: &[u8]) -> Vec<u8> {
    let is_index = |range: &Range<usize>| {
        event.get(range.clone()).is_some_and(|name| name.ends_with(b"index") || name.ends_with(b"Index"))
    };
    let values = strings(event).filter(is_index).filter_map(|range| value_after(event, range.end));
    values
        .flat_map(|value| value.iter().copied().take_while(u8::is_ascii_digit).chain(*b","))
        .take(MAX_LABEL)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(choice: u8, text: &[u8]) -> Vec<u8> {
        [format!(r#"{{"choices":[{{"index":{choice},"delta":{{"content":""#).as_bytes(), text, b"\"}}]}"]
            .concat()
    }

    /// The text of each chunk after joining.
    fn texts(chunks: &[(u8, &[u8])]) -> Result<Vec<String>, BrokenCharacterError> {
        let mut joiner = CharacterJoiner::default();
        let text = |(choice, text): &(u8, &[u8])| {
            let event = chunk(*choice, text);
            let joined: serde_json::Value =
                serde_json::from_slice(&joiner.join(&event)?.unwrap_or(event)).unwrap();
            Ok(joined["choices"][0]["delta"]["content"].as_str().unwrap().to_owned())
        };
        chunks.iter().map(text).collect()
    }

    #[test]
    fn a_first_half_waits_for_the_second() {
        assert_eq!(texts(&[(0, b"a\xE6\x97"), (0, b"\xA5b")]).unwrap(), ["a", "日b"]);
        assert_eq!(texts(&[(0, br"a\ud83c"), (0, b""), (0, br"\uDF1E\n")]).unwrap(), ["a", "", "🌞\n"]);
        let bytes: Vec<_> = "🌞日".as_bytes().chunks(1).map(|byte| (0, byte)).collect();
        assert_eq!(texts(&bytes).unwrap(), ["", "", "", "🌞", "", "", "日"]);
    }

    #[test]
    fn each_choice_has_its_own_half() {
        let chunks: [(u8, &[u8]); 5] =
            [(0, b"\xE6\x97"), (1, b"x"), (1, b"\xE6\x9C"), (1, b"\xAC"), (0, b"\xA5")];
        assert_eq!(texts(&chunks).unwrap(), ["", "x", "", "本", "日"]);
    }

    #[test]
    fn whole_characters_are_not_copied() {
        for text in [r"日 \ud83c\udf1e", r"\\ud83c", r#"\"\u00e9\\"#] {
            assert_eq!(CharacterJoiner::default().join(&chunk(0, text.as_bytes())), Ok(None), "{text}");
        }
    }

    #[test]
    fn a_half_without_its_counterpart_is_an_error() {
        let cases: [&[(u8, &[u8])]; 5] = [
            &[(0, b"\xE6\x97"), (0, b"b")],
            &[(0, br"\ud83c"), (0, b"b")],
            &[(0, b"\xA5")],
            &[(0, br"\udf1e")],
            &[(0, b"a\xE6b")],
        ];
        for chunks in cases {
            assert_eq!(texts(chunks), Err(BrokenCharacterError), "{chunks:?}");
        }
        let mut joiner = CharacterJoiner::default();
        joiner.join(&chunk(1, b"\xE6")).unwrap();
        assert!(!joiner.is_incomplete_at(&chunk(0, b"")));
        assert!(joiner.is_incomplete_at(&chunk(1, b"")) && joiner.is_incomplete_at(b"[DONE]"));
    }

    #[test]
    fn a_partial_token_of_log_probabilities_is_replaced() {
        let joined =
            CharacterJoiner::default().join(b"{\"logprobs\":[{\"token\":\"\xE6\",\"bytes\":[230]}]}");
        assert_eq!(joined.unwrap().unwrap(), br#"{"logprobs":[{"token":"\ufffd","bytes":[230]}]}"#);
    }
}
