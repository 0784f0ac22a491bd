//! Reads the `usage` of Chat Completions and Responses, and the counters that compatible services add to any API.

use std::time::Duration;

use base::{HostedTool, NanoUsd, ServiceTier, ToolUses};

use super::{MAX_PLAUSIBLE_TOKENS, for_each_value};
use crate::canon::ReportedUsage;
use crate::priced_fields::parse_served_tier;

/// Exclusive bound on a reported cost: $10,000.
const MAX_PLAUSIBLE_COST: NanoUsd = NanoUsd(10_000_000_000_000);

/// The counters of one `usage` object. One that appears under several names has its largest value.
#[derive(Debug, Default)]
pub(crate) struct UsageCounts {
    input: Option<u64>,
    output: Option<u64>,
    total: Option<u64>,
    cached: Option<u64>,
    written: Option<u64>,
    written_long: Option<u64>,
    /// Cache reads and writes under Anthropic's names, which some services leave out of `input`.
    outer_cached: Option<u64>,
    outer_written: Option<u64>,
    /// Mistral leaves these out of `input`.
    input_audio: Option<u64>,
    /// Whether the report has seconds of input audio, as Mistral's has.
    has_audio_seconds: bool,
    /// Unlike in a [`ReportedUsage`], the images include the cached ones.
    media: base::MediaInput<Option<u64>>,
    reasoning: Option<u64>,
    /// Reasoning tokens beside `output`. `SGLang` includes them there, and Perplexity does not.
    outer_reasoning: Option<u64>,
    output_audio: Option<u64>,
    output_image: Option<u64>,
    /// Perplexity's tokens of search results, which `input` excludes, and its searches.
    citations: Option<u64>,
    queries: Option<u64>,
    searches: Option<u64>,
    pub(crate) tools: ToolUses,
    cost: Option<NanoUsd>,
    /// With the customer's own key, `OpenRouter`'s `cost` is only its fee, and the provider bills this.
    upstream_cost: Option<NanoUsd>,
    has_own_key: bool,
    /// Mistral names the tier here, and others beside the report.
    service_tier: Option<ServiceTier>,
    /// The input or the output is not a plausible count.
    is_invalid: bool,
    /// A number other than zero has a name that is not known here.
    pub(crate) has_unknown: bool,
}

impl UsageCounts {
    /// Reads the JSON text of a `usage` object.
    pub(crate) fn read(usage: &str) -> Self {
        let mut counts = Self::default();
        for_each_value(usage, &mut |parent, name, value| {
            let is_known = counts.add(parent, name, value);
            counts.has_unknown |=
                !is_known && value != "0" && value.starts_with(|first: char| first.is_ascii_digit());
        });
        counts
    }

    /// The usage, with each part clamped to its total; `None` if a total is missing or invalid, since a guess would be billed.
    pub(crate) fn usage(&self) -> Option<ReportedUsage> {
        let prompt = self.input.filter(|_input| !self.is_invalid)?;
        let completion = self.output.unwrap_or(0);
        let cache = self.outer_cached.unwrap_or(0) + self.outer_written.unwrap_or(0);
        let is_cache_outside = cache > prompt || self.total == Some(prompt + cache + completion);
        let input = prompt + if is_cache_outside { cache } else { 0 } + self.citations.unwrap_or(0);
        let excess = self.total.unwrap_or(0).saturating_sub(input + completion);
        let audio = self.input_audio.or_else(|| self.has_audio_seconds.then_some(excess));
        let input = input + audio.filter(|audio| *audio > input || *audio == excess).unwrap_or(0);
        // Some servers leave reasoning out of the completion and count it in the total only.
        let mut output = completion.max(self.total.unwrap_or(0).saturating_sub(input));
        if let Some(reasoning) = self.outer_reasoning
            && (reasoning > completion || self.citations.or(self.queries).is_some())
        {
            output = output.max(completion + reasoning);
        }
        let part = |count: Option<u64>, of: u64| count.map(|count| count.min(of));
        let fresh_audio = audio.map(|audio| audio.saturating_sub(self.media.cached_audio.unwrap_or(0)));
        Some(ReportedUsage {
            input,
            cached: part(self.cached.max(self.outer_cached), input),
            cache_written: part(self.written.max(self.outer_written), input),
            cache_written_1h: self.written_long.filter(|count| *count > 0),
            input_audio: part(fresh_audio, input),
            media: self.media(),
            output,
            thinking: part(self.reasoning.max(self.outer_reasoning), output),
            output_audio: part(self.output_audio, output),
            output_image: part(self.output_image, output),
            web_searches: self.searches.max(self.queries).filter(|count| *count > 0),
            tools: self.tools,
            cost: self.cost(),
            service_tier: self.service_tier,
            regional: None,
        })
    }

    /// The counts of media that are not zero.
    pub(crate) fn media(&self) -> base::MediaInput<Option<u64>> {
        let image_input =
            self.media.image_input.map(|all| all.saturating_sub(self.media.cached_image.unwrap_or(0)));
        base::MediaInput { image_input, ..self.media }.map(|count| count.filter(|count| *count > 0))
    }

    /// The cost of the whole request, if the report has a plausible one.
    pub(crate) fn cost(&self) -> Option<NanoUsd> {
        let upstream = if self.has_own_key { self.upstream_cost? } else { NanoUsd(0) };
        Some(self.cost?.saturating_add(upstream)).filter(|cost| *cost < MAX_PLAUSIBLE_COST)
    }

    /// Records one value, and returns whether its name is known.
    pub(super) fn add(&mut self, parent: &str, name: &str, value: &str) -> bool {
        let count = value.trim_suffix(".0").parse::<u64>().ok();
        let plausible = count.filter(|count| *count < MAX_PLAUSIBLE_TOKENS);
        match (parent, name) {
            ("", "prompt_tokens" | "input_tokens" | "completion_tokens" | "output_tokens")
                if plausible.is_none() =>
            {
                self.is_invalid = true;
            }
            ("", "cost" | "estimated_cost") | ("cost", "total_cost") => {
                self.cost = self.cost.max(dollars(value));
            }
            // A tick of xAI is a tenth of a nano-dollar.
            ("", "cost_in_usd_ticks") => {
                self.cost = self.cost.max(count.map(|ticks| NanoUsd(ticks.div_ceil(10))));
            }
            ("cost_details", "upstream_inference_cost") => self.upstream_cost = dollars(value),
            ("", "service_tier") => self.service_tier = parse_served_tier(value.trim_matches('"')),
            // No rate of a price is for these seconds, so the counter stays unknown.
            ("", "prompt_audio_seconds") => {
                self.has_audio_seconds = true;
                return false;
            }
            ("", "is_byok") => self.has_own_key = value == "true",
            ("server_tool_use" | "server_tool_use_details" | "server_side_tool_usage_details", _) => {
                return self.add_tool(name, plausible.unwrap_or(0));
            }
            _tokens => {
                let Some(known) = self.counter(parent, name) else { return false };
                *known = plausible.max(*known);
            }
        }
        true
    }

    fn add_tool(&mut self, name: &str, uses: u64) -> bool {
        let tool = match name.trim_end_matches("_requests").trim_end_matches("_calls") {
            "web_search" => {
                self.searches = self.searches.max(Some(uses));
                return true;
            }
            "code_interpreter" => Some(HostedTool::CodeExecution),
            "document_search" => Some(HostedTool::FileSearch),
            other => HostedTool::from_name(other),
        };
        tool.into_iter().for_each(|tool| self.tools.raise(tool, uses));
        tool.is_some()
    }

    fn counter(&mut self, parent: &str, name: &str) -> Option<&mut Option<u64>> {
        let (outer, inner) = parent.split_once('.').unwrap_or((parent, ""));
        let side = match outer {
            "prompt_tokens_details"
            | "prompt_token_details"
            | "input_tokens_details"
            | "input_token_details" => Side::Input,
            "completion_tokens_details" | "output_tokens_details" | "output_token_details" => Side::Output,
            "cache_creation" if name == "ephemeral_1h_input_tokens" => return Some(&mut self.written_long),
            "" => Side::Neither,
            _other => return None,
        };
        Some(match (side, inner, name) {
            (Side::Neither, _, "prompt_tokens" | "input_tokens") => &mut self.input,
            (Side::Neither, _, "completion_tokens" | "output_tokens") => &mut self.output,
            (Side::Neither, _, "total_tokens") => &mut self.total,
            (Side::Neither, _, "cache_read_input_tokens") => &mut self.outer_cached,
            (Side::Neither, _, "cache_creation_input_tokens") => &mut self.outer_written,
            (Side::Neither, _, "reasoning_tokens") => &mut self.outer_reasoning,
            (Side::Neither, _, "citation_tokens") => &mut self.citations,
            (Side::Neither, _, "num_search_queries") => &mut self.queries,
            (
                Side::Neither | Side::Input,
                "",
                "cached_tokens" | "num_cached_tokens" | "prompt_cache_hit_tokens" | "cache_read_tokens",
            ) => &mut self.cached,
            (
                Side::Neither | Side::Input,
                "",
                "cache_write_tokens" | "cache_creation_tokens" | "cache_creation_input_tokens",
            ) => &mut self.written,
            (Side::Input, _, "ephemeral_1h_input_tokens" | "ttl_12h_tokens") => &mut self.written_long,
            (Side::Input, "", "audio_tokens") | (Side::Neither, _, "audio_prompt_tokens") => {
                &mut self.input_audio
            }
            (Side::Input, "cached_tokens_details", "audio_tokens") => &mut self.media.cached_audio,
            (Side::Input, "cached_tokens_details", "image_tokens") => &mut self.media.cached_image,
            (Side::Input, "", "image_tokens") => &mut self.media.image_input,
            (Side::Input, "", "video_tokens") => &mut self.media.video_input,
            (Side::Output, "", "reasoning_tokens" | "thinking_tokens") => &mut self.reasoning,
            (Side::Output, "", "audio_tokens") => &mut self.output_audio,
            (Side::Output, "", "image_tokens") => &mut self.output_image,
            _other => return None,
        })
    }
}

/// The total whose details hold a counter.
#[derive(Clone, Copy)]
enum Side {
    Input,
    Output,
    Neither,
}

/// Parses dollars to the nearest nano-dollar. `Duration` has the same scale, and rejects negative and infinite numbers.
fn dollars(number: &str) -> Option<NanoUsd> {
    let amount = Duration::try_from_secs_f64(number.parse().ok()?).ok()?;
    u64::try_from(amount.as_nanos()).ok().map(NanoUsd)
}
