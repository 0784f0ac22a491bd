//! Responses requests that pass through a peer to a Responses server: their bytes, their charges and the choice of API.

use base::{NanoUsd, Tokens};
use bytes::Bytes;
use edge_core::plan::RouteTable;
use serde_json::{Value, json};
use test_kit::TestResponse;
use wire::ledger::Outcome;

use crate::stage::{EVENTS, JSON, PRICE, TwoEdgeSetup, catalog};

const PATH: &str = "/v1/responses";
const COMPACT: &str = "/v1/responses/compact";
const STREAMED: &str = r#"{"model":"m","stream":true,"input":"hi"}"#;
const CREATED: &str =
    "event: response.created\ndata: {\"type\":\"response.created\",\"response\":{\"id\":\"resp_1\"}}\n\n";
const DELTA: &str =
    "data: {\"type\":\"response.output_text.delta\",\"output_index\":0,\"delta\":\"one two three\"}\n\n";

#[tokio::test]
async fn the_request_and_the_response_pass_as_they_are() {
    let stage = start(&format!("{PRICE}, dialect: responses, upstream_model: up")).await;
    let fields = r#""new": 1.50, "tools":[{"type":"custom","name":"x"}],"input":[{"type":"compaction","encrypted_content":"e"}]"#;
    let answer = response(&json!([{"type": "novel_call", "id": "n"}])).to_string();
    let (told, sent) =
        stage.exchange(stage.post(PATH, format!(r#"{{"model":"m",{fields}}}"#)), JSON, answer.clone()).await;
    assert_eq!(sent.body(), &format!(r#"{{"model":"up",{fields},"max_output_tokens":50}}"#));
    assert_eq!((told.text(), lost(&told), stage.receipt(1).await.cost), (answer, String::new(), NanoUsd(30)));
    let completed = json!({"type": "response.completed", "response": response(&json!([]))});
    let events = format!("{CREATED}{DELTA}data: {{\"type\":\"response.novel\"}}\n\ndata: {completed}\n\n");
    let (told, _sent) = stage.exchange(stage.post(PATH, STREAMED), EVENTS, events.clone()).await;
    assert_eq!((told.text(), stage.receipt(2).await.cost), (events, NanoUsd(30)));
}

#[tokio::test]
async fn a_compaction_passes_without_a_cap_and_is_charged() {
    let request = r#"request: {chat_path: "/r?v=1", set: {store: false}}"#;
    let stage = start(&format!("{PRICE}, dialect: responses, upstream_model: up, {request}")).await;
    let answer = json!({"id": "resp_c", "object": "response.compaction", "usage": {"input_tokens": 10, "output_tokens": 70},
        "output": [{"type": "compaction", "id": "cmp_1", "encrypted_content": "e"}]})
    .to_string();
    let (told, sent) =
        stage.exchange(stage.post(COMPACT, r#"{"model":"m","input":"hi"}"#), JSON, answer.clone()).await;
    assert_eq!(sent.uri().path_and_query().unwrap(), "/r/compact?v=1");
    assert_eq!(sent.body(), r#"{"model":"up","input":"hi"}"#);
    assert_eq!((told.text(), stage.receipt(1).await.cost), (answer, NanoUsd(710)));
    for (field, words) in [
        (r#""previous_response_id":"resp_c""#, "previous_response_not_found"),
        (r#""stream":true"#, "`stream`"),
    ] {
        let refused =
            stage.send(stage.post(COMPACT, format!(r#"{{"model":"m","input":"hi",{field}}}"#))).await;
        assert!(refused.status == 400 && refused.text().contains(words), "{refused:?}");
    }
    assert!(stage.has_no_request().await);
}

#[tokio::test]
async fn a_strict_budget_must_hold_the_context_as_the_output_of_a_compaction() {
    for (context, words) in [(", context: 1000", "budget_exceeded"), ("", "which bounds `compaction`")] {
        let model = format!("{PRICE}, dialect: responses, output_cap: 50{context}");
        let stage = Box::pin(TwoEdgeSetup::with(&model, "http", 5_000, |_config| {})).await;
        let refused = stage.send(stage.post(COMPACT, r#"{"model":"m","input":"hi"}"#)).await;
        assert!(refused.text().contains(words) && stage.has_no_request().await, "{refused:?}");
    }
}

#[tokio::test]
async fn a_compaction_is_refused_where_it_would_be_converted() {
    let stage = start(&format!("{PRICE}, dialect: openai")).await;
    let refused = stage.send(stage.post(COMPACT, r#"{"model":"m","input":"hi"}"#)).await;
    assert_eq!((refused.status.as_u16(), &refused.json()["error"]["param"]), (400, &json!("model")));
    assert!(refused.text().contains("cannot compact") && stage.has_no_request().await);
}

#[tokio::test]
async fn searches_are_limited_and_charged_and_other_fees_are_dropped() {
    let stage = start("price: {input: 0.001, output: 0.01, web_search: 0.000001}, dialect: responses").await;
    let more = |tools| json!({"type": "additional_tools", "role": "developer", "tools": tools});
    let request = json!({"model": "m", "service_tier": "priority", "input": [more(json!([{"type": "image_generation"}]))],
        "tools": [{"type": "web_search"}, {"type": "code_interpreter"}, {"type": "novel"}, {"type": "shell"}]});
    let searched = |kind| json!({"type": "web_search_call", "action": {"type": kind}});
    let output = json!([searched("search"), searched("open_page"), searched("search")]);
    let (told, sent) = exchange(&stage, PATH, &request, &response(&output)).await;
    let expected = json!({"model": "m", "input": [more(json!([]))], "max_tool_calls": 5, "max_output_tokens": 50,
        "tools": [{"type": "web_search"}, {"type": "shell"}]});
    assert_eq!((sent, stage.receipt(1).await.cost), (expected, NanoUsd(2_030)));
    assert_eq!(lost(&told), "service_tier tools[1] tools[2] max_tool_calls input[0].tools[0]");
}

#[tokio::test]
async fn what_the_gateway_wrote_for_another_model_does_not_pass() {
    let stage = start(&format!("{PRICE}, dialect: responses")).await;
    let own = json!({"type": "reasoning", "id": "rs_1", "summary": [], "encrypted_content": "gAAA"});
    let input = json!([
        {"type": "reasoning", "id": "rs_gw1_0", "summary": []},
        {"type": "reasoning", "summary": [], "encrypted_content": "signed:by:anthropic:s"},
        {"role": "assistant", "id": "msg_gw1_2", "content": "a"},
        own,
    ]);
    let (told, sent) =
        exchange(&stage, PATH, &json!({"model": "m", "input": input}), &response(&json!([]))).await;
    assert_eq!(sent["input"], json!([{"role": "assistant", "content": "a"}, own]));
    assert_eq!(lost(&told), "input[0] input[1]");
}

#[tokio::test]
async fn input_that_the_provider_loads_by_id_has_no_bound_without_a_context() {
    let stage = Box::pin(TwoEdgeSetup::start(&format!("{PRICE}, dialect: responses, output_cap: 50"))).await;
    // Only an id that the provider gave to this tenant is passed on.
    let reasoning = response(&json!([{"type": "reasoning", "id": "rs_1", "summary": []}]));
    exchange(&stage, PATH, &json!({"model": "m", "input": "hi"}), &reasoning).await;
    let input =
        json!([{"role": "user", "content": "hi"}, {"type": "reasoning", "id": "rs_1", "summary": []}]);
    let refused = stage.send(stage.post(PATH, json!({"model": "m", "input": input}).to_string())).await;
    assert!(refused.text().contains("unbounded_cost") && stage.has_no_request().await, "{refused:?}");
}

#[tokio::test]
async fn a_stream_that_fails_or_is_left_is_charged_for_its_output() {
    let stage = start(&format!("{PRICE}, dialect: responses")).await;
    let mut failed = response(&json!([]));
    (failed["status"], failed["error"]) = (json!("failed"), json!({"code": "server_error", "message": "no"}));
    let serving = async {
        let (_sent, writer) = stage.next_request().await.answer(EVENTS);
        writer.write(format!("{CREATED}{DELTA}"));
        writer
    };
    let (mut open, writer) = tokio::join!(stage.open(stage.post(PATH, STREAMED)), serving);
    open.until("three").await;
    writer.write(format!("data: {}\n\n", json!({"type": "response.failed", "response": failed})));
    assert!(open.until("response.failed").await.contains("upstream_error"));
    let receipt = stage.receipt(1).await;
    assert_eq!(
        (receipt.outcome, receipt.usage.input, receipt.usage.output),
        (Outcome::Cut, Tokens(10), Tokens(2))
    );
    let serving = async {
        let (_sent, writer) = stage.next_request().await.answer(EVENTS);
        writer.write(format!("{CREATED}{DELTA}"));
        writer
    };
    let (mut open, writer) = tokio::join!(stage.open(stage.post(PATH, STREAMED)), serving);
    open.until("three").await;
    drop(open);
    writer.cancelled().await;
    let receipt = stage.receipt(2).await;
    assert!(
        receipt.outcome == Outcome::CallerGone && (2..=5).contains(&receipt.usage.output.0),
        "{receipt:?}"
    );
}

#[tokio::test]
async fn each_request_takes_the_api_that_suits_it() {
    let apis = "apis: {responses: {request: {chat_path: /r}}, anthropic: {}, gemini: {enabled: false}}";
    let stage = start(&format!(
        "{PRICE}, {apis}, request: {{chat_path: /c}}, traits: {{tools_need_responses: with_effort}}"
    ))
    .await;
    let chat = "/v1/chat/completions";
    let messages = json!([{"role": "user", "content": "hi"}]);
    let tools = json!([{"type": "function", "function": {"name": "f"}}]);
    let answer = json!({"status": "completed", "output": [{"type": "message", "content": [{"text": "a"}]}],
        "choices": [{"index": 0, "message": {"content": "a"}, "finish_reason": "stop"}],
        "content": [{"type": "text", "text": "a"}], "stop_reason": "end_turn"});
    for (path, request, upstream) in [
        (PATH, json!({"model": "m", "input": "hi"}), "/r"),
        ("/v1/messages", json!({"model": "m", "max_tokens": 5, "messages": messages}), "/v1/messages"),
        ("/v1beta/models/m:generateContent", json!({"contents": [{"parts": [{"text": "hi"}]}]}), "/c"),
        (chat, json!({"model": "m", "messages": messages, "reasoning_effort": "low"}), "/c"),
        (chat, json!({"model": "m", "messages": messages, "tools": tools, "reasoning_effort": "none"}), "/c"),
        (chat, json!({"model": "m", "messages": messages, "tools": tools, "reasoning_effort": "low"}), "/r"),
    ] {
        let (told, sent) =
            stage.exchange(stage.post(path, request.to_string()), JSON, answer.to_string()).await;
        assert_eq!((told.status.as_u16(), sent.uri().path()), (200, upstream), "{request}");
    }
}

#[test]
fn a_providers_apis_survive_an_export_and_do_not_apply_to_replicas() {
    let provider =
        "providers: [{name: p, preset: azure, base_url: 'https://p', apis: {gemini: {enabled: false}}}]";
    let replicas = "replicas: [{name: a, region: here, url: 'http://127.0.0.1:1'}]";
    let given = catalog(&format!(
        "{provider}\nmodels: [{{name: a, provider: p}}, {{name: b, provider: p, {replicas}}}]"
    ));
    let exported = central_core::yaml::export(&given)["providers"].take();
    assert_eq!(catalog(&format!("providers: {exported}")).providers, given.providers);
    let offers = RouteTable::compile(&given, &"here".parse().unwrap());
    let paths = |name| {
        let others = &offers.find(name).unwrap().candidates().next().unwrap().other_apis;
        others.iter().filter_map(|other| other.model.request.chat_path.as_deref()).collect::<Vec<_>>()
    };
    assert_eq!([paths("a"), paths("b")], [vec!["/openai/v1/responses"], vec![]]);
}

async fn start(model: &str) -> TwoEdgeSetup {
    Box::pin(TwoEdgeSetup::start(&format!("{model}, output_cap: 50, context: 1000"))).await
}

/// Returns the client's response, which must be a success, and the body at the server.
async fn exchange(
    stage: &TwoEdgeSetup,
    path: &str,
    request: &Value,
    answer: &Value,
) -> (TestResponse, Value) {
    let (told, sent) = stage.exchange(stage.post(path, request.to_string()), JSON, answer.to_string()).await;
    assert_eq!(told.status, 200, "{told:?}");
    (told, parse(sent.body()))
}

fn response(output: &Value) -> Value {
    json!({"id": "resp_1", "status": "completed", "new": 1, "output": output, "usage": {"input_tokens": 10, "output_tokens": 2}})
}

fn parse(body: &Bytes) -> Value {
    serde_json::from_slice(body).unwrap()
}

/// The paths of the fields reported as lost, separated by blanks.
fn lost(told: &TestResponse) -> String {
    let lost = told.headers.get("x-portolan-lost").map_or("", |lost| lost.to_str().unwrap());
    lost.split("; ").filter_map(|loss| loss.split(' ').next()).collect::<Vec<_>>().join(" ")
}
