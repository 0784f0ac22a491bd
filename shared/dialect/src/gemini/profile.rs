//! Differences between the upstreams that serve Gemini's API.

pub use wire::catalog::traits::SchemaForm;
use wire::catalog::traits::{ModelTraits, ReasoningControl};

use crate::canon::ReasoningConfig;

/// The request variants that a Gemini upstream accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GeminiModelProfile {
    /// The accepted schema form.
    pub schemas: SchemaForm,
    /// How reasoning is set.
    pub family: ModelFamily,
    /// The lowest setting of a model that cannot disable reasoning.
    pub least_reasoning: Option<ReasoningConfig>,
    /// Whether to omit ids from tool calls and results. Older Vertex versions reject the field and match by order.
    pub no_ids: bool,
}

/// Model families that need different requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModelFamily {
    /// Gemini 3 and later: reasoning is set by level, and a tool call without its signature is rejected.
    Levels,
    /// Earlier models: reasoning is set by a token budget.
    Budgets,
}

impl GeminiModelProfile {
    /// Returns the profile of a model with these traits.
    pub fn of(traits: &ModelTraits) -> Self {
        let has_levels = traits.accepts_reasoning(ReasoningControl::Effort);
        Self {
            schemas: traits.schema.unwrap_or(SchemaForm::Json),
            family: if has_levels { ModelFamily::Levels } else { ModelFamily::Budgets },
            least_reasoning: crate::fit::least_reasoning(traits),
            no_ids: false,
        }
    }
}

impl Default for GeminiModelProfile {
    fn default() -> Self {
        Self::of(&ModelTraits::default())
    }
}
