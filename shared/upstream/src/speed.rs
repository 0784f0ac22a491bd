//! A latency model of one healthy replica, configured or learned from its responses.

pub(crate) mod fit;
pub(crate) mod learned;

use std::time::Duration;

use base::{Tokens, Usage};
use wire::catalog::SpeedProfile;
use wire::regions::OUTPUT_WEIGHT;

/// The latency parameters of a replica, which prefills one input at a time and decodes many outputs concurrently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ModelSpeed {
    /// Prefill of an empty input, in microseconds.
    pub prefill_us: u32,
    /// Prefill time per token, in nanoseconds.
    pub token_ns: u32,
    /// Prefill time per squared token count (attention), in picoseconds.
    pub square_ps: u32,
    /// Time between output tokens, in microseconds.
    pub decode_us: u32,
    /// Calls served concurrently.
    pub slots: u32,
    /// Mean time that a call occupies a slot, in milliseconds.
    pub call_ms: u32,
}

impl ModelSpeed {
    /// Derives the parameters from a measurement. Without one, calls take no time and slots are unlimited.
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

    /// A replica's peak throughput in weighted tokens per second, bounded by serial prefill and by its slots.
    pub fn peak(measured: SpeedProfile) -> u32 {
        let speed = Self::from_measured(Some(measured));
        let input = u64::from(measured.input_tokens);
        let each = speed
            .prefill(Tokens(input), Tokens(0))
            .max(Duration::from_millis(speed.call_ms.into()) / speed.slots.max(1));
        let work = u128::from(input + u64::from(measured.output_tokens) * OUTPUT_WEIGHT);
        u32::try_from(work * 1_000_000 / each.as_micros().max(1)).unwrap_or(u32::MAX).max(1)
    }

    /// Estimates the time to first token from the total time of a non-streaming response. Returns zero if speed or
    /// usage is unknown.
    pub fn estimate_first_token(&self, total: Duration, usage: Option<&Usage>) -> Duration {
        let Some(usage) = usage.filter(|_| self.prefill_us > 0) else { return Duration::ZERO };
        let prefill = self.prefill(usage.input, Tokens(0));
        total.mul_f64(prefill.div_duration_f64(prefill + self.decode(usage.output)))
    }

    pub(crate) fn coefficients(self) -> fit::Terms {
        [
            f64::from(self.prefill_us) / 1e6,
            f64::from(self.token_ns) / 1e9,
            f64::from(self.decode_us) / 1e6,
            1.0,
        ]
    }

    fn decode(&self, output: Tokens) -> Duration {
        Duration::from_micros(output.0.saturating_mul(self.decode_us.into()))
    }

    /// The prefill time of `input`, of which the first `cached` tokens are cached. Saturates.
    #[inline]
    pub fn prefill(&self, input: Tokens, cached: Tokens) -> Duration {
        let nanos = |Tokens(count)| {
            let square = count.saturating_mul(count).saturating_mul(self.square_ps.into()) / 1_000;
            count.saturating_mul(self.token_ns.into()).saturating_add(square)
        };
        Duration::from_micros(self.prefill_us.into())
            + Duration::from_nanos(nanos(input).saturating_sub(nanos(cached)))
    }

    /// The expected wait for a slot when `replicas` replicas already have `calls` calls.
    #[inline]
    pub fn slot_wait(&self, calls: u32, replicas: u32) -> Duration {
        let slots = (u64::from(self.slots) * u64::from(replicas)).max(1);
        let ahead = (u64::from(calls) + 1).saturating_sub(slots);
        Duration::from_millis(ahead * u64::from(self.call_ms) / slots)
    }
}

/// The nearest `u32`.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
pub(crate) fn rounded(value: f64) -> u32 {
    (value + 0.5) as u32
}
