//! The Responses API as an upstream API. A converted call asks the upstream to store nothing, and carries its whole
//! conversation.

pub(crate) mod events;
pub(crate) mod read;
mod write;

use crate::canon::{ApiFeature, FeatureSupport};
pub(crate) use write::write_call;

/// Returns how an upstream of this API supports a feature.
pub(crate) const fn feature_support(feature: ApiFeature) -> FeatureSupport {
    use FeatureSupport::{Changed, Dropped, Kept, Refused};
    match feature {
        ApiFeature::SystemMidway
        | ApiFeature::ImageBytes
        | ApiFeature::ImageUrl
        | ApiFeature::ImageDetail
        | ApiFeature::FileBytes
        | ApiFeature::FileUrl
        | ApiFeature::Tools
        | ApiFeature::ToolStrict
        | ApiFeature::ToolChoiceNone
        | ApiFeature::ToolChoiceAny
        | ApiFeature::ToolChoiceNamed
        | ApiFeature::ParallelTools
        | ApiFeature::ToolResultMedia
        | ApiFeature::ThoughtSignature
        | ApiFeature::Temperature
        | ApiFeature::TopP
        | ApiFeature::ThinkingOff
        | ApiFeature::ThinkingEffort
        | ApiFeature::JsonObject
        | ApiFeature::JsonSchema
        | ApiFeature::User
        | ApiFeature::Metadata => Kept,
        ApiFeature::Prefill => Changed("as a completed assistant message"),
        ApiFeature::FileText | ApiFeature::Refusal => Changed("as text"),
        ApiFeature::ToolChoiceSeveral => Changed("only these tools are offered, and one must be called"),
        ApiFeature::ToolFailed => Changed("the result's text begins with `error: `"),
        ApiFeature::ThinkingBudget => Changed("as the nearest effort level"),
        ApiFeature::ThinkingAdaptive => Dropped("the model's default reasoning is used"),
        ApiFeature::ServiceTier => Dropped(crate::priced_fields::ONLY_IF_PRICED),
        ApiFeature::ThoughtText | ApiFeature::SealedThought => {
            Dropped("only the model's own encrypted reasoning is sent")
        }
        ApiFeature::StoredMedia => {
            Refused("refers to a file stored at another provider; send the bytes inline")
        }
        ApiFeature::Audio | ApiFeature::Video | ApiFeature::Answers | ApiFeature::Logprobs => {
            Refused("is not supported by this model's API; remove it or use a model that supports it")
        }
        ApiFeature::Stops => Dropped("enforced by the gateway"),
        ApiFeature::SpeakerName
        | ApiFeature::CacheMark
        | ApiFeature::TopK
        | ApiFeature::MinP
        | ApiFeature::Seed
        | ApiFeature::FrequencyPenalty
        | ApiFeature::PresencePenalty
        | ApiFeature::RepetitionPenalty
        | ApiFeature::LogitBias => Dropped("this API has no such parameter"),
    }
}
