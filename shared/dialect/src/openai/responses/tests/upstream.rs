//! The Responses API as an upstream API: reasoning items, endings, and responses of the wrong kind.

use super::*;
use crate::openai::BadResponseError;

const API: UpstreamApi = UpstreamApi::Responses;

#[test]
fn a_reasoning_item_returns_to_the_upstream_with_its_id_and_encrypted_content() {
    let summary = json!([{"type": "summary_text", "text": "hm"}]);
    let thought = json!({"type": "reasoning", "id": "rs_1", "summary": summary, "encrypted_content": "gAAA"});
    let function = json!({"type": "function_call", "call_id": "c", "name": "f", "arguments": "{}"});
    let body = json!({"status": "completed", "output": [thought, function]}).to_string();
    let whole = API.read_response(body.as_bytes()).unwrap().choices.remove(0).parts;
    let stream = [
        json!({"type": "response.reasoning_summary_text.delta", "output_index": 0, "delta": "hm"}),
        json!({"type": "response.output_item.done", "output_index": 0, "item": thought}),
        json!({"type": "response.output_item.done", "output_index": 1, "item": function}),
        json!({"type": "response.completed", "response": {"status": "completed"}}),
    ];
    let mut reader = crate::UpstreamStreamReader::new(API);
    let mut events = Vec::new();
    for event in stream {
        reader.read(None, event.to_string().as_bytes(), &mut events).unwrap();
    }
    let mut assembler = crate::canon::ResponseAssembler::default();
    events.into_iter().try_for_each(|event| assembler.add(event)).unwrap();
    assert_eq!(assembler.response().choices[0].parts, whole);
    let turn = crate::canon::ChatTurn { role: crate::canon::ChatRole::Assistant, name: None, parts: whole };
    let call = ChatCall { turns: vec![turn], ..ChatCall::default() };
    let sent = target::write_call(&call, &mut ClientApi::Openai.losses()).unwrap().to_value();
    let expected = [json!([thought, function]), json!(["reasoning.encrypted_content"]), json!(false)];
    assert_eq!(["input", "include", "store"].map(|name| sent[name].clone()), expected);
}

#[test]
fn any_incomplete_response_is_an_answer_and_a_policy_refusal_is_the_clients_error() {
    let late =
        json!({"status": "incomplete", "incomplete_details": {"reason": "max_messages"}, "output": []});
    let stop = API.read_response(late.to_string().as_bytes()).unwrap().choices.remove(0).stop;
    assert_eq!(stop, Some(StopReason::Other("max_messages".to_owned())));
    for code in ["bio_policy", "misalignment_policy_violation"] {
        let failed = json!({"status": "failed", "error": {"code": code, "message": "no"}}).to_string();
        let Err(BadResponseError::Error(error)) = API.check_response(failed.as_bytes()) else {
            panic!("{code}")
        };
        assert_eq!((error.status, error.kind.as_str()), (Some(400), "content_policy_violation"));
    }
}

#[test]
fn a_response_survives_being_turned_into_a_stream_and_back() {
    let message = json!({"type": "message", "id": "m", "content": [{"type": "output_text", "text": "a"}]});
    let response =
        json!({"status": "completed", "new": 1, "output": [{"type": "shell_call", "id": "s"}, message]});
    let stream = API.response_to_stream(response.to_string().as_bytes(), true).unwrap();
    let expected = "created output_item.added output_item.done output_item.added content_part.added \
                    output_text.delta output_text.done content_part.done output_item.done completed";
    assert_eq!(kinds(&events(&stream)), expected);
    assert!(API.has_stop_reason(&stream) && !API.has_stop_reason(&stream.slice(..stream.len() - 9)));
    assert_eq!(API.stream_to_response(&stream).unwrap(), response.to_string());
}
