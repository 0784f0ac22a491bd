//! How long one healthy replica of a model takes, as measured once for the model and its hardware.

use std::time::Duration;

use base::Tokens;

/// A replica reads one input at a time (prefill) and writes many outputs at once (decode).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Speed {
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

impl Speed {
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
