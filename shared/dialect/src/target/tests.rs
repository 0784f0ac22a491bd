//! Tests of metering and reshaping each upstream API's streams and responses.

use base::{Tokens, Usage};
use json::framing::sse::{EventAction, SseSplitter};
use serde_json::{Value, json};

use super::*;
use crate::openai::StreamReadError;

const ANTHROPIC: [&str; 7] = [
    "event: message_start\ndata: {\"type\":\"message_start\",\"message\":{\"id\":\"msg_1\",\"type\":\"message\",\"role\":\"assistant\",\"model\":\"claude\",\"content\":[],\"stop_reason\":null,\"stop_sequence\":null,\"usage\":{\"input_tokens\":3,\"cache_read_input_tokens\":5,\"cache_creation_input_tokens\":2,\"output_tokens\":1}}}\n\n",
    "event: ping\ndata: {\"type\":\"ping\"}\n\n",
    "event: content_block_start\ndata: {\"type\":\"content_block_start\",\"index\":0,\"content_block\":{\"type\":\"text\",\"text\":\"\"}}\n\n",
    "event: content_block_delta\ndata: {\"type\":\"content_block_delta\",\"index\":0,\"delta\":{\"type\":\"text_delta\",\"text\":\"hi\"}}\n\n",
    "event: content_block_stop\ndata: {\"type\":\"content_block_stop\",\"index\":0}\n\n",
    "event: message_delta\ndata: {\"type\":\"message_delta\",\"delta\":{\"stop_reason\":\"end_turn\",\"stop_sequence\":null},\"usage\":{\"output_tokens\":9,\"output_tokens_details\":{\"thinking_tokens\":4}}}\n\n",
    "event: message_stop\ndata: {\"type\":\"message_stop\"}\n\n",
];

const GEMINI: [&str; 2] = [
    "data: {\"candidates\":[{\"content\":{\"parts\":[{\"text\":\"h\"}],\"role\":\"model\"},\"index\":0}],\"usageMetadata\":{\"promptTokenCount\":10,\"totalTokenCount\":10},\"modelVersion\":\"g\",\"responseId\":\"r\"}\r\n\r\n",
    "data: {\"candidates\":[{\"content\":{\"parts\":[{\"text\":\"i\"}],\"role\":\"model\"},\"finishReason\":\"STOP\",\"index\":0}],\"usageMetadata\":{\"promptTokenCount\":10,\"cachedContentTokenCount\":5,\"candidatesTokenCount\":5,\"thoughtsTokenCount\":4,\"totalTokenCount\":19},\"modelVersion\":\"g\",\"responseId\":\"r\"}\r\n\r\n",
];

fn billed(cached: u64, written: u64) -> Usage {
    Usage {
        cached_input: Tokens(cached),
        cache_write: Tokens(written),
        reasoning: Tokens(4),
        ..Usage::of_text(Tokens(10), Tokens(9))
    }
}

/// Meters a stream that arrives in pieces. Returns the meter and the forwarded text.
fn follow(target: UpstreamApi, pieces: &[&str]) -> (UpstreamStreamMeter, String) {
    let mut meter = UpstreamStreamMeter::new(target, true);
    let mut splitter = SseSplitter::new(1 << 20);
    let mut on = Vec::new();
    for piece in pieces {
        let read = Bytes::copy_from_slice(piece.as_bytes());
        splitter.push(&read, |event| meter.inspect(event), |events| on.extend_from_slice(&events)).unwrap();
    }
    on.extend(meter.close(&splitter.into_remainder()).unwrap_or_default());
    (meter, String::from_utf8(on).unwrap())
}

#[test]
fn usage_is_read_from_a_body_that_is_an_error() {
    let expected = Some(Usage::of_text(Tokens(90), Tokens(30)));
    for (target, usage) in [
        (UpstreamApi::Openai, r#""usage":{"prompt_tokens":90,"completion_tokens":30}"#),
        (UpstreamApi::Anthropic, r#""usage":{"input_tokens":90,"output_tokens":30}"#),
        (UpstreamApi::Gemini, r#""usageMetadata":{"promptTokenCount":90,"candidatesTokenCount":30}"#),
    ] {
        let body = format!(r#"{{"error":{{"message":"no"}},{usage}}}"#);
        assert_eq!(target.usage_of_failure(body.as_bytes()), expected, "{target:?}");
        assert_eq!(target.usage_of_failure(br#"{"error":{"message":"no"}}"#), None);
    }
}

#[test]
fn a_stream_goes_on_as_it_came_and_its_usage_is_taken() {
    let (meter, on) = follow(UpstreamApi::Anthropic, &ANTHROPIC);
    assert_eq!(on, ANTHROPIC.concat());
    assert_eq!((meter.usage(), meter.is_complete(), meter.done()), (Some(billed(5, 2)), true, true));
    let (meter, on) = follow(UpstreamApi::Gemini, &GEMINI);
    assert_eq!(on, GEMINI.concat());
    assert_eq!((meter.usage(), meter.is_complete(), meter.fault()), (Some(billed(5, 0)), true, None));
}

#[test]
fn a_stream_that_does_not_say_why_it_ended_is_not_whole() {
    let (meter, _on) = follow(UpstreamApi::Anthropic, &ANTHROPIC[..5]);
    assert!(meter.started() && !meter.is_complete() && meter.usage().is_some());
    let (meter, _on) = follow(UpstreamApi::Gemini, &GEMINI[..1]);
    assert!(meter.started() && !meter.is_complete() && meter.usage().is_some());
    for target in [UpstreamApi::Anthropic, UpstreamApi::Gemini] {
        let (meter, on) = follow(target, &[": hello\n\n", ANTHROPIC[1], "data: [DONE]\n\n"]);
        assert!(
            !meter.is_complete() && (!meter.started() || target == UpstreamApi::Gemini),
            "{target:?}: {on}"
        );
    }
}

#[test]
fn an_end_mark_that_was_left_out_is_put_and_a_last_event_without_its_blank_line_counts() {
    let unended = ANTHROPIC[..6].concat();
    let (meter, on) = follow(UpstreamApi::Anthropic, &[unended.trim_end()]);
    assert_eq!((on, meter.is_complete()), (ANTHROPIC.concat(), true));
    let (meter, on) = follow(UpstreamApi::Gemini, &[GEMINI.concat().trim_end()]);
    assert!(meter.is_complete() && on.ends_with("}\n\n"), "{on}");
}

#[test]
fn an_error_in_a_stream_stops_it() {
    let overloaded = "event: error\ndata: {\"type\":\"error\",\"error\":{\"type\":\"overloaded_error\",\"message\":\"Overloaded\"}}\n\n";
    let exhausted =
        "data: {\"error\":{\"code\":429,\"message\":\"Quota\",\"status\":\"RESOURCE_EXHAUSTED\"}}\n\n";
    for (target, start, error, meaning) in [
        (UpstreamApi::Anthropic, ANTHROPIC[0], overloaded, base::Code::ModelOverloaded),
        (UpstreamApi::Gemini, GEMINI[0], exhausted, base::Code::UpstreamRateLimited),
    ] {
        let (meter, on) = follow(target, &[start, error]);
        assert_eq!(on, start);
        match meter.fault() {
            Some(StreamReadError::Error(error)) => assert_eq!(error.error_code(), Some(meaning)),
            other => panic!("{other:?}"),
        }
        let (meter, _on) = follow(target, &[start, "data: {nonsense\n\n"]);
        assert_eq!(meter.fault(), Some(&StreamReadError::Malformed));
    }
    assert_eq!(
        UpstreamStreamMeter::new(UpstreamApi::Anthropic, true).inspect(overloaded.as_bytes()),
        EventAction::Stop
    );
}

#[test]
fn an_answer_of_the_other_kind_is_made_into_the_one_asked_for() {
    let array = GEMINI.map(|event| event.trim().strip_prefix("data: ").unwrap()).join(",");
    let streams = [
        (UpstreamApi::Anthropic, ANTHROPIC.concat()),
        (UpstreamApi::Gemini, GEMINI.concat()),
        (UpstreamApi::Gemini, format!("[{array}]")),
    ];
    for (target, stream) in streams {
        assert!(target.is_stream(stream.as_bytes()));
        let whole = target.stream_to_response(stream.as_bytes()).unwrap();
        assert!(!target.is_stream(&whole));
        let written = if target == UpstreamApi::Anthropic { 2 } else { 0 };
        assert_eq!(target.check_response(&whole), Ok(Some(billed(5, written))));
        let text = serde_json::from_slice::<Value>(&whole).unwrap();
        let text = [&text["content"][0]["text"], &text["candidates"][0]["content"]["parts"][0]["text"]];
        assert!(text.contains(&&json!("hi")), "{text:?}");
        let again = target.response_to_stream(&whole, false).unwrap();
        let (meter, _on) = follow(target, &[std::str::from_utf8(&again).unwrap()]);
        assert_eq!((meter.usage(), meter.is_complete()), (Some(billed(5, written)), true));
        assert_eq!(target.stream_to_response(&again).unwrap(), whole);
    }
    let cut =
        [(UpstreamApi::Anthropic, ANTHROPIC[..4].concat()), (UpstreamApi::Gemini, GEMINI[0].to_owned())];
    for (target, stream) in cut {
        assert_eq!(target.stream_to_response(stream.as_bytes()), Err(BadResponseError::Malformed));
    }
    let error = b"data: {\"error\":{\"code\":503,\"message\":\"m\",\"status\":\"UNAVAILABLE\"}}\n\n";
    assert!(
        matches!(UpstreamApi::Gemini.stream_to_response(error), Err(BadResponseError::Error(error)) if error.status == Some(503))
    );
    assert_eq!(UpstreamApi::Gemini.response_to_stream(b"{}", true), None);
}

#[test]
fn a_success_without_an_answer_is_none() {
    assert_eq!(UpstreamApi::Anthropic.check_response(b"<html>"), Err(BadResponseError::Malformed));
    assert_eq!(UpstreamApi::Anthropic.check_response(b"{\"content\":[]}"), Err(BadResponseError::Empty));
    assert_eq!(UpstreamApi::Gemini.check_response(b"{\"candidates\":[]}"), Err(BadResponseError::Empty));
    let vectors = br#"{"embeddings":[{"values":[0.5]}],"usageMetadata":{"promptTokenCount":3}}"#;
    assert_eq!(UpstreamApi::Gemini.check_embeddings(vectors), Ok(Some(Usage::of_text(Tokens(3), Tokens(0)))));
    assert_eq!(UpstreamApi::Anthropic.check_embeddings(vectors), Err(BadResponseError::Malformed));
}

#[test]
fn the_last_events_alone_tell_whether_the_answer_is_whole() {
    let ends = |target: UpstreamApi, events: &[&str]| target.has_stop_reason(&events.concat().into());
    assert!(ends(UpstreamApi::Anthropic, &ANTHROPIC[4..6]) && ends(UpstreamApi::Anthropic, &ANTHROPIC[6..]));
    assert!(!ends(UpstreamApi::Anthropic, &ANTHROPIC[..5]));
    assert!(ends(UpstreamApi::Gemini, &GEMINI[1..]) && !ends(UpstreamApi::Gemini, &GEMINI[..1]));
    let finish = "data: {\"choices\":[{\"index\":0,\"delta\":{},\"finish_reason\":\"stop\"}]}\n\n";
    assert!(ends(UpstreamApi::Openai, &[finish]) && !ends(UpstreamApi::Openai, &[]));
    assert!(ends(UpstreamApi::Openai, &["data: {\"choices\":[],\"usage\":{}}\n\n", "data:[DONE]\n\n"]));
}

#[test]
fn a_function_call_that_gemini_repeats_is_forwarded_once() {
    let call = |id: &str| json!({"functionCall": {"id": id, "name": "pay", "args": {}}});
    let first = format!("data: {}\n\n", json!({"candidates": [{"content": {"parts": [call("a")]}}]}));
    let last = |part: Value| {
        let candidate = json!({"content": {"parts": [part, call("b")]}, "finishReason": "STOP"});
        format!("data: {}\n\n", json!({"candidates": [candidate]}))
    };
    let repeating = last(call("a"));
    let expected = format!("{first}{}", last(json!({"text": ""})));
    for ending in [repeating.as_str(), repeating.trim_end()] {
        let (meter, forwarded) = follow(UpstreamApi::Gemini, &[first.as_str(), ending]);
        assert_eq!(forwarded, expected);
        assert!(meter.is_complete());
    }
}

#[test]
fn a_message_that_is_whole_at_its_start_passes_and_converts() {
    let content = json!([{"type": "tool_use", "id": "t", "name": "f", "input": {"a": 1}}]);
    let start = json!({"type": "message_start", "message": {"content": content, "stop_reason": "tool_use"}});
    let stream = format!("data: {start}\n\n{}", ANTHROPIC[6]);
    let (meter, forwarded) = follow(UpstreamApi::Anthropic, &[stream.as_str()]);
    assert_eq!((&forwarded, meter.is_complete()), (&stream, true));
    let whole = UpstreamApi::Anthropic.stream_to_response(stream.as_bytes()).unwrap();
    let whole: Value = serde_json::from_slice(&whole).unwrap();
    assert_eq!((&whole["content"], &whole["stop_reason"]), (&content, &json!("tool_use")));
}

#[test]
fn arguments_that_gemini_streams_in_parts_pass() {
    let event = |call: Value| {
        format!("data: {}\n\n", json!({"candidates": [{"content": {"parts": [{"functionCall": call}]}}]}))
    };
    let calls = [
        json!({"name": "f", "willContinue": true}),
        json!({"partialArgs": [{"jsonPath": "$.a"}]}),
        json!({}),
    ];
    let stream = calls.map(event).concat() + GEMINI[1];
    let (meter, forwarded) = follow(UpstreamApi::Gemini, &[stream.as_str()]);
    assert_eq!((forwarded, meter.usage()), (stream, Some(billed(5, 0))));
}
