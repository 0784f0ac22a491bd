//! A stream whose upstream fails goes on at another one, and is billed once.

use base::{Amount, NanoUsd, Unit};
use http_body_util::BodyExt as _;
use runtime::{AbortOnDrop, Host};
use serde_json::{Value, json};
use test_kit::fixtures;
use wire::catalog::Budget;
use wire::ledger::Outcome;

use super::caller::Transport;
use super::server::{Behaviour, LAST, MockServer, word};
use super::stage::{PRICE, catalog, until};
use super::world::TestEdge;

const CHAT: &str = r#"{"model":"m","stream":true,"stream_options":{"include_usage":true},"max_tokens":9,
    "messages":[{"role":"user","content":"hi"}]}"#;

/// An edge under a strict budget whose model has `replicas` replicas. One server plays all of them, in the order of `acts`.
async fn start(
    replicas: usize,
    settings: &str,
    acts: &[Behaviour],
) -> (TestEdge, MockServer, AbortOnDrop<()>) {
    let server = MockServer::start(&Host::real(), Behaviour::Silent).await;
    server.does_in_turn(acts);
    let replica = |at| format!("{{name: r{at}, region: here, url: '{}/{at}'}}", server.url);
    let replicas = (0..replicas).map(replica).collect::<Vec<_>>().join(", ");
    let budget = Budget { limit: Amount(1_000_000), ..fixtures::budget("all", Unit::NanoUsd) };
    let world = TestEdge::start(&server.url, |_config, all| {
        *all = catalog(&format!(
            "models: [{{name: m, {PRICE}, output_cap: 64, {settings}, replicas: [{replicas}]}}]"
        ));
        all.budgets.insert(budget.name.clone(), budget.clone());
    })
    .await;
    let central = world.fund(&budget);
    (world, server, central)
}

/// Streams `events`, and ends the body without a finish reason.
fn cut(events: &[String]) -> Behaviour {
    Behaviour::Events(events.iter().map(|event| &*event.clone().leak()).collect::<Vec<_>>().leak())
}

/// Reports 7 tokens of input and 2 of output.
fn finishes(words: [&str; 2]) -> Behaviour {
    let events = words.map(word).into_iter().chain(LAST.map(str::to_owned));
    cut(&events.map(|event| event.replace("\"c1\"", "\"c2\"")).collect::<Vec<_>>())
}

#[tokio::test]
async fn a_cut_stream_goes_on_in_each_api_and_each_token_is_billed_once() {
    let gemini = r#"{"contents":[{"parts":[{"text":"hi"}]}],"generationConfig":{"maxOutputTokens":9}}"#;
    let calls = [
        ("/v1/chat/completions?debug=true", CHAT, r#""prompt_tokens":5,"completion_tokens":4"#),
        (
            "/v1/messages",
            r#"{"model":"m","stream":true,"max_tokens":9,"messages":[{"role":"user","content":"hi"}]}"#,
            r#""output_tokens":4"#,
        ),
        (
            "/v1/responses",
            r#"{"model":"m","stream":true,"max_output_tokens":16,"input":"hi"}"#,
            r#""text":"One two three four""#,
        ),
        ("/v1beta/models/m:streamGenerateContent", gemini, r#""candidatesTokenCount":4"#),
    ];
    for (path, body, expected) in calls {
        let acts = [cut(&["One", " two"].map(word)), finishes(["One two three", " four"])];
        let (world, server, _central) = start(2, "continuation: {prefill: llama.cpp}", &acts).await;
        let caller = world.caller();
        let text = caller.over(Transport::Plain1, caller.post(path, body)).await.text();
        assert!(text.contains(expected) && text.contains("\" three\"") && !text.contains("\"c2\""), "{text}");
        assert_eq!(text.matches("\"portolan_continuation\":1").count(), 1, "{text}");
        assert_eq!(text.contains("\"continuations\":1"), path.contains("debug"), "{text}");
        let receipt = world.receipts(1).await.remove(0);
        let billed = (receipt.usage.input.0, receipt.usage.output.0, receipt.cost, receipt.charges[0].amount);
        assert_eq!((billed, receipt.outcome), ((5, 4, NanoUsd(45), Amount(45)), Outcome::Complete), "{path}");
        let [first, resent] = &server.requests()[..] else { panic!("{:?}", server.requests()) };
        assert_eq!(resent["messages"][1], json!({"role": "assistant", "content": "One two"}));
        let cap = |request: &Value| {
            request["max_tokens"].as_u64().or_else(|| request["max_completion_tokens"].as_u64()).unwrap()
        };
        assert_eq!((cap(resent) + 2, &resent["continue_final_message"]), (cap(first), &json!(true)));
        let record = world.records(1).await.remove(0);
        assert_eq!((&record["continuations"], &record["not_continued"]), (&json!(1), &Value::Null));
        assert_ne!(record["hops"][0]["upstream"], record["hops"][1]["upstream"]);
    }
}

#[tokio::test]
async fn a_stalled_anthropic_stream_is_billed_by_its_two_reports() {
    let start_with = |input: u64, text: &str| {
        let usage = json!({"input_tokens": input, "cache_read_input_tokens": 4, "output_tokens": 1});
        vec![
            json!({"type": "message_start", "message": {"id": format!("msg_{input}"), "usage": usage}}),
            json!({"type": "content_block_start", "index": 0, "content_block": {"type": "text", "text": ""}}),
            json!({"type": "content_block_delta", "index": 0, "delta": {"type": "text_delta", "text": text}}),
        ]
    };
    let end = [
        json!({"type": "content_block_stop", "index": 0}),
        json!({"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": {"output_tokens": 2}}),
        json!({"type": "message_stop"}),
    ];
    let sse =
        |events: Vec<Value>| events.iter().map(|event| format!("data: {event}\n\n")).collect::<Vec<_>>();
    let acts = [
        Behaviour::Paused(sse(start_with(6, "One, two ")), Vec::new()),
        cut(&sse([start_with(9, " three."), end.to_vec()].concat())),
    ];
    let settings = "dialect: anthropic, timeouts: {idle_ms: 100}, continuation: {prefill: anthropic}";
    let (world, server, _central) = start(2, settings, &acts).await;
    let text = world.caller().chat(CHAT).await.text();
    assert!(
        text.contains("\"three.\"") && text.contains(r#""prompt_tokens":10,"completion_tokens":5"#),
        "{text}"
    );
    assert_eq!(server.requests()[1]["messages"][1]["content"], "One, two");
    let receipt = world.receipts(1).await.remove(0);
    let usage = receipt.usage;
    assert_eq!((usage.input.0, usage.cached_input.0, usage.output.0, receipt.estimated), (10, 4, 5, false));
}

#[tokio::test]
async fn a_stream_that_cannot_be_continued_ends_with_the_error_and_pays_for_its_text() {
    let tool =
        r#"data: {"choices":[{"index":0,"delta":{"tool_calls":[{"index":0,"function":{"name":"f"}}]}}]}"#;
    let plain = cut(&[word("One")]);
    let json_mode = CHAT.replacen('{', r#"{"response_format":{"type":"json_object"},"#, 1);
    for (replicas, act, body, reason, requests) in [
        (1, plain.clone(), CHAT, "no_upstream", 1),
        (3, plain.clone(), CHAT, "attempts", 2),
        (2, plain, json_mode.as_str(), "constrained", 1),
        (2, cut(&[format!("{tool}\n\n")]), CHAT, "tool_call", 1),
    ] {
        let (world, server, _central) =
            start(replicas, "continuation: {prefill: vllm, attempts: 1}", &[act]).await;
        let text = world.caller().chat(body.to_owned()).await.text();
        assert!(text.contains("upstream_cut") && !text.contains("[DONE]"), "{text}");
        let record = world.records(1).await.remove(0);
        assert_eq!((&record["not_continued"], server.requests().len()), (&json!(reason), requests));
        // The estimate of "hi" with OpenAI's template, and a token from each upstream.
        assert_eq!(
            (&record["usage"]["input"], &record["usage"]["output"]),
            (&json!(8), &json!(requests)),
            "{reason}"
        );
    }
}

#[tokio::test]
async fn a_client_that_leaves_between_segments_pays_for_the_first_and_cancels_the_second() {
    let acts = [cut(&["One", " two"].map(word)), Behaviour::Silent];
    let (world, server, _central) = start(2, "continuation: {prefill: llama.cpp}", &acts).await;
    let caller = world.caller();
    let mut body =
        caller.open(Transport::Secure2, caller.post("/v1/chat/completions", CHAT)).await.into_body();
    body.frame().await.unwrap().unwrap();
    until(async || (server.requests().len() == 2).then_some(())).await;
    drop(body);
    server.open(0).await;
    let receipt = world.receipts(1).await.remove(0);
    assert_eq!((receipt.outcome, receipt.usage.input.0, receipt.usage.output.0), (Outcome::CallerGone, 8, 2));
    assert_eq!(receipt.charges[0].amount, Amount(28));
}

#[tokio::test]
async fn an_overhead_budget_pays_all_overhead_when_the_last_report_lowers_the_estimate() {
    let server = MockServer::start(&Host::real(), Behaviour::Silent).await;
    server.does_in_turn(&[cut(&["One", " two"].map(word)), finishes([" three", " four"])]);
    let scope = wire::catalog::BudgetScope::Overhead("p".parse().unwrap());
    let budget = Budget { scope, limit: Amount(1_000_000), ..fixtures::budget("overhead", Unit::NanoUsd) };
    let world = TestEdge::start(&server.url, |_config, all| {
        *all = catalog(&format!(
            "providers: [{{name: p, direct: [here], base_url: '{}'}}]\n\
             models: [{{name: m, provider: p, {PRICE}, output_cap: 64, continuation: {{prefill: llama.cpp}}}}]",
            server.url
        ));
        all.budgets.insert(budget.name.clone(), budget.clone());
    })
    .await;
    world.install_provider_keys().await;
    let _central = world.fund(&budget);
    // The estimate of this prompt is far above the 7 tokens that the second segment reports.
    let text = world.caller().chat(CHAT.replace("hi", &"hi ".repeat(200))).await.text();
    assert!(text.contains(" four"), "{text}");
    let mut receipts = world.receipts(3).await;
    receipts.retain(|receipt| receipt.kind == wire::ledger::ReceiptKind::Overhead);
    assert!(receipts[1].cost > NanoUsd(27), "the overhead must exceed its whole segment: {receipts:?}");
    for receipt in receipts {
        let charged: u64 = receipt.charges.iter().map(|charge| charge.amount.0 + charge.overrun.0).sum();
        assert_eq!(charged, receipt.cost.0, "{receipt:?}");
    }
}
