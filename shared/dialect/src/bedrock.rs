//! Amazon Bedrock's `Converse` and `ConverseStream`, by the service model `bedrock-runtime` 2023-09-30 as of December 2026.

mod block;
pub(crate) mod embed;
mod read;
mod write;

use crate::canon::{ApiFeature, FeatureSupport};
pub(crate) use read::{read_event, read_response};
pub(crate) use write::write_call;

/// Returns how an upstream of this API supports a feature.
pub(crate) const fn feature_support(feature: ApiFeature) -> FeatureSupport {
    use FeatureSupport::{Changed, Dropped, Kept, Refused};
    match feature {
        ApiFeature::Prefill
        | ApiFeature::ImageBytes
        | ApiFeature::FileBytes
        | ApiFeature::Audio
        | ApiFeature::Video
        | ApiFeature::CacheMark
        | ApiFeature::Tools
        | ApiFeature::ToolStrict
        | ApiFeature::ToolChoiceAny
        | ApiFeature::ToolChoiceNamed
        | ApiFeature::ToolResultMedia
        | ApiFeature::ToolFailed
        | ApiFeature::ThoughtSignature
        | ApiFeature::SealedThought
        | ApiFeature::Stops
        | ApiFeature::Temperature
        | ApiFeature::TopP
        | ApiFeature::JsonSchema => Kept,
        ApiFeature::SystemMidway => Changed("in its place, as text of the user"),
        ApiFeature::FileText | ApiFeature::Refusal => Changed("as text"),
        ApiFeature::ToolChoiceNone => {
            Changed("no tools are offered, and earlier calls and results become text")
        }
        ApiFeature::ToolChoiceSeveral => Changed("only these tools are offered, and one must be called"),
        ApiFeature::TopK
        | ApiFeature::ThinkingOff
        | ApiFeature::ThinkingAdaptive
        | ApiFeature::ThinkingEffort
        | ApiFeature::ThinkingBudget => Changed("for Claude; reported as a loss for other models"),
        ApiFeature::ServiceTier => Dropped(crate::priced_fields::ONLY_IF_PRICED),
        ApiFeature::Metadata => Dropped("is not passed on to this API"),
        ApiFeature::ThoughtText => Dropped("this API accepts only reasoning that it signed"),
        ApiFeature::ImageUrl | ApiFeature::FileUrl | ApiFeature::StoredMedia => Refused(block::SEND_BYTES),
        ApiFeature::JsonObject => Changed("as an instruction"),
        ApiFeature::Answers | ApiFeature::Logprobs => {
            Refused("is not supported by this model's API; remove it or use a model that supports it")
        }
        ApiFeature::SpeakerName
        | ApiFeature::ImageDetail
        | ApiFeature::ParallelTools
        | ApiFeature::MinP
        | ApiFeature::Seed
        | ApiFeature::FrequencyPenalty
        | ApiFeature::PresencePenalty
        | ApiFeature::RepetitionPenalty
        | ApiFeature::LogitBias
        | ApiFeature::User => Dropped("this API has no such parameter"),
    }
}
