//! Feature support of the Messages API as an upstream, and its field paths as a client API.

use crate::canon::ApiFeature;
use crate::canon::FeatureSupport::{self, Changed, Dropped, Kept, Refused};

const NO_PARAMETER: &str = "this API has no such parameter";
const UNSUPPORTED: &str = "is not supported by this model's API; remove it or use a model that supports it";
const STORED_MEDIA: &str = "refers to a file stored at another provider; send the bytes inline";
const UNSIGNED: &str = "this API accepts only reasoning that it signed";
const SINGLE_CHOICE: &str =
    "requests several choices, but this model's API returns one; send a request for each";
const NO_LOGPROBS: &str = "requests log probabilities, which this model's API does not return; remove it";

/// Returns how an upstream of this API supports a feature.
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
        ApiFeature::ToolChoiceSeveral => Changed("only these tools are offered, and one must be called"),
        ApiFeature::Refusal => Changed("as text"),
        ApiFeature::ThinkingAdaptive => Changed("as a budget, for models that take one"),
        ApiFeature::ThinkingEffort => Changed("as a budget, for models that take one"),
        ApiFeature::ThinkingBudget => {
            Changed("adaptive if the model takes no budget, which is reported as a loss")
        }
        ApiFeature::JsonSchema => Changed("without its name; its description moves into the schema"),
        ApiFeature::ServiceTier => Changed("`auto` and the standard tier; others are reported as a loss"),
        ApiFeature::SystemMidway => Changed("in its place, as text of the user"),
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
        ApiFeature::JsonObject => Changed("as an instruction"),
        ApiFeature::Answers => Refused(SINGLE_CHOICE),
        ApiFeature::Logprobs => Refused(NO_LOGPROBS),
    }
}

/// Returns a feature's field path in a client's request; empty if this API has no such field.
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
