//! Tests requests against their equivalent chat completions, and responses as clients receive them.

mod tools;
mod upstream;

use base::Code;
use bytes::Bytes;
use serde_json::{Value, json};

use super::response::merge_objects;
use super::*;
use crate::canon::{
    ChatCall, ChatChoice, ChatEvent, ChatResponse, ContentPart, ConversionError, PartStart, StopReason,
    ToolCall, response_to_events,
};
use crate::openai::chat;
use crate::{ClientApi, ClientFormat, ResponseDefaults, StreamTranslator, UpstreamApi};

#[test]
fn a_request_is_the_same_call_as_its_chat_completion() {
    let png = "data:image/png;base64,AAEC";
    let pdf = "data:application/pdf;base64,AAEC";
    let function = json!({"name": "f", "description": "d", "parameters": {"type": "object"}, "strict": true});
    let schema = json!({"name": "s", "schema": {"type": "object"}, "strict": true});
    let request = json!({
        "instructions": "a",
        "input": [
            {"role": "developer", "content": "b"},
            {"role": "user", "content": [
                {"type": "input_text", "text": "c"},
                {"type": "input_image", "image_url": png, "detail": "low"},
                {"type": "input_file", "file_data": pdf, "filename": "x.pdf"},
            ]},
            {"type": "function_call", "call_id": "1", "name": "f", "arguments": "{}"},
            {"type": "function_call", "call_id": "2", "name": "g", "arguments": ""},
            {"type": "function_call_output", "call_id": "1", "output": "d"},
            {"type": "function_call_output", "call_id": "2", "output": [{"type": "input_text", "text": "e"}]},
        ],
        "tools": [merge_objects(json!({"type": "function"}), function.clone())],
        "tool_choice": {"type": "allowed_tools", "mode": "required", "tools": [{"type": "function", "name": "f"}]},
        "text": {"format": merge_objects(json!({"type": "json_schema"}), schema.clone())},
        "reasoning": {"effort": "low", "summary": "auto"}, "max_output_tokens": 9, "temperature": 0.5,
        "store": false, "background": false, "include": ["reasoning.encrypted_content"],
    });
    let same = json!({
        "model": "m",
        "messages": [
            {"role": "system", "content": "a"},
            {"role": "system", "content": "b"},
            {"role": "user", "content": [
                {"type": "text", "text": "c"},
                {"type": "image_url", "image_url": {"url": png, "detail": "low"}},
                {"type": "file", "file": {"file_data": pdf, "filename": "x.pdf"}},
            ]},
            {"role": "assistant", "tool_calls": [{"id": "1", "function": {"name": "f"}}, {"id": "2", "function": {"name": "g"}}]},
            {"role": "tool", "tool_call_id": "1", "content": "d"},
            {"role": "tool", "tool_call_id": "2", "content": "e"},
        ],
        "tools": [{"function": function}], "tool_choice": {"function": {"name": "f"}},
        "response_format": {"type": "json_schema", "json_schema": schema},
        "reasoning_effort": "low", "max_tokens": 9, "temperature": 0.5,
    });
    let same = chat::read_call(same.to_string().as_bytes(), &mut ClientApi::Openai.losses()).unwrap();
    assert_eq!(read(request), Ok((same, vec![])));
}

#[test]
fn stored_state_and_demanded_hosted_tools_are_refused_by_name() {
    for (request, param) in [
        (json!({"previous_response_id": "resp_1"}), "previous_response_id"),
        (json!({"conversation": {"id": "c"}}), "conversation"),
        (json!({"prompt": {"id": "p"}}), "prompt"),
        (json!({"background": true}), "background"),
        (json!({"input": [{"type": "compaction", "encrypted_content": "e"}]}), "input[0].type"),
        (json!({"tool_choice": {"type": "file_search"}}), "tool_choice.type"),
        (json!({"top_logprobs": 2}), "top_logprobs"),
        (json!({"input": []}), "input"),
    ] {
        let invalid = read(request).unwrap_err();
        assert!(invalid.param == param && invalid.message.contains("; "), "{invalid}");
    }
}

#[test]
fn what_is_dropped_is_told() {
    let input = json!([{"role": "user", "content": "a", "x": 1}, {"type": "reasoning"}]);
    let request =
        json!({"store": true, "truncation": "auto", "input": input, "text": {"verbosity": "low"}, "y": 1});
    let lost = ["truncation", "input[0].x", "input[1]", "text.verbosity", "y"];
    assert_eq!(read(request).unwrap().1, lost);
}

#[test]
fn a_stream_made_from_chat_has_every_event_wherever_it_is_split() {
    let usage = json!({"choices": [], "usage": {"prompt_tokens": 9, "completion_tokens": 2}});
    let stream = format!("{}{}data: {usage}\n\ndata: [DONE]\n\n", chunk("4", None), chunk("", Some("stop")));
    let whole = translator().push(&stream.clone().into()).unwrap();
    let events = events(&whole);
    let expected = "created in_progress output_item.added content_part.added output_text.delta \
                    output_text.done content_part.done output_item.done completed";
    assert_eq!(kinds(&events), expected);
    for event in &events[3..7] {
        assert!(event["item_id"] == "msg_1_0" && event["output_index"] == 0 && event["content_index"] == 0);
    }
    let response = json!({
        "id": "resp_1", "object": "response", "created_at": 7, "model": "m", "status": "completed",
        "error": null, "incomplete_details": null, "store": false, "metadata": {},
        "tools": [], "tool_choice": "auto", "parallel_tool_calls": true,
        "max_output_tokens": null, "temperature": null, "top_p": null,
        "output": [{"type": "message", "id": "msg_1_0", "status": "completed", "role": "assistant",
            "content": [{"type": "output_text", "text": "4", "annotations": [], "logprobs": []}]}],
        "usage": {"input_tokens": 9, "input_tokens_details": {"cached_tokens": 0, "cache_write_tokens": 0},
            "output_tokens": 2, "output_tokens_details": {"reasoning_tokens": 0}, "total_tokens": 11},
    });
    assert_eq!(events[8]["response"], response);
    let mut split = translator();
    let told: Vec<u8> = stream.bytes().flat_map(|byte| split.push(&vec![byte].into()).unwrap()).collect();
    assert_eq!(told, whole);
}

#[test]
fn output_that_is_sent_back_is_what_the_model_said_with_its_signatures() {
    let parts = vec![
        ContentPart::Reasoning { text: "hm".to_owned(), signature: Some("a:b".to_owned()) },
        ContentPart::EncryptedReasoning { data: "c".to_owned() },
        ContentPart::text("so"),
        ContentPart::Reasoning { text: String::new(), signature: Some("d".to_owned()) },
        ContentPart::Refusal { text: "no".to_owned() },
        call("{\"x\":1}", Some("e")),
        call("{}", None),
    ];
    let response = told(parts.clone(), StopReason::ToolCalls);
    let (call, lost) = read(json!({"input": response["output"]})).unwrap();
    assert_eq!((&call.turns[0].parts, lost.len()), (&parts, 0));
}

#[test]
fn an_answer_that_was_stopped_short_is_incomplete_and_so_is_its_last_item() {
    for (stop, why) in [
        (StopReason::Length, json!({"reason": "max_output_tokens"})),
        (StopReason::ContentFilter, json!({"reason": "content_filter"})),
        (StopReason::Other("abort".to_owned()), json!({"native_reason": "abort"})),
    ] {
        let response = told(vec![ContentPart::text("so"), call("{\"x", None)], stop);
        let statuses = [&response, &response["output"][0], &response["output"][1]].map(|of| &of["status"]);
        assert_eq!(statuses, ["incomplete", "completed", "incomplete"]);
        assert_eq!(response["incomplete_details"], why);
    }
}

#[test]
fn a_cut_stream_fails_and_nothing_of_it_is_done() {
    let mut stream = translator();
    let start = stream.push(&chunk("half", None).into()).unwrap();
    let rest = stream.finish().unwrap_err().partial_output;
    let events = events(&[start, rest, stream.fail(Code::UpstreamCut, "cut")].concat());
    assert_eq!(kinds(&events[4..]), "output_text.delta error failed");
    let response = &events[6]["response"];
    let said = [&response["status"], &response["error"]["code"], &response["output"][0]["status"]];
    assert_eq!(said, ["failed", "upstream_cut", "incomplete"]);
    assert_eq!(self::events(&error_event(Code::UpstreamCut, "cut"))[0]["error"], events[5]["error"]);
}

#[test]
fn endless_text_and_endless_items_end_the_stream() {
    let mut stream = translator();
    let piece = Bytes::from(chunk(&"x".repeat(1 << 19), None));
    assert_eq!((0..9).position(|_| stream.push(&piece).is_err()), Some(7));
    assert!(stream.push(&"data: [DONE]\n\n".into()).unwrap_err().partial_output.is_empty());
    let mut writer = ResponsesStreamWriter::new(&stamp());
    for part in 0..4_096 {
        writer.write(&ChatEvent::Open { choice: 0, part, opening: PartStart::Text }, &mut Vec::new());
    }
    assert!(writer.is_full());
}

/// Returns the call and the paths of the lost fields.
fn read(more: Value) -> Result<(ChatCall, Vec<String>), ConversionError> {
    let body = merge_objects(json!({"model": "m", "input": "hi"}), more);
    let mut losses = ClientApi::Responses.losses();
    let call = read_call(body.to_string().as_bytes(), &mut losses)?;
    Ok((call, losses.listed().iter().map(|loss| loss.path.clone()).collect()))
}

/// Returns the response object, which must be the same with and without streaming.
fn told(parts: Vec<ContentPart>, stop: StopReason) -> Value {
    told_with(&ChatCall::default(), parts, stop)
}

fn told_with(call: &ChatCall, parts: Vec<ContentPart>, stop: StopReason) -> Value {
    let answer = ChatResponse {
        choices: vec![ChatChoice { parts, stop: Some(stop), logprobs: None }],
        ..ChatResponse::default()
    };
    let whole: Value = serde_json::from_slice(&write_response(&answer, &stamp_of(call))).unwrap();
    let mut writer = ResponsesStreamWriter::new(&stamp_of(call));
    let mut out = Vec::new();
    response_to_events(&answer).iter().for_each(|event| writer.write(event, &mut out));
    let last = events(&out).pop().unwrap();
    assert_eq!(last["response"], whole);
    assert_eq!(whole["status"], kinds(&[last]));
    whole
}

fn call(arguments: &str, signature: Option<&str>) -> ContentPart {
    let arguments = arguments.to_owned();
    let signature = signature.map(str::to_owned);
    ContentPart::ToolCall(ToolCall {
        id: "c".to_owned(),
        name: "f".to_owned(),
        arguments,
        signature,
        cache: false,
    })
}

fn stamp() -> ResponseDefaults {
    stamp_of(&ChatCall::default())
}

fn stamp_of(call: &ChatCall) -> ResponseDefaults {
    ResponseDefaults {
        id: "resp_1".to_owned(),
        created: 7,
        model: "m".to_owned(),
        echo: EchoedSettings::from_call(call),
    }
}

fn translator() -> StreamTranslator {
    StreamTranslator::new(
        UpstreamApi::Openai,
        ClientFormat { api: ClientApi::Responses, ..ClientFormat::default() },
        &stamp(),
        1 << 20,
    )
}

fn chunk(text: &str, finish: Option<&str>) -> String {
    format!("data: {}\n\n", json!({"choices": [{"delta": {"content": text}, "finish_reason": finish}]}))
}

/// The payloads of a stream, each named as its event is and numbered in order.
fn events(stream: &[u8]) -> Vec<Value> {
    let read = |(number, event): (usize, &str)| {
        let (kind, data) = event.strip_prefix("event: ").unwrap().split_once("\ndata: ").unwrap();
        let payload: Value = serde_json::from_str(data).unwrap();
        assert!(payload["type"] == kind && payload["sequence_number"] == number, "{event}");
        payload
    };
    std::str::from_utf8(stream).unwrap().split_terminator("\n\n").enumerate().map(read).collect()
}

fn kinds(events: &[Value]) -> String {
    let kinds = events.iter().map(|event| event["type"].as_str().unwrap().trim_start_matches("response."));
    kinds.collect::<Vec<_>>().join(" ")
}
