//! Why an answer ended, in the words of the Messages API.

use crate::canon::StopReason;

/// Reads a stop reason; `sequence`: the caller's text that it came to.
pub(super) fn read(reason: &str, sequence: Option<String>) -> StopReason {
    match reason {
        "end_turn" => StopReason::End,
        "stop_sequence" => StopReason::Sequence(sequence),
        "max_tokens" => StopReason::Length,
        "model_context_window_exceeded" => StopReason::ContextWindow,
        "tool_use" => StopReason::ToolCalls,
        "refusal" => StopReason::ContentFilter,
        "pause_turn" => StopReason::Pause,
        other => StopReason::Other(other.to_owned()),
    }
}

/// The word of the closed set, and what the target said where that set has no word for it.
pub(super) fn write(stop: &StopReason) -> (&'static str, Option<&str>) {
    match stop {
        StopReason::End => ("end_turn", None),
        StopReason::Sequence(_) => ("stop_sequence", None),
        StopReason::Length => ("max_tokens", None),
        StopReason::ContextWindow => ("model_context_window_exceeded", None),
        StopReason::ToolCalls => ("tool_use", None),
        StopReason::ContentFilter => ("refusal", None),
        StopReason::Pause => ("pause_turn", None),
        StopReason::Other(native) => ("end_turn", Some(native)),
    }
}

/// The caller's text that the answer came to.
pub(super) fn sequence(stop: &StopReason) -> Option<&str> {
    match stop {
        StopReason::Sequence(sequence) => sequence.as_deref(),
        StopReason::End
        | StopReason::Length
        | StopReason::ContextWindow
        | StopReason::ToolCalls
        | StopReason::ContentFilter
        | StopReason::Pause
        | StopReason::Other(_) => None,
    }
}
