//! How long one healthy replica of a model takes, as measured once for the model and its hardware.

use std::time::Duration;

use base::{Tokens, Usage};
use wire::catalog::SpeedProfile;
use wire::regions::OUTPUT_WEIGHT;

/// A replica reads one input at a time (prefill) and writes many outputs at once (decode).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ModelSpeed {
    /// Prefill of an empty input, in microseconds.
    pub prefill_us: u32,
    /// Added for each token, in nanoseconds.
    pub token_ns: u32,
    /// Added for the square of the tokens (attention), in picoseconds.
    pub square_ps: u32,
    /// Between two tokens of output, in microseconds.
    pub decode_us: u32,
    /// Calls that it serves at once.
    pub slots: u32,
    /// How long a call keeps its slot on average, in milliseconds.
    pub call_ms: u32,
}

impl ModelSpeed {
    /// As it was measured. What was not takes no time and is never full.
    #[must_use]
    pub fn from_measured(measured: Option<SpeedProfile>) -> Self {
        let unknown =
            Self { prefill_us: 0, token_ns: 0, square_ps: 0, decode_us: 0, slots: u32::MAX, call_ms: 0 };
        let Some(measured) = measured else { return unknown };
        let speed = Self {
            prefill_us: measured.first_token_ms.saturating_mul(1_000),
            token_ns: 1_000_000_000 / measured.prefill_tokens_per_s.max(1),
            decode_us: 1_000_000 / measured.decode_tokens_per_s.max(1),
            slots: measured.slots,
            ..unknown
        };
        let call = speed.prefill(Tokens(measured.input_tokens.into()), Tokens(0))
            + speed.decode(Tokens(measured.output_tokens.into()));
        Self { call_ms: u32::try_from(call.as_millis()).unwrap_or(u32::MAX), ..speed }
    }

    /// Tokens of work that a replica does in a second: it reads one input at a time, and has so many slots.
    #[must_use]
    pub fn peak(measured: SpeedProfile) -> u32 {
        let (speed, input) = (Self::from_measured(Some(measured)), u64::from(measured.input_tokens));
        let each = speed
            .prefill(Tokens(input), Tokens(0))
            .max(Duration::from_millis(speed.call_ms.into()) / speed.slots.max(1));
        let work = u128::from(input + u64::from(measured.output_tokens) * OUTPUT_WEIGHT);
        u32::try_from(work * 1_000_000 / each.as_micros().max(1)).unwrap_or(u32::MAX).max(1)
    }

    /// The part of a whole answer's time that would have passed until its first token; zero where that cannot be told.
    #[must_use]
    pub fn estimate_first_token(&self, total: Duration, usage: Option<&Usage>) -> Duration {
        let Some(usage) = usage.filter(|_| self.prefill_us > 0) else { return Duration::ZERO };
        let prefill = self.prefill(usage.input, Tokens(0));
        total.mul_f64(prefill.div_duration_f64(prefill + self.decode(usage.output)))
    }

    fn decode(&self, output: Tokens) -> Duration {
        Duration::from_micros(output.0.saturating_mul(self.decode_us.into()))
    }

    /// The prefill of an `input` whose first tokens are `cached`. Saturates.
    #[inline]
    #[must_use]
    pub fn prefill(&self, input: Tokens, cached: Tokens) -> Duration {
        let nanos = |Tokens(count)| {
            let square = count.saturating_mul(count).saturating_mul(self.square_ps.into()) / 1_000;
            count.saturating_mul(self.token_ns.into()).saturating_add(square)
        };
        Duration::from_micros(self.prefill_us.into())
            + Duration::from_nanos(nanos(input).saturating_sub(nanos(cached)))
    }

    /// How long one more call waits for a slot where `replicas` have `calls` already.
    #[inline]
    #[must_use]
    pub fn slot_wait(&self, calls: u32, replicas: u32) -> Duration {
        let slots = (u64::from(self.slots) * u64::from(replicas)).max(1);
        let ahead = (u64::from(calls) + 1).saturating_sub(slots);
        Duration::from_millis(ahead * u64::from(self.call_ms) / slots)
    }
}
