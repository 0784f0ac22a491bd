//! Maps the finish reasons of chat completions.

use crate::canon::StopReason;

/// Parses a finish reason. `called` says whether a tool was called, since servers report `stop` for a forced tool call.
pub(super) fn read(reason: &str, called: bool) -> StopReason {
    match reason {
        "stop" | "eos" | "eos_token" if called => StopReason::ToolCalls,
        "stop" | "eos" | "eos_token" => StopReason::End,
        "length" | "max_tokens" => StopReason::Length,
        "tool_calls" | "function_call" => StopReason::ToolCalls,
        "content_filter" => StopReason::ContentFilter,
        other => StopReason::Other(other.to_owned()),
    }
}

/// Returns this API's name for the reason, plus the upstream's own name if this API has no equivalent.
pub(super) fn write(stop: &StopReason) -> (&'static str, Option<&str>) {
    match stop {
        StopReason::End | StopReason::Sequence(_) => ("stop", None),
        StopReason::Length => ("length", None),
        StopReason::ContextWindow => ("length", Some("model_context_window_exceeded")),
        StopReason::ToolCalls => ("tool_calls", None),
        StopReason::ContentFilter => ("content_filter", None),
        StopReason::Pause => ("stop", Some("pause_turn")),
        StopReason::Other(native) => ("stop", Some(native)),
    }
}
