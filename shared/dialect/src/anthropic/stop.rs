//! Maps the stop reasons of the Messages API.

use crate::canon::StopReason;

/// Parses a stop reason; `sequence` is the stop sequence that matched.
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

/// Returns this API's name for the reason, plus the upstream's own name if this API has no equivalent.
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

/// Returns the stop sequence that matched.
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
