//! The usage of a continued stream, in which the prompt and each output token count once.

use base::{Tokens, Usage};

/// The usage of a stream's interrupted segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CarriedUsage {
    /// The prompt, and the output so far.
    pub usage: Usage,
    /// Whether the first upstream reported the prompt's tokens before it failed.
    pub is_prompt_reported: bool,
    /// The length of the resent text, which its tokens cannot exceed.
    pub text_bytes: u64,
    /// The bound on the input that the call's hold was computed with.
    pub max_input: Option<Tokens>,
    /// The bound on the output that the call's hold was computed with.
    pub max_output: Option<Tokens>,
}

impl CarriedUsage {
    /// The whole stream's usage, given the final report of its `last` upstream.
    ///
    /// That report's input is the prompt plus the resent text. Whichever of the two is better known is subtracted to get
    /// the other, so an error moves tokens between input and output and never adds any.
    pub fn with_report(&self, last: Usage) -> Usage {
        let difference = |known: Tokens| Some(last.input.0.saturating_sub(known.0)).filter(|rest| *rest > 0);
        if self.is_prompt_reported {
            let resent = difference(self.usage.input).filter(|resent| *resent <= self.text_bytes);
            return self.joined(self.usage, resent.map_or(self.usage.output, Tokens), last);
        }
        let input = difference(self.usage.output).map_or(self.usage.input, Tokens);
        let input = self.max_input.map_or(input, |most| most.min(input));
        let cached_input = last.cached_input.min(input);
        let cache_write = last.cache_write.min(Tokens(input.0.saturating_sub(cached_input.0)));
        let prompt = Usage {
            input,
            cached_input,
            cache_write,
            cache_write_1h: last.cache_write_1h.min(cache_write),
            audio_input: last.audio_input.min(input),
            ..last
        };
        self.joined(prompt, self.usage.output, last)
    }

    /// The whole stream's usage, given only the output of its `last` segment.
    pub fn with_output(&self, last: Usage) -> Usage {
        self.joined(self.usage, self.usage.output, last)
    }

    /// The input of `prompt`, and the `earlier` output followed by that of `last`. The earlier output yields to the cap,
    /// because the last upstream's own cap came from an estimate of it.
    fn joined(&self, prompt: Usage, earlier: Tokens, last: Usage) -> Usage {
        let room = self.max_output.map(|cap| Tokens(cap.0.saturating_sub(last.output.0)));
        Usage {
            output: room.map_or(earlier, |room| room.min(earlier)).saturating_add(last.output),
            reasoning: last.reasoning,
            audio_output: last.audio_output,
            image_output: last.image_output,
            busy_ms: self.usage.busy_ms.saturating_add(last.busy_ms),
            service_tier: last.service_tier.or(prompt.service_tier),
            // An upstream's cost covers one segment, with the resent text as input.
            reported_cost: None,
            ..prompt
        }
    }
}
