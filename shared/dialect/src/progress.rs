//! Tells a stream's content from its preamble and its pings, by the shape of each event and for every API.
//!
//! Text, reasoning, tool calls, media and a stop reason are content. So is the start of a reasoning item, because its
//! text may be hidden, and so is any event of an unknown type.

use json::framing::sse::{SseData, read_event};
use json::tree::{self, Json};

use crate::openai::responses::background;

/// Limits on a preamble that is held back. A Responses stream repeats the request's instructions and tools twice.
const MAX_PREAMBLE_EVENTS: usize = 256;
const MAX_PREAMBLE_BYTES: usize = 1 << 20;

/// Pings and empty chunks of a preamble that reach the client. Azure sends one, with its prompt filter results.
const MAX_FILLERS: usize = 4;

/// The kind of progress that a stream event makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventProgress {
    /// A comment or a ping.
    Ping,
    /// A chunk without content that later events do not depend on.
    Empty,
    /// An event without content that opens the response or one of its parts.
    Opening,
    /// Output of the model.
    Content,
}

impl EventProgress {
    /// Classifies one complete event. This parses it, so it is not for every event of a stream.
    pub fn of(event: &[u8]) -> Self {
        let event = read_event(event);
        let kind = event.kind.and_then(|kind| str::from_utf8(kind).ok());
        if event.data == SseData::Absent || kind.is_some_and(is_ping) {
            return Self::Ping;
        }
        let payload = event.data.lines().join(&b'\n');
        let Ok(payload) = tree::parse(&payload) else {
            return if payload.trim_ascii() == b"[DONE]" { Self::Opening } else { Self::Content };
        };
        if let Some(choices) = payload.get("choices") {
            return of_choices(choices.items());
        }
        match payload.get("type").and_then(Json::as_str).or_else(|| kind.filter(|kind| *kind != "message")) {
            Some(kind) if is_ping(kind) => Self::Ping,
            Some(kind) if typed_has_content(kind, &payload) => Self::Content,
            Some(_opening) => Self::Opening,
            None if gemini_has_content(&payload) => Self::Content,
            None => Self::Empty,
        }
    }
}

/// Follows a stream until its first content.
#[derive(Clone, Copy, Debug, Default)]
pub struct Preamble {
    events: usize,
    bytes: usize,
    fillers: usize,
    has_content: bool,
}

impl Preamble {
    /// Counts an event and returns whether the client gets it. `is_started`: the stream's meter accepts what it has
    /// read as the start of a response.
    pub fn add(&mut self, event: &[u8], is_started: bool) -> bool {
        match EventProgress::of(event) {
            EventProgress::Content => self.has_content |= is_started,
            // The client of a background response waits for its id, and the provider runs it from here on.
            EventProgress::Opening if self.events == 0 => {
                self.has_content |= background::provider_id(event).is_some();
            }
            EventProgress::Opening => {}
            EventProgress::Ping if self.events == 0 => return false,
            EventProgress::Ping | EventProgress::Empty if self.fillers >= MAX_FILLERS => return false,
            EventProgress::Ping | EventProgress::Empty => self.fillers += 1,
        }
        self.events += 1;
        self.bytes = self.bytes.saturating_add(event.len());
        true
    }

    /// Whether content has arrived, or the preamble is too long to hold back.
    pub const fn is_over(&self) -> bool {
        self.has_content || self.events > MAX_PREAMBLE_EVENTS || self.bytes > MAX_PREAMBLE_BYTES
    }
}

fn is_ping(kind: &str) -> bool {
    matches!(kind, "ping" | "keepalive" | "keep_alive" | "keep-alive" | "heartbeat")
}

/// Classifies a chunk of chat or text completions.
fn of_choices(choices: &[Json<'_>]) -> EventProgress {
    let has_content = |choice: &Json<'_>| {
        has(choice, "/finish_reason")
            || has(choice, "/text")
            || ["delta", "message"].iter().any(|name| has_more_than(choice.get(name), "role"))
    };
    if choices.iter().any(has_content) {
        EventProgress::Content
    } else if choices.iter().any(|choice| has(choice, "/delta/role")) {
        EventProgress::Opening
    } else {
        EventProgress::Empty
    }
}

/// Whether an event of the Messages or Responses API has content.
pub(crate) fn typed_has_content(kind: &str, event: &Json<'_>) -> bool {
    let is = |at: &str, wanted: &str| event.pointer(at).and_then(Json::as_str) == Some(wanted);
    match kind {
        "message_start" => has(event, "/message/content"),
        "content_block_start" => !is("/content_block/type", "text") || has(event, "/content_block/text"),
        "content_block_delta" => has_more_than(event.get("delta"), "type"),
        "message_delta" => has(event, "/delta/stop_reason"),
        "content_block_stop" | "response.created" | "response.queued" | "response.in_progress" => false,
        "response.output_item.added" => {
            let mut parts = event.pointer("/item/content").into_iter().flat_map(Json::items);
            !is("/item/type", "message") || parts.any(|part| has_more_than(Some(part), "type"))
        }
        "response.content_part.added" => has_more_than(event.get("part"), "type"),
        "response.output_text.delta" | "transcript.text.delta" => has(event, "/delta"),
        other => !is_ping(other),
    }
}

fn gemini_has_content(event: &Json<'_>) -> bool {
    let members = ["/content/parts", "/finishReason", "/finish_reason"];
    let mut candidates = event.get("candidates").into_iter().flat_map(Json::items);
    let is_known = |name: &str| {
        ["candidates", "usage", "prompt", "model", "response", "create"]
            .iter()
            .any(|known| name.starts_with(known))
    };
    candidates.any(|candidate| members.iter().any(|at| has(candidate, at)))
        || has(event, "/promptFeedback/blockReason")
        || has(event, "/prompt_feedback/block_reason")
        || (!event.members().is_empty() && !event.members().iter().any(|(name, _value)| is_known(name)))
}

fn has(value: &Json<'_>, pointer: &str) -> bool {
    value.pointer(pointer).is_some_and(is_filled)
}

/// Whether an object has a non-empty member besides `label`.
pub(crate) fn has_more_than(object: Option<&Json<'_>>, label: &str) -> bool {
    let mut members = object.into_iter().flat_map(Json::members);
    members.any(|(name, value)| name != label && is_filled(value))
}

/// Whether a value holds anything but nulls, `false` and empty strings.
pub(crate) fn is_filled(value: &Json<'_>) -> bool {
    match value {
        Json::Null => false,
        Json::Bool(flag) => *flag,
        Json::Number(_) | Json::Written(_) => true,
        Json::String(text) => !text.is_empty(),
        Json::Array(items) => items.iter().any(is_filled),
        Json::Object(members) => members.0.iter().any(|(_name, value)| is_filled(value)),
    }
}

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
    use super::EventProgress::{Content, Empty, Opening, Ping};
    use super::*;

    const ROLE: &[u8] = b"data: {\"choices\":[{\"delta\":{\"role\":\"assistant\"}}]}\n\n";

    #[test]
    fn only_output_of_the_model_is_content() {
        for (payload, expected) in [
            (r#"{"choices":[],"prompt_filter_results":[{"prompt_index":0}]}"#, Empty),
            (
                r#"{"choices":[{"index":0,"delta":{"content":"","tool_calls":[]},"finish_reason":null}]}"#,
                Empty,
            ),
            (
                r#"{"choices":[{"index":0,"delta":{"role":"assistant","content":"","refusal":null}}]}"#,
                Opening,
            ),
            (r#"{"choices":[{"delta":{"role":"assistant","content":" "}}]}"#, Content),
            (r#"{"choices":[{"delta":{"reasoning_content":"hm"}}]}"#, Content),
            (r#"{"choices":[{"delta":{"tool_calls":[{"index":0,"function":{"name":"f"}}]}}]}"#, Content),
            (r#"{"choices":[{"delta":{},"finish_reason":"stop"}]}"#, Content),
            (r#"{"choices":[{"text":"a"}]}"#, Content),
            (r#"{"type":"ping"}"#, Ping),
            (r#"{"type":"message_start","message":{"content":[],"usage":{"input_tokens":3}}}"#, Opening),
            (
                r#"{"type":"content_block_start","index":0,"content_block":{"type":"text","text":""}}"#,
                Opening,
            ),
            (r#"{"type":"content_block_delta","index":0,"delta":{"type":"text_delta","text":""}}"#, Opening),
            (r#"{"type":"content_block_delta","index":0,"delta":{"type":"text_delta","text":"a"}}"#, Content),
            (r#"{"type":"content_block_start","content_block":{"type":"thinking","thinking":""}}"#, Content),
            (r#"{"type":"content_block_start","content_block":{"type":"tool_use","id":"a"}}"#, Content),
            (r#"{"type":"message_delta","delta":{"stop_reason":"refusal"}}"#, Content),
            (r#"{"type":"response.created","response":{"id":"r"}}"#, Opening),
            (r#"{"type":"keepalive","sequence_number":2}"#, Ping),
            (r#"{"type":"response.output_item.added","item":{"type":"message","content":[]}}"#, Opening),
            (r#"{"type":"response.content_part.added","part":{"type":"output_text","text":""}}"#, Opening),
            (r#"{"type":"response.output_item.added","item":{"type":"reasoning","summary":[]}}"#, Content),
            (r#"{"type":"response.web_search_call.searching"}"#, Content),
            (r#"{"usageMetadata":{"promptTokenCount":7},"modelVersion":"m"}"#, Empty),
            (r#"{"candidates":[{"index":0,"content":{"role":"model"}}]}"#, Empty),
            (r#"{"candidates":[{"content":{"role":"model","parts":[{"text":""}]}}]}"#, Empty),
            (r#"{"candidates":[{"content":{"parts":[{"text":"","thoughtSignature":"c2ln"}]}}]}"#, Content),
            (r#"{"candidates":[{"finishReason":"SAFETY"}]}"#, Content),
            (r#"{"promptFeedback":{"blockReason":"SAFETY"}}"#, Content),
            (r#"{"text":"a transcript"}"#, Content),
        ] {
            assert_eq!(EventProgress::of(format!("data: {payload}\n\n").as_bytes()), expected, "{payload}");
        }
        assert_eq!(EventProgress::of(b": queued\n\n"), Ping);
        assert_eq!(EventProgress::of(b"event: ping\ndata: {}\n\n"), Ping);
    }

    #[test]
    fn pings_never_end_a_preamble_and_few_are_kept() {
        let mut preamble = Preamble::default();
        assert!(!preamble.add(b": ping\n\n", false));
        assert!(preamble.add(ROLE, true));
        assert_eq!((0..10_000).filter(|_| preamble.add(b": ping\n\n", true)).count(), MAX_FILLERS);
        assert!(!preamble.is_over());
    }

    #[test]
    fn a_preamble_is_held_back_up_to_its_limits() {
        let mut preamble = Preamble::default();
        let held = (0..10_000).take_while(|_| preamble.add(ROLE, true) && !preamble.is_over()).count();
        assert_eq!(held, MAX_PREAMBLE_EVENTS);

        let mut preamble = Preamble::default();
        let large = format!("data: {{\"type\":\"response.created\",\"x\":\"{}\"}}\n\n", "a".repeat(1 << 20));
        assert!(preamble.add(large.as_bytes(), false) && preamble.is_over());
    }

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
