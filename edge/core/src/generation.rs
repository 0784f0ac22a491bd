//! The maximum output that a model can generate in a given time.
//!
//! This limits the charge for output that was neither observed nor reported, as after a cancellation or a crash.

use std::time::Duration;

use base::Tokens;

/// Output tokens per second that one response is assumed never to exceed. Large hosted models generate 50 to 300.
pub const MAX_TOKENS_PER_SECOND: u64 = 2_000;

/// The maximum output tokens of one response after `elapsed`, rounded up.
pub fn max_output(elapsed: Duration) -> Tokens {
    let tokens = elapsed.as_micros().saturating_mul(MAX_TOKENS_PER_SECOND.into()).div_ceil(1_000_000);
    Tokens(u64::try_from(tokens).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_grows_with_time_and_is_rounded_up() {
        assert_eq!(max_output(Duration::ZERO), Tokens(0));
        assert_eq!(max_output(Duration::from_micros(1)), Tokens(1));
        assert_eq!(max_output(Duration::from_millis(1_500)), Tokens(3_000));
        assert_eq!(max_output(Duration::MAX), Tokens(u64::MAX));
    }
}
