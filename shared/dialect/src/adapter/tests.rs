//! Tests of adapted APIs: the requests sent to them, and their streams under arbitrary read boundaries.

mod cohere_ollama;
mod fuzz;
mod requests;

use serde_json::json;
use wire::catalog::mapping::{
    ErrorMapping, MappedFinish, MappedFraming, PayloadEncoding, ResponsePointers, StreamMapping,
};

use super::*;
use crate::UpstreamApi;
use crate::canon::{ChatResponse, ContentPart, StopReason, ToolCall};

const STAMP: OpenaiResponseDefaults<'_> = OpenaiResponseDefaults { id: "c", created: 1, model: "m" };
const LINES: &str = "{\"t\":\"Kö\",\"in\":7}\r\n\n{\"t\":\"</s>\",\"special\":true,\"no\":0}\n{\"t\":[\"l\",\"n\"],\"why\":2}\n{\"out\":\"3\"}";

#[test]
fn a_stream_is_the_same_split_at_every_byte() {
    for (adapter, stream) in streams() {
        let whole = transcoded(&adapter, &[&stream], true);
        assert!(whole.0.ends_with("data: [DONE]\n\n") && whole.1.is_none(), "{whole:?}");
        for at in 0..stream.len() {
            assert_eq!(transcoded(&adapter, &[&stream[..at], &stream[at..]], true), whole, "{at}");
        }
    }
}

#[test]
fn half_a_character_near_the_stop_reason_fails_the_same_for_every_split() {
    let cases: [(&[u8], bool); 4] = [
        (b"{\"t\":\"a\xC3\",\"why\":2}\n{\"t\":\"b\"}\n", false),
        (b"{\"t\":\"a\xC3\",\"why\":2}\n{\"t\":\"\xB6\"}\n", false),
        (b"{\"t\":\"a\\ud83c\"}\n{\"why\":2}\n{\"in\":7,\"out\":3}\n", false),
        (b"{\"t\":\"a\",\"why\":2}\n{\"t\":\"\xC3\"}\n", true),
    ];
    let adapter = mapped(|_stream| ());
    for (stream, has_stop_reason) in cases {
        let whole = transcoded(&adapter, &[stream], true);
        assert_eq!(whole.1, Some(StreamReadError::Malformed));
        assert_eq!(
            UpstreamApi::Openai.has_stop_reason(&whole.0.clone().into()),
            has_stop_reason,
            "{whole:?}"
        );
        for at in 0..stream.len() {
            assert_eq!(transcoded(&adapter, &[&stream[..at], &stream[at..]], true), whole, "{at}");
        }
    }
}

#[test]
fn a_stream_cut_at_any_byte_says_all_or_does_not_say_that_it_is_whole() {
    for (adapter, stream) in streams() {
        let all = answer(&adapter, &stream).choices;
        for at in 0..stream.len() {
            let (chunks, _fault) = transcoded(&adapter, &[&stream[..at]], true);
            if UpstreamApi::Openai.has_stop_reason(&chunks.into()) {
                assert_eq!(answer(&adapter, &stream[..at]).choices, all, "{at}");
            }
        }
    }
}

#[test]
fn a_mapped_stream_gathers_its_counts_from_several_events() {
    let answer = answer(&mapped(|_stream| ()), LINES.as_bytes());
    assert_eq!(
        (&answer.choices[0].parts, &answer.choices[0].stop),
        (&vec![ContentPart::text("Köln")], &Some(StopReason::Length))
    );
    assert_eq!(answer.usage.map(|usage| (usage.input, usage.output)), Some((7, 3)));
}

#[test]
fn text_that_is_repeated_is_told_once_and_never_taken_back() {
    let adapter = mapped(|stream| stream.cumulative = true);
    let told = answer(&adapter, b"{\"t\":\"a\"}\n{}\n{\"t\":\"ab\",\"why\":1}");
    assert_eq!(told.choices[0].parts, [ContentPart::text("ab")]);
    assert_eq!(
        transcoded(&adapter, &[b"{\"t\":\"a\"}\n{\"t\":\"b\"}"], true).1,
        Some(StreamReadError::Malformed)
    );
}

#[test]
fn the_end_of_a_body_ends_an_answer_only_in_good_order() {
    let adapter = mapped(|stream| stream.ends_with_body = true);
    let ends = |stream: &[u8], in_order| transcoded(&adapter, &[stream], in_order).0.contains("[DONE]");
    let line = b"{\"t\":\"a\"}\n";
    let half = b"{\"t\":\"a\"}\n{\"t";
    assert_eq!(
        [ends(line, true), ends(line, false), ends(half, true), ends(b"{}", true)],
        [true, false, false, false]
    );
}

#[test]
fn errors_and_unknown_reasons_fail_a_stream() {
    for (adapter, stream, status, words) in [
        (mapped(|_stream| ()), br#"{"no":17,"msg":"busy"}"#.to_vec(), Some(503), "busy"),
        (mapped(|_stream| ()), br#"{"t":"a","why":"abort"}"#.to_vec(), None, "\"abort\""),
        (
            ApiAdapter::Bedrock,
            aws("exception", "throttlingException", &json!({"message": "busy"})),
            Some(429),
            "busy",
        ),
        (
            ApiAdapter::Bedrock,
            aws("event", "messageStop", &json!({"stopReason": "aborted"})),
            None,
            "aborted",
        ),
    ] {
        let (chunks, Some(StreamReadError::Error(error))) = transcoded(&adapter, &[&stream], true) else {
            panic!("{words}")
        };
        assert!(error.status == status && error.message.contains(words), "{error:?}");
        assert!(!UpstreamApi::Openai.has_stop_reason(&chunks.into()));
    }
}

#[test]
fn bedrock_tells_signed_thoughts_calls_and_cached_tokens_whole_as_in_a_stream() {
    let content = json!([
        {"reasoningContent": {"reasoningText": {"text": "hm", "signature": "sig"}}},
        {"text": "Köln"},
        {"toolUse": {"toolUseId": "k1", "name": "ls", "input": {"dir": "/"}}},
    ]);
    let body =
        json!({"output": {"message": {"content": content}}, "stopReason": "tool_use", "usage": aws_usage()});
    let whole = ApiAdapter::Bedrock.to_chat_completion(body.to_string().as_bytes(), &STAMP).unwrap();
    for told in
        [UpstreamApi::Openai.read_response(&whole).unwrap(), answer(&ApiAdapter::Bedrock, &converse())]
    {
        let thought = ContentPart::Reasoning { text: "hm".into(), signature: Some("sig".into()) };
        assert_eq!(told.choices[0].parts, [thought, ContentPart::text("Köln"), ls()]);
        let usage = told.usage.unwrap();
        assert_eq!((usage.input, usage.cached, usage.cache_written, usage.output), (10, Some(5), Some(2), 9));
    }
}

#[test]
fn any_flipped_bit_of_an_aws_stream_is_noticed() {
    for at in 0..converse().len() {
        let mut stream = converse();
        stream[at] ^= 1;
        assert_eq!(
            transcoded(&ApiAdapter::Bedrock, &[&stream], true).1,
            Some(StreamReadError::Malformed),
            "{at}"
        );
    }
}

#[test]
fn what_a_response_repeats_counts_once_whether_pieces_came_or_not() {
    for left_out in [&[][..], &["delta"], &["delta", "arguments.done"], &["delta", "done", "added"]] {
        let mut events = response();
        events.retain(|event| !left_out.iter().any(|end| event["type"].as_str().unwrap().ends_with(end)));
        let mut reader = openai::responses::target::read::ResponsesStreamReader::default();
        let mut builder = EventBuilder::default();
        events.into_iter().for_each(|event| reader.read(&event.into(), &mut builder).unwrap());
        let mut gather = ResponseAssembler::default();
        builder.events.into_iter().for_each(|event| gather.add(event).unwrap());
        let told = gather.response().choices.remove(0);
        assert_eq!(
            (told.parts, told.stop),
            (vec![ContentPart::text("Köln"), ls()], Some(StopReason::ToolCalls)),
            "{left_out:?}"
        );
    }
}

#[test]
fn an_empty_text_is_an_answer_and_a_missing_one_is_none() {
    let is_answer = |body: &str| mapped(|_stream| ()).to_chat_completion(body.as_bytes(), &STAMP).is_ok();
    assert_eq!(
        [r#"{"t":"","why":1,"msg":false}"#, r#"{"text":"a","why":1}"#, r#"{"t":"a"}"#].map(is_answer),
        [true, false, false]
    );
}

#[test]
fn a_stream_that_is_left_has_used_what_was_reported_and_what_came_since() {
    let mut transcoder = StreamTranscoder::new(&mapped(|_stream| ()), false, &STAMP, 99).unwrap();
    transcoder.push(&"{\"t\":\"covered\",\"in\":7,\"out\":2}\n{\"t\":\"abc\"}\n".into());
    assert_eq!(transcoder.usage().map(|usage| (usage.input.0, usage.output.0)), Some((7, 2 + 3)));
}

fn transcoded(adapter: &ApiAdapter, reads: &[&[u8]], in_order: bool) -> (String, Option<StreamReadError>) {
    let mut transcoder = StreamTranscoder::new(adapter, false, &STAMP, 1 << 20).unwrap();
    let mut chunks: Vec<_> = reads.iter().map(|read| transcoder.push(&read.to_vec().into())).collect();
    chunks.push(transcoder.close(in_order));
    (String::from_utf8(chunks.concat()).unwrap(), transcoder.fault().cloned())
}

/// Returns the response as a client of another API receives it.
fn answer(adapter: &ApiAdapter, stream: &[u8]) -> ChatResponse {
    let mut reader = crate::UpstreamStreamReader::new(UpstreamApi::Openai);
    let mut events = Vec::new();
    let mut gather = ResponseAssembler::default();
    for data in transcoded(adapter, &[stream], true).0.lines().filter_map(|line| line.strip_prefix("data: "))
    {
        reader.read(None, data.as_bytes(), &mut events).unwrap();
    }
    reader.close(&mut events).unwrap();
    events.into_iter().for_each(|event| gather.add(event).unwrap());
    gather.response()
}

fn streams() -> Vec<(ApiAdapter, Vec<u8>)> {
    let marked =
        mapped(|stream| (stream.framing, stream.end_mark) = (MappedFraming::Sse, Some("END".into())));
    let array = mapped(|stream| (stream.framing, stream.ends_with_body) = (MappedFraming::JsonArray, true));
    vec![
        (mapped(|_stream| ()), LINES.into()),
        (marked, ": hi\r\n\r\ndata: {\"t\":\ndata: \"Kö\"}\n\ndata:{\"t\":\"ln\"}\n\ndata: END".into()),
        (array, r#"[{"t":"Kö"}, {"t":"l]n"}]"#.into()),
        (ApiAdapter::Bedrock, converse()),
        (ApiAdapter::Ollama, cohere_ollama::OLLAMA.into()),
        (ApiAdapter::Cohere, cohere_ollama::cohere("TOOL_CALL")),
    ]
}

fn mapping() -> Mapping {
    let at = |pointer: &str| Some(pointer.to_owned());
    let event = ResponsePointers {
        text: "/t".into(),
        finish: at("/why"),
        input_tokens: at("/in"),
        output_tokens: at("/out"),
        ..ResponsePointers::default()
    };
    Mapping {
        call: json!({"dialog": "{{messages}}", "o": {"n": "{{max_tokens}}", "k": "{{top_k}}"}, "v": "v-{{model}}"}).to_string(),
        message: json!(["{{role}}", "{{text}}"]).to_string(),
        turn: "<{{role}}>{{text}}".into(),
        roles: [("system".into(), "instruction".into())].into(),
        answer: event.clone(),
        stream: Some(StreamMapping { always: false, framing: MappedFraming::Ndjson, event, skip: at("/special"), cumulative: false, end_mark: None, ends_with_body: false }),
        finish: [("1".into(), MappedFinish::Stop), ("2".into(), MappedFinish::Length)].into(),
        encoding: PayloadEncoding::Json, error: Some(ErrorMapping { message: "/msg".into(), code: at("/no"), status: [("0".into(), 200), ("17".into(), 503)].into() }),
    }
}

fn mapped(change: impl FnOnce(&mut StreamMapping)) -> ApiAdapter {
    let mut mapping = mapping();
    change(mapping.stream.as_mut().unwrap());
    ApiAdapter::Mapped(mapping.into())
}

fn ls() -> ContentPart {
    ContentPart::ToolCall(ToolCall {
        id: "k1".into(),
        name: "ls".into(),
        arguments: r#"{"dir":"/"}"#.into(),
        signature: None,
        cache: false,
    })
}

fn aws_usage() -> Value {
    json!({"inputTokens": 3, "cacheReadInputTokens": 5, "cacheWriteInputTokens": 2, "outputTokens": 9})
}

fn converse() -> Vec<u8> {
    let delta =
        |index: u8, delta: Value| ("contentBlockDelta", json!({"contentBlockIndex": index, "delta": delta}));
    let start = json!({"toolUse": {"toolUseId": "k1", "name": "ls"}});
    let events = [
        ("messageStart", json!({"role": "assistant"})),
        delta(0, json!({"reasoningContent": {"text": "hm"}})),
        delta(0, json!({"reasoningContent": {"signature": "sig"}})),
        delta(1, json!({"text": "Köln"})),
        ("contentBlockStart", json!({"contentBlockIndex": 2, "start": start})),
        delta(2, json!({"toolUse": {"input": "{\"dir\""}})),
        delta(2, json!({"toolUse": {"input": ":\"/\"}"}})),
        ("contentBlockStop", json!({"contentBlockIndex": 2})),
        ("messageStop", json!({"stopReason": "tool_use"})),
        ("metadata", json!({"usage": aws_usage()})),
    ];
    events.iter().flat_map(|(kind, event)| aws("event", kind, event)).collect()
}

fn aws(class: &str, kind: &str, payload: &Value) -> Vec<u8> {
    let length = |text: &str| char::from(u8::try_from(text.len()).unwrap());
    let header = |name: &str, value: &str| format!("{}{name}\x07\0{}{value}", length(name), length(value));
    let headers = header(":message-type", class) + "\x01n\x04four" + &header(&format!(":{class}-type"), kind);
    aws_message(headers.as_bytes(), payload.to_string().as_bytes())
}

fn aws_message(headers: &[u8], payload: &[u8]) -> Vec<u8> {
    let summed = |bytes: Vec<u8>| [&bytes[..], &crc32fast::hash(&bytes).to_be_bytes()].concat();
    let lengths = [16 + headers.len() + payload.len(), headers.len()]
        .map(|length| u32::try_from(length).unwrap().to_be_bytes());
    summed([&summed(lengths.concat()), headers, payload].concat())
}

fn response() -> Vec<Value> {
    let event = |kind: &str, index: u8, name: &str, value: Value| json!({"type": format!("response.{kind}"), "output_index": index, name: value});
    let message = json!({"type": "message", "content": [{"text": "Köln"}]});
    let all = r#"{"dir":"/"}"#;
    let call = |arguments: &str| json!({"type": "function_call", "call_id": "k1", "name": "ls", "arguments": arguments});
    vec![
        event("output_text.delta", 0, "delta", json!("Köln")),
        event("output_item.done", 0, "item", message.clone()),
        event("output_item.added", 1, "item", call("")),
        event("function_call_arguments.delta", 1, "delta", json!(all)),
        event("function_call_arguments.done", 1, "arguments", json!(all)),
        event("output_item.done", 1, "item", call(all)),
        json!({"type": "response.completed", "response": {"status": "completed", "output": [message, call(all)]}}),
    ]
}

fn sse(events: &[Value]) -> Vec<u8> {
    events.iter().flat_map(|event| format!("data: {event}\n\n").into_bytes()).collect()
}
