//! Estimates the tokens of a call's texts, in a time that is bounded however long they are.
//!
//! Long input is divided into equal strata, and one window of each is read. A call without reported usage is billed by
//! this estimate. So the same texts always give the same result, and a small sample counts only if its own error is
//! slight beside the estimator's.

use std::mem;
use std::ops::Range;

use base::Tokens;
use tokens::TokenEstimator;

/// The most bytes in a sample; the rest is extrapolated.
pub(super) const MAX_ESTIMATED_BYTES: usize = 256 * 1024;

const WINDOW_BYTES: usize = 1024;
const STRATA: usize = MAX_ESTIMATED_BYTES / WINDOW_BYTES;

/// The windows of an adaptive sample, and their number at first.
const SMALL_WINDOW_BYTES: usize = 256;
const MIN_STRATA: usize = 64;
/// An adaptive sample has a standard error of at most one part in this many.
const PRECISION: u64 = 50;
/// An adaptive sample with fewer tokens is not trusted, since a client could put filler where the windows are.
const MAX_BYTES_PER_TOKEN: u64 = 6;

/// The share of a long input that an estimate reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sampling {
    /// As much as the variation of the text requires.
    Adaptive,
    /// [`MAX_ESTIMATED_BYTES`], for estimates that are compared with those of similar requests.
    Largest,
}

/// The sums over the windows that were read.
#[derive(Default)]
struct Sample {
    milli_tokens: u64,
    bytes: u64,
    /// The thousandths of a token per byte in the latest window.
    density: Option<u64>,
    /// The sum of the squared differences between the densities of neighboring windows.
    squares: u64,
}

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
        self.milli_tokens().div_ceil(1_000)
    }

    fn milli_tokens(self) -> u64 {
        TokenEstimator::milli_tokens(self.bytes, self.is_unescaped)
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
pub(super) fn estimate<'a>(texts: impl Iterator<Item = BodyText<'a>> + Clone, sampling: Sampling) -> Tokens {
    let total: usize = texts.clone().map(|text| text.bytes.len()).sum();
    let sample = match (sampling == Sampling::Adaptive).then(|| Sample::adaptive(&texts, total)).flatten() {
        Some(sample) => sample,
        None if total <= MAX_ESTIMATED_BYTES => return Tokens(texts.map(BodyText::tokens).sum()),
        None => Sample::read(texts, total, STRATA, WINDOW_BYTES),
    };
    let scaled =
        (u128::from(sample.milli_tokens) * total as u128).checked_div(u128::from(sample.bytes) * 1_000);
    Tokens(u64::try_from(scaled.unwrap_or_default()).unwrap_or(u64::MAX))
}

impl Sample {
    /// A sample within [`PRECISION`]. `None` unless it reads at most half as much as the largest one.
    fn adaptive<'a>(texts: &(impl Iterator<Item = BodyText<'a>> + Clone), total: usize) -> Option<Self> {
        let read = |strata: usize| {
            let is_small = strata <= total.min(MAX_ESTIMATED_BYTES) / (2 * SMALL_WINDOW_BYTES);
            let sample = is_small.then(|| Self::read(texts.clone(), total, strata, SMALL_WINDOW_BYTES))?;
            (sample.milli_tokens * MAX_BYTES_PER_TOKEN >= sample.bytes * 1_000).then_some(sample)
        };
        let first = read(MIN_STRATA)?;
        // Differences between neighbors estimate the variance within the strata.
        let variance = first.squares / (2 * (MIN_STRATA as u64 - 1));
        let mean = first.milli_tokens.checked_div(first.bytes)?;
        let needed = usize::try_from((variance * PRECISION.pow(2)).checked_div(mean.pow(2))?).ok()?;
        if needed <= MIN_STRATA { Some(first) } else { read(needed) }
    }

    fn read<'a>(
        texts: impl Iterator<Item = BodyText<'a>>,
        total: usize,
        strata: usize,
        window_bytes: usize,
    ) -> Self {
        let mut windows = (0..strata).map(|stratum| window(stratum, strata, window_bytes, total)).peekable();
        let mut sample = Self::default();
        let mut start = 0;
        let mut milli_tokens = 0;
        let mut bytes = 0;
        for text in texts {
            let end = start + text.bytes.len();
            while let Some(window) = windows.peek().filter(|window| window.start < end) {
                let part = text.part(window.start.saturating_sub(start)..window.end - start);
                // Each text is rounded up once.
                milli_tokens += if window.end < end { part.milli_tokens() } else { part.tokens() * 1_000 };
                bytes += part.bytes.len() as u64;
                if window.end > end {
                    break;
                }
                sample.add_window(mem::take(&mut milli_tokens), mem::take(&mut bytes));
                windows.next();
            }
            start = end;
        }
        sample
    }

    fn add_window(&mut self, milli_tokens: u64, bytes: u64) {
        let density = milli_tokens / bytes.max(1);
        self.squares += self.density.replace(density).map_or(0, |previous| previous.abs_diff(density).pow(2));
        self.milli_tokens += milli_tokens;
        self.bytes += bytes;
    }
}

/// The window of a stratum of `total` bytes. Its offset varies, so that the windows do not follow a period of the text.
fn window(stratum: usize, strata: usize, bytes: usize, total: usize) -> Range<usize> {
    let start = stratum.saturating_mul(total) / strata;
    let end = (stratum + 1).saturating_mul(total) / strata;
    let hash = crc32c::crc32c(&(stratum as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes());
    let start = start + hash as usize % ((end - start).saturating_sub(bytes) + 1);
    start..start + bytes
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
        let whole = texts.clone().map(BodyText::tokens).sum::<u64>();
        for sampling in [Sampling::Adaptive, Sampling::Largest] {
            let sampled = estimate(texts.clone(), sampling).0;
            assert!(sampled.abs_diff(whole) * 1_000 <= whole * ERROR_PER_MILLE, "{sampled} for {whole}");
        }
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
            estimate([BodyText::string(json.as_bytes())].into_iter(), Sampling::Largest),
            TokenEstimator::estimate_text(&text)
        );
    }

    #[test]
    fn a_small_sample_stands_for_even_text_but_not_for_filler_in_its_windows() {
        let mut text = LINES[0].repeat(2_000).into_bytes();
        let total = text.len();
        let read =
            |text: &[u8]| Sample::adaptive(&[BodyText::json(text)].into_iter(), total).map(|one| one.bytes);
        assert!(read(&text).unwrap() < 17_000);
        for stratum in 0..MIN_STRATA {
            text[window(stratum, MIN_STRATA, SMALL_WINDOW_BYTES, total)].fill(b' ');
        }
        assert_eq!(read(&text), None);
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
