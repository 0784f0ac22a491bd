//! What the Messages API can say: as a target, and in the caller's words.

use crate::canon::ApiFeature;
use crate::canon::FeatureSupport::{self, Changed, Dropped, Kept, Refused};

const SYSTEM_MOVED: &str = "instructions stand before the conversation: only some models take them within it";
const NO_PARAMETER: &str = "this API has no such parameter";
const UNSUPPORTED: &str = "is not taken by this model's API; leave it out or ask a model that takes it";
const STORED_MEDIA: &str = "is known to its own provider only; send the bytes";
const UNSIGNED: &str = "this API takes only thoughts that it signed";
const NO_SCHEMA: &str = "asks for any JSON, which this model's API cannot promise; give a schema";
const SINGLE_CHOICE: &str = "asks for several answers, and this model's API gives one; ask again for each";
const NO_LOGPROBS: &str = "asks for probabilities, which this model's API does not give; leave it out";

/// How a target that speaks this API carries a facet.
#[must_use]
pub const fn feature_support(feature: ApiFeature) -> FeatureSupport {
    match feature {
        ApiFeature::Prefill
        | ApiFeature::ImageBytes
        | ApiFeature::ImageUrl
        | ApiFeature::FileBytes
        | ApiFeature::FileUrl
        | ApiFeature::FileText
        | ApiFeature::CacheMark
        | ApiFeature::Tools
        | ApiFeature::ToolStrict
        | ApiFeature::ToolChoiceNone
        | ApiFeature::ToolChoiceAny
        | ApiFeature::ToolChoiceNamed
        | ApiFeature::ParallelTools
        | ApiFeature::ToolResultMedia
        | ApiFeature::ToolFailed
        | ApiFeature::ThoughtSignature
        | ApiFeature::SealedThought
        | ApiFeature::Stops
        | ApiFeature::Temperature
        | ApiFeature::TopP
        | ApiFeature::TopK
        | ApiFeature::ThinkingOff
        | ApiFeature::User => Kept,
        ApiFeature::ToolChoiceSeveral => Changed("these tools alone are offered, and one must be called"),
        ApiFeature::Refusal => Changed("as text"),
        ApiFeature::ThinkingAdaptive => Changed("within a budget, where the model thinks by budget"),
        ApiFeature::ThinkingEffort => Changed("as a budget, where the model thinks by budget"),
        ApiFeature::ThinkingBudget => {
            Changed("by itself, where the model takes no budget; then a loss is told")
        }
        ApiFeature::JsonSchema => Changed("without its name; its description stands in the schema"),
        ApiFeature::ServiceTier => Changed("`auto` and the standard class; of others a loss is told"),
        ApiFeature::SystemMidway => Dropped(SYSTEM_MOVED),
        ApiFeature::ThoughtText => Dropped(UNSIGNED),
        ApiFeature::SpeakerName
        | ApiFeature::ImageDetail
        | ApiFeature::MinP
        | ApiFeature::Seed
        | ApiFeature::FrequencyPenalty
        | ApiFeature::PresencePenalty
        | ApiFeature::RepetitionPenalty
        | ApiFeature::LogitBias
        | ApiFeature::Metadata => Dropped(NO_PARAMETER),
        ApiFeature::Audio | ApiFeature::Video => Refused(UNSUPPORTED),
        ApiFeature::StoredMedia => Refused(STORED_MEDIA),
        ApiFeature::JsonObject => Refused(NO_SCHEMA),
        ApiFeature::Answers => Refused(SINGLE_CHOICE),
        ApiFeature::Logprobs => Refused(NO_LOGPROBS),
    }
}

/// What a caller of this API calls a facet; empty: it cannot say it.
#[must_use]
pub const fn field_path(feature: ApiFeature) -> &'static str {
    match feature {
        ApiFeature::SystemMidway | ApiFeature::Prefill => "messages[].role",
        ApiFeature::ImageBytes | ApiFeature::FileBytes | ApiFeature::FileText => {
            "messages[].content[].source.data"
        }
        ApiFeature::ImageUrl | ApiFeature::FileUrl => "messages[].content[].source.url",
        ApiFeature::StoredMedia => "messages[].content[].source.file_id",
        ApiFeature::CacheMark => "cache_control",
        ApiFeature::Tools => "tools",
        ApiFeature::ToolStrict => "tools[].strict",
        ApiFeature::ToolChoiceNone | ApiFeature::ToolChoiceAny | ApiFeature::ToolChoiceNamed => "tool_choice",
        ApiFeature::ParallelTools => "tool_choice.disable_parallel_tool_use",
        ApiFeature::ToolResultMedia => "messages[].content[].content[]",
        ApiFeature::ToolFailed => "messages[].content[].is_error",
        ApiFeature::ThoughtText => "messages[].content[].thinking",
        ApiFeature::ThoughtSignature => "messages[].content[].signature",
        ApiFeature::SealedThought => "messages[].content[].data",
        ApiFeature::Stops => "stop_sequences",
        ApiFeature::Temperature => "temperature",
        ApiFeature::TopP => "top_p",
        ApiFeature::TopK => "top_k",
        ApiFeature::ThinkingOff | ApiFeature::ThinkingAdaptive => "thinking",
        ApiFeature::ThinkingEffort => "output_config.effort",
        ApiFeature::ThinkingBudget => "thinking.budget_tokens",
        ApiFeature::JsonSchema => "output_config.format",
        ApiFeature::User => "metadata.user_id",
        ApiFeature::ServiceTier => "service_tier",
        ApiFeature::SpeakerName
        | ApiFeature::ImageDetail
        | ApiFeature::Audio
        | ApiFeature::Video
        | ApiFeature::ToolChoiceSeveral
        | ApiFeature::Refusal
        | ApiFeature::MinP
        | ApiFeature::Seed
        | ApiFeature::FrequencyPenalty
        | ApiFeature::PresencePenalty
        | ApiFeature::RepetitionPenalty
        | ApiFeature::LogitBias
        | ApiFeature::JsonObject
        | ApiFeature::Answers
        | ApiFeature::Logprobs
        | ApiFeature::Metadata => "",
    }
}
