//! Feature support of chat completions as an upstream API, and its field paths as a client API.

use crate::canon::ApiFeature;
use crate::canon::FeatureSupport::{self, Changed, Dropped, Kept, Refused};

const AUTOMATIC_CACHING: &str = "unless the model takes cache marks";
const NO_EARLIER_REASONING: &str = "unless the model takes earlier reasoning";
const STORED_MEDIA: &str = "refers to a file stored at another provider; send the bytes inline";
const NO_PARAMETER: &str = "this API has no such parameter";

/// Returns how an upstream of this API supports a feature.
pub const fn feature_support(feature: ApiFeature) -> FeatureSupport {
    match feature {
        ApiFeature::SystemMidway
        | ApiFeature::SpeakerName
        | ApiFeature::Prefill
        | ApiFeature::ImageBytes
        | ApiFeature::ImageUrl
        | ApiFeature::ImageDetail
        | ApiFeature::Audio
        | ApiFeature::FileBytes
        | ApiFeature::Tools
        | ApiFeature::ToolStrict
        | ApiFeature::ToolChoiceNone
        | ApiFeature::ToolChoiceAny
        | ApiFeature::ToolChoiceNamed
        | ApiFeature::ParallelTools
        | ApiFeature::Refusal
        | ApiFeature::Stops
        | ApiFeature::Temperature
        | ApiFeature::TopP
        | ApiFeature::Seed
        | ApiFeature::FrequencyPenalty
        | ApiFeature::PresencePenalty
        | ApiFeature::LogitBias
        | ApiFeature::ThinkingOff
        | ApiFeature::ThinkingEffort
        | ApiFeature::JsonObject
        | ApiFeature::JsonSchema
        | ApiFeature::Answers
        | ApiFeature::Logprobs
        | ApiFeature::User
        | ApiFeature::Metadata => Kept,
        ApiFeature::FileText => Changed("as text"),
        ApiFeature::ToolChoiceSeveral => Changed("only these tools are offered, and one must be called"),
        ApiFeature::ToolResultMedia => Changed("in a user message after the results"),
        ApiFeature::ToolFailed => Changed("the result's text begins with `error: `"),
        ApiFeature::ThinkingBudget => Changed("as the nearest effort level"),
        ApiFeature::CacheMark => Dropped(AUTOMATIC_CACHING),
        ApiFeature::ThoughtText | ApiFeature::ThoughtSignature | ApiFeature::SealedThought => {
            Dropped(NO_EARLIER_REASONING)
        }
        ApiFeature::TopK | ApiFeature::MinP | ApiFeature::RepetitionPenalty => Dropped(NO_PARAMETER),
        ApiFeature::ServiceTier => Dropped(crate::priced_fields::ONLY_IF_PRICED),
        ApiFeature::ThinkingAdaptive => Dropped("the model's default reasoning is used"),
        ApiFeature::Video => {
            Refused("is video, which this model's API does not accept; send frames as images")
        }
        ApiFeature::FileUrl => Refused("is a URL, which this model's API does not fetch; send the bytes"),
        ApiFeature::StoredMedia => Refused(STORED_MEDIA),
    }
}

/// Returns a feature's field path in a client's request; empty if this API has no such field.
pub const fn field_path(feature: ApiFeature) -> &'static str {
    match feature {
        ApiFeature::SystemMidway | ApiFeature::Prefill => "messages[].role",
        ApiFeature::SpeakerName => "messages[].name",
        ApiFeature::ImageBytes | ApiFeature::ImageUrl => "messages[].content[].image_url.url",
        ApiFeature::ImageDetail => "messages[].content[].image_url.detail",
        ApiFeature::Audio => "messages[].content[].input_audio",
        ApiFeature::FileBytes => "messages[].content[].file.file_data",
        ApiFeature::StoredMedia => "messages[].content[].file.file_id",
        ApiFeature::CacheMark => "cache_control",
        ApiFeature::Tools => "tools",
        ApiFeature::ToolStrict => "tools[].function.strict",
        ApiFeature::ToolChoiceNone
        | ApiFeature::ToolChoiceAny
        | ApiFeature::ToolChoiceNamed
        | ApiFeature::ToolChoiceSeveral => "tool_choice",
        ApiFeature::ParallelTools => "parallel_tool_calls",
        ApiFeature::ToolResultMedia => "messages[].content[]",
        ApiFeature::ThoughtText => "messages[].reasoning_content",
        ApiFeature::ThoughtSignature | ApiFeature::SealedThought => "messages[].reasoning_details",
        ApiFeature::Refusal => "messages[].refusal",
        ApiFeature::Stops => "stop",
        ApiFeature::Temperature => "temperature",
        ApiFeature::TopP => "top_p",
        ApiFeature::TopK => "top_k",
        ApiFeature::MinP => "min_p",
        ApiFeature::Seed => "seed",
        ApiFeature::FrequencyPenalty => "frequency_penalty",
        ApiFeature::PresencePenalty => "presence_penalty",
        ApiFeature::RepetitionPenalty => "repetition_penalty",
        ApiFeature::LogitBias => "logit_bias",
        ApiFeature::ThinkingOff | ApiFeature::ThinkingEffort => "reasoning_effort",
        ApiFeature::ThinkingAdaptive => "thinking",
        ApiFeature::ThinkingBudget => "thinking.budget_tokens",
        ApiFeature::JsonObject | ApiFeature::JsonSchema => "response_format",
        ApiFeature::Answers => "n",
        ApiFeature::Logprobs => "logprobs",
        ApiFeature::User => "user",
        ApiFeature::Metadata => "metadata",
        ApiFeature::ServiceTier => "service_tier",
        ApiFeature::Video | ApiFeature::FileUrl | ApiFeature::FileText | ApiFeature::ToolFailed => "",
    }
}
