//! The charge is the model server's own count whenever the client disconnects. Without that count, it is a close
//! estimate that is marked as estimated.

use base::{NanoUsd, Price, Rates, Tokens, Unit};
use http_body_util::BodyExt as _;
use runtime::Host;
use serde_json::{Value, json};
use test_kit::fixtures;
use wire::catalog::{Catalog, Dialect};
use wire::ledger::{Outcome, ReceiptKind};

use super::caller::Transport;
use super::peering::Pair;
use super::server::{Behaviour, LAST, MockServer, word};
use super::world::TestEdge;

const HI: &str = r#""messages":[{"role":"user","content":"hi"}]"#;
/// The estimate of [`HI`]: one word and OpenAI's template.
const INPUT: u64 = 8;
const NO_USAGE: &str = r#"{"id":"c1","choices":[{"index":0,"message":{"role":"assistant","content":"one two"},"finish_reason":"stop"}]}"#;

#[tokio::test]
async fn a_client_that_closes_at_the_finish_or_at_done_pays_the_reported_usage_on_every_path() {
    for (sent, marker) in [(1, "\"stop\""), (3, "[DONE]")] {
        for is_remote in [false, true] {
            let events: Vec<String> = [word("hi")].into_iter().chain(LAST.map(str::to_owned)).collect();
            let (first, second) = events.split_at(1 + sent);
            let pair = Pair::with(Behaviour::Paused(first.to_vec(), second.to_vec()), large).await;
            let world = if is_remote { &pair.here } else { &pair.there };
            close_at(world, marker).await;
            pair.server.go_on();
            let record = world.records(1).await.remove(0);
            assert_eq!(charged(&record), (7, 2, false), "{marker}, remote: {is_remote}");
            assert_eq!(record["outcome"], "complete");
        }
    }
}

#[tokio::test]
async fn a_client_that_closes_mid_stream_pays_the_last_report_and_the_text_since_on_every_path() {
    let gemini = |output: u64| {
        let usage = json!({"promptTokenCount": 7, "candidatesTokenCount": output});
        vec![json!({"candidates": [{"content": {"parts": [{"text": "Hi there"}]}}], "usageMetadata": usage})]
    };
    let anthropic = vec![
        json!({"type": "message_start", "message": {"usage": {"input_tokens": 7, "output_tokens": 1}}}),
        json!({"type": "content_block_start", "index": 0, "content_block": {"type": "text", "text": "Hi there"}}),
    ];
    let openai = vec![json!({"choices": [{"index": 0, "delta": {"content": "Hi there"}}]})];
    for (dialect, events, expected) in [
        (Dialect::Gemini, gemini(3), (7, 3, true)),
        (Dialect::Gemini, gemini(1), (7, 1, true)),
        (Dialect::Anthropic, anthropic, (7, 1 + 2, true)),
        (Dialect::Openai, openai, (INPUT, 2, true)),
    ] {
        let events = events.iter().map(|event| format!("data: {event}\n\n")).collect();
        let pair =
            Pair::with(Behaviour::Paused(events, Vec::new()), |catalog| speaks(catalog, dialect)).await;
        for world in [&pair.there, &pair.here] {
            close_at(world, "there").await;
            let record = world.records(1).await.remove(0);
            assert_eq!(
                (charged(&record), &record["outcome"]),
                (expected, &json!("caller_gone")),
                "{dialect:?}"
            );
            pair.server.open(0).await;
        }
    }
}

#[tokio::test]
async fn a_client_that_leaves_before_the_first_byte_pays_for_the_time_and_not_for_the_cap() {
    let pair = Pair::with(Behaviour::Silent, large).await;
    for world in [&pair.there, &pair.here] {
        for (made, stream) in [(1, false), (2, true)] {
            let caller = world.caller();
            let begun = world.host.now();
            let body = format!(r#"{{"model":"remote","stream":{stream},{HI}}}"#);
            let call = world.host.spawn("call", async move { caller.chat(body).await }).abort_on_drop();
            pair.server.open(1).await;
            drop(call);
            let (input, output, estimated) = charged(&world.records(made).await.pop().unwrap());
            let most =
                if stream { 0 } else { edge_core::generation::max_output(world.host.now().since(begun)).0 };
            assert!(estimated && input == INPUT && output <= most, "{input} and {output} of {most}");
            pair.server.open(0).await;
        }
    }
}

#[tokio::test]
async fn an_answer_without_usage_is_counted_and_its_client_is_told_in_its_own_api() {
    let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
    let world = TestEdge::start(&server.url, |_, catalog| large(catalog)).await;
    let caller = world.caller();
    let mut made = 0;
    let streamed =
        Behaviour::Events([&*word("one").leak(), word(" two").leak(), LAST[0], LAST[2]].to_vec().leak());
    for (act, stream) in
        [(Behaviour::Fail(200, NO_USAGE), false), (Behaviour::Fail(200, NO_USAGE), true), (streamed, true)]
    {
        server.does(act);
        for (path, body, [usage, input, output]) in requests(stream) {
            let answer = caller.over(Transport::Plain1, caller.post(&path, body)).await;
            let text = answer.text();
            let mut payloads = text.lines().filter_map(|line| line.trim_start_matches("data: ").parse().ok());
            let last: Value =
                payloads.rfind(|payload: &Value| payload.pointer(usage).is_some()).expect(&text);
            let told = last.pointer(usage).unwrap();
            assert_eq!(
                [&told[input], &told[output], &told["estimated"]],
                [&json!(INPUT), &json!(2), &json!(true)]
            );
            assert!(stream || answer.headers["x-portolan-usage"] == "estimated; input=8; output=2");
            made += 1;
            assert_eq!(charged(&world.records(made).await.pop().unwrap()), (INPUT, 2, true), "{path}");
        }
    }
    let unasked = caller.chat(format!(r#"{{"model":"tiny","stream":true,{HI}}}"#)).await.text();
    assert!(!unasked.contains("usage") && unasked.ends_with(LAST[2]), "{unasked}");
}

#[tokio::test]
async fn a_client_is_told_the_cost_and_its_body_names_the_end_user() {
    let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
    let world = TestEdge::start(&server.url, |_, catalog| large(catalog)).await;
    let caller = world.caller();
    let mut made = 0;
    let chat = "/v1/chat/completions";
    let messages = "/v1/messages";
    for (path, fields, header, user) in [
        (chat, r#""user":"ann""#, None, "ann"),
        (chat, r#""user":"ann""#, Some(("x-portolan-user", "bob")), "bob"),
        (messages, r#""max_tokens":9,"metadata":{"user_id":"cy"}"#, None, "cy"),
        (chat, r#""stream":true,"user":"ann""#, Some(("x-portolan-cost", "true")), "ann"),
    ] {
        let mut request = caller.post(path, format!(r#"{{"model":"tiny",{fields},{HI}}}"#));
        if let Some((name, value)) = header {
            request.headers_mut().insert(name, value.parse().unwrap());
        }
        let answer = caller.over(Transport::Plain1, request).await;
        made += 1;
        let record = world.records(made).await.pop().unwrap();
        let hash = fixtures::user_hash(user);
        assert_eq!(record["user"], hash.to_string(), "{fields}");
        let cost = settings::decimal::text(NanoUsd(record["cost"].as_u64().unwrap()));
        assert_ne!(cost, "0");
        if fields.contains("stream") {
            assert!(answer.text().ends_with(&format!(": x-portolan-cost: {cost}\n\n")), "{}", answer.text());
        } else {
            assert_eq!(answer.headers["x-portolan-cost"], cost.as_str());
        }
    }
}

#[tokio::test]
async fn estimates_follow_what_the_model_reported_for_other_requests() {
    // The server counts 7 for the input and 2 for four words.
    let server = MockServer::start(&Host::real(), Behaviour::Words(&["a", " b", " c", " d"])).await;
    let world = TestEdge::start(&server.url, |_, _| {}).await;
    let body = format!(r#"{{"model":"tiny","stream":true,{HI}}}"#);
    for _reported in 0..5 {
        world.caller().chat(body.clone()).await;
    }
    server.does(Behaviour::Events([&*word("a b c d e f").leak(), LAST[0], LAST[2]].to_vec().leak()));
    world.caller().chat(body).await;
    assert_eq!(charged(&world.records(6).await.pop().unwrap()), (7, 3, true));
}

#[tokio::test]
async fn usage_of_a_failed_attempt_is_recorded_and_costs_the_client_nothing() {
    const FAILED: &str = r#"{"status":"failed","error":{"code":"server_error","message":"no"},"output":[],"usage":{"input_tokens":90,"output_tokens":30}}"#;
    let server = MockServer::start(&Host::real(), Behaviour::Fail(200, FAILED)).await;
    let world = TestEdge::start(&server.url, |_, catalog| speaks(catalog, Dialect::Responses)).await;
    let _central = world.fund(&fixtures::budget("unused", Unit::Requests));
    assert_eq!(world.caller().chat(format!(r#"{{"model":"tiny",{HI}}}"#)).await.status, 502);
    let record = world.records(1).await.remove(0);
    let usage = &record["hops"][0]["usage"];
    assert_eq!(
        (&usage["input"], &usage["output"], charged(&record)),
        (&json!(90), &json!(30), (0, 0, false))
    );
    let overhead = world.receipts(2).await.remove(0);
    assert_eq!((overhead.kind, overhead.outcome), (ReceiptKind::Overhead, Outcome::Failed));
    assert_eq!((overhead.usage.output, overhead.cost), (Tokens(30), NanoUsd(90 * 3_000 + 30 * 15_000)));
}

/// Streams the model `remote`, reads up to `marker` and closes.
async fn close_at(world: &TestEdge, marker: &str) {
    let caller = world.caller();
    let request = caller.post("/v1/chat/completions", format!(r#"{{"model":"remote","stream":true,{HI}}}"#));
    let mut body = caller.open(Transport::Secure2, request).await.into_body();
    let mut read = String::new();
    while !read.contains(marker) {
        let data = body.frame().await.unwrap().unwrap().into_data().unwrap();
        read.push_str(str::from_utf8(&data).unwrap());
    }
    drop(body);
    // The tenant's slot is free as soon as the edge notices, before the usage is known.
    let snapshot = world.edge.snapshots.load();
    let principal = snapshot.principal(&fixtures::hash("sk-test")).unwrap();
    while principal.tenant_limiter.lock().in_progress().0 > 0 {
        world.host.sleep(std::time::Duration::from_millis(1)).await;
    }
}

/// For each API: the path, the body, and the location of the usage, input and output counts in its response.
fn requests(stream: bool) -> [(String, String, [&'static str; 3]); 4] {
    let body = |rest: &str| format!(r#"{{"model":"tiny","stream":{stream},{rest}}}"#);
    let options = if stream { r#""stream_options":{"include_usage":true},"# } else { "" };
    let verb = if stream { "streamGenerateContent?alt=sse" } else { "generateContent" };
    let response = if stream { "/response/usage" } else { "/usage" };
    [
        (
            "/v1/chat/completions".to_owned(),
            body(&format!("{options}{HI}")),
            ["/usage", "prompt_tokens", "completion_tokens"],
        ),
        (
            "/v1/messages".to_owned(),
            body(&format!(r#""max_tokens":64000,{HI}"#)),
            ["/usage", "input_tokens", "output_tokens"],
        ),
        ("/v1/responses".to_owned(), body(r#""input":"hi""#), [response, "input_tokens", "output_tokens"]),
        (
            format!("/v1beta/models/tiny:{verb}"),
            r#"{"contents":[{"parts":[{"text":"hi"}]}]}"#.to_owned(),
            ["/usageMetadata", "promptTokenCount", "candidatesTokenCount"],
        ),
    ]
}

/// Input, output, and whether they are estimated.
fn charged(record: &Value) -> (u64, u64, bool) {
    let count = |side: &str| record["usage"][side].as_u64().unwrap_or_default();
    (count("input"), count("output"), record["estimated"] == true)
}

/// Every model has a cap of 64,000 tokens and costs $3 and $15 per million.
fn large(catalog: &mut Catalog) {
    let rates = Rates { input: NanoUsd(3_000_000_000), output: NanoUsd(15_000_000_000), ..Rates::default() };
    for model in catalog.models.values_mut() {
        (model.output_cap, model.price) = (Some(Tokens(64_000)), Some(Price::flat(rates)));
    }
    catalog.tenants.values_mut().for_each(|tenant| tenant.limits.concurrency = Some(8));
}

fn speaks(catalog: &mut Catalog, dialect: Dialect) {
    large(catalog);
    catalog.models.values_mut().for_each(|model| model.dialect = dialect);
}
