//! Token usage as reported by the provider.

use base::{MediaInput, NanoUsd, ServiceTier, Tokens, ToolUses};

/// Token counts of a response. `input` is the whole prompt, including cache reads and writes. `output` is everything
/// generated, including reasoning. `None` means not reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReportedUsage {
    /// All prompt tokens.
    pub input: u64,
    /// Part of `input` read from the provider's cache.
    pub cached: Option<u64>,
    /// Part of `input` written to the provider's cache.
    pub cache_written: Option<u64>,
    /// Part of `input` that is audio and not cached.
    pub input_audio: Option<u64>,
    /// Parts of `input` that are other media.
    pub media: MediaInput<Option<u64>>,
    /// All generated tokens.
    pub output: u64,
    /// Part of `output` that is reasoning.
    pub thinking: Option<u64>,
    /// Part of `output` that is audio.
    pub output_audio: Option<u64>,
    /// Part of `cache_written` that is cached for one hour.
    pub cache_written_1h: Option<u64>,
    /// Part of `output` that is images.
    pub output_image: Option<u64>,
    /// Web searches that the provider ran.
    pub web_searches: Option<u64>,
    /// Uses of the provider's other tools.
    pub tools: ToolUses,
    /// The provider's own figure for the cost.
    pub cost: Option<NanoUsd>,
    /// The service tier that the response names.
    pub service_tier: Option<ServiceTier>,
    /// Whether the response names a geography that has a surcharge.
    pub regional: Option<bool>,
}

impl ReportedUsage {
    /// Returns input plus output tokens.
    pub const fn total(&self) -> u64 {
        self.input.saturating_add(self.output)
    }

    /// Converts to billable usage, clamping each part to its total.
    pub fn to_billable(&self) -> base::Usage {
        let part = |count: Option<u64>, of: u64| Tokens(count.unwrap_or(0).min(of));
        let Self { input, cached, cache_written, input_audio, output, thinking, output_audio, .. } = *self;
        base::Usage {
            cached_input: part(cached, input),
            cache_write: part(cache_written, input),
            audio_input: part(input_audio, input),
            reasoning: part(thinking, output),
            audio_output: part(output_audio, output),
            cache_write_1h: part(self.cache_written_1h, part(cache_written, input).0),
            image_output: part(self.output_image, output),
            web_searches: u32::try_from(self.web_searches.unwrap_or(0)).unwrap_or(u32::MAX),
            service_tier: self.service_tier,
            regional: self.regional,
            tool_uses: self.tools,
            reported_cost: self.cost,
            media: self.media.map(|count| u32::try_from(part(count, input).0).unwrap_or(u32::MAX)),
            ..base::Usage::of_text(Tokens(input), Tokens(output))
        }
    }
}
