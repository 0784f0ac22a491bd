//! Writes the thinking settings by effort or by budget, and handles options that conflict with thinking.

use serde_json::json;
use wire::catalog::traits::Keyword as _;

use super::{AnthropicBodyBuilder, ThinkingMode};
use crate::canon::{
    ApiFeature, ChatCall, ConversionError, Effort, ReasoningConfig, ToolChoice, reasoning_feature,
};
use crate::history::continues_without_thinking;

/// The smallest thinking budget that the API accepts, in tokens.
const MIN_BUDGET: u64 = 1_024;

const FORCED_TOOL_CALL: &str = "reasoning cannot be combined with a forced tool call";
const LIMIT_TOO_LOW: &str =
    "the output limit is too low for reasoning: the budget must be at least 1024 tokens and below it";
pub(crate) const NO_BUDGET: &str = "the model chooses how much to reason";
const UNSIGNED_TOOL_CALL: &str = "an earlier tool call lacks the signed reasoning that the model requires";

impl AnthropicBodyBuilder<'_> {
    /// Writes the thinking settings. `cap` is the output token limit, if any.
    pub(super) fn thinking(
        &mut self,
        call: &ChatCall,
        mode: ThinkingMode,
        cap: Option<u64>,
    ) -> Result<(), ConversionError> {
        let Some(thinking) = call.thinking else { return Ok(()) };
        let feature = reasoning_feature(thinking);
        if !self.check_feature(feature)? {
            return Ok(());
        }
        if thinking == ReasoningConfig::Off {
            self.put("thinking", json!({"type": "disabled"}));
            return Ok(());
        }
        if !call.tools.is_empty() && matches!(call.tool_choice, Some(ToolChoice::Any | ToolChoice::Named(_)))
        {
            self.report_loss(feature, FORCED_TOOL_CALL);
            return Ok(());
        }
        match mode {
            ThinkingMode::ByEffort => self.by_effort(thinking),
            ThinkingMode::ByBudget if continues_without_thinking(call) => {
                self.report_loss(feature, UNSIGNED_TOOL_CALL);
            }
            ThinkingMode::ByBudget => self.by_budget(thinking, cap),
        }
        Ok(())
    }

    fn by_effort(&mut self, thinking: ReasoningConfig) {
        match thinking {
            ReasoningConfig::Off | ReasoningConfig::Adaptive => {}
            ReasoningConfig::Effort(effort) => {
                self.config.insert("effort".to_owned(), effort.max(Effort::Low).as_str().into());
            }
            ReasoningConfig::Budget(_) => self.report_loss(ApiFeature::ThinkingBudget, NO_BUDGET),
        }
        self.is_thinking = true;
        self.put("thinking", json!({"type": "adaptive"}));
    }

    fn by_budget(&mut self, thinking: ReasoningConfig, cap: Option<u64>) {
        let Some(tokens) = thinking_budget(thinking, cap) else {
            return self.report_loss(reasoning_feature(thinking), LIMIT_TOO_LOW);
        };
        self.is_thinking = true;
        self.put("thinking", json!({"type": "enabled", "budget_tokens": tokens}));
    }
}

/// Returns a budget that is at least the minimum and below the output limit; `None` if both cannot hold.
pub(crate) fn thinking_budget(thinking: ReasoningConfig, cap: Option<u64>) -> Option<u64> {
    let wanted = match thinking {
        ReasoningConfig::Off => return None,
        ReasoningConfig::Adaptive => budget(Effort::High),
        ReasoningConfig::Effort(effort) => budget(effort),
        ReasoningConfig::Budget(tokens) => tokens,
    };
    let max_budget = cap.map_or(u64::MAX, |cap| cap.saturating_sub(1));
    (max_budget >= MIN_BUDGET).then(|| wanted.clamp(MIN_BUDGET, max_budget))
}

/// Maps effort to a token budget. The highest is the most that the API advises without streaming.
const fn budget(effort: Effort) -> u64 {
    match effort {
        Effort::Minimal => MIN_BUDGET,
        Effort::Low => 4_096,
        Effort::Medium => 8_192,
        Effort::High => 16_384,
        Effort::ExtraHigh => 24_576,
        Effort::Max => 32_768,
    }
}
