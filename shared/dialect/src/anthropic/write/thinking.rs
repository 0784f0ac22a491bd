//! How much to think, as one kind of model or the other takes it, and what cannot stand beside it.

use serde_json::{Value, json};

use super::{AnthropicBodyBuilder, ThinkingMode};
use crate::canon::{ApiFeature, ConversionError, Effort, ReasoningConfig, ToolChoice};

/// The smallest budget that the API takes.
const MIN_BUDGET: u64 = 1_024;

const FORCED_TOOL_CALL: &str = "a model that must call a tool cannot think first";
const LIMIT_TOO_LOW: &str =
    "the answer is too short to think first: a budget has at least 1024 tokens and is below the cap";
const NO_BUDGET: &str = "the model thinks as much as it finds right";
const UNSIGNED_TOOL_CALL: &str =
    "an earlier call of a tool came without signed thoughts, which the model would need";

impl AnthropicBodyBuilder<'_> {
    /// Puts how to think. `cap`: the most tokens of the answer, where there is one.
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

    /// The budget is raised to the least one and cut below the cap; below that, nothing is thought.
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

    /// Whether results of tools are given that were called without a thought, which models that think by budget refuse.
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

/// Each about twice the one before, so that the hardest is what the API advises not to exceed without a stream.
const fn budget(effort: Effort) -> u64 {
    match effort {
        Effort::Minimal => MIN_BUDGET,
        Effort::Low => 4_096,
        Effort::Medium => 8_192,
        Effort::High => 16_384,
        Effort::Max => 32_768,
    }
}
