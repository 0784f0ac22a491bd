//! Tells an answer with output from one that only stops, in every chat API.

use json::framing::sse::read_event;
use json::tree::{self, Json};

use super::{has, has_more_than, typed_has_content};

/// Whether a whole response has text, reasoning, a tool call, a refusal or media.
pub fn response_has_output(body: &[u8]) -> bool {
    tree::parse(body).is_ok_and(|response| has_output(&response))
}

/// The same for one complete event of a stream.
pub fn event_has_output(event: &[u8]) -> bool {
    response_has_output(&read_event(event).data.lines().join(&b'\n'))
}

fn has_output(value: &Json<'_>) -> bool {
    let of_choice = |choice: &Json<'_>| {
        has(choice, "/text")
            || ["delta", "message"].iter().any(|name| has_more_than(choice.get(name), "role"))
    };
    let of_item = |item: &Json<'_>| kind(item) != Some("message") || has_output(item);
    let of_event = |kind: &str| {
        ["content_block_", "response."].iter().any(|family| kind.starts_with(family))
            && ["start", "added", "delta"].iter().any(|step| kind.ends_with(step))
            && typed_has_content(kind, value)
    };
    any(value, "choices", &of_choice)
        || any(value, "candidates", &|candidate| has(candidate, "/content/parts"))
        || any(value, "content", &|block| has_more_than(Some(block), "type"))
        || any(value, "output", &of_item)
        || kind(value).is_some_and(of_event)
        || ["message", "response"].iter().any(|name| value.get(name).is_some_and(has_output))
}

fn any(value: &Json<'_>, list: &str, test: &dyn Fn(&Json<'_>) -> bool) -> bool {
    value.get(list).into_iter().flat_map(Json::items).any(test)
}

fn kind<'a>(value: &'a Json<'_>) -> Option<&'a str> {
    value.get("type").and_then(Json::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_reason_alone_is_no_output() {
        for shape in [
            r#"{"choices":[{"message":{"role":"assistant","content":"@","tool_calls":[]},"finish_reason":"stop"}]}"#,
            r#"{"choices":[{"delta":{"content":null,"tool_calls":[{"id":"@"}]}}]}"#,
            r#"{"choices":[{"delta":{"reasoning_content":"@"},"finish_reason":"length"}]}"#,
            r#"{"choices":[{"text":"@","finish_reason":"stop"}]}"#,
            r#"{"type":"message","content":[{"type":"text","text":"@"}],"stop_reason":"end_turn"}"#,
            r#"{"type":"content_block_delta","index":0,"delta":{"type":"text_delta","text":"@"}}"#,
            r#"{"candidates":[{"content":{"parts":[{"text":"@"}]},"finishReason":"STOP"}]}"#,
            r#"{"type":"response.output_text.delta","delta":"@"}"#,
            r#"{"type":"response.completed","response":{"output":[{"type":"message","content":[{"type":"output_text","text":"@"}]}]}}"#,
        ] {
            assert!(event_has_output(format!("data: {shape}\n\n").as_bytes()), "{shape}");
            assert!(!response_has_output(shape.replace('@', "").as_bytes()), "{shape}");
        }
    }
}
