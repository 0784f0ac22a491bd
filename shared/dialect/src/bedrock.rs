//! Amazon Bedrock's `Converse` and `ConverseStream`, by the service model `bedrock-runtime` 2023-09-30 as of December 2026.

mod block;
mod read;
mod write;

use crate::canon::{Facet, Fidelity};
pub(crate) use read::{read_answer, read_event};
pub(crate) use write::write_call;

/// What becomes of a facet at such a target.
pub(crate) const fn fidelity(facet: Facet) -> Fidelity {
    use Fidelity::{Changed, Dropped, Kept, Refused};
    match facet {
        Facet::Prefill
        | Facet::ImageBytes
        | Facet::FileBytes
        | Facet::Audio
        | Facet::Video
        | Facet::CacheMark
        | Facet::Tools
        | Facet::ToolStrict
        | Facet::ToolChoiceAny
        | Facet::ToolChoiceNamed
        | Facet::ToolResultMedia
        | Facet::ToolFailed
        | Facet::ThoughtSignature
        | Facet::SealedThought
        | Facet::Stops
        | Facet::Temperature
        | Facet::TopP
        | Facet::JsonSchema => Kept,
        Facet::SystemMidway => Changed("joins the instructions before the conversation"),
        Facet::FileText | Facet::Refusal => Changed("as text"),
        Facet::ToolChoiceNone => Changed("no tools are offered; refused once the conversation has used some"),
        Facet::ToolChoiceSeveral => Changed("these tools alone are offered, and one must be called"),
        Facet::ThinkingOff | Facet::ThinkingAdaptive | Facet::ThinkingBudget => {
            Changed("for Claude; of other models a loss is told")
        }
        Facet::ServiceTier => Dropped(crate::extras::tier::ONLY_IF_PRICED),
        Facet::ThinkingEffort | Facet::Metadata => Dropped("is not passed on to this API"),
        Facet::ThoughtText => Dropped("this API takes only thoughts that it signed"),
        Facet::ImageUrl | Facet::FileUrl | Facet::StoredMedia => Refused(block::SEND_BYTES),
        Facet::JsonObject => {
            Refused("asks for any JSON, which this model's API cannot promise; give a schema")
        }
        Facet::Answers | Facet::Logprobs => {
            Refused("is not taken by this model's API; leave it out or ask a model that takes it")
        }
        Facet::SpeakerName
        | Facet::ImageDetail
        | Facet::ParallelTools
        | Facet::TopK
        | Facet::MinP
        | Facet::Seed
        | Facet::FrequencyPenalty
        | Facet::PresencePenalty
        | Facet::RepetitionPenalty
        | Facet::LogitBias
        | Facet::User => Dropped("this API has no such parameter"),
    }
}
