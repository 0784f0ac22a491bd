//! Calibration of token estimates against the usage that a model reported for its recent requests.
//!
//! An estimate from characters knows neither the model's vocabulary nor its chat template nor its speed. Requests with
//! reported usage show all three, so the charge for a request without usage is scaled by them.

use std::time::Duration;

use base::Tokens;

use crate::generation::max_output;

/// Assumed output speed of a model that has reported too few requests.
pub const DEFAULT_TOKENS_PER_SECOND: u64 = 100;

/// Reports needed before a ratio is used.
const MIN_SAMPLES: u8 = 5;

/// Each report decays the earlier ones by one part in this many.
const WINDOW: u64 = 128;

/// Fixed-point scale of the decayed sums, so that small counts decay too.
const SCALE: u64 = 1_024;

/// A report counts as within this factor of its estimate. This limits the effect of one tenant's unusual requests on the
/// charges of others.
const MAX_FACTOR: u64 = 3;

/// A report of more estimated tokens has the weight of this many, so that one long prompt does not outweigh all others.
const MAX_WEIGHT_TOKENS: u64 = 8_192;

/// The ratios of reported to estimated usage for one model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Calibration {
    input: Ratio,
    output: Ratio,
    /// Output tokens per microsecond of the whole attempt.
    speed: Ratio,
    /// Whether the model has reported more input than a tokenizer that its name implies allowed for.
    pub has_other_tokenizer: bool,
}

/// A ratio of two exponentially decayed sums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Ratio {
    reported: u64,
    basis: u64,
    samples: u8,
}

impl Calibration {
    /// Records the reported input of a request whose input was `estimated`.
    pub fn observe_input(&mut self, estimated: Tokens, reported: Tokens) {
        self.input.add_tokens(reported, estimated);
    }

    /// Records the reported output of a response whose text was `estimated`.
    pub fn observe_output(&mut self, estimated: Tokens, reported: Tokens) {
        self.output.add_tokens(reported, estimated);
    }

    /// Records how long a complete response of `output` tokens took.
    pub fn observe_speed(&mut self, output: Tokens, elapsed: Duration) {
        self.speed.add(output.0, micros(elapsed));
    }

    /// The likely reported input for an estimate.
    pub fn input(&self, estimated: Tokens) -> Tokens {
        self.input.scale(estimated.0).unwrap_or(estimated)
    }

    /// The likely reported output for an estimate of its text.
    pub fn output(&self, estimated: Tokens) -> Tokens {
        self.output.scale(estimated.0).unwrap_or(estimated)
    }

    /// The likely output after `elapsed` when none of it was seen; never more than [`max_output`].
    pub fn output_after(&self, elapsed: Duration) -> Tokens {
        let assumed = Tokens(micros(elapsed).saturating_mul(DEFAULT_TOKENS_PER_SECOND).div_ceil(1_000_000));
        self.speed.scale(micros(elapsed)).unwrap_or(assumed).min(max_output(elapsed))
    }
}

impl Ratio {
    fn add_tokens(&mut self, Tokens(reported): Tokens, Tokens(estimated): Tokens) {
        let weight = estimated.min(MAX_WEIGHT_TOKENS);
        let Some(weighted) = reported.saturating_mul(weight).checked_div(estimated) else { return };
        let least = if base::mutant!(CalibrationUnbounded) { 0 } else { weight.div_ceil(MAX_FACTOR) };
        self.add(weighted.clamp(least, weight * MAX_FACTOR), weight);
    }

    fn add(&mut self, reported: u64, basis: u64) {
        if basis == 0 {
            return;
        }
        let decayed = |sum: u64, more: u64| (sum - sum / WINDOW).saturating_add(more.saturating_mul(SCALE));
        (self.reported, self.basis) = (decayed(self.reported, reported), decayed(self.basis, basis));
        self.samples = self.samples.saturating_add(1);
    }

    /// `value` times the ratio, rounded to nearest; `None` with too few samples.
    fn scale(&self, value: u64) -> Option<Tokens> {
        let basis = (self.samples >= MIN_SAMPLES).then_some(u128::from(self.basis))?;
        let scaled = (u128::from(value) * u128::from(self.reported) + basis / 2).checked_div(basis)?;
        Some(Tokens(u64::try_from(scaled).unwrap_or(u64::MAX)))
    }
}

fn micros(elapsed: Duration) -> u64 {
    u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn estimates_are_scaled_once_enough_requests_were_reported() {
        let mut calibration = Calibration::default();
        for _report in 0..MIN_SAMPLES {
            assert_eq!(calibration.input(Tokens(200)), Tokens(200));
            assert_eq!(calibration.output_after(SECOND), Tokens(DEFAULT_TOKENS_PER_SECOND));
            calibration.observe_input(Tokens(10), Tokens(13));
            calibration.observe_output(Tokens(100), Tokens(50));
            calibration.observe_speed(Tokens(90), 3 * SECOND);
        }
        assert_eq!(calibration.input(Tokens(200)), Tokens(260));
        assert_eq!(calibration.output(Tokens(30)), Tokens(15));
        assert_eq!(calibration.output_after(2 * SECOND), Tokens(60));
    }

    #[test]
    fn truncated_prompts_lower_an_estimate_by_a_bounded_factor_and_one_has_little_effect() {
        let mut calibration = Calibration::default();
        (0..100).for_each(|_report| calibration.observe_input(Tokens(3_000), Tokens(3_000)));
        calibration.observe_input(Tokens(2_000_000), Tokens(10));
        let estimate = calibration.input(Tokens(3_000)).0;
        assert!((2_900..3_000).contains(&estimate), "{estimate}");
        (0..2_000).for_each(|_report| calibration.observe_input(Tokens(3_000), Tokens(10)));
        assert_eq!(calibration.input(Tokens(3_000)), Tokens(3_000 / MAX_FACTOR));
    }

    #[test]
    fn outliers_raise_an_estimate_by_a_bounded_factor_and_are_forgotten() {
        let mut calibration = Calibration::default();
        for _report in 0..100 {
            calibration.observe_output(Tokens(10), Tokens(1_000_000));
            calibration.observe_speed(Tokens(1_000_000), SECOND);
        }
        assert_eq!(calibration.output(Tokens(100)), Tokens(100 * MAX_FACTOR));
        assert_eq!(calibration.output_after(SECOND), max_output(SECOND));
        (0..1_000).for_each(|_report| calibration.observe_output(Tokens(10), Tokens(10)));
        assert_eq!(calibration.output(Tokens(100)), Tokens(100));
    }
}
