//! The Responses API as targets speak it. They are asked to store nothing: each call brings its whole conversation.

mod read;
mod write;

use crate::canon::{Facet, Fidelity};
pub(crate) use read::{Reader, read_answer};
pub(crate) use write::write_call;

/// What becomes of a facet at such a target.
pub(crate) const fn fidelity(facet: Facet) -> Fidelity {
    use Fidelity::{Changed, Dropped, Kept, Refused};
    match facet {
        Facet::SystemMidway
        | Facet::ImageBytes
        | Facet::ImageUrl
        | Facet::ImageDetail
        | Facet::FileBytes
        | Facet::FileUrl
        | Facet::Tools
        | Facet::ToolStrict
        | Facet::ToolChoiceNone
        | Facet::ToolChoiceAny
        | Facet::ToolChoiceNamed
        | Facet::ParallelTools
        | Facet::ToolResultMedia
        | Facet::Temperature
        | Facet::TopP
        | Facet::ThinkingEffort
        | Facet::JsonObject
        | Facet::JsonSchema
        | Facet::User
        | Facet::Metadata => Kept,
        Facet::Prefill => Changed("as a finished turn of the model"),
        Facet::FileText | Facet::Refusal => Changed("as text"),
        Facet::ToolChoiceSeveral => Changed("these tools alone are offered, and one must be called"),
        Facet::ToolFailed => Changed("the result's text begins with `error: `"),
        Facet::ThinkingBudget => Changed("as the effort that comes nearest"),
        Facet::ThinkingOff | Facet::ThinkingAdaptive => Dropped("the model thinks as it does by itself"),
        Facet::ServiceTier => Dropped(crate::extras::tier::ONLY_IF_PRICED),
        Facet::ThoughtText | Facet::ThoughtSignature | Facet::SealedThought => {
            Dropped("earlier thoughts are not given back")
        }
        Facet::StoredMedia => Refused("is known to its own provider only; send the bytes"),
        Facet::Audio | Facet::Video | Facet::Answers | Facet::Logprobs => {
            Refused("is not taken by this model's API; leave it out or ask a model that takes it")
        }
        Facet::SpeakerName
        | Facet::CacheMark
        | Facet::Stops
        | Facet::TopK
        | Facet::MinP
        | Facet::Seed
        | Facet::FrequencyPenalty
        | Facet::PresencePenalty
        | Facet::RepetitionPenalty
        | Facet::LogitBias => Dropped("this API has no such parameter"),
    }
}
