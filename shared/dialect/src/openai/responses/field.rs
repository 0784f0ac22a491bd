//! The field paths of the Responses API as a client API.

use crate::canon::ApiFeature;

/// Returns a feature's field path in a client's request; empty if this API has no such field.
pub const fn field_path(feature: ApiFeature) -> &'static str {
    match feature {
        ApiFeature::SystemMidway | ApiFeature::Prefill => "input[].role",
        ApiFeature::ImageBytes | ApiFeature::ImageUrl => "input[].content[].image_url",
        ApiFeature::ImageDetail => "input[].content[].detail",
        ApiFeature::FileBytes => "input[].content[].file_data",
        ApiFeature::FileUrl => "input[].content[].file_url",
        ApiFeature::StoredMedia => "input[].content[].file_id",
        ApiFeature::CacheMark => "input[].content[].prompt_cache_breakpoint",
        ApiFeature::Tools => "tools",
        ApiFeature::ToolStrict => "tools[].strict",
        ApiFeature::ToolChoiceNone
        | ApiFeature::ToolChoiceAny
        | ApiFeature::ToolChoiceNamed
        | ApiFeature::ToolChoiceSeveral => "tool_choice",
        ApiFeature::ParallelTools => "parallel_tool_calls",
        ApiFeature::ToolResultMedia => "input[].output[]",
        ApiFeature::ThoughtText => "input[].summary",
        ApiFeature::ThoughtSignature | ApiFeature::SealedThought => "input[].encrypted_content",
        ApiFeature::Refusal => "input[].content[].refusal",
        ApiFeature::Temperature => "temperature",
        ApiFeature::TopP => "top_p",
        ApiFeature::ThinkingOff | ApiFeature::ThinkingEffort => "reasoning.effort",
        ApiFeature::JsonObject | ApiFeature::JsonSchema => "text.format",
        ApiFeature::User => "user",
        ApiFeature::Metadata => "metadata",
        ApiFeature::ServiceTier => "service_tier",
        ApiFeature::SpeakerName
        | ApiFeature::Audio
        | ApiFeature::Video
        | ApiFeature::FileText
        | ApiFeature::ToolFailed
        | ApiFeature::Stops
        | ApiFeature::TopK
        | ApiFeature::MinP
        | ApiFeature::Seed
        | ApiFeature::FrequencyPenalty
        | ApiFeature::PresencePenalty
        | ApiFeature::RepetitionPenalty
        | ApiFeature::LogitBias
        | ApiFeature::ThinkingAdaptive
        | ApiFeature::ThinkingBudget
        | ApiFeature::Answers
        | ApiFeature::Logprobs => "",
    }
}
