//! Tests of response handling: preambles, keep-alives, headers, stop sequences and vectors.

use std::time::Duration;

use base::Code;
use serde_json::{Value, json};
use wire::ledger::{Outcome, ReceiptKind};

use super::server::{Behaviour, MockServer};
use super::stage::{self, EVENTS, JSON, PRICE, TwoEdgeSetup, with};
use super::world::TestEdge;

const CHAT: &str = "/v1/chat/completions";
const MESSAGES: &str = "/v1/messages";
const EMBEDDINGS: &str = "/v1/embeddings";
const QUIET: &str = "serving: {probe: false}";

fn request_body(more: &Value) -> String {
    let mut body = json!({"model": "m", "max_tokens": 50, "messages": [{"role": "user", "content": "hi"}]});
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    body.to_string()
}

fn events(payloads: &[Value]) -> String {
    let event = |payload: &Value| match payload["type"].as_str() {
        Some(kind) => format!("event: {kind}\ndata: {payload}\n\n"),
        None => format!("data: {payload}\n\n"),
    };
    payloads.iter().map(event).collect()
}

fn payloads(stream: &str) -> Vec<Value> {
    stream.lines().filter_map(|line| line.strip_prefix("data: ")?.parse().ok()).collect()
}

/// The strings at `pointer` in the events of a stream, joined.
fn joined(stream: &str, pointer: &str) -> String {
    payloads(stream).iter().filter_map(|payload| payload.pointer(pointer)?.as_str()).collect()
}

fn chunk(delta: &Value, finish: Option<&str>) -> Value {
    json!({"id": "real", "model": "real-1", "choices": [{"index": 0, "delta": delta, "finish_reason": finish}]})
}

#[tokio::test]
async fn the_usage_of_an_abandoned_preamble_is_not_charged_to_the_client() {
    let created = json!({"type": "response.created", "response": {"id": "resp_1", "status": "in_progress"}});
    let usage = json!({"input_tokens": 25, "output_tokens": 1});
    let failed =
        json!({"id": "resp_1", "status": "failed", "error": {"code": "server_error"}, "usage": usage});
    let responses = [created, json!({"type": "response.failed", "response": failed})];
    let anthropic = [
        json!({"type": "message_start", "message": {"id": "a", "usage": usage}}),
        json!({"type": "error", "error": {"type": "api_error", "message": "no"}}),
    ];
    let input = json!({"model": "m", "max_output_tokens": 50, "input": "hi", "stream": true}).to_string();
    for (dialect, path, body, stream) in [
        ("anthropic", MESSAGES, request_body(&json!({"stream": true})), events(&anthropic)),
        ("responses", "/v1/responses", input, events(&responses)),
    ] {
        let stage =
            TwoEdgeSetup::start(&format!("{PRICE}, {QUIET}, output_cap: 50, dialect: {dialect}")).await;
        let serving = async {
            loop {
                stage.next_request().await.answer(EVENTS).1.write(stream.clone());
            }
        };
        let told = tokio::select! {
            biased;
            told = stage.send(stage.post(path, body)) => told,
            never = serving => never,
        };
        assert_eq!(told.status, 502, "{dialect} {}", told.text());
        let overhead = stage.receipt(1).await;
        assert_eq!((overhead.kind, overhead.usage.input.0), (ReceiptKind::Overhead, 25), "{dialect}");
        let record = stage.here.records(1).await.remove(0);
        assert_eq!((&record["outcome"], &record["cost"]), (&json!("failed"), &json!(0)), "{dialect}");
    }
}

#[tokio::test]
async fn keep_alives_after_an_event_with_an_id_have_no_blank_line() {
    let stage = TwoEdgeSetup::with(&format!("{PRICE}, {QUIET}"), "http", 1 << 40, |config| {
        config.node_limits.keep_alive = Duration::from_millis(20);
    })
    .await;
    for (resumable, upstream_id) in [("true", ""), ("true", "id: 7\n"), ("false", "id: 7\n")] {
        let request =
            with(stage.post(CHAT, request_body(&json!({"stream": true}))), "x-portolan-resumable", resumable);
        let serving = async {
            let (_sent, writer) = stage.next_request().await.answer(EVENTS);
            writer.write(upstream_id.to_owned() + &events(&[chunk(&json!({"content": "one"}), None)]));
            writer
        };
        let (mut told, _writer) = tokio::join!(stage.open(request), serving);
        let read = told.until("}\n\n: keep-alive\n: keep-alive\n").await;
        assert_eq!(read.matches("id: ").count(), 1, "{read}");
        assert_eq!(read.contains("id: 7\n"), resumable == "false", "{read}");
    }
}

#[tokio::test]
async fn request_ids_cross_in_both_directions_and_other_headers_only_if_allowed() {
    let stage = TwoEdgeSetup::start(&format!("{PRICE}, {QUIET}, response: {{headers: [X-Acme-*]}}")).await;
    let answer = r#"{"choices":[{"message":{"content":"a"},"finish_reason":"stop"}]}"#;
    for (nth, status, body) in [(1, 200, answer), (2, 400, r#"{"error":{"message":"bad"}}"#)] {
        let serving = async {
            let headers = [
                ("content-type", JSON),
                ("request-id", "their-77"),
                ("x-internal-host", "a"),
                ("x-acme-zone", "b"),
            ];
            let (sent, writer) = stage.next_request().await.head(status, &headers);
            writer.write(body);
            sent
        };
        let (told, sent) = tokio::join!(stage.send(stage.post(CHAT, request_body(&json!({})))), serving);
        assert_eq!(sent.headers()["x-request-id"], told.headers["x-request-id"]);
        assert!(!told.headers.contains_key("x-internal-host") && !told.headers.contains_key("request-id"));
        assert_eq!(told.headers.contains_key("x-acme-zone"), status == 200);
        assert_eq!(told.headers["x-portolan-upstream-request-id"], "their-77");
        assert_eq!(stage.here.records(nth).await[nth - 1]["upstream_request_id"], "their-77");
    }
}

#[tokio::test]
async fn the_gateway_stops_a_response_that_its_target_cannot_and_bills_the_reported_usage() {
    let stage = TwoEdgeSetup::start(&format!("{PRICE}, {QUIET}, dialect: responses")).await;
    let message = json!({"type": "message", "content": [{"type": "output_text", "text": "a END b"}]});
    let response = json!({"status": "completed", "output": [message], "usage": {"input_tokens": 5, "output_tokens": 30}});
    let delta = |text| json!({"type": "response.output_text.delta", "output_index": 0, "delta": text});
    let stream =
        events(&[delta("a E"), delta("ND b"), json!({"type": "response.completed", "response": response})]);

    let request = stage.post(MESSAGES, request_body(&json!({"stream": true, "stop_sequences": ["END"]})));
    let told = stage.exchange(request, EVENTS, stream.clone()).await.0.text();
    let read = ["/delta/text", "/delta/stop_reason", "/delta/stop_sequence"].map(|at| joined(&told, at));
    assert_eq!(read, ["a ", "stop_sequence", "END"], "{told}");
    let receipt = stage.receipt(1).await;
    assert_eq!((receipt.outcome, receipt.usage.output.0, receipt.estimated), (Outcome::Complete, 30, false));

    let request = stage.post(CHAT, request_body(&json!({"stream": true, "stop": "END"})));
    let told = stage.exchange(request, EVENTS, stream).await.0.text();
    assert_eq!(joined(&told, "/choices/0/delta/content"), "a ", "{told}");

    let request = stage.post(CHAT, request_body(&json!({"stop": ["END"]})));
    let told = stage.exchange(request, JSON, response.to_string()).await.0.json();
    assert_eq!(told["choices"][0]["message"]["content"], "a ", "{told}");

    let refused =
        stage.send(stage.post(MESSAGES, request_body(&json!({"stop_sequences": ["a".repeat(2_000)]})))).await;
    assert!(refused.status == 400 && refused.text().contains("stop_sequences"), "{}", refused.text());
}

#[tokio::test]
async fn a_stop_sequence_that_the_target_matched_is_reported_as_one() {
    let bedrock = json!({"output": {"message": {"content": [{"text": "a"}]}}, "stopReason": "stop_sequence"});
    let vllm =
        json!({"choices": [{"message": {"content": "a"}, "finish_reason": "stop", "stop_reason": "END"}]});
    for (dialect, answer) in [("bedrock", bedrock), ("openai", vllm)] {
        let stage = TwoEdgeSetup::start(&format!("{PRICE}, {QUIET}, dialect: {dialect}")).await;
        let request = stage.post(MESSAGES, request_body(&json!({"stop_sequences": ["END"]})));
        let told = stage.exchange(request, JSON, answer.to_string()).await.0.json();
        assert_eq!((&told["stop_reason"], &told["stop_sequence"]), (&json!("stop_sequence"), &json!("END")));
    }
}

#[tokio::test]
async fn a_translated_stream_has_the_first_real_id_and_model() {
    let stage = TwoEdgeSetup::start(&format!("{PRICE}, {QUIET}")).await;
    let stream = events(&[
        json!({"id": "", "model": "", "choices": []}),
        chunk(&json!({"content": "a"}), Some("stop")),
    ]);
    let told = stage
        .exchange(stage.post(MESSAGES, request_body(&json!({"stream": true}))), EVENTS, stream)
        .await
        .0
        .text();
    assert!(joined(&told, "/message/id").ends_with("real"), "{told}");
    assert_eq!(joined(&told, "/message/model"), "real-1");
}

#[tokio::test]
async fn a_stream_that_was_not_requested_is_gathered() {
    let stage = TwoEdgeSetup::start(&format!("{PRICE}, {QUIET}, dialect: ollama")).await;
    let lines = [
        json!({"message": {"content": "a"}, "done": false}),
        json!({"message": {"content": "b"}, "done": true, "done_reason": "stop", "prompt_eval_count": 3, "eval_count": 2}),
    ];
    let stream = lines.map(|line| format!("{line}\n")).concat();
    let (told, _sent) =
        stage.exchange(stage.post(CHAT, request_body(&json!({}))), "application/x-ndjson", stream).await;
    assert_eq!(told.json()["choices"][0]["message"]["content"], "ab", "{}", told.text());
    assert_eq!(stage.receipt(1).await.usage.output.0, 2);
}

#[tokio::test]
async fn vectors_come_in_order_and_with_the_requested_width() {
    let stage = TwoEdgeSetup::start(&format!("{PRICE}, {QUIET}, operations: [embeddings]")).await;
    let rows = json!([{"index": 1, "embedding": [3, 4]}, {"index": 0, "embedding": [1, 2]}]);
    let answer = json!({"data": rows, "usage": {"prompt_tokens": 2, "total_tokens": 2}}).to_string();
    let request = |width: u8| {
        stage.post(EMBEDDINGS, json!({"model": "m", "input": ["a", "b"], "dimensions": width}).to_string())
    };
    let (told, _sent) = stage.exchange(request(2), JSON, answer.clone()).await;
    assert_eq!(told.json()["data"], json!([rows[1], rows[0]]));
    let (told, _sent) = stage.exchange(request(1), JSON, answer).await;
    assert_eq!(told.error(), (502, Code::UpstreamInvalid.as_str().to_owned()));
}

#[tokio::test]
async fn a_route_fails_over_only_within_one_embedding_space() {
    let host = runtime::Host::real();
    let failing = MockServer::start(&host, Behaviour::Fail(500, "{}")).await;
    let healthy = MockServer::start(&host, Behaviour::Fail(200, r#"{"data":[{"embedding":[1]}]}"#)).await;
    let model = |name: &str, more: &str, server: &MockServer| {
        let replicas = format!("[{{name: a, region: here, url: '{}'}}]", server.url);
        format!("{{name: {name}, {more} operations: [embeddings], {QUIET}, replicas: {replicas}}}")
    };
    let models = [
        model("first", "", &failing),
        model("other", "", &healthy),
        model("copy", "upstream_model: first,", &healthy),
        model("declared", "response: {embedding_space: first},", &healthy),
    ];
    let yaml = format!(
        "models: [{}]\nroutes: [{{name: to-other, targets: [first, other]}}, {{name: to-copy, targets: [first, copy]}}, \
         {{name: to-declared, targets: [first, declared]}}, {{name: at-last, targets: [first], last_resort: other}}]",
        models.join(", ")
    );
    let world = TestEdge::start(&failing.url, |_config, catalog| *catalog = stage::catalog(&yaml)).await;
    for (route, is_served) in
        [("to-other", false), ("at-last", false), ("to-copy", true), ("to-declared", true)]
    {
        let request = world.caller().post(EMBEDDINGS, json!({"model": route, "input": "a"}).to_string());
        let told = world.caller().over(super::caller::Transport::Plain1, request).await;
        assert_eq!(told.status == 200, is_served, "{route} {}", told.text());
    }
}
