//! Writes the thinking settings by effort or by budget, and handles options that conflict with thinking.

use serde_json::{Value, json};

use super::{AnthropicBodyBuilder, ThinkingMode};
use crate::canon::{ApiFeature, ConversionError, Effort, ReasoningConfig, ToolChoice};

/// The smallest thinking budget that the API accepts, in tokens.
const MIN_BUDGET: u64 = 1_024;

const FORCED_TOOL_CALL: &str = "reasoning cannot be combined with a forced tool call";
const LIMIT_TOO_LOW: &str =
    "the output limit is too low for reasoning: the budget must be at least 1024 tokens and below it";
const NO_BUDGET: &str = "the model chooses how much to reason";
const UNSIGNED_TOOL_CALL: &str = "an earlier tool call lacks the signed reasoning that the model requires";

impl AnthropicBodyBuilder<'_> {
    /// Writes the thinking settings. `cap` is the output token limit, if any.
    pub(super) fn thinking(
        &mut self,
        thinking: Option<ReasoningConfig>,
        mode: ThinkingMode,
        cap: Option<u64>,
        choice: Option<&ToolChoice>,
    ) -> Result<(), ConversionError> {
        let Some(thinking) = thinking else { return Ok(()) };
        let feature = facet(thinking);
        if !self.check_feature(feature)? {
            return Ok(());
        }
        if thinking == ReasoningConfig::Off {
            self.put("thinking", json!({"type": "disabled"}));
            return Ok(());
        }
        if self.fields.contains_key("tools") && matches!(choice, Some(ToolChoice::Any | ToolChoice::Named(_)))
        {
            self.report_loss(feature, FORCED_TOOL_CALL);
            return Ok(());
        }
        match mode {
            ThinkingMode::ByEffort => self.by_effort(thinking),
            ThinkingMode::ByBudget => self.by_budget(thinking, cap),
        }
        Ok(())
    }

    fn by_effort(&mut self, thinking: ReasoningConfig) {
        match thinking {
            ReasoningConfig::Off | ReasoningConfig::Adaptive => {}
            ReasoningConfig::Effort(effort) => {
                self.config.insert("effort".to_owned(), effort_name(effort).into());
            }
            ReasoningConfig::Budget(_) => self.report_loss(ApiFeature::ThinkingBudget, NO_BUDGET),
        }
        self.is_thinking = true;
        self.put("thinking", json!({"type": "adaptive"}));
    }

    /// Clamps the budget to at least the minimum and below the output limit. If both cannot hold, thinking is dropped.
    fn by_budget(&mut self, thinking: ReasoningConfig, cap: Option<u64>) {
        let wanted = match thinking {
            ReasoningConfig::Off => return,
            ReasoningConfig::Adaptive => budget(Effort::High),
            ReasoningConfig::Effort(effort) => budget(effort),
            ReasoningConfig::Budget(tokens) => tokens,
        };
        let max_budget = cap.map_or(u64::MAX, |cap| cap.saturating_sub(1));
        if max_budget < MIN_BUDGET {
            self.report_loss(facet(thinking), LIMIT_TOO_LOW);
        } else if self.continues_tool_call_without_thinking() {
            self.report_loss(facet(thinking), UNSIGNED_TOOL_CALL);
        } else {
            let tokens = wanted.max(MIN_BUDGET).min(max_budget);
            self.is_thinking = true;
            self.put("thinking", json!({"type": "enabled", "budget_tokens": tokens}));
        }
    }

    /// Whether the last message holds results of tool calls made without a thinking block. Models that think by budget
    /// reject that.
    fn continues_tool_call_without_thinking(&self) -> bool {
        let messages = self.fields.get("messages").and_then(Value::as_array);
        let Some([.., called, given]) = messages.map(Vec::as_slice) else { return false };
        let first_kind = |message: &Value| {
            let block = message.get("content")?.get(0)?;
            block.get("type")?.as_str().map(str::to_owned)
        };
        let has_thinking =
            first_kind(called).is_some_and(|kind| kind == "thinking" || kind == "redacted_thinking");
        first_kind(given).as_deref() == Some("tool_result") && !has_thinking
    }
}

const fn facet(thinking: ReasoningConfig) -> ApiFeature {
    match thinking {
        ReasoningConfig::Off => ApiFeature::ThinkingOff,
        ReasoningConfig::Adaptive => ApiFeature::ThinkingAdaptive,
        ReasoningConfig::Effort(_) => ApiFeature::ThinkingEffort,
        ReasoningConfig::Budget(_) => ApiFeature::ThinkingBudget,
    }
}

const fn effort_name(effort: Effort) -> &'static str {
    match effort {
        Effort::Minimal | Effort::Low => "low",
        Effort::Medium => "medium",
        Effort::High => "high",
        Effort::Max => "max",
    }
}

/// Maps effort to a token budget. Each level is about twice the previous one, and the highest is the most that the API
/// advises without streaming.
const fn budget(effort: Effort) -> u64 {
    match effort {
        Effort::Minimal => MIN_BUDGET,
        Effort::Low => 4_096,
        Effort::Medium => 8_192,
        Effort::High => 16_384,
        Effort::Max => 32_768,
    }
}
