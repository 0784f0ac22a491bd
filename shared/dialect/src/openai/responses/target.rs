//! The Responses API as targets speak it. They are asked to store nothing: each call brings its whole conversation.

mod read;
mod write;

use crate::canon::{ApiFeature, FeatureSupport};
pub(crate) use read::{ResponsesStreamReader, read_response};
pub(crate) use write::write_call;

/// What becomes of a facet at such a target.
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
        | ApiFeature::Temperature
        | ApiFeature::TopP
        | ApiFeature::ThinkingEffort
        | ApiFeature::JsonObject
        | ApiFeature::JsonSchema
        | ApiFeature::User
        | ApiFeature::Metadata => Kept,
        ApiFeature::Prefill => Changed("as a finished turn of the model"),
        ApiFeature::FileText | ApiFeature::Refusal => Changed("as text"),
        ApiFeature::ToolChoiceSeveral => Changed("these tools alone are offered, and one must be called"),
        ApiFeature::ToolFailed => Changed("the result's text begins with `error: `"),
        ApiFeature::ThinkingBudget => Changed("as the effort that comes nearest"),
        ApiFeature::ThinkingOff | ApiFeature::ThinkingAdaptive => {
            Dropped("the model thinks as it does by itself")
        }
        ApiFeature::ServiceTier => Dropped(crate::extras::tier::ONLY_IF_PRICED),
        ApiFeature::ThoughtText | ApiFeature::ThoughtSignature | ApiFeature::SealedThought => {
            Dropped("earlier thoughts are not given back")
        }
        ApiFeature::StoredMedia => Refused("is known to its own provider only; send the bytes"),
        ApiFeature::Audio | ApiFeature::Video | ApiFeature::Answers | ApiFeature::Logprobs => {
            Refused("is not taken by this model's API; leave it out or ask a model that takes it")
        }
        ApiFeature::SpeakerName
        | ApiFeature::CacheMark
        | ApiFeature::Stops
        | ApiFeature::TopK
        | ApiFeature::MinP
        | ApiFeature::Seed
        | ApiFeature::FrequencyPenalty
        | ApiFeature::PresencePenalty
        | ApiFeature::RepetitionPenalty
        | ApiFeature::LogitBias => Dropped("this API has no such parameter"),
    }
}
