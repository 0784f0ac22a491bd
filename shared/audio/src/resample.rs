//! Changes the sample rate of one channel with a polyphase filter: a sinc function under a Blackman window.

#![expect(clippy::cast_possible_truncation, reason = "positions are within a chunk, and weights within ±1")]

use std::f64::consts::PI;
use std::sync::Arc;

/// Half the filter's length, in samples of the lower rate.
const HALF_WIDTH: u64 = 24;

/// The cutoff, as a fraction of the lower rate's Nyquist frequency. The filter's transition ends near that frequency.
const CUTOFF: f64 = 0.9;

/// Maximum filter phases per sample of the lower rate. Common rates need fewer; others use the preceding phase.
const MAX_PHASES: u64 = 1_024;

/// Sums that are kept apart, so that the compiler can vectorize the filter. Divides the filter's length.
const LANES: usize = 8;

/// The resampler of one channel. Clones share the filter.
#[derive(Clone, Debug)]
pub struct Resampler {
    from: u64,
    to: u64,
    phases: u64,
    taps: usize,
    /// `taps` weights for each phase.
    weights: Arc<[f32]>,
    /// Input from the first tap of the next output sample on.
    input: Vec<f32>,
    /// The time of the next output sample after an input sample, in units of `1 / to` samples.
    offset: u64,
}

impl Resampler {
    /// Creates a resampler between two rates in Hz.
    pub fn new(from: u32, to: u32) -> Self {
        let from = u64::from(from.max(1));
        let to = u64::from(to.max(1));
        let lower = from.min(to);
        let taps = ((2 * HALF_WIDTH * from).div_ceil(lower) as usize).next_multiple_of(LANES);
        let phases = (to / gcd(from, to)).min((MAX_PHASES * lower).div_ceil(from));
        let cutoff = CUTOFF * lower as f64 / from as f64;
        let weights = (0..phases).flat_map(|phase| filter(taps, phase as f64 / phases as f64, cutoff));
        // The leading silence centres the filter on the first sample, so the output has no delay.
        Self { from, to, phases, taps, weights: weights.collect(), input: vec![0.0; taps / 2 - 1], offset: 0 }
    }

    /// The number of samples that `samples` at the rate `from` become at the rate `to`.
    pub fn output_len(samples: u64, from: u32, to: u32) -> u64 {
        samples.saturating_mul(to.into()).div_ceil(from.max(1).into())
    }

    /// Adds input and returns the output that is complete.
    pub fn push(&mut self, samples: impl IntoIterator<Item = f32>) -> Vec<f32> {
        self.input.extend(samples);
        let mut output = Vec::new();
        let mut start = 0;
        while let Some(window) = self.input.get(start..start + self.taps) {
            let phase = (self.offset * self.phases / self.to) as usize;
            output.push(dot(window, self.weights.get(phase * self.taps..).unwrap_or_default()));
            self.offset += self.from;
            start += (self.offset / self.to) as usize;
            self.offset %= self.to;
        }
        self.input.drain(..start.min(self.input.len()));
        output
    }

    /// Returns the rest of the output, which then has [`Self::output_len`] samples in all.
    pub fn finish(&mut self) -> Vec<f32> {
        self.push(std::iter::repeat_n(0.0, self.taps / 2))
    }
}

/// The weights for an output sample that lies `fraction` of a sample after the middle tap. They sum to 1.
fn filter(taps: usize, fraction: f64, cutoff: f64) -> Vec<f32> {
    let half = (taps / 2) as f64;
    let weight = |tap: usize| {
        let distance = tap as f64 - (half - 1.0) - fraction;
        let angle = PI * cutoff * distance;
        let across = PI * distance / half;
        let sinc = if angle.abs() < f64::EPSILON { 1.0 } else { angle.sin() / angle };
        sinc * (0.42 + 0.5 * across.cos() + 0.08 * (2.0 * across).cos())
    };
    let weights: Vec<f64> = (0..taps).map(weight).collect();
    let sum: f64 = weights.iter().sum();
    weights.iter().map(|weight| (weight / sum) as f32).collect()
}

fn dot(samples: &[f32], weights: &[f32]) -> f32 {
    let mut sums = [0.0; LANES];
    for (samples, weights) in samples.as_chunks::<LANES>().0.iter().zip(weights.as_chunks::<LANES>().0) {
        for ((sum, sample), weight) in sums.iter_mut().zip(samples).zip(weights) {
            *sum += sample * weight;
        }
    }
    sums.iter().sum()
}

const fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tone(hz: f64, rate: u32, samples: usize) -> Vec<f32> {
        (0..samples).map(|at| (2.0 * PI * hz * at as f64 / f64::from(rate)).sin() as f32).collect()
    }

    fn resample(input: &[f32], from: u32, to: u32, chunk: usize) -> Vec<f32> {
        let mut resampler = Resampler::new(from, to);
        let mut output: Vec<f32> =
            input.chunks(chunk).flat_map(|chunk| resampler.push(chunk.iter().copied())).collect();
        output.extend(resampler.finish());
        output
    }

    #[test]
    fn a_tone_keeps_its_pitch_level_and_phase_whatever_the_chunks() {
        for (from, to) in
            [(44_100, 16_000), (48_000, 16_000), (8_000, 16_000), (22_051, 16_000), (11_025, 48_000)]
        {
            let input = tone(1_000.0, from, 4_001);
            let output = resample(&input, from, to, 333);
            assert_eq!(output.len() as u64, Resampler::output_len(4_001, from, to), "{from}");
            assert_eq!(output, resample(&input, from, to, 1), "{from}");
            let errors = output.iter().zip(tone(1_000.0, to, output.len() - 200)).skip(200);
            let worst = errors.map(|(got, wanted)| (got - wanted).abs()).fold(0.0, f32::max);
            assert!(worst < 0.002, "{from}: {worst}");
        }
    }

    #[test]
    fn a_tone_that_the_new_rate_cannot_hold_is_removed() {
        let output = resample(&tone(8_500.0, 44_100, 8_000), 44_100, 16_000, 1_000);
        let loudest = output[100..2_800].iter().map(|sample| sample.abs()).fold(0.0, f32::max);
        assert!(loudest < 0.001, "{loudest}");
    }
}
