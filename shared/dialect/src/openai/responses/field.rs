//! What a call can say, in the words of this API's callers.

use crate::canon::Facet;

/// What a caller of the Responses API calls a facet; empty: it cannot say it.
#[must_use]
pub const fn field(facet: Facet) -> &'static str {
    match facet {
        Facet::SystemMidway | Facet::Prefill => "input[].role",
        Facet::ImageBytes | Facet::ImageUrl => "input[].content[].image_url",
        Facet::ImageDetail => "input[].content[].detail",
        Facet::FileBytes => "input[].content[].file_data",
        Facet::FileUrl => "input[].content[].file_url",
        Facet::StoredMedia => "input[].content[].file_id",
        Facet::Tools => "tools",
        Facet::ToolStrict => "tools[].strict",
        Facet::ToolChoiceNone | Facet::ToolChoiceAny | Facet::ToolChoiceNamed | Facet::ToolChoiceSeveral => {
            "tool_choice"
        }
        Facet::ParallelTools => "parallel_tool_calls",
        Facet::ToolResultMedia => "input[].output[]",
        Facet::ThoughtText => "input[].summary",
        Facet::ThoughtSignature | Facet::SealedThought => "input[].encrypted_content",
        Facet::Refusal => "input[].content[].refusal",
        Facet::Temperature => "temperature",
        Facet::TopP => "top_p",
        Facet::ThinkingOff | Facet::ThinkingEffort => "reasoning.effort",
        Facet::JsonObject | Facet::JsonSchema => "text.format",
        Facet::User => "user",
        Facet::Metadata => "metadata",
        Facet::ServiceTier => "service_tier",
        Facet::SpeakerName
        | Facet::Audio
        | Facet::Video
        | Facet::FileText
        | Facet::CacheMark
        | Facet::ToolFailed
        | Facet::Stops
        | Facet::TopK
        | Facet::MinP
        | Facet::Seed
        | Facet::FrequencyPenalty
        | Facet::PresencePenalty
        | Facet::RepetitionPenalty
        | Facet::LogitBias
        | Facet::ThinkingAdaptive
        | Facet::ThinkingBudget
        | Facet::Answers
        | Facet::Logprobs => "",
    }
}
