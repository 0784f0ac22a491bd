//! Compares the paths of large calls with the plain one.

use base::WallMs;
use dialect::{ClientApi, ElidedTexts};
use proptest::prelude::*;
use serde_json::{Value, json};
use test_kit::fixtures;
use wire::catalog::{Dialect, Model};

use super::*;

const DIALECTS: [Dialect; 5] =
    [Dialect::Openai, Dialect::Anthropic, Dialect::Gemini, Dialect::Responses, Dialect::Bedrock];
const NONCE: u64 = 0x1234_5678_9abc_def0;

/// An agent's turn in which `text`, as JSON writes it, is the system prompt, a message of each side and a tool's result.
fn turn(api: ClientApi, text: &str) -> ParsedCall {
    let body = match api {
        ClientApi::Openai => json!({"model": "m", "max_tokens": 99, "messages": [
            {"role": "system", "content": "@"}, {"role": "user", "content": [{"type": "text", "text": "@"}]},
            {"role": "assistant", "content": "@", "tool_calls": [{"id": "c", "type": "function", "function": {"name": "f", "arguments": "{}"}}]},
            {"role": "tool", "tool_call_id": "c", "content": "@"},
        ]}),
        ClientApi::Anthropic => {
            json!({"model": "m", "max_tokens": 99, "system": [{"type": "text", "text": "@"}], "messages": [
                {"role": "user", "content": "@"},
                {"role": "assistant", "content": [{"type": "text", "text": "@"}, {"type": "tool_use", "id": "c", "name": "f", "input": {"content": "@"}}]},
                {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "c", "content": "@"}]},
            ]})
        }
        ClientApi::Gemini => {
            json!({"systemInstruction": {"parts": [{"text": "@"}]}, "generationConfig": {"maxOutputTokens": 99}, "contents": [
                {"role": "user", "parts": [{"text": "@"}]},
                {"role": "model", "parts": [{"text": "@"}, {"functionCall": {"name": "f", "args": {"text": "@"}}}]},
                {"role": "user", "parts": [{"functionResponse": {"name": "f", "response": {"output": "@"}}}]},
            ]})
        }
        ClientApi::Responses => json!({"model": "m", "max_output_tokens": 99, "instructions": "@", "input": [
            {"role": "user", "content": "@"}, {"role": "assistant", "content": "@"},
            {"type": "function_call", "call_id": "c", "name": "f", "arguments": "{}"},
            {"type": "function_call_output", "call_id": "c", "output": "@"},
        ]}),
    };
    let mut target = CallTarget { model: "m".into(), ..CallTarget::default() };
    target.form.api = api;
    super::super::read(&target, body.to_string().replace('@', text).into()).unwrap()
}

fn write(call: &ParsedCall, dialect: Dialect) -> Result<SerializedCall, ParseError> {
    let model = Model { dialect, ..fixtures::model("m", "http://127.0.0.1:1") };
    let bound = CostBound::of(&call.size(&model), Operation::Chat, &model, true, WallMs::from_millis(0));
    call.serialize_repaired(BoundedModel { model: &model, bound: &bound }, HistoryRepair::default())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_conversion_means_the_same_with_and_without_placeholders(
        text in r#"(x-anthropic-billing-header:)?( {300}|(\\n){200}|(\\u3000){60}|[a-z]{300}|é|\\"|\\\\|\\/|\\u00e9|\\ud83d\\ude00|\\uD83D|!\[generated image\]\(data:A\)){1,5}"#,
    ) {
        for api in ClientApi::ALL {
            let whole = turn(api, &text);
            let mut elided = turn(api, &text);
            elided.set_nonce(NONCE);
            for dialect in DIALECTS {
                let [expected, actual] = [&whole, &elided.for_writing()].map(|call| {
                    write(call, dialect).map(|written| {
                        (serde_json::from_slice::<Value>(written.body.as_bytes().unwrap()).ok(), written.losses.listed().to_vec())
                    })
                });
                prop_assert_eq!(actual, expected, "{:?} to {:?}", api, dialect);
            }
        }
    }
}

#[test]
fn long_texts_keep_their_escapes_between_all_apis() {
    let text = r"a line with \u00e9\n".repeat(40);
    for (api, dialect) in ClientApi::ALL.into_iter().flat_map(|api| DIALECTS.map(|dialect| (api, dialect))) {
        let mut call = turn(api, &text);
        call.set_nonce(NONCE);
        let written = write(&call, dialect).unwrap();
        let copies = str::from_utf8(written.body.as_bytes().unwrap()).unwrap().matches(&text).count();
        assert!(copies >= 3, "{api:?} to {dialect:?}: {copies} texts were not decoded");
    }
}

#[test]
fn a_placeholder_that_is_dropped_repeated_or_encoded_is_not_restored() {
    let call = turn(ClientApi::Openai, &"text ".repeat(99));
    let (texts, short) = ElidedTexts::take(&call.json, NONCE).unwrap();
    assert_eq!(texts.restore(&short).as_ref(), Some(call.json.body()));
    let short = str::from_utf8(&short).unwrap();
    for converted in ["{}".to_owned(), short.repeat(2), json::quoted(short)] {
        assert_eq!(texts.restore(converted.as_bytes()), None);
    }
}

#[tokio::test]
async fn long_dense_and_long_invalid_bodies_are_read_on_another_thread() {
    let text = |bytes: usize| format!(r#""{}""#, "x".repeat(bytes));
    let host = Host::real();
    let worker = std::thread::current().id();
    for (body, stays) in [
        (text(1 << 20), true),
        (text(MAX_INLINE_BYTES), false),
        (text(1 << 20) + "x", false),
        (format!("[{}0]", "0,".repeat(MAX_INLINE_VALUES)), false),
    ] {
        let json = IndexedJson::from(body);
        let reader = read_with(&host, &json, |_json| Ok(std::thread::current().id())).await.unwrap();
        assert_eq!(reader == worker, stays, "{json:?}");
    }
}
