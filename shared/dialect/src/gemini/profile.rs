//! Differences between the upstreams that serve Gemini's API.

/// The request variants that a Gemini upstream accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GeminiModelProfile {
    /// The accepted schema form.
    pub schemas: SchemaForm,
    /// The model family.
    pub family: ModelFamily,
    /// Whether to omit ids from tool calls and results. Older Vertex versions reject the field and match by order.
    pub no_ids: bool,
    /// Whether the upstream is Vertex, whose `countTokens` takes the call's fields at the top level instead of a
    /// wrapped call.
    pub vertex: bool,
}

/// The form in which an upstream accepts schemas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SchemaForm {
    /// As JSON Schema, in `parametersJsonSchema` and `responseJsonSchema`.
    #[default]
    Json,
    /// As the subset of an `OpenAPI` schema that `parameters` and `responseSchema` take.
    Subset,
}

/// Model families that need different requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ModelFamily {
    /// Gemini 3 and later: reasoning is set by level, and a tool call without its signature is rejected.
    #[default]
    Levels,
    /// The larger models of Gemini 3 and later, which accept only the levels low and high.
    TwoLevels,
    /// Earlier models: reasoning is set by a token budget.
    Budgets,
}

impl GeminiModelProfile {
    /// Returns the profile of this model on Google's own service.
    #[must_use]
    pub fn for_model(model: &str) -> Self {
        Self {
            schemas: SchemaForm::for_model(model),
            family: ModelFamily::for_model(model),
            no_ids: false,
            vertex: false,
        }
    }
}

impl SchemaForm {
    /// Infers the form from the model name. JSON Schema arrived with Gemini 2.5.
    #[must_use]
    pub fn for_model(model: &str) -> Self {
        let name = model.rsplit('/').next().unwrap_or(model);
        let old = ["gemini-1", "gemini-2.0", "gemma", "learnlm"];
        if old.iter().any(|prefix| name.starts_with(prefix)) { Self::Subset } else { Self::Json }
    }
}

impl ModelFamily {
    /// Infers the family from the model name, defaulting to the newer one.
    #[must_use]
    pub fn for_model(model: &str) -> Self {
        let name = model.rsplit('/').next().unwrap_or(model);
        let old = ["gemini-1", "gemini-2", "gemma", "learnlm"];
        if old.iter().any(|prefix| name.starts_with(prefix)) {
            Self::Budgets
        } else if name.contains("-pro") {
            Self::TwoLevels
        } else {
            Self::Levels
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_form_of_schemas_follows_from_the_name() {
        assert_eq!(GeminiModelProfile::for_model("models/gemini-2.0-flash-001").schemas, SchemaForm::Subset);
        assert_eq!(GeminiModelProfile::for_model("gemini-2.5-pro").schemas, SchemaForm::Json);
        assert_eq!(GeminiModelProfile::for_model("gemini-3-pro-preview").schemas, SchemaForm::Json);
    }

    #[test]
    fn the_line_follows_from_the_name() {
        for (name, family) in [
            ("gemini-2.5-flash", ModelFamily::Budgets),
            ("publishers/google/models/gemini-2.0-flash-001", ModelFamily::Budgets),
            ("models/gemini-3-pro-preview", ModelFamily::TwoLevels),
            ("gemini-3-flash-preview", ModelFamily::Levels),
            ("gemini-flash-latest", ModelFamily::Levels),
        ] {
            assert_eq!(ModelFamily::for_model(name), family, "{name}");
        }
    }
}
