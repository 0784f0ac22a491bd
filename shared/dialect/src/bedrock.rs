//! Amazon Bedrock's `Converse` and `ConverseStream`, by the service model `bedrock-runtime` 2023-09-30 as of December 2026.

mod block;
mod read;
mod write;

use crate::canon::{ApiFeature, FeatureSupport};
pub(crate) use read::{read_event, read_response};
pub(crate) use write::write_call;

/// What becomes of a facet at such a target.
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
        ApiFeature::SystemMidway => Changed("joins the instructions before the conversation"),
        ApiFeature::FileText | ApiFeature::Refusal => Changed("as text"),
        ApiFeature::ToolChoiceNone => {
            Changed("no tools are offered; refused once the conversation has used some")
        }
        ApiFeature::ToolChoiceSeveral => Changed("these tools alone are offered, and one must be called"),
        ApiFeature::ThinkingOff | ApiFeature::ThinkingAdaptive | ApiFeature::ThinkingBudget => {
            Changed("for Claude; of other models a loss is told")
        }
        ApiFeature::ServiceTier => Dropped(crate::extras::tier::ONLY_IF_PRICED),
        ApiFeature::ThinkingEffort | ApiFeature::Metadata => Dropped("is not passed on to this API"),
        ApiFeature::ThoughtText => Dropped("this API takes only thoughts that it signed"),
        ApiFeature::ImageUrl | ApiFeature::FileUrl | ApiFeature::StoredMedia => Refused(block::SEND_BYTES),
        ApiFeature::JsonObject => {
            Refused("asks for any JSON, which this model's API cannot promise; give a schema")
        }
        ApiFeature::Answers | ApiFeature::Logprobs => {
            Refused("is not taken by this model's API; leave it out or ask a model that takes it")
        }
        ApiFeature::SpeakerName
        | ApiFeature::ImageDetail
        | ApiFeature::ParallelTools
        | ApiFeature::TopK
        | ApiFeature::MinP
        | ApiFeature::Seed
        | ApiFeature::FrequencyPenalty
        | ApiFeature::PresencePenalty
        | ApiFeature::RepetitionPenalty
        | ApiFeature::LogitBias
        | ApiFeature::User => Dropped("this API has no such parameter"),
    }
}
