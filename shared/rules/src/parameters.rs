//! The request parameters that a rule may override: those of sampling and reasoning, which change neither the model,
//! the streaming nor the price per token.

use serde_json::Value as Json;

use crate::variable::suggestion;

/// A parameter, named as in Chat Completions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub enum Parameter {
    MaxTokens,
    ReasoningEffort,
    Temperature,
    TopP,
    TopK,
    MinP,
    Seed,
    FrequencyPenalty,
    PresencePenalty,
    RepetitionPenalty,
    Stop,
    Verbosity,
}

const EFFORTS: [&str; 7] = ["none", "minimal", "low", "medium", "high", "xhigh", "max"];

/// The most stop sequences that Chat Completions accepts.
const MAX_STOPS: usize = 4;
const MAX_STOP_BYTES: usize = 256;

impl Parameter {
    /// Every parameter.
    pub const ALL: [Self; 12] = base::variants();

    /// The name in a rule's `parameters`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::MaxTokens => "max_tokens",
            Self::ReasoningEffort => "reasoning_effort",
            Self::Temperature => "temperature",
            Self::TopP => "top_p",
            Self::TopK => "top_k",
            Self::MinP => "min_p",
            Self::Seed => "seed",
            Self::FrequencyPenalty => "frequency_penalty",
            Self::PresencePenalty => "presence_penalty",
            Self::RepetitionPenalty => "repetition_penalty",
            Self::Stop => "stop",
            Self::Verbosity => "verbosity",
        }
    }

    /// Looks up a parameter.
    ///
    /// # Errors
    /// A message with a hint.
    pub fn named(name: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|parameter| parameter.name() == name).ok_or_else(|| {
            let hint = match name {
                "model" => "give the rule `targets`".to_owned(),
                "max_completion_tokens" | "max_output_tokens" => "write max_tokens, for every API".to_owned(),
                "reasoning" | "thinking" => "write reasoning_effort, for every API".to_owned(),
                "stop_sequences" => "write stop, for every API".to_owned(),
                _other => suggestion(name, &Self::ALL.map(Self::name)),
            };
            format!("a rule cannot override this parameter; {hint}")
        })
    }

    /// Checks a value.
    ///
    /// # Errors
    /// A message with the accepted values.
    pub fn check(self, value: &Json) -> Result<(), String> {
        let is_within =
            |least: f64, most: f64| value.as_f64().is_some_and(|number| (least..=most).contains(&number));
        let is_whole =
            |least: u64, most: u64| value.as_u64().is_some_and(|number| (least..=most).contains(&number));
        let is_among = |words: &[&str]| value.as_str().is_some_and(|word| words.contains(&word));
        let (is_valid, expected) = match self {
            Self::MaxTokens => (is_whole(1, 10_000_000), "a whole number from 1 to 10000000"),
            Self::ReasoningEffort => (is_among(&EFFORTS), "none, minimal, low, medium, high, xhigh or max"),
            Self::Temperature => (is_within(0.0, 2.0), "a number from 0 to 2"),
            Self::TopP | Self::MinP => (is_within(0.0, 1.0), "a number from 0 to 1"),
            Self::TopK => (is_whole(1, 1_000_000), "a whole number from 1 to 1000000"),
            // Gemini's seed has 32 bits with a sign.
            Self::Seed => (is_whole(0, 2_147_483_647), "a whole number from 0 to 2147483647"),
            Self::FrequencyPenalty | Self::PresencePenalty => (is_within(-2.0, 2.0), "a number from -2 to 2"),
            Self::RepetitionPenalty => (is_within(0.01, 2.0), "a number from 0.01 to 2"),
            Self::Stop => (is_stop_list(value), "a list of 1 to 4 strings of 1 to 256 bytes, such as [END]"),
            Self::Verbosity => (is_among(&["low", "medium", "high"]), "low, medium or high"),
        };
        if is_valid { Ok(()) } else { Err(format!("must be {expected}")) }
    }
}

fn is_stop_list(value: &Json) -> bool {
    let is_stop = |stop: &Json| stop.as_str().is_some_and(|stop| (1..=MAX_STOP_BYTES).contains(&stop.len()));
    value.as_array().is_some_and(|stops| (1..=MAX_STOPS).contains(&stops.len()) && stops.iter().all(is_stop))
}
