//! Requests to a model of the preset `vllm`, as its server and its clients see them.

use bytes::Bytes;
use http::Request;
use serde_json::{Value, json};

use crate::stage::{JSON, PRICE, TwoEdgeSetup, with};

const CHAT: &str = "/v1/chat/completions";
const MESSAGES: &str = r#""model":"m","messages":[{"role":"user","content":"Hi"}]"#;
const ANSWER: &str = r#"{"id":"c","model":"m","choices":[{"index":0,"message":{"role":"assistant","content":"a"},"finish_reason":"stop"}],"usage":{"prompt_tokens":9,"completion_tokens":1}}"#;

#[tokio::test]
async fn a_tenant_has_one_salt_in_every_api_and_cannot_choose_anothers() {
    let stage = start("").await;
    let salt = sent(&stage, CHAT, MESSAGES).await["cache_salt"].take();
    assert!(salt.is_string());
    assert_eq!(sent(&stage, "/v1/completions", r#""model":"m","prompt":"Hi""#).await["cache_salt"], salt);
    let messages = format!(r#"{MESSAGES},"max_tokens":9"#);
    let own = r#""cache_salt":"mine","priority":-9,"chat_template_kwargs":{"a":1}"#;
    for (path, fields) in [
        (CHAT, MESSAGES),
        ("/v1/messages", messages.as_str()),
        ("/v1/responses", r#""model":"m","input":"Hi""#),
    ] {
        assert_eq!(sent(&stage, path, fields).await["cache_salt"], salt, "{path}");
        let body = sent(&stage, path, &format!("{fields},{own}")).await;
        assert!(body["cache_salt"] != salt && body["cache_salt"] != "mine", "{body}");
        assert_eq!((body.get("priority"), &body["chat_template_kwargs"]), (None, &json!({"a": 1})));
    }
    for fields in [String::new(), format!(r#","cache\u005fsalt":{salt}"#)] {
        let other = stage.here.caller().with_key("sk-other").post(CHAT, format!("{{{MESSAGES}{fields}}}"));
        assert_ne!(body_of(&stage.exchange(other, JSON, ANSWER).await.1)["cache_salt"], salt);
    }
}

#[tokio::test]
async fn a_model_can_leave_both_fields_to_its_clients() {
    let stage = start("serving: {probe: false, cache_salt: false, client_priority: true},").await;
    let body = sent(&stage, CHAT, &format!(r#"{MESSAGES},"priority":-9"#)).await;
    assert_eq!((body.get("cache_salt"), &body["priority"]), (None, &json!(-9)));
}

#[tokio::test]
async fn a_server_that_refuses_a_priority_gets_none() {
    let stage = start("").await;
    let batch = || with(stage.post(CHAT, format!("{{{MESSAGES}}}")), "x-portolan-priority", "batch");
    let serving = async {
        assert_eq!(body_of(&stage.next_request().await.head(400, &[]).0)["priority"], 1);
        stage.next_request().await.answer(JSON).1.write(ANSWER);
    };
    assert_eq!(tokio::join!(stage.send(batch()), serving).0.status, 200);
    assert_eq!(body_of(&stage.exchange(batch(), JSON, ANSWER).await.1).get("priority"), None);
}

#[tokio::test]
async fn further_paths_and_binary_vectors_are_charged_their_reported_usage() {
    let stage = start("operations: [embeddings],").await;
    let usage = r#"{"data":[{}],"usage":{"prompt_tokens":7,"total_tokens":7}}"#;
    let cases = [
        ("/tokenize", r#"{"count":1,"tokens":[5]}"#, 0),
        ("/score", usage, 7),
        ("/v2/embed", r#"{"meta":{"billed_units":{"input_tokens":3,"image_tokens":2}}}"#, 5),
        ("/classify", r#"[{"meta_info":{"prompt_tokens":4}}]"#, 4),
    ];
    for ((path, answer, cost), nth) in cases.into_iter().zip(1..) {
        let (told, sent) =
            stage.exchange(stage.post(path, r#"{"model":"m","input":"Hi"}"#), JSON, answer).await;
        assert_eq!((sent.uri().path(), told.text()), (path, answer.to_owned()));
        assert_eq!(stage.receipt(nth).await.cost.0, cost, "{path}");
    }
    let binary = stage.post("/v1/embeddings", format!(r#"{{{MESSAGES},"encoding_format":"bytes"}}"#));
    let serving = async {
        let headers = [("content-type", "application/octet-stream"), ("metadata", usage)];
        stage.next_request().await.head(200, &headers).1.write("1234");
    };
    let (told, ()) = tokio::join!(stage.open(binary), serving);
    assert_eq!(told.0.headers()["metadata"], usage);
    assert_eq!(told.read().await.text(), "1234");
    assert_eq!(stage.receipt(5).await.cost.0, 7);
    for path in ["/sleep", "/generate", "/invocations", "/score/../sleep"] {
        assert_eq!(stage.send(stage.post(path, r#"{"model":"m"}"#)).await.status, 404, "{path}");
    }
    assert!(stage.has_no_request().await);
}

#[test]
fn an_aborted_generation_is_no_answer() {
    let aborted = ANSWER.replace("stop", "abort");
    let completions = wire::catalog::Operation::Completions;
    assert!(dialect::openai::check_chat(aborted.as_bytes()).is_err());
    assert!(dialect::openai::results::check(completions, JSON, aborted.as_bytes(), None).is_err());
}

async fn start(settings: &str) -> TwoEdgeSetup {
    let serving = if settings.contains("serving:") { "" } else { "serving: {probe: false}," };
    let stage =
        TwoEdgeSetup::start(&format!("{settings} {serving} preset: vllm, output_cap: 64, {PRICE}")).await;
    stage.use_newest_level();
    stage
}

/// The body that the server gets for a request with these fields.
async fn sent(stage: &TwoEdgeSetup, path: &str, fields: &str) -> Value {
    let (told, request) = stage.exchange(stage.post(path, format!("{{{fields}}}")), JSON, ANSWER).await;
    assert_eq!(told.status, 200, "{}", told.text());
    body_of(&request)
}

fn body_of(request: &Request<Bytes>) -> Value {
    serde_json::from_slice(request.body()).unwrap()
}
