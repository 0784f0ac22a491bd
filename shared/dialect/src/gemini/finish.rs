//! Why an answer ended, in the words of this API.

use crate::canon::StopReason;

/// Reasons that only this API knows, and that mean no filter: written back as they were read.
const NATIVE_REASONS: [&str; 11] = [
    "RECITATION",
    "LANGUAGE",
    "OTHER",
    MALFORMED_CALL,
    "IMAGE_OTHER",
    "NO_IMAGE",
    "IMAGE_RECITATION",
    "UNEXPECTED_TOOL_CALL",
    "TOO_MANY_TOOL_CALLS",
    "MISSING_THOUGHT_SIGNATURE",
    "MALFORMED_RESPONSE",
];

/// The model called a tool with arguments that are none.
pub(super) const MALFORMED_CALL: &str = "MALFORMED_FUNCTION_CALL";

/// Reads a finish reason; `None` where it says nothing. `called`: a tool was called, for which this API has no reason.
pub(super) fn read(reason: &str, called: bool) -> Option<StopReason> {
    Some(match reason {
        "" | "FINISH_REASON_UNSPECIFIED" => return None,
        "STOP" if called => StopReason::ToolCalls,
        "STOP" => StopReason::End,
        "MAX_TOKENS" => StopReason::Length,
        "SAFETY"
        | "BLOCKLIST"
        | "PROHIBITED_CONTENT"
        | "SPII"
        | "IMAGE_SAFETY"
        | "IMAGE_PROHIBITED_CONTENT"
        | "MODEL_ARMOR" => StopReason::ContentFilter,
        other => StopReason::Other(other.to_owned()),
    })
}

/// The word of the closed set, and what the target said where that set has no word for it.
pub(super) fn write(stop: &StopReason) -> (&str, Option<&str>) {
    match stop {
        StopReason::End | StopReason::Sequence(_) | StopReason::ToolCalls => ("STOP", None),
        StopReason::Length => ("MAX_TOKENS", None),
        StopReason::ContextWindow => ("MAX_TOKENS", Some("model_context_window_exceeded")),
        StopReason::ContentFilter => ("SAFETY", None),
        StopReason::Pause => ("OTHER", Some("pause_turn")),
        StopReason::Other(native) if NATIVE_REASONS.contains(&native.as_str()) => (native, None),
        StopReason::Other(native) => ("OTHER", Some(native)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Case B069.
    #[test]
    fn b069_only_what_is_a_filter_is_told_as_one() {
        for word in ["SAFETY", "BLOCKLIST", "PROHIBITED_CONTENT", "SPII", "IMAGE_SAFETY"] {
            assert_eq!(read(word, false), Some(StopReason::ContentFilter), "{word}");
        }
        for word in ["MALFORMED_FUNCTION_CALL", "RECITATION", "OTHER", "LANGUAGE", "SOMETHING_NEW"] {
            let stop = read(word, true).unwrap();
            assert_eq!(stop, StopReason::Other(word.to_owned()));
            let (written, native) = write(&stop);
            assert_eq!(native.unwrap_or(written), word, "the native word is kept");
        }
        assert_eq!(write(&StopReason::Other("SOMETHING_NEW".to_owned())), ("OTHER", Some("SOMETHING_NEW")));
        assert_eq!(read("FINISH_REASON_UNSPECIFIED", false), None);
    }
}
