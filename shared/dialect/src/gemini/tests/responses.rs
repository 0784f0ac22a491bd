//! Tests of non-streaming responses in both directions.

use serde_json::json;

use super::*;
use crate::canon::{ChatChoice, ContentPart, ReportedUsage, StopReason, ToolCall};
use crate::openai::BadResponseError;

fn answer_of(body: &Value) -> Result<ChatResponse, BadResponseError> {
    read_response(body.to_string().as_bytes())
}

/// Case B043: two calls of one function without ids get distinct ids, which also differ from those of another response.
#[test]
fn calls_without_ids_are_named() {
    let call = |city: &str| json!({"functionCall": {"name": "w", "args": {"c": city}}});
    let ids = |id: &str| {
        let content = json!({"role": "model", "parts": [call("A"), call("B")]});
        let body = json!({"candidates": [{"content": content, "finishReason": "STOP"}], "responseId": id});
        let answer = answer_of(&body).unwrap();
        assert_eq!(answer.choices[0].stop, Some(StopReason::ToolCalls));
        let ids = answer.choices[0].parts.iter().map(|part| match part {
            ContentPart::ToolCall(call) => call.id.clone(),
            other => panic!("{other:?}"),
        });
        ids.collect::<Vec<_>>()
    };
    assert_eq!(ids("2T1-m_Z8"), ["call_2T1-m_Z8_0", "call_2T1-m_Z8_1"]);
    assert_eq!(ids(""), ["call_0", "call_1"]);
    assert!(ids(&"x".repeat(99)).iter().all(|id| id.len() <= 40));
}

/// Case B090 and its valid counterpart.
#[test]
fn a_success_without_an_answer_is_none() {
    let bad = |body: &str| read_response(body.as_bytes()).unwrap_err();
    assert_eq!(bad("<html>busy</html>"), BadResponseError::Malformed);
    assert_eq!(bad(r#"{"candidates":[{"content":{"parts":[{"te"#), BadResponseError::Malformed);
    assert_eq!(bad("[]"), BadResponseError::Malformed);
    assert_eq!(bad(r#"{"candidates":[]}"#), BadResponseError::Empty);
    assert_eq!(bad(r#"{"candidates":[{"content":{"role":"model"}}]}"#), BadResponseError::Empty);
    assert_eq!(bad("{}"), BadResponseError::Empty);
    for body in [r#"{"error":{"message":"no key"}}"#, r#"[{"error":{"message":"no key"}}]"#] {
        assert!(matches!(bad(body), BadResponseError::Error(error) if error.message == "no key"), "{body}");
    }
    let legal = answer_of(&json!({"candidates": [{"finishReason": "STOP"}]})).unwrap();
    assert_eq!(legal.choices, [ChatChoice { stop: Some(StopReason::End), ..ChatChoice::default() }]);
}

#[test]
fn a_prompt_that_was_held_back_is_a_filtered_answer() {
    let body = json!({"promptFeedback": {"blockReason": "PROHIBITED_CONTENT"},
        "usageMetadata": {"promptTokenCount": 7, "totalTokenCount": 7}});
    let answer = answer_of(&body).unwrap();
    assert_eq!(
        answer.choices,
        [ChatChoice { stop: Some(StopReason::ContentFilter), ..ChatChoice::default() }]
    );
    assert_eq!(answer.usage, Some(ReportedUsage { input: 7, ..ReportedUsage::default() }));
}

#[test]
fn parts_are_told_by_what_they_are() {
    let parts = json!([
        {"text": "h", "thought": true},
        {"text": "m", "thought": true, "thoughtSignature": "s1"},
        {"text": "fo"}, {"text": "ur", "thoughtSignature": "s2"},
        {"functionCall": {"id": "c", "name": "f", "args": {"q": 1}}, "thoughtSignature": "s3"},
        {"inlineData": {"mimeType": "image/png", "data": "iVBORw=="}},
        {"executableCode": {"language": "PYTHON", "code": "1"}},
    ]);
    let body = json!({
        "candidates": [{"content": {"role": "model", "parts": parts}, "finishReason": "STOP", "index": 0}],
        "modelVersion": "gemini-x", "responseId": "r",
    });
    let answer = answer_of(&body).unwrap();
    let said = &answer.choices[0].parts;
    assert_eq!(said[0], ContentPart::Reasoning { text: "hm".to_owned(), signature: Some("s1".to_owned()) });
    assert_eq!(said[1], ContentPart::text("four"));
    assert_eq!(said[2], ContentPart::Reasoning { text: String::new(), signature: Some("s2".to_owned()) });
    assert!(matches!(&said[3], ContentPart::ToolCall(call) if call.signature.as_deref() == Some("s3")));
    assert!(matches!(&said[4], ContentPart::Media(_)));
    assert_eq!(said.len(), 5);
    assert_eq!((answer.id.as_str(), answer.model.as_str()), ("r", "gemini-x"));
    // The response is unchanged by a round trip.
    assert_eq!(read_response(&write_response(&answer, &STAMP)), Ok(answer));
}

/// Case B083.
#[test]
fn choices_are_told_apart_by_their_index() {
    let said = |text: &str, index: Option<u32>| {
        let content = json!({"parts": [{"text": text}], "role": "model"});
        json!({"content": content, "finishReason": "STOP", "index": index})
    };
    let answer = answer_of(&json!({"candidates": [said("B", Some(1)), said("A", Some(0))]})).unwrap();
    let texts: Vec<_> = answer.choices.iter().map(|choice| choice.parts[0].clone()).collect();
    assert_eq!(texts, [ContentPart::text("A"), ContentPart::text("B")]);
    let unnamed = answer_of(&json!({"candidates": [said("A", None), said("B", None)]})).unwrap();
    assert_eq!(unnamed.choices.len(), 2);
    assert_eq!(answer_of(&json!({"candidates": [said("A", Some(999))]})), Err(BadResponseError::Malformed));
}

#[test]
fn answers_are_written_for_callers() {
    let call = |arguments: &str| {
        let id = "c".to_owned();
        let name = "f".to_owned();
        let arguments = arguments.to_owned();
        ContentPart::ToolCall(ToolCall { id, name, arguments, signature: None, cache: false })
    };
    let choice = |parts, stop| ChatChoice { parts, stop: Some(stop), logprobs: None };
    let answer = ChatResponse {
        choices: vec![
            choice(vec![ContentPart::Refusal { text: "no".to_owned() }], StopReason::ContentFilter),
            choice(vec![call("{\"a\":1}")], StopReason::ToolCalls),
            choice(vec![call("{\"a\":")], StopReason::ToolCalls),
            choice(vec![ContentPart::EncryptedReasoning { data: "x".to_owned() }], StopReason::Pause),
        ],
        usage: Some(ReportedUsage { input: 2, output: 3, thinking: Some(1), ..ReportedUsage::default() }),
        ..ChatResponse::default()
    };
    let body: Value = serde_json::from_slice(&write_response(&answer, &STAMP)).unwrap();
    let candidates = &body["candidates"];
    let content = |part: Value| json!({"parts": [part], "role": "model"});
    assert_eq!(
        candidates[0],
        json!({"content": content(json!({"text": "no"})), "finishReason": "SAFETY", "index": 0})
    );
    let part = json!({"functionCall": {"id": "c", "name": "f", "args": {"a": 1}}});
    assert_eq!(candidates[1], json!({"content": content(part), "finishReason": "STOP", "index": 1}));
    assert_eq!(candidates[2]["finishReason"], "MALFORMED_FUNCTION_CALL");
    assert_eq!(candidates[2]["finishMessage"], "{\"a\":", "what the model wrote is not lost");
    assert_eq!(candidates[3]["content"], content(json!({"text": ""})));
    assert_eq!(
        (&candidates[3]["finishReason"], &candidates[3]["finishMessage"]),
        (&json!("OTHER"), &json!("pause_turn"))
    );
    assert_eq!(body["usageMetadata"]["candidatesTokenCount"], 2);
    assert_eq!((&body["responseId"], &body["modelVersion"]), (&json!("resp-1"), &json!("m")));
}
