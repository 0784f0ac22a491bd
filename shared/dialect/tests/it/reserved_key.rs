//! With its feature `raw_value`, `serde_json` expands the JSON in a string under one reserved key. A provider would then
//! get fields that no check has seen. These tests fail if a dependency enables that feature.

use bytes::Bytes;
use dialect::openai::chat::OpenaiResponseDefaults;
use dialect::openai::realtime::RealtimeSession;
use dialect::{ApiAdapter, ClientApi, UpstreamApi, estimated};

/// The reserved key, and an ordinary one of the same length.
const KEYS: [&str; 2] = ["$serde_json::private::RawValue", "$serde_json::private::Ordinary"];

/// Asserts that `read` returns something with the key in it, and the same for both keys.
#[track_caller]
fn assert_ordinary(template: &str, read: impl Fn(&[u8]) -> String) {
    for value in [r#""1""#, "[1]"] {
        let [reserved, ordinary] = KEYS.map(|key| {
            let arguments = format!(r#"{{"{key}":{value}}}"#);
            read(template.replace("ARGUMENTS", &arguments).as_bytes())
        });
        assert!(ordinary.contains(KEYS[1]), "{ordinary}");
        assert_eq!(reserved.replace(KEYS[0], KEYS[1]), ordinary);
    }
}

const ANTHROPIC: &str = r#"{"type":"message","id":"m","role":"assistant","stop_reason":"tool_use","content":[{"type":"tool_use","id":"t","name":"f","input":ARGUMENTS}]}"#;
const GEMINI: &str = r#"{"candidates":[{"content":{"role":"model","parts":[{"functionCall":{"id":"t","name":"f","args":ARGUMENTS}}]},"finishReason":"STOP"}]}"#;

fn text(bytes: Option<Bytes>) -> String {
    String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
}

#[test]
fn a_realtime_request_is_sent_as_it_was_checked() {
    assert_ordinary(r#"{"type":"response.create","response":ARGUMENTS}"#, |event| {
        let mut session = RealtimeSession::new(0, None);
        drop(session.on_client_event(Bytes::copy_from_slice(event)));
        text(session.next_request())
    });
}

#[test]
fn a_response_is_converted() {
    for (api, response) in [(UpstreamApi::Anthropic, ANTHROPIC), (UpstreamApi::Gemini, GEMINI)] {
        for response in [response.to_owned(), response.replace("ARGUMENTS", r#"{"a":ARGUMENTS}"#)] {
            assert_ordinary(&response, |body| text(api.response_to_stream(body, true)));
        }
    }
}

#[test]
fn a_response_is_adapted() {
    let bedrock = r#"{"output":{"message":{"role":"assistant","content":[{"toolUse":{"toolUseId":"t","name":"f","input":ARGUMENTS}}]}},"stopReason":"tool_use"}"#;
    let ollama = r#"{"message":{"role":"assistant","tool_calls":[{"function":{"name":"f","arguments":ARGUMENTS}}]},"done":true,"done_reason":"stop"}"#;
    let defaults = OpenaiResponseDefaults { id: "r", model: "m", created: 0 };
    for (adapter, response) in [(ApiAdapter::Bedrock, bedrock), (ApiAdapter::Ollama, ollama)] {
        assert_ordinary(response, |body| text(adapter.to_chat_completion(body, &defaults).ok()));
    }
}

#[test]
fn a_stream_is_merged() {
    for stream in [format!("data: {GEMINI}\n\n"), format!("[{GEMINI}]")] {
        assert_ordinary(&stream, |body| text(UpstreamApi::Gemini.stream_to_response(body).ok()));
        let followed = stream.replace("ARGUMENTS", "{}") + r#"data: {"error":{"code":500}}"# + "\n\n";
        assert!(UpstreamApi::Gemini.stream_to_response(followed.as_bytes()).is_err());
    }
}

#[test]
fn the_arguments_count_towards_an_estimate() {
    for response in [ANTHROPIC, GEMINI] {
        assert_ordinary(response, |body| {
            let mut counted = String::new();
            estimated::for_each_response_text(body, |text| counted.push_str(text));
            counted
        });
    }
    assert_ordinary(&format!("data: {GEMINI}\n\n"), |events| {
        let mut counted = String::new();
        UpstreamApi::Gemini.for_each_output_text(events, |text| counted.push_str(text));
        counted
    });
}

#[test]
fn an_estimate_is_written_into_the_response() {
    let usage = base::Usage::default();
    assert_ordinary(ANTHROPIC, |body| {
        text(estimated::response_with_usage(ClientApi::Anthropic, body, &usage))
    });
    assert_ordinary(&format!("data: {GEMINI}\n\n"), |events| {
        text(estimated::events_with_usage(ClientApi::Gemini, b"", events, &usage))
    });
}
