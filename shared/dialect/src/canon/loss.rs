//! Tracks what a conversion cannot preserve. Such a field is either rejected by name, or dropped and reported.

use std::fmt;

/// Maximum number of losses listed individually per call.
const MAX_LISTED_LOSSES: usize = 16;

/// A request feature that not every dialect supports. The order and the variant names are those of the printed table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::VariantArray)]
pub enum ApiFeature {
    /// A system message in the middle of the conversation.
    SystemMidway,
    /// The name of a turn's author.
    SpeakerName,
    /// A final assistant turn for the model to continue.
    Prefill,
    /// An image's bytes.
    ImageBytes,
    /// An image URL.
    ImageUrl,
    /// The image detail level.
    ImageDetail,
    /// Audio input.
    Audio,
    /// Video input.
    Video,
    /// A document's bytes.
    FileBytes,
    /// A document URL.
    FileUrl,
    /// A document as plain text.
    FileText,
    /// Media in the provider's own store.
    StoredMedia,
    /// A prompt cache breakpoint.
    CacheMark,
    /// Tools.
    Tools,
    /// Tool arguments that must follow their schema.
    ToolStrict,
    /// Tools are defined, but none may be called.
    ToolChoiceNone,
    /// Some tool must be called.
    ToolChoiceAny,
    /// One named tool must be called.
    ToolChoiceNamed,
    /// One of several named tools must be called.
    ToolChoiceSeveral,
    /// Whether several tools may be called in a turn.
    ParallelTools,
    /// Media in a tool result.
    ToolResultMedia,
    /// Whether a tool failed.
    ToolFailed,
    /// Earlier reasoning without a signature.
    ThoughtText,
    /// Earlier reasoning with its signature.
    ThoughtSignature,
    /// Earlier reasoning that only the provider can read.
    SealedThought,
    /// An earlier refusal.
    Refusal,
    /// Stop sequences.
    Stops,
    /// Temperature.
    Temperature,
    /// Nucleus sampling.
    TopP,
    /// Top-k sampling.
    TopK,
    /// Min-p sampling.
    MinP,
    /// A seed.
    Seed,
    /// Frequency penalty.
    FrequencyPenalty,
    /// Presence penalty.
    PresencePenalty,
    /// Repetition penalty.
    RepetitionPenalty,
    /// Logit bias.
    LogitBias,
    /// Reasoning disabled.
    ThinkingOff,
    /// Reasoning at the model's discretion.
    ThinkingAdaptive,
    /// Reasoning with an effort level.
    ThinkingEffort,
    /// Reasoning with a token budget.
    ThinkingBudget,
    /// Output as a JSON object.
    JsonObject,
    /// Output that follows a JSON Schema.
    JsonSchema,
    /// Multiple choices.
    Answers,
    /// Token log probabilities.
    Logprobs,
    /// The end user id.
    User,
    /// Client metadata.
    Metadata,
    /// A service tier.
    ServiceTier,
}

impl ApiFeature {
    /// Every feature, in declaration order.
    pub const ALL: [Self; 47] = base::variants();
}

/// How a dialect supports a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeatureSupport {
    /// Preserved unchanged.
    Kept,
    /// Expressed differently, with the same effect on the response. The string describes how.
    Changed(&'static str),
    /// Omitted and reported as a loss; the call is still served. The string describes the effect.
    Dropped(&'static str),
    /// The call is rejected, because omitting the feature would change its meaning. The string is the error and hint.
    Refused(&'static str),
}

/// A request is invalid in its own dialect, or the upstream's dialect cannot express it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{param}` {message}")]
pub struct ConversionError {
    /// The offending field, as a path in the client's body, such as `messages[2].content[0]`.
    pub param: String,
    /// The problem and how to fix it.
    pub message: String,
}

impl ConversionError {
    /// Creates an error for the field `param`.
    pub fn new(param: impl Into<String>, message: impl Into<String>) -> Self {
        Self { param: param.into(), message: message.into() }
    }
}

impl From<json::shape::ShapeError> for ConversionError {
    fn from(error: json::shape::ShapeError) -> Self {
        Self::new("", error.to_string())
    }
}

/// One field that a conversion did not preserve.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FieldLoss {
    /// The field's path in the client's body.
    pub path: String,
    /// The effect of the loss; empty if the upstream simply has no equivalent.
    pub note: &'static str,
}

impl fmt::Display for FieldLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.note {
            "" => f.write_str(&self.path),
            note => write!(f, "{} ({note})", self.path),
        }
    }
}

/// Maps a feature to its field path in the client's body, with `[]` for an array index.
pub type FieldPaths = fn(ApiFeature) -> &'static str;

/// The losses of one conversion. Bounded: the first few are listed and the rest are counted.
#[derive(Clone, Debug)]
pub struct LossReport {
    fields: FieldPaths,
    listed: Vec<FieldLoss>,
    unlisted: usize,
}

impl LossReport {
    /// Creates an empty report for a client API with these field paths.
    pub const fn new(fields: FieldPaths) -> Self {
        Self { fields, listed: Vec::new(), unlisted: 0 }
    }

    /// Returns a feature's field path in the client's API; empty if that API has no such field.
    pub fn field_path(&self, feature: ApiFeature) -> &'static str {
        (self.fields)(feature)
    }

    /// Returns the listed losses, in the order encountered.
    pub fn listed(&self) -> &[FieldLoss] {
        &self.listed
    }

    /// Returns the number of losses beyond those listed.
    pub const fn unlisted(&self) -> usize {
        self.unlisted
    }

    /// Whether nothing was lost.
    pub const fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }

    /// Records that the field at `path` is dropped.
    pub fn drop(&mut self, path: impl Into<String>, note: &'static str) {
        let loss = FieldLoss { path: path.into(), note };
        if self.listed.contains(&loss) {
            return;
        }
        if self.listed.len() < MAX_LISTED_LOSSES {
            self.listed.push(loss);
        } else {
            self.unlisted = self.unlisted.saturating_add(1);
        }
    }

    /// Removes the losses with this note, because their fields are sent after all.
    pub fn retract_noted(&mut self, note: &str) {
        self.listed.retain(|loss| loss.note != note);
    }

    /// Removes the loss for `path`, because the field is sent after all.
    pub fn retract(&mut self, path: &str) {
        self.listed.retain(|loss| loss.path != path);
    }

    /// Applies `support` to a feature that the call uses, recording any loss. Returns whether to write the feature.
    ///
    /// # Errors
    /// [`ConversionError`] if the upstream's API rejects the feature.
    pub fn check_feature(
        &mut self,
        feature: ApiFeature,
        support: FeatureSupport,
    ) -> Result<bool, ConversionError> {
        match support {
            FeatureSupport::Kept | FeatureSupport::Changed(_) => Ok(true),
            FeatureSupport::Dropped(note) => {
                self.drop(self.field_path(feature), note);
                Ok(false)
            }
            FeatureSupport::Refused(hint) => Err(ConversionError::new(self.field_path(feature), hint)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_is_told_once_and_the_list_is_bounded() {
        let mut losses = LossReport::new(|_facet| "");
        for index in 0..20 {
            losses.drop(format!("messages[{index}].name"), "");
            losses.drop("seed", "");
        }
        assert_eq!(losses.listed().len(), MAX_LISTED_LOSSES);
        assert_eq!(losses.unlisted(), 5, "the seed is told, and fifteen names");
    }

    #[test]
    fn every_facet_is_listed() {
        let last = ApiFeature::ServiceTier as usize;
        assert!(ApiFeature::ALL.iter().map(|feature| *feature as usize).eq(0..=last));
    }

    #[test]
    fn what_a_target_refuses_names_the_field() {
        let field = |feature| if feature == ApiFeature::Tools { "tools" } else { "" };
        let mut losses = LossReport::new(field);
        let refused = losses
            .check_feature(ApiFeature::Tools, FeatureSupport::Refused("has no like there; leave it out"));
        assert_eq!(refused.unwrap_err().to_string(), "`tools` has no like there; leave it out");
    }
}
