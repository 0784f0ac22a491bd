//! A running count of the text that a model has generated, for the case that it reports no usage.

use base::Tokens;
use edge_core::estimate::Calibration;
use tokens::{TokenEstimator, Tokenizer};

/// Bytes at the start of the text that a built-in tokenizer counts, in about 0.1 ms.
const SAMPLE: usize = 4 * 1024;
/// The sample size in bytes for a tokenizer from a file, which is up to 60 times slower.
const SAMPLE_BY_FILE: usize = 1024;

/// The text of one response. Only its start is retained, and that is tokenized only on demand.
#[derive(Debug)]
pub(super) struct OutputText {
    estimate: TokenEstimator,
    bytes: u64,
    tokenizer: Option<Tokenizer>,
    sample: String,
}

impl OutputText {
    /// An empty text. The `tokenizer`'s vocabulary must be built.
    pub(super) fn new(tokenizer: Option<Tokenizer>) -> Self {
        Self { estimate: TokenEstimator::default(), bytes: 0, tokenizer, sample: String::new() }
    }

    pub(super) fn add(&mut self, text: &str) {
        let limit = match &self.tokenizer {
            Some(Tokenizer::Cl100kBase | Tokenizer::O200kBase) => SAMPLE,
            Some(Tokenizer::File(_)) => SAMPLE_BY_FILE,
            None => 0,
        };
        if self.bytes == self.sample.len() as u64 {
            let room = limit.saturating_sub(self.sample.len()).min(text.len());
            self.sample.push_str((0..=room).rev().find_map(|end| text.get(..end)).unwrap_or_default());
        }
        self.estimate.add(text);
        self.bytes = self.bytes.saturating_add(text.len() as u64);
    }

    /// The text's length, which no byte-level tokenizer's count exceeds.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The uncalibrated estimate from characters.
    pub(super) const fn estimate(&self) -> Tokens {
        self.estimate.tokens()
    }

    /// The text's tokens: the tokenizer's count of the sample, extended in proportion to the estimate; without a tokenizer,
    /// the calibrated estimate.
    pub(super) fn tokens(&self, calibration: &Calibration) -> Tokens {
        let counted = self.tokenizer.as_ref().and_then(|tokenizer| {
            let count = tokenizer.count(&self.sample)?;
            count
                .0
                .saturating_mul(self.estimate().0)
                .checked_div(TokenEstimator::estimate_text(&self.sample).0)
        });
        Tokens(counted.unwrap_or_else(|| calibration.output(self.estimate()).0).min(self.bytes))
    }

    /// The tokens of `bytes` bytes of such text, rounded up; four bytes a token if the text is empty.
    pub(super) fn tokens_of(&self, bytes: u64, calibration: &Calibration) -> Tokens {
        let (tokens, per_bytes) =
            if self.bytes == 0 { (1, 4) } else { (self.tokens(calibration).0, self.bytes) };
        Tokens(tokens.saturating_mul(bytes).div_ceil(per_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_text_is_counted_exactly_and_a_long_one_within_a_percent() {
        let line = "Die Lotsenbrüderschaft zählte 1234 Überfahrten. ";
        for (lines, error_per_mille) in [(10, 0), (2_000, 10)] {
            let mut text = OutputText::new(Some(Tokenizer::O200kBase));
            (0..lines).for_each(|_line| text.add(line));
            let exact = Tokenizer::O200kBase.count(&line.repeat(lines)).unwrap().0;
            let error = text.tokens(&Calibration::default()).0.abs_diff(exact);
            assert!(error * 1_000 <= exact * error_per_mille, "{error} of {exact}");
            assert!(text.sample.len() <= SAMPLE);
        }
    }
}
