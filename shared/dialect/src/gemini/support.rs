//! Feature support of Gemini's API as an upstream, and its field paths as a client API.

use crate::canon::ApiFeature;
use crate::canon::FeatureSupport::{self, Changed, Dropped, Kept, Refused};

const NO_PARAMETER: &str = "this API has no such parameter";
const STORED_MEDIA: &str = "refers to a file stored at another provider; send the bytes inline";

/// Returns how an upstream of this API supports a feature.
pub const fn feature_support(feature: ApiFeature) -> FeatureSupport {
    match feature {
        ApiFeature::Prefill
        | ApiFeature::ImageBytes
        | ApiFeature::ImageUrl
        | ApiFeature::Audio
        | ApiFeature::Video
        | ApiFeature::FileBytes
        | ApiFeature::FileUrl
        | ApiFeature::FileText
        | ApiFeature::Tools
        | ApiFeature::ToolChoiceNone
        | ApiFeature::ToolChoiceAny
        | ApiFeature::ToolChoiceNamed
        | ApiFeature::ToolChoiceSeveral
        | ApiFeature::ToolFailed
        | ApiFeature::ThoughtText
        | ApiFeature::ThoughtSignature
        | ApiFeature::Stops
        | ApiFeature::Temperature
        | ApiFeature::TopP
        | ApiFeature::TopK
        | ApiFeature::Seed
        | ApiFeature::FrequencyPenalty
        | ApiFeature::PresencePenalty
        | ApiFeature::ThinkingAdaptive
        | ApiFeature::ThinkingBudget
        | ApiFeature::JsonObject
        | ApiFeature::JsonSchema
        | ApiFeature::Answers
        | ApiFeature::Logprobs => Kept,
        ApiFeature::SystemMidway => Changed("in its place, as text of the user"),
        ApiFeature::ToolStrict => Changed("applies to all tools at once, as the mode `VALIDATED`"),
        ApiFeature::ToolResultMedia => Changed("next to the tool result"),
        ApiFeature::Refusal => Changed("as text"),
        ApiFeature::ThinkingOff => {
            Changed("as a budget of 0, or as the lowest level for models that take levels")
        }
        ApiFeature::ThinkingEffort => {
            Changed("as a level, or as a number of tokens for models that take those")
        }
        ApiFeature::SpeakerName => Dropped("turns have no speaker's name"),
        ApiFeature::ImageDetail => Dropped("the model's default detail is used"),
        ApiFeature::CacheMark => Dropped("the provider caches automatically"),
        ApiFeature::ParallelTools => Dropped("the model may call several tools in a turn"),
        ApiFeature::SealedThought => Dropped("only the original provider can read it"),
        ApiFeature::MinP
        | ApiFeature::RepetitionPenalty
        | ApiFeature::LogitBias
        | ApiFeature::User
        | ApiFeature::Metadata => Dropped(NO_PARAMETER),
        ApiFeature::ServiceTier => Dropped(crate::priced_fields::ONLY_IF_PRICED),
        ApiFeature::StoredMedia => Refused(STORED_MEDIA),
    }
}

/// Returns a feature's field path in a client's request; empty if this API has no such field.
pub const fn field_path(feature: ApiFeature) -> &'static str {
    match feature {
        ApiFeature::Prefill => "contents[].role",
        ApiFeature::ImageBytes
        | ApiFeature::Audio
        | ApiFeature::Video
        | ApiFeature::FileBytes
        | ApiFeature::FileText => "contents[].parts[].inlineData",
        ApiFeature::ImageUrl | ApiFeature::FileUrl | ApiFeature::StoredMedia => "contents[].parts[].fileData",
        ApiFeature::Tools => "tools",
        ApiFeature::ToolStrict
        | ApiFeature::ToolChoiceNone
        | ApiFeature::ToolChoiceAny
        | ApiFeature::ToolChoiceNamed
        | ApiFeature::ToolChoiceSeveral => "toolConfig.functionCallingConfig",
        ApiFeature::ToolResultMedia => "contents[].parts[].functionResponse.parts",
        ApiFeature::ToolFailed => "contents[].parts[].functionResponse.response",
        ApiFeature::ThoughtText => "contents[].parts[].thought",
        ApiFeature::ThoughtSignature => "contents[].parts[].thoughtSignature",
        ApiFeature::Stops => "generationConfig.stopSequences",
        ApiFeature::Temperature => "generationConfig.temperature",
        ApiFeature::TopP => "generationConfig.topP",
        ApiFeature::TopK => "generationConfig.topK",
        ApiFeature::Seed => "generationConfig.seed",
        ApiFeature::FrequencyPenalty => "generationConfig.frequencyPenalty",
        ApiFeature::PresencePenalty => "generationConfig.presencePenalty",
        ApiFeature::ThinkingOff
        | ApiFeature::ThinkingAdaptive
        | ApiFeature::ThinkingEffort
        | ApiFeature::ThinkingBudget => "generationConfig.thinkingConfig",
        ApiFeature::JsonObject => "generationConfig.responseMimeType",
        ApiFeature::JsonSchema => "generationConfig.responseSchema",
        ApiFeature::Answers => "generationConfig.candidateCount",
        ApiFeature::Logprobs => "generationConfig.responseLogprobs",
        ApiFeature::Metadata => "labels",
        ApiFeature::ServiceTier => "serviceTier",
        ApiFeature::SystemMidway
        | ApiFeature::SpeakerName
        | ApiFeature::ImageDetail
        | ApiFeature::CacheMark
        | ApiFeature::ParallelTools
        | ApiFeature::SealedThought
        | ApiFeature::Refusal
        | ApiFeature::MinP
        | ApiFeature::RepetitionPenalty
        | ApiFeature::LogitBias
        | ApiFeature::User => "",
    }
}
