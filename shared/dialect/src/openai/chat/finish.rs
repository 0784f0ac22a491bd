//! Why an answer ended, in the words of chat completions.

use crate::canon::StopReason;

/// Reads a finish reason. `called`: a tool was called. Servers that force one tool say `stop` all the same.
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

/// The word of the closed set, and what the target said where that set has no word for it.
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
