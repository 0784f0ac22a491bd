//! The request parameters that a rule may override: those that every client API has, and that change neither the model,
//! the streaming nor the price per token.

use serde_json::Value as Json;

use crate::variable::suggestion;

/// A parameter, named as in Chat Completions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "self-explanatory names")]
pub enum Parameter {
    MaxTokens,
    ReasoningEffort,
    Temperature,
    TopP,
}

const EFFORTS: [&str; 4] = ["none", "low", "medium", "high"];

impl Parameter {
    /// Every parameter.
    pub const ALL: [Self; 4] = [Self::MaxTokens, Self::ReasoningEffort, Self::Temperature, Self::TopP];

    /// The name in a rule's `parameters`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::MaxTokens => "max_tokens",
            Self::ReasoningEffort => "reasoning_effort",
            Self::Temperature => "temperature",
            Self::TopP => "top_p",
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
        let is_up_to = |most: f64| value.as_f64().is_some_and(|number| (0.0..=most).contains(&number));
        let (is_valid, expected) = match self {
            Self::MaxTokens => (
                value.as_u64().is_some_and(|tokens| (1..=10_000_000).contains(&tokens)),
                "a whole number from 1 to 10000000",
            ),
            Self::ReasoningEffort => {
                (value.as_str().is_some_and(|effort| EFFORTS.contains(&effort)), "none, low, medium or high")
            }
            Self::Temperature => (is_up_to(2.0), "a number from 0 to 2"),
            Self::TopP => (is_up_to(1.0), "a number from 0 to 1"),
        };
        if is_valid { Ok(()) } else { Err(format!("must be {expected}")) }
    }
}
