//! Estimates the tokens of a call's texts, in a time that is bounded however long they are.
//!
//! A call without reported usage is billed by this estimate. So the same texts always give the same result, and all of
//! them are read up to [`MAX_ESTIMATED_BYTES`]. Longer input is divided into equal strata, and one window of each is read.

use std::ops::Range;

use base::Tokens;
use tokens::TokenEstimator;

/// Bytes per call that are read; the rest is extrapolated.
pub(super) const MAX_ESTIMATED_BYTES: usize = 256 * 1024;

const WINDOW_BYTES: usize = 1024;
const STRATA: usize = MAX_ESTIMATED_BYTES / WINDOW_BYTES;

/// How far the end of a window moves back so that it splits no word or escape.
const MAX_SHIFT_BYTES: usize = 16;

/// A part of a request body that reaches the model.
#[derive(Clone, Copy, Debug)]
pub(super) struct BodyText<'a> {
    bytes: &'a [u8],
    /// Whether the model gets the characters that the escapes stand for.
    is_unescaped: bool,
}

impl<'a> BodyText<'a> {
    /// The text of a JSON string, given with its quotes.
    pub(super) fn string(quoted: &'a [u8]) -> Self {
        Self { bytes: quoted.get(1..quoted.len().saturating_sub(1)).unwrap_or_default(), is_unescaped: true }
    }

    /// JSON that the model gets as it is written.
    pub(super) const fn json(bytes: &'a [u8]) -> Self {
        Self { bytes, is_unescaped: false }
    }

    fn tokens(self) -> u64 {
        if self.is_unescaped {
            TokenEstimator::estimate_escaped(self.bytes).0
        } else {
            TokenEstimator::estimate_utf8(self.bytes).0
        }
    }

    /// About the bytes in `span`, which may end beyond the text.
    fn part(self, span: Range<usize>) -> Self {
        let bytes = self.bytes.get(self.boundary(span.start)..self.boundary(span.end));
        Self { bytes: bytes.unwrap_or_default(), ..self }
    }

    /// The start of a word, an escape or else a character, at or shortly before `at`.
    fn boundary(self, at: usize) -> usize {
        let from = at.saturating_sub(MAX_SHIFT_BYTES);
        let Some(near) = self.bytes.get(from..=at).filter(|_near| at > 0) else {
            return at.min(self.bytes.len());
        };
        let word = near.iter().rposition(|byte| matches!(byte, b' ' | b'\\'));
        word.or_else(|| near.iter().rposition(|byte| byte & 0xc0 != 0x80)).map_or(at, |offset| from + offset)
    }
}

/// Estimates the tokens of all `texts`.
pub(super) fn estimate<'a>(texts: impl Iterator<Item = BodyText<'a>> + Clone) -> Tokens {
    let total: usize = texts.clone().map(|text| text.bytes.len()).sum();
    if total <= MAX_ESTIMATED_BYTES {
        return Tokens(texts.map(BodyText::tokens).sum());
    }
    let mut windows = (0..STRATA).map(|stratum| window(stratum, total)).peekable();
    let (mut start, mut tokens, mut read) = (0, 0, 0);
    for text in texts {
        let end = start + text.bytes.len();
        while let Some(window) = windows.peek().filter(|window| window.start < end) {
            let part = text.part(window.start.saturating_sub(start)..window.end - start);
            (tokens, read) = (tokens + part.tokens(), read + part.bytes.len());
            if window.end > end {
                break;
            }
            windows.next();
        }
        start = end;
    }
    let scaled = (u128::from(tokens) * total as u128).checked_div(read as u128).unwrap_or_default();
    Tokens(u64::try_from(scaled).unwrap_or(u64::MAX))
}

/// The window of a stratum of `total` bytes. Its offset varies, so that the windows do not follow a period of the text.
fn window(stratum: usize, total: usize) -> Range<usize> {
    let (start, end) = (stratum.saturating_mul(total) / STRATA, (stratum + 1).saturating_mul(total) / STRATA);
    let hash = crc32c::crc32c(&(stratum as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes());
    let start = start + hash as usize % ((end - start).saturating_sub(WINDOW_BYTES) + 1);
    start..start + WINDOW_BYTES
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The most that a sample may differ from reading everything, in thousandths.
    const ERROR_PER_MILLE: u64 = 50;

    const LINES: [&str; 6] = [
        "The pilot walked down to the pier and counted the boats.\n",
        "Лоцман спустился к причалу и пересчитал лодки. ",
        "领航员走到码头，数了数船只。",
        "水先案内人は桟橋へ下りて、船を数えた。",
        "\tlet total = boats.iter().map(|boat| boat.crew[\"size\"]).sum();\n",
        r#"{"id":48213,"at":"2031-04-17","ok":true},"#,
    ];

    fn quoted(text: &str, is_ascii: bool) -> String {
        let json = serde_json::to_string(text).unwrap();
        let escape = |one: char| {
            if is_ascii && !one.is_ascii() { format!("\\u{:04x}", u32::from(one)) } else { one.to_string() }
        };
        json.chars().map(escape).collect()
    }

    fn assert_near(texts: &[String]) {
        let texts = texts.iter().map(|text| BodyText::string(text.as_bytes()));
        let (sampled, whole) = (estimate(texts.clone()).0, texts.map(BodyText::tokens).sum::<u64>());
        assert!(sampled.abs_diff(whole) * 1_000 <= whole * ERROR_PER_MILLE, "{sampled} for {whole}");
    }

    fn repeated(line: &str, is_ascii: bool, bytes: usize) -> String {
        let line = quoted(line, is_ascii);
        format!("\"{}\"", line[1..line.len() - 1].repeat(bytes / line.len() + 1))
    }

    #[test]
    fn input_up_to_the_limit_is_read_whole() {
        let text = LINES.concat().repeat(MAX_ESTIMATED_BYTES / quoted(&LINES.concat(), false).len());
        let json = quoted(&text, false);
        assert_eq!(
            estimate([BodyText::string(json.as_bytes())].into_iter()),
            TokenEstimator::estimate_text(&text)
        );
    }

    #[test]
    fn a_sample_is_near_the_whole_for_each_script_and_for_tiny_texts() {
        for (line, is_ascii) in LINES.into_iter().flat_map(|line| [(line, false), (line, true)]) {
            assert_near(&[repeated(line, is_ascii, MAX_ESTIMATED_BYTES + 200)]);
            assert_near(&[repeated(LINES[0], false, 300_000), repeated(line, is_ascii, 2_000_000)]);
        }
        assert_near(
            &["\"\"", "\"a\"", "\"two words\""]
                .repeat(40_000)
                .into_iter()
                .map(String::from)
                .collect::<Vec<_>>(),
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn a_sample_is_near_the_whole_for_mixed_scripts(
            parts in prop::collection::vec((0..LINES.len(), 100_usize..30_000), 30..120),
            is_ascii: bool,
        ) {
            let texts: Vec<_> = parts.iter().map(|(line, bytes)| repeated(LINES[*line], is_ascii, *bytes)).collect();
            assert_near(&texts);
        }
    }
}
