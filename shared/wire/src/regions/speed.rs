//! Combines the speeds that edges have learned.

use crate::catalog::SpeedProfile;

impl SpeedProfile {
    /// The speed of a replica about which nothing is known yet.
    pub const ASSUMED: Self = Self {
        first_token_ms: 1,
        prefill_tokens_per_s: 10_000,
        decode_tokens_per_s: 50,
        slots: 1_024,
        input_tokens: 1_000,
        output_tokens: 200,
    };

    /// The mean of each field; `None` without any profile. Rates, slots and input are at least 1.
    pub fn mean(profiles: impl Iterator<Item = Self> + Clone) -> Option<Self> {
        let count = profiles.clone().count() as u64;
        let mean = |field: fn(Self) -> u32| {
            u32::try_from(profiles.clone().map(field).map(u64::from).sum::<u64>().checked_div(count)?).ok()
        };
        Some(Self {
            first_token_ms: mean(|one| one.first_token_ms)?,
            prefill_tokens_per_s: mean(|one| one.prefill_tokens_per_s)?.max(1),
            decode_tokens_per_s: mean(|one| one.decode_tokens_per_s)?.max(1),
            slots: mean(|one| one.slots)?.max(1),
            input_tokens: mean(|one| one.input_tokens)?.max(1),
            output_tokens: mean(|one| one.output_tokens)?,
        })
    }

    /// The `configured` rates and slots if there are any, with the `learned` size of a call if there is one.
    pub fn effective(configured: Option<Self>, learned: Option<Self>) -> Option<Self> {
        let Self { input_tokens, output_tokens, .. } = learned.or(configured)?;
        Some(Self { input_tokens, output_tokens, ..configured.or(learned)? })
    }
}
